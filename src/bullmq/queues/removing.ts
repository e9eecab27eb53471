import { type Job, placeOf } from './job.ts'
import { type Operation, QueueError } from './operation.ts'
import { drop, jobKey, release } from './parents.ts'
import type { ChildState } from './queue.ts'
import { isScheduled } from './schedulers.ts'

/** Removes the jobs that wait for a worker. */
export function drain(at: Operation, alsoDelayed: boolean): void {
  const { delayed, prioritized, wait } = at.queue.lines
  const jobs = [...wait.slice(), ...prioritized.slice(), ...(alsoDelayed ? delayed.slice() : [])]
  for (const job of jobs) if (!isScheduled(at, job)) drop(at, job, true)
}

function isLocked({ queue, queues }: Operation, { id }: Job): boolean {
  return (queue.locks.get(id) ?? 0) > queues.now()
}

/** Removes jobs that have been in a state since `timestamp` or longer. Returns their ids. */
export function cleanJobsByState(at: Operation, type: string, timestamp: number, limit = 0): string[] {
  const place = placeOf(type)
  const hasEnded = place === 'completed' || place === 'failed'
  const since = (job: Job): number =>
    (hasEnded ? job.finishedOn : place === 'active' ? job.processedOn : undefined) ?? job.timestamp
  const removed: string[] = []
  for (const job of at.queue.lines[place].slice()) {
    if (limit > 0 && removed.length >= limit) break
    if (since(job) > timestamp || isLocked(at, job) || (!hasEnded && isScheduled(at, job))) continue
    drop(at, job, true)
    removed.push(job.id)
  }
  at.emit('cleaned', { count: removed.length })
  return removed
}

/** Removes the queue with all that belongs to it, `count` jobs at a time. Returns 1 if there are more. */
export function obliterate(
  at: Operation,
  { count, force }: { readonly count: number; readonly force: boolean },
): number {
  const { queue, queues } = at
  if (!queue.isPaused) throw new QueueError(-1, 'Cannot obliterate non-paused queue')
  if (queue.lines.active.size > 0 && !force) throw new QueueError(-2, 'Cannot obliterate queue with active jobs')
  for (const job of [...queue.jobs.values()].slice(0, count)) drop(at, job, true)
  if (queue.jobs.size > 0) return 1
  for (const id of queue.deduplications.keys()) at.setDeduplication(id, undefined)
  for (const id of queue.schedulers.keys()) at.setScheduler(id, undefined)
  queues.reset(queue)
  return 0
}

/** There are none: a job is in one line as long as it exists. */
export function removeOrphanedJobs(): number {
  return 0
}

// --- One job ---

/** The jobs of its children, which can be in any queue. */
function childJobs(at: Operation, id: string, state?: ChildState): { readonly at: Operation; readonly job: Job }[] {
  const children = at.queue.children.get(id)
  return (children?.keys ?? []).flatMap((key) => {
    const child = state === undefined || children?.stateOf(key) === state ? at.find(key) : undefined
    return child ?? []
  })
}

/** Whether a worker has the job or, with `deep`, one of those below it. */
function isBusy(at: Operation, job: Job, deep: boolean): boolean {
  return isLocked(at, job) || (deep && childJobs(at, job.id).some((child) => isBusy(child.at, child.job, true)))
}

function removeTree(at: Operation, job: Job, deep: boolean): void {
  const prev = job.place
  for (const child of deep ? childJobs(at, job.id) : []) {
    child.job.parentKey = undefined
    removeTree(child.at, child.job, true)
  }
  drop(at, job, false)
  at.emit('removed', { jobId: job.id, prev })
}

/** Returns 0 if a worker has the job. */
export function remove(at: Operation, id: string, removeChildren: boolean): number {
  const job = at.queue.jobs.get(id)
  if (job === undefined) return 1
  if (job.place !== 'active' && isScheduled(at, job)) {
    throw new QueueError(-8, `Job ${id} belongs to a job scheduler and cannot be removed directly. remove`)
  }
  if (isBusy(at, job, removeChildren)) return 0
  removeTree(at, job, removeChildren)
  return 1
}

export function removeUnprocessedChildren(at: Operation, id: string): void {
  for (const { at: there, job } of childJobs(at, id, 'unprocessed')) {
    if (job.place !== 'completed' && job.place !== 'failed' && !isBusy(there, job, true)) removeTree(there, job, true)
  }
}

/** Returns whether the job was a child of the parent. */
export function removeChildDependency(at: Operation, id: string, parentKey: string): boolean {
  const job = at.job(id, 'removeChildDependency')
  const parent = at.find(parentKey)
  if (parent === undefined) {
    throw new QueueError(-5, `Missing key for parent job ${parentKey}. removeChildDependency`)
  }
  const key = jobKey(at, id)
  if (parent.at.queue.children.get(parent.job.id)?.stateOf(key) === undefined) return false
  parent.at.setChild(parent.job.id, key, undefined)
  job.parentKey = job.parent = undefined
  at.save(job)
  release(parent.at, parent.job.id)
  return true
}
