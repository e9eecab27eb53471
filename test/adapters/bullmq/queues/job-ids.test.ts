import { expect, it } from 'vitest'
import { hasAutomaticId, hasIdentity } from '../../../../src/adapters/bullmq/queues/job.ts'
import type { Queue } from '../../../../src/adapters/bullmq/queues/queue.ts'
import { Queues } from '../../../../src/adapters/bullmq/queues/queues.ts'

it('skips the ids that a merge of 1.x has given to jobs', () => {
  const queue = { key: 'bull:mails', lastId: 5, reservedIds: 5, jobs: new Map([['6', {}]]) } as Queue
  expect(new Queues(Date.now).nextId(queue)).toBe('7')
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
