/** @module-tag long */
import fc from 'fast-check'
import { Redis } from 'ioredis'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { atom, type Term } from '../../../src/erlang/term/index.ts'
import { type EngineFactory, mesh, type Store, type StoreOptions, type Values } from '../../../src/store/index.ts'
import { Visits } from '../../engines/embedded/visits.ts'
import { Cluster } from '../../support/cluster.ts'
import { RedisServer } from '../../support/redis-server.ts'
import { seed } from '../../support/seed.ts'
import { describeTools } from '../../support/tools.ts'
import { openStores } from '../stores.ts'

const HOUR_MS = 3_600_000
/** Sequences of up to 30 commands that are compared with Redis, per setup. */
const RUNS = Number(process.env.TSUNAGI_KEY_COMMAND_RUNS ?? 15)

type Stores = readonly [Store, Store, ...Store[]]

const COMMON = { heartbeat: 50, lease: 30_000 } as const
const NAMES = ['a', 'b', 'c']
const MEMBERS = NAMES.map((name) => `${name}@127.0.0.1`)

/** Remaining lifetime in whole hours, so that the time a test takes does not matter. -1: no expiry. */
function hoursLeft(values: Values, key: string): number {
  const expiresAt = values.entry(key)?.expiresAt
  return expiresAt === undefined ? -1 : Math.round((expiresAt - Date.now()) / HOUR_MS)
}

/** A command on both systems. Their results must be equal. */
interface Command {
  readonly label: string
  redis(redis: Redis): Promise<unknown>
  store(values: Values): Promise<unknown>
}

const key = fc.constantFrom('cart:1', 'cart:2', 'cart*', 'user:1')
const text = fc.constantFrom('a', 'b', '')
const hours = fc.integer({ min: 1, max: 9 })
const done = (): true => true

const command: fc.Arbitrary<Command> = fc.oneof(
  fc.tuple(key, text, fc.option(hours)).map(([key, value, ttl]) => ({
    label: `SET ${key} ${value} ${ttl}`,
    redis: (redis: Redis) =>
      (ttl === null ? redis.set(key, value) : redis.set(key, value, 'PX', ttl * HOUR_MS)).then(done),
    store: (values: Values) => values.put(key, value, ttl === null ? {} : { ttl: ttl * HOUR_MS }).then(done),
  })),
  fc.tuple(key, text).map(([key, value]) => ({
    label: `SET ${key} ${value} KEEPTTL`,
    redis: (redis: Redis) => redis.set(key, value, 'KEEPTTL').then(done),
    store: (values: Values) => values.put(key, value, { ttl: 'keep' }).then(done),
  })),
  fc.array(fc.tuple(key, text), { minLength: 1, maxLength: 3 }).map((entries) => ({
    label: `MULTI SET ${entries} KEEPTTL`,
    redis: (redis: Redis) => Promise.all(entries.map(([key, value]) => redis.set(key, value, 'KEEPTTL'))).then(done),
    store: (values: Values) => values.putMany(entries, { ttl: 'keep' }).then(done),
  })),
  key.map((key) => ({
    label: `APPEND ${key}`,
    redis: (redis: Redis) => redis.append(key, '+'),
    store: async (values: Values) =>
      (await values.update<string>(key, (value = '') => `${value}+`, { ttl: 'keep' })).value.length,
  })),
  fc.tuple(key, fc.integer({ min: -1, max: 9 })).map(([key, ttl]) => ({
    label: `PEXPIRE ${key} ${ttl}`,
    redis: async (redis: Redis) => (await redis.pexpire(key, ttl * HOUR_MS)) === 1,
    store: (values: Values) => values.expire(key, ttl * HOUR_MS),
  })),
  key.map((key) => ({
    label: `PERSIST ${key}`,
    // PERSIST reports whether there was an expiry, whereas `expire` always reports whether there is a value.
    redis: (redis: Redis) => redis.persist(key).then(async () => (await redis.exists(key)) === 1),
    store: (values: Values) => values.expire(key, Number.POSITIVE_INFINITY),
  })),
  key.map((key) => ({
    label: `GETDEL ${key}`,
    redis: async (redis: Redis) => (await redis.getdel(key)) ?? undefined,
    store: (values: Values) => values.take(key),
  })),
)

