// A parent job waits until its children have finished. Each child notifies its parent when it finishes.
import { dropDeduplication } from './deduplication.ts'
import type { Job } from './job.ts'
import type { Located, Operation } from './operation.ts'

/** Returns a job's full key, which its parent uses to refer to it. */
export function jobKey(at: Operation, id: string): string {
  return `${at.queue.key}:${id}`
}

/** Resumes a parent that has no pending children left. With `force`, resumes it even if it has some. */
export function release(at: Operation, parentId: string, now = false): void {
  const parent = at.queue.jobs.get(parentId)
  if (parent?.place !== 'waiting-children') return
  if (!now && at.queue.countChildren(parentId, 'unprocessed') > 0) return
  resume(at, parent)
}

/** A parent goes to the front of the queue, so that a flow that has started finishes before new work begins. */
function resume(at: Operation, parent: Job): void {
  at.take(parent)
  const { delay = 0, priority } = parent
  if (delay > 0) at.postpone(parent, at.now + delay)
  else at.enqueue(parent, !priority, 'waiting-children')
}

/** Returns a job's parent if the parent still waits for this child. */
function waitingParent(at: Operation, job: Job, parentKey = job.parentKey): Located | undefined {
  const parent = parentKey === undefined ? undefined : at.find(parentKey)
  const state = parent?.at.queue.children.get(parent.job.id)?.stateOf(jobKey(at, job.id))
  return state === 'unprocessed' ? parent : undefined
}

export function childCompleted(at: Operation, job: Job): void {
  const parent = waitingParent(at, job)
  if (parent === undefined) return
  parent.at.setChild(parent.job.id, jobKey(at, job.id), ['processed', job.returnvalue ?? 'null'])
  release(parent.at, parent.job.id)
}

/** The child's options decide what its failure means for the parent. By default, the parent keeps waiting. */
export function childFailed(at: Operation, job: Job): void {
  const parent = waitingParent(at, job)
  if (parent === undefined) return

  const { parent: rule, failedReason = '' } = job
  const { id } = parent.job
  const key = jobKey(at, job.id)
  if (rule?.fpof) {
    parent.at.setChild(id, key, ['failed', failedReason])
    failParent(parent.at, parent.job, `child ${key} failed`)
  } else if (rule?.cpof || rule?.idof) {
    parent.at.setChild(id, key, ['ignored', failedReason])
    release(parent.at, id, rule.cpof)
  } else if (rule?.rdof) {
    parent.at.setChild(id, key, undefined)
    release(parent.at, id)
  }
}

/** Marks a parent, so that it fails as soon as a worker takes it. */
function failParent(at: Operation, parent: Job, reason: string): void {
  if (parent.place === 'failed') return
  parent.deferredFailure = reason
  at.save(parent)

  if (parent.place === 'delayed') parent.delay = undefined
  if (parent.place === 'delayed' || parent.place === 'waiting-children') resume(at, parent)
}

/** Makes a parent wait again for a finished child that is retried, unless the parent has forgotten that child. */
export function childRetried(at: Operation, job: Job): void {
  const parent = job.parentKey === undefined ? undefined : at.find(job.parentKey)
  const key = jobKey(at, job.id)
  const state = parent?.at.queue.children.get(parent.job.id)?.stateOf(key)
  if (state !== undefined) parent?.at.setChild(parent.job.id, key, ['unprocessed', ''])
}

/**
 * Stops a parent from waiting for a child, and returns whether it was waiting. After its last child, the parent goes to
 * the front of its queue regardless of its priority and delay, as in Redis.
 *
 * @param isPurge whether the child's queue is being emptied. A parent in that queue is then removed instead
 */
export function detach(at: Operation, job: Job, isPurge: boolean, parentKey?: string): boolean {
  const found = waitingParent(at, job, parentKey)
  if (found === undefined) return false

  const { at: there, job: parent } = found
  there.setChild(parent.id, jobKey(at, job.id), undefined)
  if (parent.place !== 'waiting-children' || there.queue.countChildren(parent.id, 'unprocessed') > 0) return true

  if (isPurge && there.queue === at.queue) {
    drop(there, parent, true)
    return true
  }
  there.take(parent)
  there.place(parent, 'wait', 0, true)
  if (!isPurge) there.emit('waiting', { jobId: parent.id, prev: 'waiting-children' })
  there.wake()
  return true
}

/** Removes a job permanently, and frees its parent and its deduplication id. See {@link detach} for `isPurge`. */
export function drop(at: Operation, job: Job, isPurge: boolean): void {
  if (at.queue.jobs.get(job.id) !== job) return
  detach(at, job, isPurge)
  dropDeduplication(at, job)
  at.remove(job)
}
