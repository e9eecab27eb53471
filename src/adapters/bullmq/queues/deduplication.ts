// A deduplication id belongs to one job at a time, until that job finishes or the id's TTL expires.
import type { DeduplicationOptions } from 'bullmq'
import type { Job } from './job.ts'
import { checkName, type QueueOperation } from './operation.ts'
import type { Deduplication } from './queue.ts'

/** Returns the id's record unless it has expired. */
export function liveDeduplication({ queue, queues }: QueueOperation, id: string): Deduplication | undefined {
  const known = queue.deduplications.get(id)
  return known?.until !== undefined && known.until <= queues.now() ? undefined : known
}

/** Frees an id. A job that `keepLastIfActive` has held back stays in an expired record, and is still added later. */
export function freeDeduplication(op: QueueOperation, id: string): void {
  const known = op.queue.deduplications.get(id)
  op.setDeduplication(id, known?.next === undefined ? undefined : { ...known, until: 0 })
}

/** Frees the id of a job that is being removed, even if its TTL has not expired. */
export function dropDeduplication(op: QueueOperation, { id, deduplicationId }: Job): void {
  if (deduplicationId !== undefined && liveDeduplication(op, deduplicationId)?.jobId === id) {
    op.setDeduplication(deduplicationId, undefined)
  }
}

/** A job that is about to be added. */
interface Candidate {
  readonly id: string
  readonly timestamp: number
  readonly delay: number
  /** The record that adds the job later. */
  readonly deferred: NonNullable<Deduplication['next']>
}

/** Returns the id of the existing job that the candidate duplicates, or undefined if the candidate must be added. */
export function deduplicate(
  op: QueueOperation,
  options: DeduplicationOptions,
  candidate: Candidate,
): string | undefined {
  const { deduplications, jobs } = op.queue
  const { extend, keepLastIfActive, replace, reschedule } = options
  const id = checkName(`${options.id}`, 'the deduplication id')
  const ttl = Number(options.ttl ?? 0)
  const until = ttl > 0 && !keepLastIfActive ? op.queues.now() + ttl : undefined
  const report = (jobId: string, deduplicatedJobId: string): void =>
    op.emit('deduplicated', { jobId, deduplicationId: id, deduplicatedJobId })

  const known = liveDeduplication(op, id)
  if (known === undefined) {
    op.setDeduplication(id, { ...deduplications.get(id), jobId: candidate.id, until })
    return undefined
  }

  // The owner can be gone, for example after `removeOnComplete`. Only an id with a TTL outlives its job.
  const owner = jobs.get(known.jobId)
  if (owner === undefined && known.until === undefined) {
    op.setDeduplication(id, { jobId: candidate.id, until })
    return undefined
  }

  if (replace && owner?.place === 'delayed') {
    op.remove(owner)
    op.emit('removed', { jobId: owner.id, prev: 'delayed' })
    report(candidate.id, owner.id)
    op.setDeduplication(id, { jobId: candidate.id, until: until === undefined || extend ? until : known.until })
    return undefined
  }

  if (keepLastIfActive && owner?.place === 'active') {
    op.setDeduplication(id, { jobId: owner.id, next: candidate.deferred })
  } else if (replace) return known.jobId
  else if (extend && ttl > 0) op.setDeduplication(id, { ...known, until })
  report(known.jobId, candidate.id)

  if (reschedule && !replace && owner?.place === 'delayed') {
    op.removeFromList(owner)
    owner.delay = candidate.delay || undefined
    op.delayUntil(owner, candidate.timestamp + Math.max(0, candidate.delay))
  }
  return known.jobId
}
