/** @module-tag slow */
import { describe, expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { atom, tuple } from '../../../src/index.ts'
import type { StoreWatch } from '../../../src/store/index.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { clusterOf } from '../../calls/support.ts'
import { Cluster } from '../../support/cluster.ts'
import { describeEveryEngine } from '../every-engine.ts'
import { DELETIONS, expectInvalidation, openStores } from '../stores.ts'

async function untilSynced(watch: StoreWatch): Promise<Record<string, unknown>> {
  const values: Record<string, unknown> = {}
  for await (const event of watch) {
    if (event.type === 'synced') break
    if (event.type === 'put') values[event.key] = event.value
  }
  return values
}

describeEveryEngine('values', (open) => {
  it("an increment applies the store's default TTL only to a new key", async () => {
    await using nodes = await open({ ttl: 600_000 })
    const store = nodes.stores[2]
    await store.put('permanent', 1, { ttl: Number.POSITIVE_INFINITY })
    expect(await store.increment('permanent', 1, { withExpiry: true })).toEqual({ value: 2, expiresAt: undefined })
    expect(await store.increment('new', 1, { withExpiry: true })).toEqual({ value: 1, expiresAt: expect.any(Number) })

    const [, counter] = await Promise.all([
      store.expire('new', Number.POSITIVE_INFINITY),
      store.increment('new', 1, { withExpiry: true }),
    ])
    expect(counter).toEqual({ value: 2, expiresAt: undefined })
  })

  it("a write with ttl: 'keep' ignores later changes to its argument", async () => {
    await using nodes = await open()
    const [store, points] = [nodes.stores[2], [1]]
    const options = { ttl: 'keep' } as const
    const writes = [
      store.put('a', 0, options),
      store.put('a', points, options),
      store.putMany([['b', points]], options),
    ]
    points.length = 0
    await Promise.all(writes)
    expect(await store.getMany(['a', 'b'])).toEqual([[1], [1]])
  })

  it('a deletion invalidates a running computation', async () => {
    await using nodes = await open()
    const [, reader, deleter] = nodes.stores
    for (const [name, remove] of DELETIONS)
      await expectInvalidation(reader.namespace(name), deleter.namespace(name), remove)

    await reader.namespace('other').get('row', () => deleter.clear())
    expect(reader.namespace('other').has('row')).toBe(true)
  })

  it('an ephemeral key keeps its owner through updates and increments', async () => {
    await using nodes = await open({ ttl: 600_000 })
    const [observer, owner, store] = nodes.stores
    for (const key of ['a', 'b']) await owner.put(key, 1, { ephemeral: true })
    const expiry = async () => (await observer.getEntry('a', { consistent: 'strict' }))?.expiresAt

    await store.update('a', () => 2, { ttl: 600_000 })
    const expiresAt = await expiry()
    await store.update('a', () => 3)
    expect([typeof expiresAt, await expiry()]).toEqual(['number', expiresAt])
    await store.update('a', () => 3, { ttl: Number.POSITIVE_INFINITY })
    expect(await expiry()).toBeUndefined()
    await store.putMany([['a', 4]], { ttl: 'keep' })
    expect(await store.increment('a', 1, { ttl: 600_000 })).toBe(5)
    expect(await store.increment('b', 1, { ttl: 600_000 })).toBe(2)

    await observer.catchUp({ consistent: 'strict' })
    await owner.close()
    await expect.poll(() => [...observer.keys()], { timeout: 10_000 }).toEqual([])
  })

  it('neither a compare-and-set nor a slow update revives an expired key', async () => {
    await using nodes = await open()
    for (const store of nodes.stores.slice(1)) {
      const expiry = () => expect.poll(() => store.get('k'), { interval: 1, timeout: 10_000 }).toBeUndefined()
      const expected = await store.put('k', 1, { ttl: 20 })
      await expiry()
      await expect(store.put('k', 2, { expected })).rejects.toMatchObject({ code: 'ERR_VERSION' })

      await store.put('k', 5, { ttl: 150 })
      const { value } = await store.update<number>('k', (count = 0) => expiry().then(() => count + 1))
      expect(value).toBe(1)
    }
  })

  it('a watch yields an existing key before synced, even if the key changes meanwhile', async () => {
    await using nodes = await open()
    const store = nodes.stores[2]
    await store.putMany(Object.entries({ a: 1, b: 1 }))
    const watch = store.watch()
    await watch.next()
    await store.put('b', 2)
    expect(await untilSynced(watch)).toEqual({ b: 2 })
  })
})

describe('a node that has just opened a store waits for the existing data', () => {
  async function joining(cluster: Cluster) {
    const options = { heartbeat: 50, functions: { from: ['a@127.0.0.1'] } }
    const [first] = (await openStores(cluster, ['a'], options)).stores
    await first.putMany(Object.entries({ a: 1, b: 2 }))
    await first.define('one', '() => 1')
    const node = await cluster.join('b')
    return { node, store: node.store(options) }
  }

  it('in a watch, whose capacity does not limit that data', async () => {
    await using cluster = await Cluster.create()
    const { store } = await joining(cluster)
    expect(await untilSynced(store.watch({ capacity: 1 }))).toEqual({ a: 1, b: 2 })
  })

  it('before it clears the store, but keeps a later write', async () => {
    await using cluster = await Cluster.create()
    const { store } = await joining(cluster)
    const [count] = await Promise.all([store.clear(), store.put('later', 1)])
    expect([count, ...store.keys()]).toEqual([2, 'later'])
  })

  it('before it reports a missing function', async () => {
    await using cluster = await Cluster.create()
    expect(await (await joining(cluster)).store.run('one', [])).toBe(1)
  })

  it('before it answers a BEAM node', async () => {
    await using cluster = await Cluster.create()
    const { node } = await joining(cluster)
    const replies = ['get', 'has', 'keys'].map((name) => node.call('tsunagi_store', tuple(atom(name), 'a')))
    expect(await Promise.all(replies)).toEqual([tuple(atom('ok'), 1), true, tuple(atom('ok'), ['a'])])
  })

  it.each(['get', 'getEntry'] as const)('within the timeout and signal of %s', async (method) => {
    await using cluster = await Cluster.create()
    const store = (await cluster.start('a')).store({ members: ['a@127.0.0.1', 'b@127.0.0.1'] })
    await expect(store[method]('k', { timeout: 1 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
    await expect(store[method]('k', { signal: AbortSignal.abort('stop') })).rejects.toBe('stop')
  })
})

it('rejects a batch that is not a list, instead of doing nothing', async () => {
  await using cluster = await Cluster.create()
  const [store] = (await openStores(cluster, ['a'])).stores
  const calls = [
    store.putMany({ a: 1 } as never),
    store.putMany(['key', 'value'] as never),
    store.deleteMany(store.scan() as never),
    store.getMany('key'),
  ]
  expect(await Promise.allSettled(calls)).toMatchObject(calls.map(() => ({ reason: { code: 'ERR_INVALID_OPTION' } })))
})

describe('a value that is decoded for each read is not shared', () => {
  function book(seats: Set<string> | undefined, seat: string): Set<string> {
    const booked = (seats ?? new Set<string>()).add(seat)
    if (seat === 'bad') throw new Error('no such seat')
    return booked
  }

  it('between the updates of a batch', async () => {
    await using cluster = await Cluster.create()
    const [store] = (await openStores(cluster, ['a'])).stores
    const seats = ['a', 'bad', 'b', 'bad', 'c']
    const updates = seats.map((seat) => store.update<Set<string>>('k', (it) => book(it, seat)))
    await Promise.allSettled(updates)
    expect([(await updates[2])?.value, store.peek('k')]).toEqual([new Set('ab'), new Set('abc')])
  })

  it('between the calls of a service', async () => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    node.store().service('seats', (state) => ({
      handleCall: (seat: string) => state.set('k', book(state.get('k'), seat)).get('k'),
    }))
    const replies = await Promise.allSettled(['a', 'bad', 'b'].map((seat) => node.service('seats').call(seat)))
    expect(replies).toMatchObject([{ value: new Set('a') }, { status: 'rejected' }, { value: new Set('ab') }])
  })
})

it("a service's requests and replies keep the contents that they had when they were made", async () => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  const seen: number[] = []
  node.store().service('list', () => ({ handleCall: ({ n }: { n: number }) => seen.push(n) && seen }))
  const request = { n: 0 }
  const replies = [1, 2].map((n) => node.service('list').call(Object.assign(request, { n })))
  expect(await Promise.all(replies)).toEqual([[1], [1, 2]])
})

it('a deletion invalidates a computation that outlasts its loader', async () => {
  await using cluster = await Cluster.create()
  const { nodes, stores } = await openStores(cluster, ['a', 'b', 'c'])
  const [loader] = stores.splice(
    nodes.findIndex(({ name }) => name === stores[0].status.loader),
    1,
  )
  await expectInvalidation(stores[0], stores[1], async (deleter) => {
    await deleter.delete('row')
    await loader?.close()
    await stores[0].put('other', 1)
  })
})

it('a failed service call does not repeat calls that never read its changes', async () => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  const sent: number[] = []
  node.store().service('shop', (state) => ({
    async handleCall(receipt: number) {
      await null
      if (receipt > 0) return sent.push(receipt)
      state.set('stock', -1)
      throw new Error('sold out')
    },
  }))
  await Promise.allSettled([0, 1, 2].map((receipt) => node.service('shop').call(receipt)))
  expect(sent).toEqual([1, 2])
})

it('rejects a watch of a numeric key', async () => {
  await using cluster = await Cluster.create()
  const [store] = (await openStores(cluster, ['a'])).stores
  expect(() => store.watch(42 as never)).toThrow('key')
})

it("a miss does not get the deleted value from a refresh that found another node's lease", async () => {
  await using cluster = await Cluster.create()
  const [store] = (await openStores(cluster, ['a'])).stores
  const reply = deferred<{ kind: 'held' }>()
  vi.spyOn(storeInternals(store).core.engine, 'lease').mockReturnValueOnce(reply.promise)
  await store.put('k', 'old', { ttl: 0, stale: 600_000 })
  await expect.poll(() => store.get('k', () => 'new').then(() => store.stats.stale)).toBeGreaterThan(0)

  await store.delete('k')
  const read = store.get('k', () => 'new')
  reply.resolve({ kind: 'held' })
  expect(await read).toBe('new')
})

it('explains that keys are filtered by a prefix, not by a pattern', async () => {
  const store = (await clusterOf(1)).nodes[0].store()
  for (const pattern of ['cache:*', /^cache:/]) {
    expect(() => [...store.keys(pattern as never)]).toThrow('are not supported: pass a prefix')
  }
})
