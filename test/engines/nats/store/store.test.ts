/** @module-tag long */
import { jetstreamManager } from '@nats-io/jetstream'
import { Kvm } from '@nats-io/kv'
import { connect, TimeoutError } from '@nats-io/transport-node'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { bucketKey, encodeRecord } from '../../../../src/engines/nats/store/bucket-record.ts'
import { type NatsStoreOptions, nats } from '../../../../src/engines/nats/store/index.ts'
import { atom } from '../../../../src/erlang/term/index.ts'
import type { Change, EngineObserver, StoreEngine } from '../../../../src/store/engine/engine.ts'
import { Version } from '../../../../src/store/engine/version.ts'
import { Cluster } from '../../../support/cluster.ts'
import { NatsServer } from '../../../support/nats-server.ts'
import { describeTools } from '../../../support/tools.ts'
import { InterruptibleProxy } from '../interruptible-proxy.ts'
import { engineContext } from './engine-context.ts'

const wait = { timeout: 30_000 }
const SETTINGS = 'jetstream: { store_dir: "js" }'

describeTools('a store on NATS', ['nats-server'], () => {
  let server: NatsServer
  const open: StoreEngine[] = []
  let stores = 0

  beforeAll(async () => {
    server = await NatsServer.start(SETTINGS)
  })
  afterAll(async () => {
    await Promise.all(open.map((engine) => engine.close()))
    await server[Symbol.asyncDispose]()
  })

  async function node(name: string, store: string, observer: EngineObserver = {}): Promise<StoreEngine> {
    const context = engineContext(store, { node: name, observer })
    const engine = nats({ servers: server.address, storage: 'memory' }).open(context)
    open.push(engine)
    await engine.ready({ timeout: 30_000 })
    return engine
  }

  const two = async (observer?: EngineObserver): Promise<[StoreEngine, StoreEngine]> => {
    const store = `store${++stores}`
    return [await node('a@host', store), await node('b@host', store, observer)]
  }
  const put = (key: string, value: never) => ({ kind: 'put', key, value }) as const

  it('replicates writes to every node, and reports changes in order', async () => {
    const changes: Change[] = []
    const [a, b] = await two({ change: (change) => void changes.push(change) })
    const values = [undefined, null, false, '', [], {}, atom('ok'), new Uint8Array([104, 105]), 'text']
    for (const [i, value] of values.entries()) await a.submit(put(`key ${i}`, value as never), wait)
    await expect.poll(() => changes.length).toBe(values.length)
    expect(changes.map(({ entry }) => entry?.value)).toEqual(values)
    expect(values.map((_, i) => b.read(`key ${i}`)?.value)).toEqual(values)
    expect(b.size).toBe(values.length)
    const { changed } = await b.submit({ kind: 'delete', key: 'key 0' }, wait)
    expect(changed).toEqual([true])
    expect(b.read('key 0')).toBe(undefined)
    await expect.poll(() => a.read('key 0')).toBe(undefined)
    expect((await a.submit({ kind: 'delete', key: 'key 0' }, wait)).changed).toEqual([false])
    expect((await a.submit({ kind: 'delete', key: 'never there' }, wait)).changed).toEqual([false])
  })

  it('gives a late joiner the existing values, with all kinds of keys', async () => {
    const [a] = await two()
    const keys = ['a.b', 'ü', '\0function\0f', 'a b*>', '=', 'x'.repeat(4096), 'é'.repeat(2048)]
    await a.submit({ kind: 'batch', writes: keys.map((key) => put(key, key as never)) }, wait)
    const late = await node('c@host', `store${stores}`)
    expect(Array.from(late.entries(), ([key, { value }]) => [key, value]).sort()).toEqual(
      keys.map((k) => [k, k]).sort(),
    )
  })

  it('runs compare-and-set against the state on the server', async () => {
    const [a, b] = await two()
    const { version } = await a.submit({ ...put('k', 1 as never), expected: 'absent' }, wait)
    const conflict = { code: 'ERR_VERSION', key: 'k' }
    await expect(b.submit({ ...put('k', 2 as never), expected: 'absent' }, wait)).rejects.toMatchObject(conflict)
    const stale = new Version(0, '', version.sequence - 1)
    await expect(b.submit({ ...put('k', 2 as never), expected: stale }, wait)).rejects.toMatchObject(conflict)
    const outcomes = await Promise.allSettled(
      Array.from({ length: 10 }, (_, i) => {
        return (i % 2 === 0 ? a : b).submit({ ...put('k', i as never), expected: version }, wait)
      }),
    )
    expect(outcomes.filter(({ status }) => status === 'fulfilled')).toHaveLength(1)
    await a.submit({ kind: 'delete', key: 'k' }, wait)
    await b.submit({ ...put('k', 3 as never), expected: 'absent' }, wait)
    expect(b.read('k')?.value).toBe(3)
  })

  it('removes expired values', async () => {
    const changes: Change[] = []
    const [a, b] = await two({ change: (change) => void changes.push(change) })
    await a.submit({ ...put('k', 1 as never), ttl: 20, stale: 20 }, wait)
    await expect.poll(() => changes.at(-1), { timeout: 20_000 }).toMatchObject({ cause: 'expire', entry: undefined })
    expect(b.read('k')).toBe(undefined)
  })

  it('grants one lease at a time, and gives its result to all waiters', async () => {
    const [a, b] = await two()
    const outcomes = [a, b, a, b].map((engine) => engine.lease('k', wait))
    const first = await Promise.race(outcomes)
    if (first.kind !== 'lease') throw new Error('no lease')
    expect(await b.lease('k', { ...wait, wait: false })).toEqual({ kind: 'held' })
    const entry = await first.lease.complete('computed')
    expect(entry.value).toBe('computed')
    const kinds = (await Promise.all(outcomes)).map((outcome) => outcome.kind)
    expect(kinds.sort()).toEqual(['entry', 'entry', 'entry', 'lease'])
    // It aborts only if the lease is lost.
    expect(first.lease.signal.aborted).toBe(false)
    // A stale value is recomputed, and stays readable under its old version until then.
    const again = await b.lease('k', { ...wait, newerThan: entry.version })
    if (again.kind !== 'lease') throw new Error('no lease')
    expect(a.read('k')).toMatchObject({ value: 'computed', version: entry.version })
    await again.lease.complete('anew')
    expect(b.read('k')?.value).toBe('anew')
  })

  it('reports a failure to waiters, hands over a released lease, and lets a put displace a lease', async () => {
    const [a, b] = await two()
    const lease = async (engine: StoreEngine) => {
      const outcome = await engine.lease('k', wait)
      if (outcome.kind !== 'lease') throw new Error('no lease')
      return outcome.lease
    }
    const failing = await lease(a)
    const waiting = b.lease('k', wait)
    await expect.poll(async () => (await b.lease('k', { ...wait, wait: false })).kind).toBe('held')
    failing.fail('it broke')
    await expect(waiting).rejects.toMatchObject({ code: 'ERR_COMPUTE', message: 'it broke', node: 'a@host' })

    // This node may not have received the failure yet.
    const released = await lease(a).catch(() => lease(a))
    const next = lease(b)
    released.release()
    const displaced = await next
    await a.submit(put('k', 'by hand' as never), wait)
    expect((await displaced.complete('too late')).value).toBe('by hand')
    expect(a.read('k')?.value).toBe('by hand')
  })

  it('takes over the lease of a dead holder after a timeout', async () => {
    const store = `store${++stores}`
    const [dying, b] = [await node('a@host', store), await node('b@host', store)]
    expect((await dying.lease('k', wait)).kind).toBe('lease')
    await dying.close()
    expect((await b.lease('k', wait)).kind).toBe('lease')
  })

  it('expires a lease after its hold time', async () => {
    const [a, b] = await two()
    const outcome = await a.lease('k', { ...wait, hold: 1 })
    if (outcome.kind !== 'lease') throw new Error('no lease')
    expect((await b.lease('k', wait)).kind).toBe('lease')
    expect(outcome.lease.signal.reason).toMatchObject({ code: 'ERR_COMPUTE_TIMEOUT' })
  })

  it('rejects oversized values and invalid terms before sending anything', async () => {
    const [a] = await two()
    const large = a.submit(put('k', new Uint8Array(2 ** 20) as never), wait)
    await expect(large).rejects.toMatchObject({ code: 'ERR_LIMIT' })
    await expect(a.submit(put('k', { f: () => 1 } as never), wait)).rejects.toMatchObject({ code: 'ERR_ENCODE' })
    expect(a.status().sequence).toBe(0)
  })
})

