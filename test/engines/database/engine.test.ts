/** @module-tag long */
import { describe, expect, it, vi } from 'vitest'
import { postgres } from '../../../src/engines/database/postgres/index.ts'
import { Reads } from '../../../src/engines/database/reads.ts'
import { redis } from '../../../src/engines/database/redis/index.ts'
import { cover } from '../../../src/engines/database/subscriptions.ts'
import { type EngineFactory, Version } from '../../../src/store/index.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { FaultyProxy } from './faulty-proxy.ts'
import { describeServer, POSTGRES, REDIS, readyStores } from './servers.ts'

const HOUR_MS = 3_600_000

describe('the server engines', () => {
  it('reject a missing or foreign URL without showing it', () => {
    expect(() => postgres(undefined)).toThrow(/postgres:\/\/.*but it is not set/)
    expect(() => redis('postgres://shop:secret@127.0.0.1')).toThrow(
      /^url: expected a URL that starts with redis:\S+ or rediss:\S+$/,
    )
    expect(() => redis('redis://127.0.0.1', { db: 1 } as never)).toThrow(/db/)
  })

  it('ask for a string if they get a URL object', () => {
    expect(() => redis(new URL('redis://127.0.0.1') as never)).toThrow(/expected a string.*url\.href/)
    expect(() => postgres(new URL('postgres://127.0.0.1') as never)).toThrow(/expected a string.*url\.href/)
  })

  it('reject a Redis URL whose password is not percent-encoded, instead of retrying it forever', () => {
    for (const login of [':hunter/2', ':100%', 'shop:12/34', 'shop:#2']) {
      expect(() => redis(`redis://${login}@127.0.0.1`)).toThrow(/^url: expected a valid URL, with a [\w -]+ password$/)
    }
  })

  it('are the same if their settings are', () => {
    const engine = redis('redis://127.0.0.1')
    const others = [
      redis('redis://127.0.0.1'),
      redis('redis://127.0.0.1', { prefix: 'x' }),
      postgres('postgres://127.0.0.1'),
    ]
    expect(others.map((other) => engine.same?.(other))).toEqual([true, false, false])
  })

  it('register a bounded number of well-formed prefixes for many watches', () => {
    const prefixes = Array.from({ length: 1000 }, (_, i) => `user:${String.fromCodePoint(0x1f000 + i)}`)
    expect(cover(prefixes)).toEqual(['user:'])
    expect(cover(Array.from({ length: 640 }, (_, i) => `${1000 + i}:cart`))).toHaveLength(64)
    expect(cover(['b', 'a', 'b'])).toEqual(['a', 'b'])
  })
})

