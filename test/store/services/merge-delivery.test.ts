import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { changeSetEntries, sealKey } from '../../../src/store/engine/set-aside.ts'
import { Version } from '../../../src/store/engine/version.ts'
import type { CallProcessor } from '../../../src/store/services/call-processor.ts'
import { type MergeChanges, MergeDelivery, STALLED_MERGE_MS } from '../../../src/store/services/merge-delivery.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

/** A delivery on a store whose writes commit at once. Scheduled steps run when the clock is advanced. */
function mergeDelivery(merge: (changes: MergeChanges) => unknown = () => {}) {
  const clock = new FakeClock()
  const store = new Map<string, Uint8Array>()
  const later = (run: () => void): void => void clock.after(0, run)
  const [discarded, failed] = [vi.fn(), vi.fn()]
  /** The keys of each call to `merge`. */
  const merged: string[] = []
  const host = {
    service: 'carts',
    merge(changes: MergeChanges): unknown {
      merged.push([...changes.keys()].join(''))
      return merge(changes)
    },
    storeKeys: () => store.keys(),
    readBytes: (key: string) => store.get(key),
    decode: String,
    discarded,
    failed,
    takeTurn: () => true,
    later,
    after: (delayMs: number, run: () => void) => void clock.after(delayMs, run),
  }
  const draft = { count: 0, size: 0, remove: (key: string) => store.delete(key) }
  const processor = { draft, changed: vi.fn(), whenStored: later, atomically: (run: () => unknown) => run() }
  const delivery = new MergeDelivery(host, processor as unknown as CallProcessor)

  /** Adds changes to a change set. Each letter of `keys` is a key. */
  const setAside = (set: number, keys: string, isSealed = true): void => {
    const changes = [...keys].map((key) => ({ key, bytes: Buffer.from('value') }))
    const entries = [...changeSetEntries(sealKey('carts', new Version(1, 'b', set)), changes)]
    for (const { key, bytes } of isSealed ? entries : entries.slice(0, -1)) {
      store.set(key, bytes)
      delivery.added(key)
    }
  }
  const discardedKeys = () => discarded.mock.calls.map(([key]) => key)
  return { clock, delivery, discardedKeys, failed, host, merged, processor, setAside, store }
}

describe('a change set', () => {
  it('is delivered once, when it is sealed, and is then removed', () => {
    const { clock, delivery, merged, setAside, store } = mergeDelivery()
    setAside(1, 'a', false)
    expect(delivery.isPending).toBe(true)
    delivery.start()
    expect([merged, delivery.isPending]).toEqual([[], true])

    setAside(1, 'b')
    clock.advance(2 * STALLED_MERGE_MS)
    expect([merged, store.size, delivery.isPending, clock.pending]).toEqual([['ab'], 0, false, 0])
  })

  it('is delivered without its seal, and first, if a later one is sealed', () => {
    const { clock, merged, setAside } = mergeDelivery()
    setAside(2, 'b')
    setAside(1, 'a', false)
    setAside(3, 'c', false)
    clock.advance(0)
    expect(merged).toEqual(['a', 'b'])
  })

  it('is delivered without its seal once it has stalled, and the next one gets the same time', () => {
    const { clock, delivery, merged, setAside } = mergeDelivery()
    for (const set of [1, 2]) {
      setAside(set, 'a', false)
      delivery.start()
      clock.advance(STALLED_MERGE_MS - 1)
      setAside(set, 'b', false)
      clock.advance(STALLED_MERGE_MS)
      expect(merged.splice(0)).toEqual([])
      clock.advance(1)
      expect(merged.splice(0)).toEqual(['ab'])
    }
  })

  it('stays in the store while an async `merge` runs, and a set that arrives meanwhile follows it', async () => {
    const result = deferred()
    const { clock, merged, setAside, store } = mergeDelivery(() => result.promise)
    setAside(1, 'a')
    clock.advance(0)
    setAside(2, 'b')
    clock.advance(0)
    expect([merged, store.size]).toEqual([['a'], 4])

    result.resolve()
    for (let step = 0; step < 2; step++, clock.advance(0)) await setImmediate()
    expect([merged, store.size]).toEqual([['a', 'b'], 0])
  })

  it('is left for the next instance once this one has ended', () => {
    const { clock, delivery, merged, setAside, store } = mergeDelivery()
    setAside(1, 'a')
    delivery.end()
    clock.advance(2 * STALLED_MERGE_MS)
    expect([merged, store.size]).toEqual([[], 2])
  })
})

