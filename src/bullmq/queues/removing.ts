import { dropDeduplication } from './deduplication.ts'
import { type Job, type Place, placeOf } from './job.ts'
import { type Located, type Operation, QueueError } from './operation.ts'
import { detach, drop, jobKey } from './parents.ts'
import type { ChildState } from './queue.ts'
import { isScheduled } from './schedulers.ts'

/** Redis keeps these states in lists, which its scripts visit from the newest job to the oldest. */
function isList(place: Place): boolean {
  return place === 'wait' || place === 'active'
}

/** Removes all waiting jobs and, optionally, the delayed jobs. */
export function drain(at: Operation, alsoDelayed: boolean): void {
  const places: Place[] = alsoDelayed ? ['wait', 'delayed', 'prioritized'] : ['wait', 'prioritized']
  for (const place of places) {
    for (const job of at.queue.lines[place].slice(0, -1, !isList(place))) if (!isScheduled(at, job)) drop(at, job, true)
  }
}

function isLocked({ queue, queues }: Operation, { id }: Job): boolean {
  return (queue.locks.get(id) ?? 0) > queues.now()
}

/** The time from which `clean` measures a job's age. */
function lastActivity(job: Job): number {
  if (job.place === 'waiting-children') return job.rank
  if (job.place === 'prioritized') return job.timestamp
  return job.finishedOn ?? job.processedOn ?? job.timestamp
}

/** Removes the jobs that have been idle since `timestamp`, among the first `limit` of a state. Returns their ids. */
export function cleanJobsByState(at: Operation, type: string, timestamp: number, limit = 0): string[] {
  const place = placeOf(type)
  const hasFinished = place === 'completed' || place === 'failed'
  // There is no list for the `paused` state: the jobs of a paused queue stay in the waiting list.
  const candidates = at.queue.lines[place]?.slice(0, Math.max(limit, 0) - 1) ?? []
  if (isList(place)) candidates.reverse()

  const removed = candidates.filter(
    (job) => lastActivity(job) <= timestamp && !isLocked(at, job) && (hasFinished || !isScheduled(at, job)),
  )
  for (const job of removed) drop(at, job, true)
  at.emit('cleaned', { count: removed.length })
  return removed.map(({ id }) => id)
}

/** Parents come last, because removing their children usually removes them too. */
const OBLITERATION_ORDER: readonly Place[] = [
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
  at: Operation,
  { count, force }: { readonly count: number; readonly force: boolean },
): number {
  const { queue, queues } = at
  if (!queue.isPaused) throw new QueueError(-1, 'Cannot obliterate non-paused queue')
  if (queue.lines.active.size > 0 && !force) throw new QueueError(-2, 'Cannot obliterate queue with active jobs')

  let left = Math.max(count, 1)
  for (const place of OBLITERATION_ORDER) {
    const jobs = left > 0 ? queue.lines[place].slice(0, left - 1, !isList(place)) : []
    for (const job of jobs) drop(at, job, true)
    left -= jobs.length
  }
  if (queue.jobs.size > 0) return 1

  for (const id of queue.deduplications.keys()) at.setDeduplication(id, undefined)
  for (const id of queue.schedulers.keys()) at.setScheduler(id, undefined)
  queues.reset(queue)
  return 0
}

/** Does nothing. Jobs cannot be orphaned, because every job is always in exactly one list. */
export function removeOrphanedJobs(): number {
  return 0
}

// --- Individual jobs ---

/** The children of a job that still exist, in any queue. */
function childJobs(at: Operation, id: string, states: readonly ChildState[]): Located[] {
  const children = at.queue.children.get(id)
  return states.flatMap((state) => (children?.in(state) ?? []).flatMap(([key]) => at.find(key) ?? []))
}

/** Whether a worker holds the lock on the job or on one of its pending descendants. */
function isBusy(at: Operation, job: Job): boolean {
  return isLocked(at, job) || childJobs(at, job.id, ['unprocessed']).some((child) => isBusy(child.at, child.job))
}

/** Which descendants are removed with a job. `pending` spares those that are running or have finished. */
type Descendants = 'none' | 'pending' | 'all'

function removeChildren(at: Operation, id: string, descendants: Exclude<Descendants, 'none'>): void {
  const states: ChildState[] =
    descendants === 'all' ? ['processed', 'ignored', 'failed', 'unprocessed'] : ['unprocessed']
  for (const { at: there, job } of childJobs(at, id, states)) {
    const isSpared = descendants === 'pending' && (job.place === 'failed' || isLocked(there, job))
    const exists = there.queue.jobs.has(job.id)
    if (exists && !isSpared) removeTree(there, job, descendants, jobKey(at, id))
  }
}

function removeTree(at: Operation, job: Job, descendants: Descendants, parentKey?: string): void {
  detach(at, job, false, parentKey)
  if (descendants !== 'none') removeChildren(at, job.id, descendants)

  dropDeduplication(at, job)
  at.remove(job)
  at.emit('removed', { jobId: job.id, prev: job.place })
}

/** Removes a job. Returns 0 if the job is locked by a worker, and 1 otherwise. */
export function remove(at: Operation, id: string, withChildren: boolean): number {
  const job = at.queue.jobs.get(id)
  if (job === undefined) return 1
  if (isScheduled(at, job)) {
    throw new QueueError(-8, `Job ${id} belongs to a job scheduler and cannot be removed directly. removeJob`)
  }
  if (withChildren ? isBusy(at, job) : isLocked(at, job)) return 0

  removeTree(at, job, withChildren ? 'all' : 'none')
  return 1
}

export function removeUnprocessedChildren(at: Operation, id: string): void {
  removeChildren(at, id, 'pending')
}

/** Returns whether the parent was waiting for the job. */
export function removeChildDependency(at: Operation, id: string, parentKey?: string): boolean {
  const job = at.job(id, 'removeChildDependency')
  if (parentKey === undefined || at.find(parentKey) === undefined) {
    throw new QueueError(-5, `Missing key for parent job ${parentKey}. removeChildDependency`)
  }
  if (!detach(at, job, false, parentKey)) return false

  job.parentKey = job.parent = undefined
  at.save(job)
  return true
}
