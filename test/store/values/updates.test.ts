/** @module-tag slow */
import { setImmediate, setTimeout } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import type { Store } from '../../../src/store/index.ts'
import { Stage } from '../../engines/embedded/stage.ts'
import { Cluster } from '../../support/cluster.ts'
import { MemoryCluster } from '../memory-engine.ts'

async function open(): Promise<AsyncDisposable & { readonly store: Store; readonly other: Store }> {
  const cluster = await Cluster.create()
  const memory = new MemoryCluster()
  const [store, other] = [await cluster.start('a'), await cluster.start('b')].map((node) =>
    node.store({ engine: memory.factory() }),
  ) as [Store, Store]
  return { store, other, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() }
}

const increment = (n = 0): number => n + 1

describe('increments of one key', () => {
  it('are sent as one batch, and each returns its own sum', async () => {
    await using stage = new Stage()
    const store = (await stage.node('a')).store()
    await store.ready()
    const seen: unknown[] = []
    store.on('change', ({ entry }) => seen.push(entry?.value))
    const sums = await Promise.all(Array.from({ length: 500 }, () => store.increment('n')))
    expect(sums).toEqual(Array.from({ length: 500 }, (_, i) => i + 1))
    // The first increment is sent alone.
    expect(seen).toEqual([1, 500])
  })

  it('are rejected individually if their sum exceeds 2^53', async () => {
    await using stage = new Stage()
    const store = (await stage.node('a')).store()
    await store.put('n', Number.MAX_SAFE_INTEGER - 2)
    const sums = await Promise.allSettled([1, 2, 1, 1].map((by) => store.increment('n', by)))
    const left = Number.MAX_SAFE_INTEGER
    expect(sums.map((sum) => (sum.status === 'fulfilled' ? left - sum.value : sum.reason.code))).toEqual([
      1,
      'ERR_NOT_INTEGER',
      0,
      'ERR_NOT_INTEGER',
    ])
    await expect(store.increment('n', 0.5)).rejects.toMatchObject({ option: 'by' })
  })

  it('mix with updates and writes of the same key', async () => {
    await using stage = new Stage()
    const store = (await stage.node('a')).store()
    await store.ready()
    const results = [store.increment('n', 5), store.update<number>('n', (n = 0) => n * 2), store.increment('n', -1)]
    expect((await Promise.all(results)).map((result) => (typeof result === 'number' ? result : result.value))).toEqual([
      5, 10, 9,
    ])
  })
})