it('discards and reports only the changes that a failing `merge` has not finished', () => {
  const error = new Error('cannot merge')
  const { clock, discardedKeys, failed, setAside, store } = mergeDelivery(function* () {
    yield ['a']
    throw error
  })
  setAside(1, 'abc')
  clock.advance(0)
  expect([discardedKeys(), failed.mock.calls, store.size]).toEqual([['b', 'c'], [[2, error]], 0])
})

it('ignores the writes to other keys, and delivers nothing of another service', () => {
  const { clock, delivery, failed, merged, setAside, store } = mergeDelivery()
  const other = sealKey('other', new Version(1, 'b', 1))
  for (const { key, bytes } of changeSetEntries(other, [{ key: 'x', bytes: Buffer.from('value') }])) {
    store.set(key, bytes)
    delivery.added(key)
  }
  expect([delivery.isPending, clock.pending]).toEqual([false, 0])

  setAside(1, 'a')
  clock.advance(2 * STALLED_MERGE_MS)
  expect([merged, store.size, failed.mock.calls]).toEqual([['a'], 2, []])
})

it.each(['arrives while the instance runs', 'predates the instance'])('delivers an unsealed set that %s', (when) => {
  const { clock, delivery, merged, setAside, store } = mergeDelivery()
  if (when === 'predates the instance') {
    const earlier = mergeDelivery()
    earlier.setAside(1, 'a', false)
    for (const [key, bytes] of earlier.store) store.set(key, bytes)
    delivery.start()
  } else setAside(1, 'a', false)
  clock.advance(STALLED_MERGE_MS)
  expect(merged).toEqual(['a'])
})

it('discards and reports the changes of an async `merge` that rejects, which is pending until then', async () => {
  const error = new Error('cannot merge')
  const { clock, delivery, discardedKeys, failed, setAside } = mergeDelivery(() => Promise.reject(error))
  setAside(1, 'ab')
  clock.advance(0)
  expect(delivery.isPending).toBe(true)
  await setImmediate()
  expect([discardedKeys(), failed.mock.calls]).toEqual([['a', 'b'], [[2, error]]])
})

it('discards a change that cannot be decoded, merges the others, and schedules a write for the removals', () => {
  const { clock, discardedKeys, host, merged, processor, setAside, store } = mergeDelivery()
  vi.spyOn(host, 'decode').mockImplementationOnce(() => {
    throw new Error('invalid term')
  })
  setAside(1, 'ab')
  clock.advance(0)
  expect([discardedKeys(), merged, store.size]).toEqual([['a'], ['b'], 0])
  expect(processor.changed).toHaveBeenCalled()
})

it.each([{ count: 5000 }, { size: 8 * 1024 * 1024 }])('waits for a pending write with %j', (pending) => {
  const { clock, merged, processor, setAside } = mergeDelivery()
  const whenStored = vi.spyOn(processor, 'whenStored').mockImplementationOnce(() => {})
  Object.assign(processor.draft, pending)
  setAside(1, 'a')
  clock.advance(0)
  expect(merged).toEqual([])

  Object.assign(processor.draft, { count: 0, size: 0 })
  whenStored.mock.lastCall?.[0]()
  expect(merged).toEqual(['a'])
})

it('merges a change set only once the previous one is committed', () => {
  const { clock, merged, processor, setAside } = mergeDelivery()
  processor.whenStored = () => {}
  setAside(1, 'a')
  setAside(2, 'b')
  clock.advance(0)
  expect(merged).toEqual(['a'])
})
