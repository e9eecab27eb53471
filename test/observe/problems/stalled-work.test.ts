/** @module-tag slow */
import { Queue, Worker } from 'bullmq'
import { describe, expect, it } from 'vitest'
import { createTsunagiBackend } from '../../../src/adapters/bullmq/index.ts'
import { deferred } from '../../../src/base/wait.ts'
import { recordCallTimeout } from '../../../src/erlang/process/failing-calls.ts'
import { Actor, noReply, type TsunagiNode } from '../../../src/index.ts'
import { openObservatory } from '../../../src/observe/index.ts'
import { Cluster } from '../../support/cluster.ts'
import { openScene, reported } from '../fake-time-scene.ts'
import { shows } from '../watching.ts'

describe('stalled work', () => {
  it.each(['service', 'singleton'] as const)(
    'includes a %s that fails at every start, until it starts',
    async (kind) => {
      const { a, elapse } = await openScene()
      let isBroken = true
      a.store()[kind]('stock', async () => {
        if (isBroken) throw new Error('no database')
        return { handleCall: () => 1 }
      })

      await elapse(8)
      expect(reported(a)).toEqual([])
      await elapse(40)
      expect(reported(a)).toEqual([`${kind} stock fails at every start: no database`])

      isBroken = false
      await elapse(31)
      expect(reported(a)).toEqual([])
    },
  )

  it.each(['call', 'rpc', 'service'] as const)('includes a target whose %s keeps timing out', async (kind) => {
    const { a, b, elapse } = await openScene()
    let isStuck = true
    let resume = () => {}
    const resumed = new Promise<number>((resolve) => (resume = () => resolve(1)))
    const handle = () => (isStuck ? resumed : 1)
    await b.start({ handleCall: () => (isStuck ? noReply : 1) }, { name: 'billing' })
    b.expose('invoices', { send: handle })
    b.store().service('stock', () => ({ handleCall: handle }))

    const options = { timeout: 2000 }
    const [target, call] = (
      {
        call: [`billing on ${b.name}`, () => a.call({ name: 'billing', node: b.name }, 1, options)],
        rpc: [`invoices:send/0 on ${b.name}`, () => a.rpc(b.name, 'invoices', 'send', [], options)],
        service: ['the service stock', () => a.service('stock').call(1, options)],
      } as const
    )[kind]

    await elapse(15, call)
    expect(reported(a)).toEqual([])
    await elapse(10, call)
    expect(reported(a)).toEqual([`calls to ${target} keep timing out: no reply within 2000 ms`])

    isStuck = false
    // A service runs one handler at a time, so later calls wait for the first.
    resume()
    await elapse(4, call)
    expect(reported(a)).toEqual([])
  })

  it.each<[string, (node: TsunagiNode) => unknown]>([
    ['singleton "stock"', (node) => node.store().singleton('stock', () => {})],
    ['singleton', (node) => node.store().service('stock', () => ({ handleCall: () => 1 }))],
    ['leader "stock"', (node) => node.store().leader('stock')],
    ['lock "actor host', (node) => node.hostActors({ Room: class extends Actor {} })],
  ])('includes a node that keeps losing the %s, and logs the first loss', async (role, hold) => {
    const { a, cluster, elapse, warnings } = await openScene()
    const losses = () => warnings.filter((line) => line.includes(' was lost: '))
    const freeze = async () => {
      cluster.pause(a)
      await elapse(10)
      cluster.resume(a)
      await elapse(21)
    }
    let isHeld = false
    void Promise.resolve(hold(a)).then(() => (isHeld = true))
    do await elapse(5)
    while (!isHeld)
    expect(losses()).toEqual([])

    await freeze()
    expect(losses()).toEqual([expect.stringContaining(`the ${role}`)])
    await freeze()
    expect(reported(a)).toEqual([])
    await freeze()
    expect(reported(a)).toEqual([expect.stringMatching(/keep being lost: .* was frozen or busy for too long$/)])
    await elapse(40)
    expect(reported(a)).toEqual([])
  })

  it('includes a lock whose waiters time out, but not one that is only tried', async () => {
    const { a, b, elapse } = await openScene()
    const released = deferred()
    const [holder, waiter] = [a.store(), b.store()]
    await elapse(3)
    for (const name of ['invoice', 'cron']) void holder.lock(name, () => released.promise)
    await elapse(1)

    const attempt = () => {
      return Promise.all([
        waiter.lock('invoice', () => {}, { timeout: 2000 }),
        waiter.lock('cron', () => {}, { timeout: 0 }),
      ])
    }
    await elapse(25, attempt)
    expect(reported(b)).toEqual([`waits for the lock invoice keep timing out: ${a.name} holds it`])

    released.resolve()
    await elapse(2, attempt)
    expect(reported(b)).toEqual([])
  })

  it('includes a queue without a worker, unless it is paused', async () => {
    const { a, b, elapse } = await openScene()
    const emails = new Queue('emails', { connection: a }, createTsunagiBackend)
    const paused = new Queue('paused', { connection: b }, createTsunagiBackend)
    const added = Promise.all([emails.add('welcome', {}), paused.add('later', {}), paused.pause()])
    const all = () => [a, b].flatMap(reported)

    await elapse(20)
    await added
    expect(all()).toEqual([])
    await elapse(15)
    expect(all()).toEqual(['queue emails has no worker: 1 job is waiting'])

    const worker = new Worker('emails', async () => {}, { connection: b }, createTsunagiBackend)
    await elapse(6)
    expect(all()).toEqual([])
    await Promise.all([worker.close(true), emails.close(), paused.close(), elapse(1)])
  })

  it('includes data that has a single copy in memory, but not caches or empty stores', async () => {
    const { a, b, cluster, elapse } = await openScene()
    b.store({ name: 'orders' })
    a.store({ name: 'empty' })
    const stores = [{ name: 'orders' }, { name: 'cache', maxEntries: 10 }, { name: 'hits', lag: 10 }]
    await Promise.all([...stores.map((options) => a.store(options).put('key', 1)), elapse(8)])

    await cluster.stop(b)
    await elapse(50)
    expect(reported(a)).toEqual([])
    await elapse(20)
    expect(reported(a)).toEqual([`store orders has only one copy: in the memory of ${a.name}`])

    const c = await cluster.add()
    c.store({ name: 'orders' })
    await elapse(8)
    expect(reported(a)).toEqual([])
  })

  it("includes a service's state that has a single copy, but not the store's bookkeeping", async () => {
    const { a, elapse } = await openScene()
    const copies = () => reported(a).filter((text) => text.includes('only one copy'))
    a.store().singleton('broken', () => Promise.reject(new Error('no database')))
    a.store().service('cart', (state) => ({
      handleCall: (request) => void (request === 'add' ? state.set('item', 1) : state.delete('item')),
    }))

    await Promise.all([a.service('cart').call('add'), elapse(75)])
    expect(copies()).toEqual([`store tsunagi_store has only one copy: in the memory of ${a.name}`])

    await Promise.all([a.service('cart').call('remove'), elapse(6)])
    expect(copies()).toEqual([])
  })
})

