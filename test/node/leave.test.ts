/** @module-tag long */
import { setTimeout as pause } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { silentLogger } from '../../src/base/logger.ts'
import { deferred } from '../../src/base/wait.ts'
import { staticNodes } from '../../src/cluster/index.ts'
import { listNames } from '../../src/erlang/epmd/client.ts'
import { atom } from '../../src/erlang/term/index.ts'
import { type From, guardCall, type LockHandle, noReply, type Pid, type TsunagiNode } from '../../src/index.ts'
import { internalsOf } from '../../src/node/internals.ts'
import { storeInternals } from '../../src/store/store-impl.ts'
import { startCluster } from '../../src/testing/index.ts'
import { Cluster, event } from '../support/cluster.ts'

const ample = { timeout: 60_000 }
const patient = { deadline: Number.POSITIVE_INFINITY }

/** A function for a peer to call. It runs until the test releases it. */
function slow() {
  let finish!: (value: string) => void
  let began!: () => void
  const result = new Promise<string>((resolve) => {
    finish = resolve
  })
  const running = new Promise<void>((resolve) => {
    began = resolve
  })
  const run = (): Promise<string> => {
    began()
    return result
  }
  return { run, running, finish }
}

describe('leave', () => {
  it('names a frozen peer that it waits for', async () => {
    const warnings: string[] = []
    const logger = { ...silentLogger, warn: (_: unknown, message: string) => void warnings.push(message) }
    await using cluster = await startCluster(2, { logger })
    const [leaving, frozen] = cluster.nodes
    await Promise.all(cluster.nodes.map((node) => node.store().ready({ nodes: 1, ...ample })))
    await leaving.store().put('key', 1)
    cluster.pause(frozen)

    const left = leaving.leave(patient)

    await expect.poll(() => warnings, ample).toContainEqual(expect.stringContaining(`${frozen.name} does not respond`))
    cluster.resume(frozen)
    await left
    expect(warnings.filter((text) => text.includes('leave() is still waiting'))).toHaveLength(1)
  })

  it('stays reachable for a node that starts during its drain', async () => {
    await using cluster = await Cluster.create()
    const staying = await cluster.start('staying')
    const old = await cluster.start('old', { connectTo: staying.name })
    old.store().service('receipts', () => ({ handleCall: () => 'old' }))
    await old.service('receipts').call(1, ample)
    await staying.store().ready(ample)
    const work = slow()
    old.expose('m', { work: work.run })
    const call = staying.rpc(old.name, 'm', 'work', [], ample)
    await work.running
    const left = old.leave(patient)
    await expect.poll(() => staying.nodes(), ample).toEqual([])

    const fresh = await cluster.start('fresh', { connectTo: staying.name })

    expect(await fresh.service('receipts').call(1)).toBe('old')
    work.finish('done')
    await Promise.all([call, left])
  })

  it.for(['during', 'after'])('hands queued calls to a provider that is there %s its drain', async (when) => {
    await using cluster = await startCluster(2, { logger: silentLogger })
    const [old, staying] = cluster.nodes
    const work = slow()
    old.expose({ m: { work: work.run } }, { concurrency: 1 })
    const proxy = staying.proxy<{ work(): string }>('m', { timeout: 15_000 })
    const [running, queued] = [proxy.work().catch(() => {}), proxy.work()]
    await work.running

    const left = old.leave(when === 'during' ? patient : { deadline: 0 })
    if (when === 'after') await Promise.race([left, queued])
    staying.expose({ m: { work: () => 'moved' } })

    expect(await queued).toBe('moved')
    work.finish('done')
    await Promise.all([running, left])
  })

  it('lets a queued call that it has handed back wait for a provider that is overloaded', async () => {
    const warn = vi.fn()
    await using cluster = await startCluster(2, { logger: { ...silentLogger, warn } })
    const [old, staying] = cluster.nodes
    const [here, there] = [slow(), slow()]
    old.expose({ m: { work: here.run } }, { concurrency: 1 })
    const proxy = staying.proxy<{ work(): string }>('m', ample)
    const results = Promise.allSettled([proxy.work(), proxy.work()])
    await here.running
    staying.expose({ m: { work: there.run } }, { concurrency: 1, queue: 0 })
    const other = proxy.work()
    await there.running

    const left = old.leave(patient)
    await vi.waitUntil(() => warn.mock.calls.some(([, message]) => message.includes('overloaded')), ample)
    await pause(0)
    here.finish('old')
    there.finish('moved')

    expect(await results).toMatchObject([{ value: 'old' }, { value: 'moved' }])
    await Promise.all([other, left])
  })

  it("aborts a lock holder that waits for another node's method before it cancels calls", async () => {
    await using cluster = await startCluster(2, { logger: silentLogger })
    const [node, other] = cluster.nodes
    const work = slow()
    other.expose({ m: { work: work.run } })
    const wasLate = node.store().lock('export', async ({ signal }) => {
      let isLate: boolean | undefined
      signal.addEventListener('abort', () => (isLate = internalsOf(node).shutdown.hasReached('stop')))
      await Promise.allSettled([node.proxy<{ work(): string }>('m', { ...ample, signal }).work()])
      return isLate
    })
    await work.running

    const [isLate] = await Promise.all([wasLate, node.leave({ deadline: 2000 })])

    expect(isLate).toBe(false)
  })

  it.for(['function', 'handle', 'singleton'])('lets a holder (%s) wait for an inner lock', async (form) => {
    await using cluster = await startCluster(2)
    const [node, other] = cluster.nodes
    const store = node.store()
    const invoice = await other.store().lock('invoice')
    const billed = deferred<unknown>()
    const bill = ({ signal }: LockHandle) => {
      signal.addEventListener('abort', () => void invoice.release())
      return store.lock('invoice', () => 'billed').then(billed.resolve, billed.resolve)
    }
    if (form === 'function') void store.lock('run', bill)
    else if (form === 'singleton') store.singleton('run', bill)
    else void store.lock('run').then((lock) => bill(lock).then(lock.release))
    await expect.poll(() => store.roles).toContainEqual(expect.objectContaining({ name: 'invoice', waiting: 1 }))

    await node.leave()

    expect(await billed.promise).toBe('billed')
  })

  it('does not grant a lock to a waiter once it has aborted the holder', async () => {
    await using cluster = await startCluster(1)
    const [node] = cluster.nodes
    const work = slow()
    const held = node.store().lock('export', ({ signal }) => {
      signal.addEventListener('abort', () => work.finish('stopped'))
      return work.run()
    })
    await work.running
    const waiting = node
      .store()
      .lock('export', () => 'started')
      .catch((error: unknown) => error)

    await node.leave()

    expect(await Promise.all([held, waiting])).toMatchObject(['stopped', { code: 'ERR_CLOSED' }])
  })

  it('releases the name immediately, keeps links until in-flight calls finish, and then closes', async () => {
    await using cluster = await Cluster.create()
    // This node runs the EPMD, and stays.
    const b = await cluster.start('b')
    const a = await cluster.start('a')
    const work = slow()
    a.expose('m', { work: work.run })
    await b.connect(a.name, ample)
    const call = b.rpc(a.name, 'm', 'work', [], ample)
    await work.running
    const left = a.leave(patient)
    expect(a.isReady()).toBe(false)
    await expect.poll(() => names(cluster.epmdPort), ample).toEqual(['b'])
    expect(a.nodes()).toEqual([b.name])
    expect(a.closed).toBe(false)
    const down = event(b, 'nodedown', a.name)
    work.finish('done')
    expect(await call).toBe('done')
    await left
    await down
    expect(a.closed).toBe(true)
  })

  it('waits for GenServers that reply later, and for messages in their mailboxes', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a'), await cluster.start('b')]
    const asked: From[] = []
    await a.start(
      {
        handleCall: (request, from) => {
          if (request === atom('last')) return asked.length
          asked.push(from)
          return noReply
        },
      },
      { name: 'server' },
    )
    await b.connect(a.name, ample)
    const server = { name: 'server', node: a.name }
    const later = b.call(server, atom('later'), ample)
    await expect.poll(() => asked.length, ample).toBe(1)
    const left = a.leave(patient)
    expect(await b.call(server, atom('last'), ample)).toBe(1)
    asked[0]?.reply('late')
    // A second reply to the same call changes nothing.
    asked[0]?.reply('later')
    expect(await later).toBe('late')
    await left
  })

  it('loses no call while six nodes are replaced one by one, and causes no warning on the others', async () => {
    await using cluster = await Cluster.create()
    const caller = await cluster.start('caller')
    const group = caller.pg()
    const serve = async (alive: string): Promise<TsunagiNode> => {
      const node = await cluster.start(alive)
      const server = await node.start({ handleCall: (request) => pause(5, request) }, { name: 'server' })
      node.pg().join('servers', server)
      await node.connect(caller.name, ample)
      return node
    }
    const alives = [...'abcdef']
    const servers = await Promise.all(alives.map(serve))
    const meshed = (): Promise<unknown> => Promise.all(servers.map((node) => node.ready({ nodes: 6, ...ample })))
    await meshed()
    await expect.poll(() => group.members('servers').length, ample).toBe(6)
    const calls: Promise<unknown>[] = []
    const asking = setInterval(() => {
      for (const pid of group.members('servers')) calls.push(caller.call(pid, 'by group', ample))
      for (const node of caller.nodes()) calls.push(caller.call({ name: 'server', node }, 'by name', ample))
    }, 5)
    for (const [i, alive] of alives.entries()) {
      const down = event(caller, 'nodedown', `${alive}@127.0.0.1`)
      await servers[i]?.leave(patient)
      await down
      servers[i] = await serve(alive)
      await meshed()
    }
    clearInterval(asking)
    const failed = (await Promise.allSettled(calls)).filter(({ status }) => status === 'rejected')
    expect(failed).toEqual([])
    expect(calls.length).toBeGreaterThan(100)
    expect(cluster.log.filter(({ level }) => level === 'warn')).toEqual([])
  })

  it('keeps global names during the drain, but joins no group', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a', { visible: true }), await cluster.start('b', { visible: true })]
    await b.connect(a.name, ample)
    await b.global.sync(ample)
    const work = slow()
    const old = await a.start({ handleCall: work.run })
    await a.global.registerName('leader', old)
    await b.global.sync(ample)
    const call = b.call(b.global.whereisName('leader') as Pid, 'question', ample)
    await work.running
    const left = a.leave(patient)
    await expect.poll(() => b.nodes(), ample).toEqual([])
    expect(await b.global.registerName('leader', await b.start({}))).toBe('no')
    a.pg().join('group', old)
    expect(a.pg().members('group')).toEqual([])
    work.finish('answer')
    expect(await call).toBe('answer')
    await left
  })

  it('waits for a running global transaction', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a', { visible: true })
    const work = slow()
    const result = a.global.trans('ledger', work.run).catch((error: unknown) => error)
    await work.running

    const left = a.leave(patient)
    await pause(300)
    work.finish('done')

    expect(await result).toBe('done')
    await left
  })

  it('gives terminate the deadline, its earlier siblings and the stores', async () => {
    await using cluster = await startCluster(2)
    const [node, other] = cluster.nodes
    await Promise.all(cluster.nodes.map((each) => each.store().ready({ nodes: 1, ...ample })))
    const terminate = async () => {
      await pause(5200)
      await node.store().put('saved', await node.call('source', 'get'))
    }
    await node.supervise({
      children: [
        { id: 'source', name: 'source', server: () => ({ handleCall: () => 7 }) },
        { id: 'buffer', server: () => ({ terminate }), trapExit: true, shutdown: 60_000 },
      ],
    })

    await node.leave(patient)

    expect(await other.store().get('saved', { consistent: true })).toBe(7)
  })

  it('waits no longer than the deadline', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a'), await cluster.start('b')]
    const work = slow()
    a.expose('m', { work: work.run })
    await b.connect(a.name, ample)
    const call = b.rpc(a.name, 'm', 'work', [], ample)
    const failed = expect(call).rejects.toMatchObject({ code: expect.stringMatching(/^ERR_(CALL_EXIT|NOCONNECTION)$/) })
    await work.running
    await a.leave({ deadline: 50 })
    expect(a.closed).toBe(true)
    await failed
  })

  it('waits for the cleanup of the calls that it cancels, which can still use stores', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.join('a'), await cluster.join('b')]
    await Promise.all([a, b].map((node) => node.store().ready({ nodes: 1, ...ample })))
    const chat = {
      async *answer() {
        for (;;) yield await pause(10, 'token')
      },
    }
    const cleanup = async (): Promise<void> => void (await a.store().put('usage', await pause(20, 1)))
    a.expose({ chat }, { intercept: (_, next) => guardCall(next, { cleanup }) })
    await (await b.proxy<typeof chat>('chat').answer()).next()

    await a.leave({ deadline: 100 })

    expect(await b.store().get('usage')).toBe(1)
    expect(cluster.lines('warn', 'leave()')).toEqual(['leave() cut work short: calls were canceled (chat.answer)'])
  })

  it('resolves although a store and a GenServer hang, and says so once', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    await a.store().ready(ample)
    await a.start({ terminate: () => new Promise(() => {}) })
    const { engine } = storeInternals(a.store()).core
    const close = engine.close.bind(engine)
    vi.spyOn(engine, 'close').mockImplementation(() => close().then(() => new Promise(() => {})))

    await a.leave({ deadline: 100 })

    expect(cluster.lines('warn', 'leave()')).toEqual([
      expect.stringMatching(
        /GenServers were killed.*stores did not close|stores did not close.*GenServers were killed/,
      ),
    ])
  })

  it('stops dialing for connectTo and topologies, and is not dialed by other Tsunagi nodes', async () => {
    await using cluster = await Cluster.create()
    const b = await cluster.start('b')
    const wanted = { connectTo: ['c@127.0.0.1'], topologies: { t: { strategy: staticNodes(['d@127.0.0.1']) } } }
    const a = await cluster.start('a', wanted)
    const work = slow()
    a.expose('m', { work: work.run })
    await b.connect(a.name, ample)
    const call = b.rpc(a.name, 'm', 'work', [], ample)
    await work.running
    expect(a.nodes('known').sort()).toEqual(['b@127.0.0.1', 'c@127.0.0.1', 'd@127.0.0.1'])
    const left = a.leave(patient)
    await expect.poll(() => a.nodes('known'), ample).toEqual([b.name])
    await expect(a.connect('c@127.0.0.1')).rejects.toMatchObject({ code: 'ERR_CLOSED' })
    expect(() => a.topology('t')).toThrow(expect.objectContaining({ code: 'ERR_CLOSED' }))
    const c = await cluster.start('c', { connectTo: b.name })
    await c.ready(ample)
    // b reports a, which no longer listens. Only b has a link to it.
    const failed = event(c, 'connect-failed', a.name)
    await expect(c.connect(a.name, ample)).rejects.toMatchObject({ code: 'ERR_CONNECT_NOT_REGISTERED' })
    await failed
    work.finish('done')
    await call
    await left
  })

  it('is idempotent, resolves when the node closes, and rejects an invalid deadline', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    await expect(a.leave({ deadline: -1 })).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION', option: 'deadline' })
    expect(a.isReady({ nodes: 0 })).toBe(true)
    const work = slow()
    a.expose('m', { work: work.run })
    const call = a.rpc(a.name, 'm', 'work', [], ample).catch((error) => error)
    await work.running
    const left = [a.leave(patient), a.leave()]
    await a.close()
    await Promise.all(left)
    expect(await call).toMatchObject({ code: expect.any(String) })
    await a.leave()
  })
})

describe('isReady', () => {
  it('is true for the first node, and for later nodes once they have connected', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    expect([a.isReady(), a.isReady({ nodes: 0 }), a.isReady({ nodes: 1 })]).toEqual([true, true, false])
    const b = await cluster.start('b', { connectTo: a.name })
    expect(b.isReady()).toBe(false)
    await b.ready(ample)
    expect([b.isReady(), b.isReady({ nodes: 1 }), b.isReady({ nodes: 2 })]).toEqual([true, true, false])
    const c = await cluster.start('c', { connectTo: 'gone@127.0.0.1' })
    await event(c, 'connect-failed')
    expect(c.isReady()).toBe(true)
    await a.close()
    expect([a.isReady(), a.isReady({ nodes: 0 })]).toEqual([false, false])
  })
})

async function names(port: number): Promise<string[]> {
  return (await listNames({ port })).map(({ name }) => name)
}