describeTools('a store on NATS whose bucket others write into', ['nats-server'], () => {
  it('drops, counts and reports invalid records, and can overwrite them', async () => {
    await using server = await NatsServer.start(SETTINGS)
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    const store = node.store({ engine: nats({ servers: server.address, bucket: 'shared' }) })
    await store.ready(wait)
    await store.put('mine', 1, wait)
    const connection = await connect({ servers: server.address })
    try {
      const kv = await new Kvm(connection).open('shared')
      const dropped: string[] = []
      store.on('dropped', (key) => dropped.push(key))
      const bad = encodeRecord({
        value: { bytes: new Uint8Array([131, 255]), staleAt: undefined, expiresAt: undefined, revision: undefined },
        lease: undefined,
        failure: undefined,
        key: undefined,
      })
      const record = encodeRecord({ value: undefined, lease: undefined, failure: undefined, key: 'another' })
      await kv.put('text', 'hello')
      await kv.put('not.ours', 'hello')
      await kv.put('value', bad)
      await kv.put('==digest', record)
      await kv.put('mine', new Uint8Array([131, 80, 255, 255, 255, 255, 0]))
      await expect.poll(() => dropped).toEqual(['text', 'not.ours', 'value', '==digest', 'mine'])
      expect(store.stats.dropped).toBe(5)
      expect([...store.keys()]).toEqual([])
      await store.put('text', 'mine again', { ...wait, expected: 'absent' })
      expect(await store.get('value', () => 'computed', wait)).toBe('computed')
      await kv.purge('text')
      await expect.poll(() => store.has('text')).toBe(false)
      await kv.destroy()
      // The server rejects the write until the bucket exists again.
      await store.put('after', 1, wait)
      await expect.poll(() => [...store.keys()], wait).toEqual(['after'])
    } finally {
      await connection.close()
    }
  })
})

