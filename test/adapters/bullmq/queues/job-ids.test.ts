import { expect, it } from 'vitest'
import { hasAutomaticId, hasIdentity, JobIds, skipPast } from '../../../../src/adapters/bullmq/queues/job-ids.ts'
import type { Queue } from '../../../../src/adapters/bullmq/queues/queue.ts'

const createQueue = () => ({ lastId: 5, reservedIds: 5, jobs: new Map() }) as Queue

it('jumps to a distant range once for each time that the ids become contested', () => {
  const [ids, queue] = [new JobIds(), createQueue()]
  const jumps = [false, true, true, false, true].map((isContested) => {
    ids.isContested = isContested
    const before = queue.lastId
    return Number(ids.next(queue, () => {})) - before > 100_000_000
  })
  expect(jumps).toEqual([false, true, false, false, true])
})

it("skips the other server's ids and reserves them, unless they are behind or in a separate sequence", () => {
  const queue = createQueue()
  for (const id of [9, 7, 300_000_000]) skipPast(queue, id)
  expect(queue).toMatchObject({ lastId: 9, reservedIds: 9 })
})

it('tells automatic ids from chosen ones', () => {
  const jobs = [
    { id: '7', opts: {} },
    { id: '7', opts: { jobId: '7' } },
    { id: 'repeat:7', opts: {} },
  ]
  expect(jobs.map(hasAutomaticId)).toEqual([true, false, false])
})

it('identifies a job by both its timestamp and its name', () => {
  const jobs = [
    { timestamp: 1, name: 'a' },
    { timestamp: 2, name: 'a' },
    { timestamp: 1, name: 'b' },
  ]
  expect(jobs.map((job) => hasIdentity(job as never, ['7', 1, 'a']))).toEqual([true, false, false])
})