for (const kind of [POSTGRES, REDIS]) {
  describeServer(kind, 'the engine', (server) => {
    const engine = (): EngineFactory => kind.engine(server().url)

    it("reads only the watched key with `keep: 'none'`, not all keys that start with it", async () => {
      await using nodes = await readyStores([engine()], { keep: 'none' })
      const [store] = nodes.stores
      await store.putMany([
        ['cart:1', 1],
        ['cart:10', 10],
      ])
      using scan = vi.spyOn(Reads.prototype, 'scan')

      await using present = store.watch('cart:1')
      await using missing = store.watch('cart:')
      expect((await present.next()).value).toMatchObject({ key: 'cart:1', value: 1, cause: 'snapshot' })
      for (const watch of [present, missing]) expect((await watch.next()).value).toEqual({ type: 'synced' })
      await store.put('cart:', 2)
      expect((await missing.next()).value).toMatchObject({ key: 'cart:', value: 2 })
      expect(scan).not.toHaveBeenCalled()
    })

    it('does not call a miss early once its copy has loaded, although ready() also waits for the announcement', async () => {
      await using nodes = await readyStores([engine()])
      const store = nodes.cluster.nodes[0].store({ name: 'unawaited', engine: engine() })
      await store.put('k', 1)
      using ready = vi.spyOn(storeInternals(store).core.engine, 'ready')
      expect(store.has('missing')).toBe(false)
      expect(ready).not.toHaveBeenCalled()
    })

    it('reports its server, and the same stored ID on every node', async () => {
      await using nodes = await readyStores([engine(), engine()])
      const [a, b] = nodes.stores
      expect(a.status.server).toEqual({ address: server().url.replace('tsunagi@', ''), id: expect.any(String) })
      expect(b.status.server).toEqual(a.status.server)
    })

    it('shares its connections among the stores of a node, whatever their names', async () => {
      await using proxy = await FaultyProxy.to(server().url)
      await using nodes = await readyStores([kind.engine(proxy.url)])
      const names = [
        `'; drop table tsunagi_entries; --`,
        'a}:entries',
        '{a}',
        '%7Ba%7D',
        'a\0b',
        '"\\',
        '語'.repeat(200),
      ]
      const open = (name: string) =>
        nodes.cluster.nodes[0].store({ name, engine: kind.engine(proxy.url), access: 'none' })
      const stores = names.map(open)

      await Promise.all(stores.map((store) => store.put(`",)'\\`, store.name)))
      expect(await Promise.all(stores.map((store) => store.get(`",)'\\`)))).toEqual(names)
      expect(proxy.connections).toBeLessThanOrEqual(4)
    })

    it("expires values by the server's clock, even if the node's clock is wrong", async () => {
      const skewed = (hours: number): EngineFactory => ({
        ...engine(),
        open: (context) => engine().open({ ...context, wallClock: () => Date.now() + hours * HOUR_MS }),
      })
      await using nodes = await readyStores([skewed(-5), skewed(5)])
      const [behind, ahead] = nodes.stores

      await behind.put('long', 1, { ttl: HOUR_MS })
      await ahead.put('short', 1, { ttl: Number.MIN_VALUE })
      expect([ahead.peek('long'), ahead.peek('short'), await behind.get('short')]).toEqual([1, undefined, undefined])
    })

    it('issues only fencing tokens above an imported floor', async () => {
      await using nodes = await readyStores([engine(), engine()])
      const floor = 2 ** 52
      await storeInternals(nodes.stores[0]).core.engine.raiseFence?.(floor)
      expect(await nodes.stores[1].lock('job', ({ fence }) => fence)).toBeGreaterThan(floor)
    })

    it("applies a node's writes in order, and fails only the conflicting write of a group", async () => {
      await using nodes = await readyStores([engine()])
      const [store] = nodes.stores
      const conflicting = store.put('k', 'never', { expected: new Version(1, 'a@host', 1) }).catch((error) => error)
      const versions = await Promise.all(Array.from({ length: 600 }, (_, i) => store.put('k', i)))

      expect(await conflicting).toMatchObject({ code: 'ERR_VERSION' })
      expect(versions).toEqual(versions.toSorted((a, b) => a.compare(b)))
      expect(await store.get('k')).toBe(599)
    })

    it('gives each of many watches its own key, from the moment that it is synced', async () => {
      await using nodes = await readyStores([engine()])
      const [store] = nodes.stores
      const watches = Array.from({ length: 100 }, (_, i) => store.watch(`user:${i}`))
      await Promise.all(watches.map((watch) => watch.next()))

      await store.putMany(watches.map((_, i) => [`user:${i}`, i]))
      const events = await Promise.all(watches.map(async (watch) => (await watch.next()).value))
      expect(events).toMatchObject(watches.map((_, value) => ({ type: 'put', value })))
    })

    it('rejects a write of more than 64 MiB, and pages through large values', async () => {
      await using nodes = await readyStores([engine()], { lease: 60_000 })
      const [store] = nodes.stores
      await expect(store.put('k', new Uint8Array(65 << 20))).rejects.toMatchObject({ code: 'ERR_LIMIT' })

      await store.put('a', 'x'.repeat(9 << 20), { timeout: 60_000 })
      await store.put('b', 'x')
      const sizes: number[] = []
      for await (const [, { value }] of store.scan<string>()) sizes.push(value.length)
      expect(sizes).toEqual([9 << 20, 1])
    })
  })
}