describeTools('a store on NATS whose values go without a message', ['nats-server'], () => {
  it('drops entries that are purged or exceed the max_age of the bucket, without fetching them', async () => {
    await using server = await NatsServer.start(SETTINGS)
    await using cluster = await Cluster.create()
    const connection = await connect({ servers: server.address })
    try {
      await new Kvm(connection).create('aging', { history: 1, ttl: 1500 })
      const open = async (alive: string, bucket: string) => {
        const store = (await cluster.start(alive)).store({ engine: nats({ servers: server.address, bucket }) })
        await store.ready(wait)
        const gone: string[] = []
        store.on('change', ({ key, cause }) => cause !== 'put' && gone.push(`${key} ${cause}`))
        return { store, gone }
      }
      const [aging, purged] = await Promise.all([open('a', 'aging'), open('b', 'purged')])
      await aging.store.put('old', 1, wait)
      await purged.store.putMany(
        ['a.1', 'a.2', 'b'].map((key) => [key, 1]),
        wait,
      )
      await purged.store.delete('b', wait)
      await purged.store.put('c', 1, wait)
      const jsm = await jetstreamManager(connection)
      await jsm.streams.purge('KV_purged', { filter: `$KV.purged.${bucketKey('a.1')}` })
      // The next request detects it, and so does every idle node.
      expect(await purged.store.delete('a.1', wait)).toBe(false)
      await jsm.streams.purge('KV_purged', { filter: `$KV.purged.${bucketKey('a.2')}` })
      await expect.poll(() => [...purged.store.keys()], wait).toEqual(['c'])
      await jsm.streams.purge('KV_purged')
      await expect.poll(() => [...purged.store.keys()], wait).toEqual([])
      expect(purged.gone).toEqual(['b delete', 'a.1 delete', 'a.2 delete', 'c delete'])
      await expect.poll(() => aging.gone, wait).toEqual(['old expire'])
      expect(await aging.store.get('old', () => 2, wait)).toBe(2)
    } finally {
      await connection.close()
    }
  })
})

