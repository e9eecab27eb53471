import { expect, it } from 'vitest'
import { DeadlineHeap } from '../../src/base/deadline-heap.ts'
import { randomRuns } from '../support/random-runs.ts'

it('returns each deadline once it is due, the earliest first, and prunes only outdated ones', () => {
  for (const random of randomRuns(30)) {
    const heap = new DeadlineHeap<{ at: number }>()
    const items = new Set<{ at: number }>()

    for (let now = 0; now < 100; now += 10) {
      for (let i = random.below(30); i > 0; i--) {
        const item = { at: now + random.below(100) }
        heap.push(item)
        items.add(item)
      }
      heap.prune(random.below(20), (item) => random.chance(0.6) || !items.delete(item))

      const deadlines = Array.from(items, ({ at }) => at).sort((a, b) => a - b)
      const limit = 1 + random.below(10)
      expect([heap.size, heap.next]).toEqual([items.size, deadlines[0]])
      const expired = heap.takeExpired(now, limit).filter((item) => items.delete(item))
      expect(expired.map(({ at }) => at)).toEqual(deadlines.filter((at) => at <= now).slice(0, limit))
    }

    for (let i = 0; i < 10 * items.size; i++) heap.prune(1, ({ at }) => at % 2 === 0)
    const even = Array.from(items, ({ at }) => at).filter((at) => at % 2 === 0)
    expect(heap.takeExpired(1000, 1000).map(({ at }) => at)).toEqual(even.sort((a, b) => a - b))
  }
})
