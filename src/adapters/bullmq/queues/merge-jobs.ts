// The per-job steps of a merge.
import { getOrAdd } from '../../../base/maps.ts'
import { endDeduplication } from './adding.ts'
import type { Job } from './job.ts'
import { replacementId } from './job-ids.ts'
import { JobLog } from './job-log.ts'
import type { QueueOperation } from './operation.ts'
import { childCompleted, childFailed, jobKey, release } from './parents.ts'
import { DEFAULT_LOCK_MS } from './queues.ts'

/** Adds a job in the state that it had on the other side, replacing `previous` if given. */
export function putJob(op: QueueOperation, job: Job, previous?: Job): void {
  const { jobs, lists, locks } = op.queue
  const { id, place, rank } = job

  if (previous === undefined) op.emit('added', { jobId: id, name: job.name })
  else op.removeFromList(previous)
  jobs.set(id, job)
  op.saveData(job, previous?.data)

  if (place === 'active') {
    // The worker on the other side can still finish the job, if it reconnects in time.
    locks.set(id, op.queues.now() + (job.lock ?? DEFAULT_LOCK_MS))
    op.addToList(job, place, rank)
  } else if (place === previous?.place && rank === previous.rank) {
    job.order = previous.order
    lists[place].add(job)
  } else if (place === 'wait' || place === 'prioritized') {
    op.enqueue(job)
  } else if (place === 'delayed') {
    op.delayUntil(job, rank)
  } else {
    op.addToList(job, place, rank)
    op.emit(place, { jobId: id, returnvalue: job.returnvalue, failedReason: job.failedReason })
    if (place !== 'waiting-children') endDeduplication(op, job)
  }
}

/** Returns a job under its replacement id. An active job is retried, because its worker knows only the old id. */
export function withReplacementId(job: Job): Job {
  const renamed: Job = { ...job, id: replacementId(job) }
  if (job.place !== 'active') return renamed

  renamed.token = renamed.client = renamed.lock = renamed.maxStalled = undefined
  renamed.place = job.priority ? 'prioritized' : 'wait'
  renamed.rank = job.priority ?? 0
  return renamed
}

/** Moves one of this side's jobs to its replacement id, and updates everything that refers to the job. */
export function retireId(op: QueueOperation, old: Job): void {
  const { queue } = op
  const job = withReplacementId(old)
  const rows = queue.logs.get(old.id)?.rows ?? []
  const children = [...(queue.children.get(old.id) ?? [])]

  op.remove(old)
  queue.jobs.set(job.id, job)
  queue.lists[job.place].add(job)
  op.saveData(job)
  appendLogs(op, job.id, rows)

  for (const [key, state] of children) {
    op.setChild(job.id, key, state)
    const child = op.find(key)
    if (child?.job.parentKey !== jobKey(op, old.id)) continue
    setParent(child.job, queue.key, job.id)
    child.op.save(child.job)
  }

  const parent = job.parentKey === undefined ? undefined : op.find(job.parentKey)
  const state = parent?.op.queue.children.get(parent.job.id)?.get(jobKey(op, old.id))
  if (parent !== undefined && state !== undefined) {
    parent.op.setChild(parent.job.id, jobKey(op, old.id), undefined)
    parent.op.setChild(parent.job.id, jobKey(op, job.id), state)
  }

  const { deduplicationId = '' } = job
  const deduplication = queue.deduplications.get(deduplicationId)
  if (deduplication?.jobId === old.id) op.setDeduplication(deduplicationId, { ...deduplication, jobId: job.id })
}

export function setParent(job: Job, queueKey: string, id: string): void {
  job.parentKey = `${queueKey}:${id}`
  job.parent = { ...job.parent, id, queueKey }
}

export function appendLogs(op: QueueOperation, id: string, rows: readonly string[]): void {
  if (rows.length === 0) return

  const log = getOrAdd(op.queue.logs, id, () => new JobLog())
  op.saveLog(id, [...new Set(rows.flatMap((row) => log.add(row)))])
}

/** Makes sure that a parent does not wait for a child that has finished or no longer exists. */
export function settleDependency(op: QueueOperation, parentKey: string, childKey: string): void {
  const parent = op.find(parentKey)
  if (parent === undefined) return

  const { id } = parent.job
  if (parent.op.queue.children.get(id)?.stateOf(childKey) === 'unprocessed') {
    const child = op.find(childKey)
    if (child?.job.parentKey !== parentKey) parent.op.setChild(id, childKey, undefined)
    else if (child.job.place === 'completed') childCompleted(child.op, child.job)
    else if (child.job.place === 'failed') childFailed(child.op, child.job)
  }
  if (parent.op.queue.countChildren(id, 'unprocessed') === 0) release(parent.op, id)
}