describeTools('a store on NATS that cannot be', ['nats-server'], () => {
  async function trouble(settings: string | undefined, options: NatsStoreOptions = {}) {
    const server = await NatsServer.prepare()
    if (settings !== undefined) await server.resume(settings)
    const cluster = await Cluster.create()
    const node = await cluster.start('a')
    const store = node.store({ engine: nats({ servers: server.address, ...options }) })
    return {
      server,
      store,
      async [Symbol.asyncDispose]() {
        await cluster[Symbol.asyncDispose]()
        await server[Symbol.asyncDispose]()
      },
    }
  }

  it('reports the reason on timeout, keeps retrying, and becomes ready when the server starts', async () => {
    await using scene = await trouble(undefined)
    const { store, server } = scene
    const failed = new Promise((resolve) => store.once('failed', resolve))
    await expect(store.ready({ timeout: 500 })).rejects.toMatchObject({
      code: 'ERR_TIMEOUT',
      message: expect.stringContaining('no NATS server is listening'),
    })
    await expect(store.put('k', 1, { timeout: 200 })).rejects.toMatchObject({ code: 'ERR_NO_LOADER' })
    expect(await failed).toMatchObject({ code: 'ERR_NO_LOADER' })
    const recovered = new Promise<void>((resolve) => store.once('recovered', resolve))
    await server.resume(SETTINGS)
    await Promise.all([store.ready(wait), recovered])
    await store.put('k', 1, wait)
  })

  it('reports that the server has no JetStream', async () => {
    await using scene = await trouble('')
    await new Promise((resolve) => scene.store.once('failed', resolve))
    await expect(scene.store.ready({ timeout: 1 })).rejects.toMatchObject({
      message: expect.stringContaining('no JetStream'),
    })
  })

  it('accepts values that fit a small max_payload, and rejects larger values', async () => {
    await using scene = await trouble(`max_payload: 4096\n${SETTINGS}`)
    await scene.store.ready(wait)
    await scene.store.put('k', 'x'.repeat(3000), wait)
    await expect(scene.store.put('k', 'x'.repeat(4000), wait)).rejects.toMatchObject({ code: 'ERR_LIMIT' })
  })

  it('rejects a bucket with history, which is not a store', async () => {
    await using server = await NatsServer.start(SETTINGS)
    await using cluster = await Cluster.create()
    const connection = await connect({ servers: server.address })
    await new Kvm(connection).create('history', { history: 5 })
    await connection.close()
    const node = await cluster.start('a')
    const store = node.store({ engine: nats({ servers: server.address, bucket: 'history' }) })
    await new Promise((resolve) => store.once('failed', resolve))
    await expect(store.ready({ timeout: 1 })).rejects.toMatchObject({
      message: expect.stringContaining('has a history of 5'),
    })
  })

  it('times out on an unresponsive server, although the write may still take effect', async () => {
    await using scene = await trouble(SETTINGS)
    const { store, server } = scene
    await store.ready(wait)
    server.freeze()
    // It may still do something before it is frozen.
    let written = 0
    const code = () => store.put('k', ++written, { timeout: 300 }).catch((error) => error.code)
    await expect.poll(code, wait).toBe('ERR_TIMEOUT')
    expect(store.peek('k')).not.toBe(written)
    await server.resume()
    await expect.poll(() => store.peek('k'), wait).toBe(written)
  })

  it.each([
    [{ bucket: 'a.b' }, 'bucket'],
    [{ bucket: '' }, 'bucket'],
    [{ replicas: 2 }, 'replicas'],
    [{ storage: 'disk' }, 'storage'],
    [{ servers: [''] }, 'servers'],
    [{ reconnect: false }, 'reconnect'],
    [{ pasword: 'secret' }, 'pasword'],
  ])('rejects the options %j', (options, option) => {
    expect(() => nats(options as NatsStoreOptions)).toThrow(
      expect.objectContaining({ code: 'ERR_INVALID_OPTION', option, message: expect.not.stringContaining('secret') }),
    )
  })

  it('rejects a store name that is not a valid bucket name', async () => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    expect(() => node.store({ name: 'My.Store', engine: nats() })).toThrow(
      expect.objectContaining({ option: 'bucket' }),
    )
  })
})

