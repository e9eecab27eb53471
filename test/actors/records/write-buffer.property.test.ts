import { expect, it } from 'vitest'
import { WriteBuffer } from '../../../src/actors/records/write-buffer.ts'
import { randomRuns, sum } from '../../support/random-runs.ts'

it('counts only the last write to each key toward the limit', () => {
  for (const random of randomRuns(10)) {
    const buffer = new WriteBuffer()
    const sizes = new Map<string, number>()
    for (let step = 0; step < 20; step++) {
      const key = 'k'.repeat(1 + random.below(4))
      const value = random.chance(0.3) ? undefined : Buffer.alloc(random.below(100))
      sizes.set(key, 512 + key.length + (value?.length ?? 0))
      buffer.set(key, value)
      expect(buffer.bytes).toBe(sum([...sizes.values()]))
    }
  }
})
