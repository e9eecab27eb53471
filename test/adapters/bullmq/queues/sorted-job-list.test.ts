import { expect, it } from 'vitest'
import type { Job } from '../../../../src/adapters/bullmq/queues/job.ts'
import { range, SortedJobList } from '../../../../src/adapters/bullmq/queues/sorted-job-list.ts'
import { Random } from '../../../support/random.ts'
import { seed } from '../../../support/seed.ts'

it('a job list with many chunks behaves like a sorted array', () => {
  const random = new Random(seed)
  const line = new SortedJobList()
  let jobs: Job[] = []
  let order = 0

  for (const share of [0, 0.3, 0.9, 0.5, 1]) {
    for (let i = 0; i < 3000; i++) {
      const job = { rank: random.below(20), order: ++order * random.pick([1, -1]) } as Job
      jobs.push(job)
      line.add(job)
    }
    const removed = new Set(jobs.filter(() => random.chance(share)))
    for (const job of removed) line.delete(job)
    jobs = jobs.filter((job) => !removed.has(job)).sort((a, b) => a.rank - b.rank || a.order - b.order)

    const orders = (list: Iterable<Job>) => Array.from(list, ({ order }) => order).join()
    expect([line.size, line.first, orders(line)]).toEqual([jobs.length, jobs[0], orders(jobs)])
    for (let i = 0; i < 20; i++) {
      const [start, end] = [random.below(8000) - 4000, random.below(8000) - 4000]
      expect(orders(line.slice(start, end))).toBe(orders(range(jobs, start, end)))
      expect(orders(line.slice(start, end, false))).toBe(orders(range(jobs.toReversed(), start, end)))
      expect(line.countBelow(i)).toBe(jobs.filter(({ rank }) => rank < i).length)
    }
  }
})