describe('an observatory', () => {
  it('forgets failed calls to a node that has left, unless they continue', async () => {
    const { a, b, elapse, elapseUntil } = await openScene()
    const fail = async () => recordCallTimeout(a.conditions, 'pay', 1000, b.name)
    await elapse(25, fail)
    expect(reported(a)).toHaveLength(1)
    await elapseUntil(b.leave())
    await elapse(1)
    expect(reported(a)).toEqual([])
    await fail()
    expect(reported(a)).toHaveLength(1)
  })

  it('reports a condition once for all nodes that raise it, until they clear it', async () => {
    await using cluster = await Cluster.create()
    const nodes = [await cluster.start('a'), await cluster.join('b')] as const
    await nodes[1].ready()
    const condition = { kind: 'provider', subject: 'payments', message: 'payments fail', advice: 'Check.', after: 0 }
    for (const node of nodes) node.conditions.raise({ ...condition, reason: 'HTTP 503' })

    await using observatory = openObservatory(nodes[0])
    const problems = () => observatory.section('overview').verdict.problems.filter(({ kind }) => kind === 'stalled')
    await shows(observatory, () => problems().some((it) => it.nodes.length === 2))
    expect(problems()).toMatchObject([{ level: 'alarm', text: 'payments fail: HTTP 503', advice: 'Check.' }])

    for (const node of nodes) node.conditions.clear('provider', 'payments')
    await shows(observatory, () => problems().length === 0)
  })

  it("counts only the application's keys, as the store does", async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    const store = a.store({ functions: { from: [a.name] } })
    await store.putMany(['x', 'y', 'z'].map((key) => [key, 1]))
    await store.define('sum', '(a, b) => a + b')
    store.service('visits', (state) => ({ handleCall: () => void state.set('count', 1) }))
    await a.service('visits').call('visit')

    const late = (await cluster.join('b')).store()
    await late.ready({ nodes: 1 })
    await using observatory = openObservatory(a)
    const shown = await shows(observatory, () => observatory.section('store').stores[0], ['store'])
    expect([store.status.size, late.status.size, shown.size]).toEqual([3, 3, 3])
  })
})