/** The tests that every kind of cluster must pass. */
function keyCommands(open: (cluster: Cluster) => Promise<Stores>): void {
  let cluster: Cluster
  let stores: Stores
  let namespaces = 0
  const fresh = (): [Values, Values, ...Values[]] => {
    const name = `test${++namespaces}`
    return stores.map((store) => store.namespace(name)) as [Values, Values]
  }
  beforeAll(async () => {
    cluster = await Cluster.create()
    stores = await open(cluster)
  })
  afterAll(() => cluster[Symbol.asyncDispose]())

  it('gives each value to exactly one of the nodes that take it', async () => {
    const nodes = fresh()
    const keys = Array.from({ length: 50 }, (_, i) => `token${i}`)
    await nodes[0].putMany(keys.map((key) => [key, key]))

    const taken = await Promise.all([...nodes, ...nodes].flatMap((node) => keys.map((key) => node.take(key))))
    expect(taken.filter((value) => value !== undefined).sort()).toEqual(keys.sort())
  })

  it('loses no value while nodes put and take the same key', async () => {
    const taken: Term[] = []
    const produceAndConsume = async (node: Values, id: number): Promise<void> => {
      for (let i = 0; i < 15; i++) {
        const added = node.update<string[]>('inbox', (items = []) => [...items, `${id}.${i}`], { ttl: 'keep' })
        await added
        taken.push(...((await node.take<string[]>('inbox')) ?? []))
      }
    }
    await Promise.all(fresh().map(produceAndConsume))
    expect([taken.length, new Set(taken).size]).toEqual([15 * stores.length, 15 * stores.length])
  })

  it('keeps the expiry and every update while all nodes write the key', async () => {
    const nodes = fresh()
    await nodes[0].putMany(
      [
        ['n', 0],
        ['last', 0],
      ],
      { ttl: HOUR_MS },
    )
    const before = ['n', 'last'].map((key) => nodes[0].entry(key)?.expiresAt as number)

    const write = async (node: Values): Promise<void> => {
      for (let i = 0; i < 10; i++) {
        await node.update<number>('n', (n = 0) => n + 1, { ttl: 'keep' })
        await node.put('last', i, { ttl: 'keep' })
        await node.putMany(
          [
            ['last', i],
            ['other', i],
          ],
          { ttl: 'keep' },
        )
      }
    }
    await Promise.all([...nodes, ...nodes].map(write))

    await expect.poll(() => nodes[0].peek('n')).toBe(20 * nodes.length)
    expect(['n', 'last', 'other'].map((key) => hoursLeft(nodes[0], key))).toEqual([1, 1, -1])
    expect(['n', 'last'].map((key) => nodes[0].entry(key)?.expiresAt)).toEqual(before)
  })

  it('loses no increment to a concurrent expire', async () => {
    const [a, b] = fresh()
    await a.put('n', 0)
    const repeat = async (step: () => Promise<unknown>): Promise<void> => {
      for (let i = 0; i < 30; i++) await step()
    }
    await Promise.all([repeat(() => a.increment('n')), repeat(() => b.expire('n', HOUR_MS))])
    expect(await b.take('n')).toBe(30)
  })

  it('honors `expected` together with a kept expiry', async () => {
    const [a, b] = fresh()
    const first = await a.put('k', 1, { ttl: HOUR_MS })
    await b.expire('k', 2 * HOUR_MS)

    await expect(b.put('k', 2, { ttl: 'keep', expected: first })).rejects.toMatchObject({ code: 'ERR_VERSION' })
    await b.put('k', 3, { ttl: 'keep', expected: b.entry('k')?.version })
    expect([b.peek('k'), hoursLeft(b, 'k')]).toEqual([3, 2])
  })

  describeTools('compared with Redis', ['redis-server'], () => {
    it('returns the same results when consecutive commands go to different nodes', async () => {
      await using server = await RedisServer.start()
      const redis = new Redis(server.port, server.host)
      const steps = fc.array(fc.tuple(fc.nat(), command), { minLength: 1, maxLength: 30, size: 'max' })
      const property = fc.asyncProperty(steps, async (steps) => {
        await redis.flushall()
        const nodes = fresh()
        let last = nodes[0]
        for (const [node, command] of steps) {
          last = nodes[node % nodes.length] as Values
          expect(await command.store(last), command.label).toEqual(await command.redis(redis))
        }

        const keys = (await redis.keys('cart:*')).sort()
        const hoursOf = async (key: string) => Math.round((await redis.pttl(key)) / HOUR_MS) || -1
        const state = await Promise.all(keys.map(async (key) => [key, await redis.get(key), await hoursOf(key)]))
        const entries = () => [...last.entries({ prefix: 'cart:' })]
        await expect
          .poll(() =>
            entries()
              .map(([key, { value }]) => [key, value, hoursLeft(last, key)])
              .sort(),
          )
          .toEqual(state)
      })
      await fc.assert(property, { seed, numRuns: RUNS }).finally(() => redis.disconnect())
    }, 600_000)
  })
}

