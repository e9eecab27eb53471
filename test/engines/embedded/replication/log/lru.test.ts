import { getHeapStatistics, setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, it } from 'vitest'
import { LruIndex, ReadKeys } from '../../../../../src/engines/embedded/replication/log/eviction.ts'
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