describe('updates of one key', () => {
  it('are batched into one write when concurrent, and each has its own result', async () => {
    await using scene = await open()
    const { store } = scene
    const seen: unknown[] = []
    store.on('change', ({ entry }) => seen.push(entry?.value))
    const updates = await Promise.all(Array.from({ length: 500 }, () => store.update('n', increment)))
    expect(updates.map(({ value }) => value)).toEqual(Array.from({ length: 500 }, (_, i) => i + 1))
    // The first update is written alone.
    expect(seen).toEqual([1, 500])
    const [second, last] = [updates[1], updates.at(-1)]
    expect(store.entry('n')?.version).toEqual(last?.version)
    // The version of a replaced result does not match the key.
    await expect(store.put('n', 0, { expected: second?.version })).rejects.toMatchObject({ code: 'ERR_VERSION' })
    await store.put('n', 0, { expected: last?.version })
  })

  it('receive the decoded result of the previous update, and fail independently', async () => {
    await using scene = await open()
    const { store } = scene
    const add = (item: unknown) => (list: readonly unknown[] | undefined) => [...(list ?? []), item]
    const failure = new Error('no')
    const updates = await Promise.allSettled([
      store.update('list', add(1) as never),
      store.update('list', add(2) as never),
      store.update('list', add(() => {}) as never),
      store.update('list', () => {
        throw failure
      }),
      store.update<number[]>('list', (list = []) => {
        list.push(3 as never)
        return list
      }),
      store.update('list', add(4) as never),
    ])
    expect(updates.map(({ status }) => status)).toEqual([
      'fulfilled',
      'fulfilled',
      'rejected',
      'rejected',
      'fulfilled',
      'fulfilled',
    ])
    expect(updates[2]).toMatchObject({ reason: { code: 'ERR_ENCODE' } })
    expect(updates[3]).toMatchObject({ reason: failure })
    expect(store.peek('list')).toEqual([1, 2, 3, 4])
  })

  it("wait for a slow update of their node, which is retried after another node's write", async () => {
    await using scene = await open()
    const { store, other } = scene
    const gate = deferred()
    const seen: unknown[] = []
    const slow = store.update<number>('n', async (n = 0) => {
      seen.push(n)
      await gate.promise
      return n + 100
    })
    const later = store.update('n', increment)
    await other.update('n', increment)
    gate.resolve()
    expect([await slow, await later]).toMatchObject([{ value: 101 }, { value: 102 }])
    expect(seen).toEqual([0, 1])
  })

  it('are written without waiting for a later slow function, which still runs only once', async () => {
    await using scene = await open()
    const { store } = scene
    const gate = deferred()
    const slow = vi.fn((n = 0) => gate.promise.then(() => n + 100))
    const updates = [increment, increment, slow, increment].map((change) => store.update('n', change))
    expect(await updates[1]).toMatchObject({ value: 2 })
    gate.resolve()
    expect([(await updates[3])?.value, slow.mock.calls.length]).toEqual([103, 1])
  })

  it('do not build on the result of an update that has given up', async () => {
    await using scene = await open()
    const { store } = scene
    const abort = new AbortController()
    const updates = await Promise.allSettled([
      store.update('n', increment),
      store.update('n', (n = 0) => n + 100, { signal: abort.signal }),
      store.update('n', async (n = 0) => {
        abort.abort()
        return n + 1
      }),
    ])
    expect([updates[1]?.status, store.peek('n')]).toEqual(['rejected', 2])
  })

  it('reject after their timeout, or when their signal aborts, while they wait for others', async () => {
    await using scene = await open()
    const { store } = scene
    const never = new Promise<number>(() => {})
    const abort = new AbortController()
    const hangs = store.update('n', () => never, { signal: abort.signal })
    // These wait behind the update that hangs.
    const late = store.update('n', increment, { timeout: 1 })
    const given = store.update('n', increment, { signal: AbortSignal.abort(new Error('enough')) })
    await expect(given).rejects.toThrow('enough')
    await expect(late).rejects.toMatchObject({ code: 'ERR_UPDATE_TIMEOUT' })
    abort.abort(new Error('enough, too'))
    await expect(hangs).rejects.toThrow('enough, too')
    expect(await store.update('n', increment)).toMatchObject({ value: 1 })
  })

  it.each([
    ['at once', () => undefined],
    ['later', () => setTimeout(1)],
  ])('cannot be nested in an update of the same key, which would deadlock: %s', async (_when, before) => {
    await using scene = await open()
    const { store } = scene
    const nested = store.update<number>('n', async (n = 0) => {
      const wait = before()
      if (wait !== undefined) await wait
      await store.update('other', increment)
      await store.update('n', increment)
      return n
    })
    await expect(nested).rejects.toMatchObject({ code: 'ERR_UNSUPPORTED' })
    expect(await store.update('n', increment)).toMatchObject({ value: expect.any(Number) })
  })

  it('reject when the store closes', async () => {
    await using scene = await open()
    const { store } = scene
    const updates = Array.from({ length: 3 }, () => store.update('n', () => setImmediate(1)))
    const ended = Promise.allSettled(updates)
    await store.close()
    expect((await ended).map((each) => each.status === 'rejected' && each.reason.code)).toEqual([
      'ERR_CLOSED',
      'ERR_CLOSED',
      'ERR_CLOSED',
    ])
  })

  it('succeed on all nodes, even if the loader updates the same key continuously', async () => {
    await using stage = new Stage()
    const nodes = [await stage.node('a'), await stage.node('b'), await stage.node('c')]
    const members = nodes.map(({ name }) => name)
    const stores = nodes.map((node) => node.store({ members }))
    await Promise.all(stores.map((store) => store.ready({ timeout: 30_000 })))
    const { loader } = (stores[0] as Store).status
    const busy = stores[members.indexOf(loader as string)] as Store
    let [made, isOver] = [0, false]
    const count = async (store: Store): Promise<void> => {
      await store.update('n', increment, { timeout: 30_000 })
      made++
    }
    const load = Array.from({ length: 20 }, async () => {
      while (!isOver) await count(busy)
    })
    for (const store of stores) for (let i = 0; i < 10; i++) await count(store)
    isOver = true
    await Promise.all(load)
    expect(busy.peek('n')).toBe(made)
  })
})