describe('a store without members', () => {
  keyCommands(async (cluster) => (await openStores(cluster, NAMES, COMMON)).stores)
})

describe('a store with members and lag', () => {
  keyCommands(
    async (cluster) =>
      (await openStores(cluster, NAMES, { heartbeat: 50, lease: 3000, members: MEMBERS, lag: 20 })).stores,
  )
})

describe('key commands', () => {
  async function single(options: StoreOptions = {}) {
    const cluster = await Cluster.create()
    const [store] = (await openStores(cluster, ['a'], options)).stores
    return { store, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() }
  }

  it('filter by a literal prefix, within their own namespace', async () => {
    await using scene = await single()
    const { store } = scene
    await store.putMany([
      ['cache:a', 1],
      ['cache*', 2],
      ['order', 3],
    ])
    await store.namespace('cache:').put('cache:b', 4)

    expect([...store.keys({ prefix: 'cache:' })]).toEqual(['cache:a'])
    expect([...store.keys({ prefix: 'cache*' })]).toEqual(['cache*'])
    expect([...store.namespace('cache:').entries({ prefix: 'cache:' })]).toMatchObject([['cache:b', { value: 4 }]])
    expect(await store.deleteMany(store.keys({ prefix: 'cache' }))).toBe(2)
  })

  it.each(['cache:*', /^cache:/, { match: 'cache:*' }, { prefix: 1 }])('throw for the filter %o', async (filter) => {
    await using scene = await single()
    expect(() => scene.store.keys(filter as never)).toThrow(/prefix/)
    expect(() => scene.store.entries(filter as never)).toThrow(/prefix/)
  })

  it('reject invalid lifetimes and write nothing', async () => {
    await using scene = await single()
    const { store } = scene
    const calls = [
      store.expire('k', '60' as never),
      store.expire('k', Number.NaN),
      store.put('k', 1, { ttl: 'keep', stale: 1 }),
      store.put('k', 1, { ttl: 'keep', ephemeral: true }),
      store.increment('k', 1, { ttl: 'keep' as never }),
      store.take('k', { ttl: 1 } as never),
    ]
    await Promise.all(calls.map((call) => expect(call).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION' })))
    expect(store.has('k')).toBe(false)
  })

  it("give a new key the store's default TTL, and leave a key without expiry alone", async () => {
    await using scene = await single({ ttl: HOUR_MS })
    const { store } = scene
    await store.put('forever', 1, { ttl: Number.POSITIVE_INFINITY })
    await store.put('expired', 1, { ttl: Number.MIN_VALUE })

    await store.putMany(
      [
        ['forever', 2],
        ['expired', 2],
        ['own', 2, { ttl: 5 * HOUR_MS }],
      ],
      { ttl: 'keep' },
    )
    await Promise.all([1, 2, 3].map((value) => store.put('new', value, { ttl: 'keep' })))
    expect(['forever', 'expired', 'own', 'new'].map((key) => hoursLeft(store, key))).toEqual([-1, 1, 5, 1])
  })

  it('keep the stale period, and set a new one', async () => {
    await using scene = await single()
    const { store } = scene
    await store.put('k', 1, { ttl: 0, stale: HOUR_MS })
    const { expiresAt } = store.entry('k')!

    expect(await store.update('k', () => 2, { ttl: 'keep' })).toMatchObject({ expiresAt })
    await store.expire('k', HOUR_MS, { stale: 2 * HOUR_MS })
    expect(hoursLeft(store, 'k')).toBe(3)
  })

  it('take a stored undefined, and treat an expired value as missing', async () => {
    await using scene = await single()
    const { store } = scene
    await store.putMany([
      ['nothing', undefined],
      ['old', 1, { ttl: Number.MIN_VALUE }],
    ])

    expect([await store.expire('old', HOUR_MS), await store.take('old')]).toEqual([false, undefined])
    expect([await store.expire('nothing', HOUR_MS), await store.take('nothing')]).toEqual([true, undefined])
    expect([...store.keys()]).toEqual([])
  })

  it('leave the stored bytes unchanged when a node that converts atoms sets the expiry', async () => {
    await using cluster = await Cluster.create()
    const exact = (await cluster.join('a')).store(COMMON)
    const converting = (await cluster.join('b')).store({ ...COMMON, atoms: 'strings' })
    await exact.ready({ nodes: 1 })
    await exact.put('k', atom('ok'))

    await converting.expire('k', HOUR_MS)
    expect(await exact.take('k')).toBe(atom('ok'))
  })

  it('leave an ephemeral value tied to its node', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = (await openStores(cluster, ['a', 'b'], { loader: 'a@127.0.0.1' })).stores
    await b.put('online', 1, { ephemeral: true })
    await a.expire('online', HOUR_MS)
    await a.put('online', 2, { ttl: 'keep' })
    expect(hoursLeft(a, 'online')).toBe(1)

    await b.close()
    await expect.poll(() => a.has('online'), { timeout: 30_000 }).toBe(false)
  })

  it("keep the exact expiry although the writer's clock is off", async () => {
    await using cluster = await Cluster.create()
    const ahead: EngineFactory = {
      ...mesh(),
      open: (context) => mesh().open({ ...context, wallClock: () => Date.now() + 60_000 }),
    }
    const options = { ...COMMON, loader: 'a@127.0.0.1' }
    const loader = (await cluster.join('a')).store({ ...options, engine: ahead })
    const writer = (await cluster.join('b')).store(options)
    await writer.ready({ nodes: 1 })
    await writer.put('k', 0, { ttl: HOUR_MS })
    const { expiresAt } = writer.entry('k')!

    for (let i = 0; i < 5; i++) await writer.put('k', i, { ttl: 'keep' })
    await expect.poll(() => loader.entry('k')).toMatchObject({ value: 4, expiresAt })
  })

  it("fetch the values that a node with keep: 'used' has dropped", async () => {
    await using cluster = await Cluster.create()
    const options = { heartbeat: 50, members: ['a@127.0.0.1'] }
    const [member] = (await openStores(cluster, ['a'], options)).stores
    const value = 'x'.repeat(1000)
    await member.putMany(
      ['take', 'expire', 'put', 'many'].map((key) => [key, value]),
      { ttl: HOUR_MS },
    )
    const visits = new Visits()
    const store = (await cluster.join('b')).store({ ...options, keep: 'used', engine: visits.engine })
    await store.ready()
    await expect
      .poll(() => {
        visits.pass()
        return [...store.entries()]
      })
      .toEqual([])

    expect([...store.keys({ prefix: 'ta' })]).toEqual(['take'])
    expect([await store.take('take'), await store.expire('expire', 2 * HOUR_MS)]).toEqual([value, true])
    await store.put('put', 1, { ttl: 'keep' })
    await store.putMany([['many', 2]], { ttl: 'keep' })
    const state = [...member.entries()].map(([key, entry]) => [key, entry.value, hoursLeft(member, key)])
    expect(state).toEqual([
      ['expire', value, 2],
      ['put', 1, 1],
      ['many', 2, 1],
    ])
  })
})
