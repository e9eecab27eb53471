// A parent job waits until its children have finished. Each child notifies its parent when it finishes.
import { dropDeduplication } from './deduplication.ts'
import type { Job } from './job.ts'
import type { LocatedJob, QueueOperation } from './operation.ts'

/** Returns a job's full key, which its parent uses to refer to it. */
export function jobKey(op: QueueOperation, id: string): string {
  return `${op.queue.key}:${id}`
}

/** Resumes a parent that has no pending children left. With `force`, resumes it even if it has some. */
export function release(op: QueueOperation, parentId: string, force = false): void {
  const parent = op.queue.jobs.get(parentId)
  if (parent?.place !== 'waiting-children') return
  if (!force && op.queue.countChildren(parentId, 'unprocessed') > 0) return
  resume(op, parent)
}

/** A parent goes to the front of the queue, so that a flow that has started finishes before new work begins. */
function resume(op: QueueOperation, parent: Job): void {
  op.removeFromList(parent)
  const { delay = 0, priority } = parent
  if (delay > 0) op.delayUntil(parent, op.now + delay)
  else op.enqueue(parent, !priority, 'waiting-children')
}

/** Returns a job's parent if the parent still waits for this child. */
export function waitingParent(op: QueueOperation, job: Job, parentKey = job.parentKey): LocatedJob | undefined {
  const parent = parentKey === undefined ? undefined : op.find(parentKey)
  const state = parent?.op.queue.children.get(parent.job.id)?.stateOf(jobKey(op, job.id))
  return state === 'unprocessed' ? parent : undefined
}

export function childCompleted(op: QueueOperation, job: Job): void {
  const parent = waitingParent(op, job)
  if (parent === undefined) return
  parent.op.setChild(parent.job.id, jobKey(op, job.id), ['processed', job.returnvalue ?? 'null'])
  release(parent.op, parent.job.id)
}

/** The child's options decide what its failure means for the parent. By default, the parent keeps waiting. */
export function childFailed(op: QueueOperation, job: Job): void {
  const parent = waitingParent(op, job)
  if (parent === undefined) return

  const { parent: rule, failedReason = '' } = job
  const { id } = parent.job
  const key = jobKey(op, job.id)
  if (rule?.fpof) {
    parent.op.setChild(id, key, ['failed', failedReason])
    failParent(parent.op, parent.job, `child ${key} failed`)
  } else if (rule?.cpof || rule?.idof) {
    parent.op.setChild(id, key, ['ignored', failedReason])
    release(parent.op, id, rule.cpof)
  } else if (rule?.rdof) {
    parent.op.setChild(id, key, undefined)
    release(parent.op, id)
  }
}

/** Marks a parent, so that it fails as soon as a worker takes it. */
function failParent(op: QueueOperation, parent: Job, reason: string): void {
  if (parent.place === 'failed') return
  parent.deferredFailure = reason
  op.save(parent)

  if (parent.place === 'delayed') parent.delay = undefined
  if (parent.place === 'delayed' || parent.place === 'waiting-children') resume(op, parent)
}

/** Makes a parent wait again for a finished child that is retried, unless the parent has forgotten that child. */
export function childRetried(op: QueueOperation, job: Job): void {
  const parent = job.parentKey === undefined ? undefined : op.find(job.parentKey)
  const key = jobKey(op, job.id)
  const state = parent?.op.queue.children.get(parent.job.id)?.stateOf(key)
  if (state !== undefined) parent?.op.setChild(parent.job.id, key, ['unprocessed', ''])
}

/**
 * Stops a parent from waiting for a child, and returns whether it was waiting. After its last child, the parent goes to
 * the front of its queue regardless of its priority and delay, as in Redis.
 *
 * @param isPurge whether the child's queue is being emptied. A parent in that queue is then removed instead
 */
export function detach(op: QueueOperation, job: Job, isPurge: boolean, parentKey?: string): boolean {
  const found = waitingParent(op, job, parentKey)
  if (found === undefined) return false

  const { op: parentOp, job: parent } = found
  parentOp.setChild(parent.id, jobKey(op, job.id), undefined)
  if (parent.place !== 'waiting-children' || parentOp.queue.countChildren(parent.id, 'unprocessed') > 0) return true

  if (isPurge && parentOp.queue === op.queue) {
    drop(parentOp, parent, true)
    return true
  }
  parentOp.removeFromList(parent)
  parentOp.addToList(parent, 'wait', 0, true)
  if (!isPurge) parentOp.emit('waiting', { jobId: parent.id, prev: 'waiting-children' })
  parentOp.wake()
  return true
}

/** Removes a job permanently, and frees its parent and its deduplication id. See {@link detach} for `isPurge`. */
export function drop(op: QueueOperation, job: Job, isPurge: boolean): void {
  if (op.queue.jobs.get(job.id) !== job) return
  detach(op, job, isPurge)
  dropDeduplication(op, job)
  op.remove(job)
}
