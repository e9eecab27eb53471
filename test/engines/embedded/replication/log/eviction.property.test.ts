import { expect, it } from 'vitest'
import { LruIndex } from '../../../../../src/engines/embedded/replication/log/eviction.ts'
import type { StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { randomRuns, sum } from '../../../../support/random-runs.ts'

it('a cache evicts its least recently used values, and only as many as its limits require', () => {
  for (const random of randomRuns(10)) {
    const limits = { maxEntries: 3 + random.below(6), maxBytes: 100, isExempt: (key: string) => key === 'key 0' }
    const index = new LruIndex(limits)
    index.indexed()
    /** The least recently used value is first. */
    const sizes = new Map<string, number>()

    for (let i = 0; i < 150; i++) {
      const [key, size] = [`key ${random.below(12)}`, 10 * (1 + random.below(4))]
      const step = random.pick(['put', 'put', 'put', 'put ephemeral', 'delete', 'read'])
      const previous = sizes.get(key)
      sizes.delete(key)
      if (step === 'read') {
        index.used(key)
        if (previous !== undefined) sizes.set(key, previous)
      } else {
        const entry = { key, size, owner: step === 'put' ? undefined : 1 } as StoredEntry
        index.changed(key, step === 'delete' ? undefined : entry)
        if (step === 'put' && !limits.isExempt(key)) sizes.set(key, size)
      }
      if (random.chance(0.6)) continue

      const evicted: string[] = []
      for (const key of sizes.keys()) {
        if (evicted.length === 2 || (sizes.size <= limits.maxEntries && sum([...sizes.values()]) <= limits.maxBytes))
          break
        sizes.delete(key)
        evicted.push(key)
      }
      expect(index.take(2)).toEqual(evicted)
    }
  }
})
