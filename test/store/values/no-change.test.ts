/** @module-tag slow */
import { setTimeout } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { TsunagiError } from '../../../src/base/errors.ts'
import { deferred } from '../../../src/base/wait.ts'
import { NO_VERSION } from '../../../src/store/engine/version.ts'
import { deleteKey, noChange, type Store } from '../../../src/store/index.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { describeEveryEngine, type OpenStores } from '../every-engine.ts'
import { MemoryCluster } from '../memory-engine.ts'

const MISSING = { value: undefined, version: NO_VERSION, staleAt: undefined, expiresAt: undefined }

const keep = (): symbol => noChange
const addOne = (n = 0): number => n + 1

function onEachEngine(open: OpenStores): void {
  it('writes nothing, not even the expiry, and resolves to the current entry', async () => {
    await using scene = await open()
    await scene.stores[0].put('k', { tea: 1 }, { ttl: 600_000 })
    for (const store of scene.stores) {
      const before = await store.getEntry('k', { consistent: 'strict' })
      expect(await store.update('k', keep, { ttl: 1 })).toEqual(before)
      expect(await store.update('k', async () => noChange)).toEqual(before)
      expect(await store.getEntry('k', { consistent: 'strict' })).toEqual(before)

      expect(await store.update('missing', keep)).toEqual(MISSING)
      expect(await store.getEntry('missing', { consistent: 'strict' })).toBeUndefined()
    }
  })

  it('decides by a write that another node has just made', async () => {
    await using scene = await open()
    for (const writer of scene.stores) {
      for (const other of scene.stores) {
        await writer.put('k', 1)
        expect((await other.update<number>('k', (n) => (n === 1 ? 0 : noChange))).value).toBe(0)
        expect((await writer.update<number>('k', (n) => (n === 1 ? -1 : noChange))).value).toBe(0)
      }
    }
  })

  it('lets exactly one of many concurrent updates claim a key', async () => {
    await using scene = await open()
    const claims = scene.stores.flatMap((store, node) =>
      [0, 1, 2].map((i) => store.update<string>('k', (owner) => (owner === undefined ? `${node}.${i}` : noChange))),
    )
    const owners = (await Promise.all(claims)).map(({ value }) => value)
    expect(new Set(owners)).toEqual(new Set([await scene.stores[0].get('k', { consistent: 'strict' })]))
  })
}

describeEveryEngine('noChange', onEachEngine)

describe('an update that returns noChange', () => {
  /** Two stores with the same table. */
  async function open() {
    const cluster = await startCluster(2)
    const memory = new MemoryCluster()
    const [store, other] = cluster.nodes.map((node) => node.store({ engine: memory.factory() })) as [Store, Store]
    return { store, other, engine: storeInternals(store).core.engine, [Symbol.asyncDispose]: () => cluster.close() }
  }

  it('runs once, and causes no event', async () => {
    await using scene = await open()
    await scene.store.put('k', 1)
    const [change, listener] = [vi.fn(keep), vi.fn()]
    scene.store.on('change', listener)
    await scene.store.update('k', change)
    expect(change).toHaveBeenCalledOnce()
    expect(listener).not.toHaveBeenCalled()
  })

  it('resolves to the result of the update before it in the same batch', async () => {
    await using scene = await open()
    const changes = [addOne, keep, addOne, keep, () => deleteKey, keep, addOne, keep]
    const entries = await Promise.all(changes.map((change) => scene.store.update<number>('k', change)))
    expect(entries.map(({ value }) => value)).toEqual([1, 1, 2, 2, undefined, undefined, 1, 1])
    for (const i of [1, 3, 5, 7]) expect(entries[i]).toEqual(entries[i - 1])
    expect(entries.at(-1)).toEqual(scene.store.entry('k'))
  })

  it('discards the edits of its function', async () => {
    await using scene = await open()
    const edit = (guests?: Set<string>): symbol => {
      guests?.add('intruder')
      return noChange
    }
    const changes = [() => new Set(['a']), edit, () => new Set(['b']), edit]
    const entries = await Promise.all(changes.map((change) => scene.store.update<Set<string>>('k', change)))
    expect(entries.map(({ value = [] }) => [...value])).toEqual([['a'], ['a'], ['b'], ['b']])
  })

  it('runs again if the value changed while the function was slow', async () => {
    await using scene = await open()
    const written = deferred()
    const slow = scene.store.update<number>('k', (n) => written.promise.then(() => (n ? n * 2 : noChange)))
    await scene.engine.submit({ kind: 'put', key: 'k', value: 4 })
    written.resolve()
    expect((await slow).value).toBe(8)
  })

  it('resolves after a slow function if the value is still current', async () => {
    await using scene = await open()
    await scene.store.put('k', 4)
    const change = vi.fn(() => setTimeout(100).then(keep))
    const [, slow] = await Promise.all([scene.store.update('k', keep), scene.store.update('k', change)])
    expect(slow).toEqual(scene.store.entry('k'))
    expect(change).toHaveBeenCalledOnce()
  })

  it('rejects if the value cannot be confirmed', async () => {
    await using scene = await open()
    vi.spyOn(scene.engine, 'catchUp').mockRejectedValue(new TsunagiError('ERR_TIMEOUT', 'no reply'))
    await expect(scene.store.update('k', keep, { timeout: 50 })).rejects.toMatchObject({
      code: 'ERR_UPDATE_TIMEOUT',
      message: expect.stringContaining('returned noChange on a value that could not be confirmed'),
    })
  })
})

it('limits the memory of a batch in which each update gets its own copy of a large value', async () => {
  await using cluster = await startCluster(1)
  const store = cluster.nodes[0].store()
  await store.put('k', Buffer.alloc(1024 * 1024, 0xff))

  let [pending, mostPending] = [0, 0]
  const decline = (): symbol => {
    mostPending = Math.max(mostPending, ++pending)
    return noChange
  }
  await Promise.all(Array.from({ length: 100 }, () => store.update('k', decline as never).then(() => pending--)))
  expect(mostPending).toBeLessThan(40)
})