describeTools('a store on NATS whose server goes away', ['nats-server'], () => {
  it('recovers when the server restarts, and adopts its state even if its disk is empty', async () => {
    await using server = await NatsServer.start(SETTINGS)
    const [a, b] = [0, 1].map(() => nats({ servers: server.address }).open(engineContext('back'))) as [
      StoreEngine,
      StoreEngine,
    ]
    try {
      await a.ready({ timeout: 30_000 })
      await b.ready({ timeout: 30_000 })
      await a.submit({ kind: 'put', key: 'k', value: 1 }, { timeout: 30_000 })
      await expect.poll(() => b.read('k')?.value).toBe(1)
      await server.stop()
      await expect(a.submit({ kind: 'put', key: 'k', value: 2 }, { timeout: 500 })).rejects.toMatchObject({
        code: expect.stringMatching(/^ERR_(?:TIMEOUT|NO_LOADER)$/),
      })
      expect(b.read('k')?.value).toBe(1)
      await server.resume(SETTINGS)
      await expect
        .poll(() => a.submit({ kind: 'put', key: 'k', value: 3 }, { timeout: 5000 }).catch(() => {}), {
          timeout: 40_000,
        })
        .toBeDefined()
      await expect.poll(() => b.read('k')?.value, { timeout: 40_000 }).toBe(3)
      await server.stop()
      await server.resume('jetstream: { store_dir: "empty" }')
      await expect.poll(() => [a.size, b.size], { timeout: 40_000 }).toEqual([0, 0])
      await a.submit({ kind: 'put', key: 'k', value: 4 }, { timeout: 30_000 })
      await expect.poll(() => b.read('k')?.value).toBe(4)
    } finally {
      await Promise.all([a.close(), b.close()])
    }
  })

  it('applies a write only once if it is retried after a lost reply', async () => {
    await using server = await NatsServer.start(SETTINGS)
    const connection = await connect({ servers: server.address })
    const { request } = connection
    const written: string[] = []
    connection.request = async (subject, ...more) => {
      const answer = await request.call(connection, subject, ...more)
      if (!subject.startsWith('$KV.')) return answer
      written.push(answer.string())
      // As when the leader of the bucket is killed before it answers.
      if (written.length % 2 === 1) throw new TimeoutError()
      return answer
    }
    await using cluster = await Cluster.create()
    const store = (await cluster.start('a')).store({ engine: nats({ connection }) })
    try {
      const first = await store.put('k', 1, { expected: 'absent', ...wait })
      await store.put('k', 2, { expected: first, ...wait })
      await store.delete('k', wait)
      expect(written.map((answer) => JSON.parse(answer))).toMatchObject(
        [1, 1, 2, 2, 3, 3].map((seq, i) => (i % 2 === 0 ? { seq } : { seq, duplicate: true })),
      )
    } finally {
      await connection.close()
    }
  })

  it('keeps its values when the server that sends them is killed, and gets them from another', async () => {
    await using server = await NatsServer.start(SETTINGS)
    const connection = await connect({ servers: server.address })
    const { request, subscribe } = connection
    // One server simulates a cluster in which each consumer lives on a single server.
    let isDead = false
    let servers = 0
    connection.subscribe = (subject, options = {}) => {
      const own = ++servers
      const callback: typeof options.callback = (...message) => {
        if (own > 1 || !isDead) options.callback?.(...message)
      }
      return subscribe.call(connection, subject, { ...options, callback })
    }
    connection.request = async (subject, ...more) => {
      if (isDead && servers === 1 && subject.startsWith('$JS.API.CONSUMER.INFO.')) throw new TimeoutError()
      return await request.call(connection, subject, ...more)
    }
    await using cluster = await Cluster.create()
    const store = (await cluster.start('a')).store({ engine: nats({ connection }) })
    const other = (await cluster.start('b')).store({ engine: nats({ servers: server.address }) })
    try {
      await store.put('k', 1, wait)
      const changes: unknown[] = []
      store.on('change', ({ entry }) => changes.push(entry?.value))
      isDead = true
      await other.put('k', 2, wait)
      await expect.poll(() => store.peek('k'), wait).toBe(2)
      expect(changes).toEqual([2])
    } finally {
      await connection.close()
    }
  })

  it('detects deletions made while it was disconnected, and the revisions of a recreated bucket', async () => {
    await using server = await NatsServer.start(SETTINGS)
    await using cluster = await Cluster.create()
    const [a, b] = await Promise.all([cluster.start('a'), cluster.start('b')])
    await using proxy = await InterruptibleProxy.to(server.port)
    const away = a.store({ engine: nats({ servers: proxy.address }) })
    const there = b.store({ engine: nats({ servers: server.address }) })
    await Promise.all([away.ready(wait), there.ready(wait)])
    await there.putMany(
      Array.from({ length: 20 }, (_, i): [string, number] => [`k${i}`, i]),
      wait,
    )
    await expect.poll(() => [...away.keys()].length, wait).toBe(20)
    proxy.cut()
    for (let i = 0; i < 19; i++) await there.delete(`k${i}`, wait)
    const connection = await connect({ servers: server.address })
    const jsm = await jetstreamManager(connection)
    // No markers are left, either.
    for (let i = 0; i < 19; i++) await jsm.streams.purge('KV_tsunagi_store', { filter: `$KV.tsunagi_store.k${i}` })
    proxy.mend()
    await expect.poll(() => [...away.keys()], wait).toEqual(['k19'])
    proxy.cut()
    await jsm.streams.delete('KV_tsunagi_store')
    await connection.close()
    await expect.poll(() => there.put('k19', 'anew', wait).catch(() => undefined), wait).toBeDefined()
    proxy.mend()
    await expect.poll(() => [away.peek('k19'), [...away.keys()]], wait).toEqual(['anew', ['k19']])
  })
})
