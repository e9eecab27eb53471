import { dropDeduplication } from './deduplication.ts'
import { type Job, type ListName, toListName } from './job.ts'
import { type LocatedJob, QueueError, type QueueOperation } from './operation.ts'
import { detach, drop, jobKey } from './parents.ts'
import type { ChildState } from './queue.ts'
import { isScheduled } from './schedulers.ts'

/** Redis keeps these states in lists, which its scripts visit from the newest job to the oldest. */
function isRedisList(place: ListName): boolean {
  return place === 'wait' || place === 'active'
}

/** Removes all waiting jobs and, optionally, the delayed jobs. */
export function drain(op: QueueOperation, alsoDelayed: boolean): void {
  const states: ListName[] = alsoDelayed ? ['wait', 'delayed', 'prioritized'] : ['wait', 'prioritized']
  for (const place of states) {
    for (const job of op.queue.lists[place].slice(0, -1, !isRedisList(place)))
      if (!isScheduled(op, job)) drop(op, job, true)
  }
}

function isLocked({ queue, queues }: QueueOperation, { id }: Job): boolean {
  return (queue.locks.get(id) ?? 0) > queues.now()
}

/** The time from which `clean` measures a job's age. */
function lastActivity(job: Job): number {
  if (job.place === 'waiting-children') return job.rank
  if (job.place === 'prioritized') return job.timestamp
  return job.finishedOn ?? job.processedOn ?? job.timestamp
}

/** Removes the jobs that have been idle since `timestamp`, among the first `limit` of a state. Returns their ids. */
export function cleanJobsByState(op: QueueOperation, type: string, timestamp: number, limit = 0): string[] {
  const place = toListName(type)
  const hasFinished = place === 'completed' || place === 'failed'
  // There is no list for the `paused` state: the jobs of a paused queue stay in the waiting list.
  const candidates = op.queue.lists[place]?.slice(0, Math.max(limit, 0) - 1) ?? []
  if (isRedisList(place)) candidates.reverse()

  const removed = candidates.filter(
    (job) => lastActivity(job) <= timestamp && !isLocked(op, job) && (hasFinished || !isScheduled(op, job)),
  )
  for (const job of removed) drop(op, job, true)
  op.emit('cleaned', { count: removed.length })
  return removed.map(({ id }) => id)
}

/** Parents come last, because removing their children usually removes them too. */
const OBLITERATION_ORDER: readonly ListName[] = [
  'active',
  'delayed',
  'completed',
  'wait',
  'prioritized',
  'failed',
  'waiting-children',
]

/** Deletes a queue and all its data, `count` jobs at a time. Returns 1 if more jobs remain. */
export function obliterate(
  op: QueueOperation,
  { count, force }: { readonly count: number; readonly force: boolean },
): number {
  const { queue, queues } = op
  if (!queue.isPaused) throw new QueueError(-1, 'Cannot obliterate non-paused queue')
  if (queue.lists.active.size > 0 && !force) throw new QueueError(-2, 'Cannot obliterate queue with active jobs')

  let left = Math.max(count, 1)
  for (const place of OBLITERATION_ORDER) {
    const jobs = left > 0 ? queue.lists[place].slice(0, left - 1, !isRedisList(place)) : []
    for (const job of jobs) drop(op, job, true)
    left -= jobs.length
  }
  if (queue.jobs.size > 0) return 1

  for (const id of queue.deduplications.keys()) op.setDeduplication(id, undefined)
  for (const id of queue.schedulers.keys()) op.setScheduler(id, undefined)
  queues.reset(queue)
  return 0
}

/** Does nothing. Jobs cannot be orphaned, because every job is always in exactly one list. */
export function removeOrphanedJobs(): number {
  return 0
}

// --- Individual jobs ---

/** The children of a job that still exist, in any queue. */
function childJobs(op: QueueOperation, id: string, states: readonly ChildState[]): LocatedJob[] {
  const children = op.queue.children.get(id)
  return states.flatMap((state) => (children?.inState(state) ?? []).flatMap(([key]) => op.find(key) ?? []))
}

/** Whether a worker holds the lock on the job or on one of its pending descendants. */
function isBusy(op: QueueOperation, job: Job): boolean {
  return isLocked(op, job) || childJobs(op, job.id, ['unprocessed']).some((child) => isBusy(child.op, child.job))
}

/** Which descendants are removed with a job. `pending` skips descendants that are running or have finished. */
type Descendants = 'none' | 'pending' | 'all'

function removeChildren(op: QueueOperation, id: string, descendants: Exclude<Descendants, 'none'>): void {
  const states: ChildState[] =
    descendants === 'all' ? ['processed', 'ignored', 'failed', 'unprocessed'] : ['unprocessed']
  for (const { op: childOp, job } of childJobs(op, id, states)) {
    const isSpared = descendants === 'pending' && (job.place === 'failed' || isLocked(childOp, job))
    const exists = childOp.queue.jobs.has(job.id)
    if (exists && !isSpared) removeTree(childOp, job, descendants, jobKey(op, id))
  }
}

function removeTree(op: QueueOperation, job: Job, descendants: Descendants, parentKey?: string): void {
  detach(op, job, false, parentKey)
  if (descendants !== 'none') removeChildren(op, job.id, descendants)

  dropDeduplication(op, job)
  op.remove(job)
  op.emit('removed', { jobId: job.id, prev: job.place })
}

/** Removes a job. Returns 0 if the job is locked by a worker, and 1 otherwise. */
export function remove(op: QueueOperation, id: string, withChildren: boolean): number {
  const job = op.queue.jobs.get(id)
  if (job === undefined) return 1
  if (isScheduled(op, job)) {
    throw new QueueError(-8, `Job ${id} belongs to a job scheduler and cannot be removed directly. removeJob`)
  }
  if (withChildren ? isBusy(op, job) : isLocked(op, job)) return 0

  removeTree(op, job, withChildren ? 'all' : 'none')
  return 1
}

export function removeUnprocessedChildren(op: QueueOperation, id: string): void {
  removeChildren(op, id, 'pending')
}

/** Returns whether the parent was waiting for the job. */
export function removeChildDependency(op: QueueOperation, id: string, parentKey?: string): boolean {
  const job = op.job(id, 'removeChildDependency')
  if (parentKey === undefined || op.find(parentKey) === undefined) {
    throw new QueueError(-5, `Missing key for parent job ${parentKey}. removeChildDependency`)
  }
  if (!detach(op, job, false, parentKey)) return false

  job.parentKey = job.parent = undefined
  op.save(job)
  return true
}
