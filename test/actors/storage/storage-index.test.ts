import { expect, it } from 'vitest'
import { StorageIndex } from '../../../src/actors/storage/storage-index.ts'
import { storagePrefix } from '../../../src/store/engine/actor-keys.ts'
import type { StoreCore } from '../../../src/store/values/store-core.ts'
import { randomRuns } from '../../support/random-runs.ts'

it("lists exactly an actor's current keys, after few changes or many", async () => {
  for (const random of randomRuns(3)) {
    const entries = new Map<string, object>()
    let changed = (_change: { key: string }): void => {}
    const core = {
      engine: { isCurrent: true },
      onChange: (listener: typeof changed) => (changed = listener),
      scan: () => entries,
      live: (key: string) => entries.get(key),
      read: (key: string) => entries.get(key),
    }
    const index = new StorageIndex(core as unknown as StoreCore)
    const randomKey = (id: string): string => `${storagePrefix(id)}k${random.below(30)}`

    for (let round = 0; round < 30; round++) {
      for (let i = random.chance(0.05) ? 3000 : random.below(20); i > 0; i--) {
        const key = randomKey(random.pick(['a', 'b']))
        if (random.chance(0.5)) entries.set(key, {})
        else entries.delete(key)
        changed({ key })
      }

      const id = random.pick(['a', 'b'])
      const [start, end] = [randomKey(id), randomKey(id)].sort() as [string, string]
      const [reverse, limit] = [random.chance(0.5), 1 + random.below(10)]
      const keys = [...entries.keys()].filter((key) => key >= start && key < end).sort()
      const page = await index.range({ start, end, reverse, limit })
      expect(page.map(([key]) => key)).toEqual((reverse ? keys.reverse() : keys).slice(0, limit))
    }
  }
})

it('fails a read if the store closes while it is reloading its copy', async () => {
  const closed = new Error('the store is closed')
  const core = { engine: { isCurrent: false, ready: () => Promise.reject(closed) }, onChange() {}, scan: () => [] }
  const range = { start: `${storagePrefix('a')}a`, end: `${storagePrefix('a')}z`, reverse: false, limit: 1 }
  await expect(new StorageIndex(core as unknown as StoreCore).range(range)).rejects.toBe(closed)
})
