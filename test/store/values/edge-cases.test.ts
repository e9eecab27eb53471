import { setImmediate } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { atom, tuple } from '../../../src/index.ts'
import type { StoreWatch } from '../../../src/store/index.ts'
import { Cluster } from '../../support/cluster.ts'
import { describeEveryEngine } from '../every-engine.ts'
import { expectInvalidation, openStores } from '../stores.ts'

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
    await expectInvalidation(nodes.stores[1], nodes.stores[2])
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

describe('a value that cannot be frozen is not shared', () => {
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

it.each(['update', 'increment'] as const)('warns if %s makes an ephemeral key permanent', async (method) => {
  await using cluster = await Cluster.create()
  const [store] = (await openStores(cluster, ['a'])).stores
  const warnings = () => cluster.log.filter(({ text }) => text.includes('ephemeral key'))
  await store.put('k', 1, { ephemeral: true })
  await store.update('k', () => 2, { ttl: 'keep' })
  await store.expire('k', 600_000)
  expect(warnings()).toEqual([])
  await (method === 'update' ? store.update('k', () => 3) : store.increment('k'))
  expect(warnings()).toHaveLength(1)
})

it.each([0, 5])('a failed service call does not undo its batch, %i microtasks later', async (delay) => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  node.store().service('rides', (state) => {
    const queued: string[] = []
    let batch: Promise<unknown>
    return {
      async handleCall(id: string) {
        if (id === 'list') return [...state.keys()].sort()
        if (queued.push(id) === 1) batch = setImmediate().then(() => queued.splice(0).map((it) => state.set(it, 1)))
        await batch
        if (id !== 'banned') return 'booked'
        for (let i = 0; i < delay; i++) await null
        throw new Error('refused')
      },
    }
  })
  const rides = node.service('rides')
  await Promise.allSettled(['banned', 'ada', 'bob'].map((id) => rides.call(id)))
  expect(await rides.call('list')).toEqual(['ada', 'bob'])
})
