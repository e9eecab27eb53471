/** @module-tag slow */
import { getHeapStatistics, setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, it } from 'vitest'
import {
  explainOversizedWrite,
  LruIndex,
  ReadKeys,
} from '../../../../../src/engines/embedded/replication/log/eviction.ts'
import type { Write } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'

const entries = (length: number) => Array.from({ length }, (_, i) => ({ key: `k${i}`, size: 1 }) as StoredEntry)

it('reports the reads that do not fit into one report later', () => {
  const reads = new ReadKeys()
  for (const entry of entries(25_000)) reads.add(entry)
  expect(new Set([...reads.take(), ...reads.take(), ...reads.take()]).size).toBe(25_000)
})

it('does not grow while it has nothing to evict', () => {
  setFlagsFromString('--expose-gc')
  const heapBytes = () => runInNewContext('gc')() ?? getHeapStatistics().used_heap_size
  const index = new LruIndex({ maxEntries: 999, maxBytes: 1e6, isExempt: () => false })
  const all = entries(1000)
  for (const entry of all) index.add(entry)
  index.indexed()
  expect(index.take(10)).toEqual(['k0'])

  const before = heapBytes()
  for (let round = 0; round < 500; round++) for (const { key } of all) index.used(key)
  expect(heapBytes() - before).toBeLessThan(5e6)
  index.add(all[0] as StoredEntry)
  expect(index.take(10)).toEqual(['k1'])
})

it('reports a key again if it is read after a report, and only then', () => {
  const reads = new ReadKeys()
  const [hot, cold] = entries(2) as [StoredEntry, StoredEntry]
  for (const entry of [hot, cold, hot]) reads.add(entry)
  expect(reads.take()).toEqual(['k0', 'k1'])
  reads.add(hot)
  expect([reads.take(), reads.take()]).toEqual([['k0'], []])
})

it('bounds a report by the number and the length of its keys, and its backlog too', () => {
  const many = new ReadKeys()
  for (const entry of entries(100_001)) many.add(entry)
  expect(Array.from({ length: 11 }, () => many.take().length)).toEqual([...new Array(10).fill(10_000), 0])

  const long = new ReadKeys()
  for (const { key } of entries(5)) long.add({ key: key.padEnd(100_000) } as StoredEntry)
  expect([long.take().length, long.take().length]).toEqual([3, 2])
})

it('evicts nothing until a new leader has indexed its table, and then the keys used meanwhile last', () => {
  const index = new LruIndex({ maxEntries: 0, maxBytes: 1e6, isExempt: () => false })
  const [written, ...inherited] = entries(4) as [StoredEntry, ...StoredEntry[]]
  index.changed('k0', written)
  index.used('k1')
  for (const entry of inherited) index.add(entry)
  expect(index.take(10)).toEqual([])
  index.indexed()
  expect(index.take(10)).toEqual(['k2', 'k3', 'k0', 'k1'])
})

it.each([
  ['fills the cache', 'key', 97, undefined],
  ['exceeds the cache', 'key', 98, 'key has 101 bytes, more than maxBytes (100)'],
  ['is exempt from the limits', 'exempt', 1000, undefined],
])('a write that %s', (_name, key, size, message) => {
  const limits = { maxEntries: 1, maxBytes: 100, isExempt: (key: string) => key === 'exempt' }
  const writes = [{ key: 'deleted' }, { key, bytes: new Uint8Array(size) }] as Write[]
  expect(explainOversizedWrite(limits, writes)).toBe(message)
})
