import type { Job } from './job.ts'
import type { Queue } from './queue.ts'

/** Ids are reserved in blocks, so most jobs need no write for their id. A failover skips the rest of the block. */
const RESERVED_IDS = 1000

/**
 * Returns a queue's next automatic id. Ids are sequential integers.
 *
 * @param save called when the queue's reservation has changed and must be stored
 */
export function nextJobId(queue: Queue, save: () => void): string {
  // A merge of 1.x can have brought in a job with the next id.
  do queue.lastId++
  while (queue.jobs.has(`${queue.lastId}`))

  if (queue.lastId > queue.reservedIds) {
    queue.reservedIds = queue.lastId + RESERVED_IDS - 1
    save()
  }
  return `${queue.lastId}`
}

/** What a `Job` object knows about the job that it stands for. */
export type JobIdentity = readonly [id: string, timestamp: number, name: string]

export function hasIdentity(job: Job, [, timestamp, name]: JobIdentity): boolean {
  return job.timestamp === timestamp && (job.name ?? '') === name
}

export function hasAutomaticId({ id, opts }: Pick<Job, 'id' | 'opts'>): boolean {
  return !opts.jobId && /^[1-9]\d*$/.test(id)
}
