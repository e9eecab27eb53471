// The operations that workers use to take, finish and retry jobs.
import type { JobJson, MoveToDelayedOpts, MoveToWaitingChildrenOpts, RetryJobOpts, RetryOptions } from 'bullmq'
import { endDeduplication } from './adding.ts'
import { isLifo, type Job, toJson } from './job.ts'
import { countMetric } from './metrics.ts'
import { FAILED_CHILD, QueueError, type QueueOperation } from './operation.ts'
import { childCompleted, childFailed, childRetried, detach } from './parents.ts'
import { DEFAULT_LOCK_MS } from './queues.ts'
import { limitDelay, takeFromLimit } from './rate-limit.ts'
import { retention } from './retention.ts'

/** A worker's next job and its id or, if there is none, the rate limit delay and the next delayed job's due time. */
export type NextJob = [job: Partial<JobJson> | null, id: string | 0, limitDelay: number, delayUntil: number] | []

/** This token skips the lock check. */
const NO_TOKEN = '0'
const DEFAULT_MAX_STALLED = 1
const STALLED_REASON = 'job stalled more than allowable limit'

export function moveToActive(op: QueueOperation, token: string, name = op.worker?.name): NextJob {
  const { client, now, queue, queues, worker } = op
  op.promoteDue()

  const limited = limitDelay(op)
  if (limited > 0) return [null, 0, limited, 0]
  if (!queue.isOpen) return [null, 0, 0, 0]
  const job = queue.lists.wait.first ?? queue.lists.prioritized.first
  if (job === undefined) return [null, 0, 0, queue.lists.delayed.first?.rank ?? 0]

  // A job that fails without running does not count against the rate limit.
  if (job.deferredFailure === undefined) takeFromLimit(op)

  op.removeFromList(job)
  queue.activity.started++
  job.processedOn = now
  job.attemptsStarted = (job.attemptsStarted ?? 0) + 1
  job.token = token
  job.client = client
  job.lock = worker?.lock
  job.maxStalled = worker?.maxStalled
  if (name) job.processedBy = name
  queue.locks.set(job.id, queues.now() + (worker?.lock ?? DEFAULT_LOCK_MS))

  op.addToList(job, 'active', 0)
  op.emit('active', { jobId: job.id, prev: 'waiting' })
  op.wake()
  return [toJson(job), job.id, 0, 0]
}

/** Transforms the next job in an operation's result. The results of other operations are returned unchanged. */
function mapNextJob(name: string, result: unknown, change: (next: NextJob) => unknown): unknown {
  if (name === 'moveToActive' || name === 'moveToDelayed') return change(result as NextJob)
  if (name !== 'finish') return result
  const finished = result as ReturnType<typeof finish>
  return { ...finished, result: change(finished.result) }
}

/** Strips the worker's next job from an operation's result, keeping only its id, so that the stored reply is small. */
export function withoutNext(name: string, result: unknown): unknown {
  return mapNextJob(name, result, ([, ...others]) => (others.length === 0 ? [] : [null, ...others]))
}

/** Restores the job that `withoutNext` stripped, if the worker still holds its lock. Otherwise, returns no job. */
export function withNext(op: QueueOperation, name: string, result: unknown, args: readonly unknown[]): unknown {
  return mapNextJob(name, result, (next) => {
    const [, id] = next
    if (!id) return next
    const job = op.queue.jobs.get(id)
    return job?.token !== undefined && args.includes(job.token) ? [toJson(job), id, 0, 0] : [null, 0, 0, 0]
  })
}

/** Returns an active job, after checking that `token` still holds its lock. */
function activeJob(op: QueueOperation, id: string, token: string | undefined, operation: string): Job {
  const job = op.job(id, operation)
  if (token && token !== NO_TOKEN) {
    if (job.token === undefined) throw new QueueError(-2, `Missing lock for job ${id}. ${operation}`)
    if (job.token !== token) throw new QueueError(-6, `Lock mismatch for job ${id}. Cmd ${operation} from active`)
  }
  return op.job(id, operation, 'active')
}

function update(job: Job, fields: Partial<Job> = {}): void {
  const { deferredFailure, failedReason, stacktrace } = fields
  if (deferredFailure !== undefined) job.deferredFailure = deferredFailure || undefined
  if (failedReason !== undefined) job.failedReason = failedReason
  if (stacktrace !== undefined) job.stacktrace = stacktrace
}

function countAttempt(job: Job): number {
  job.attemptsMade = (job.attemptsMade ?? 0) + 1
  return job.attemptsMade
}

function failedChildError(id: string, operation: string): QueueError {
  return new QueueError(
    FAILED_CHILD,
    `Cannot complete job ${id} because it has at least one failed child. ${operation}`,
  )
}

/** @param result the job's return value as JSON, or its failure reason */
export function finish(
  op: QueueOperation,
  id: string,
  to: 'completed' | 'failed',
  result: string,
  keep: unknown,
  token: string,
  fetchNext: boolean,
  fields?: Partial<Job>,
): { readonly result: NextJob; readonly finishedOn: number } {
  const operation = 'moveToFinished'
  const { now, queue, worker } = op
  if (to === 'completed' && queue.countChildren(id, 'unprocessed') > 0) {
    throw new QueueError(-4, `Job ${id} has pending dependencies. ${operation}`)
  }
  if (to === 'completed' && queue.countChildren(id, 'failed') > 0) throw failedChildError(id, operation)
  const job = activeJob(op, id, token, operation)

  op.removeFromList(job)
  update(job, fields)
  const attempts = countAttempt(job)
  job.finishedOn = now
  if (to === 'completed') job.returnvalue = result
  else Object.assign(job, { failedReason: result, deferredFailure: undefined })
  op.addToList(job, to, now)

  endDeduplication(op, job)
  if (to === 'completed') childCompleted(op, job)
  else childFailed(op, job)
  trim(op, job, keep ?? (to === 'completed' ? worker?.keepCompleted : worker?.keepFailed))

  op.emit(to, { jobId: id, [to === 'completed' ? 'returnvalue' : 'failedReason']: result, prev: 'active' })
  if (to === 'failed' && attempts >= (job.opts.attempts ?? 0)) {
    op.emit('retries-exhausted', { jobId: id, attemptsMade: attempts })
  }
  countMetric(op, to)
  if (to === 'completed') queue.activity.completed()
  else queue.activity.failed(job, now)

  if (fetchNext) {
    const next = moveToActive(op, token)
    if (next.some(Boolean) || !queue.isOpen) return { result: next, finishedOn: now }
  } else op.wake()
  if (queue.waitingCount + queue.lists.active.size === 0) op.emit('drained')
  return { result: [], finishedOn: now }
}

/** Applies `removeOnComplete` or `removeOnFail`. Deduplication ids with a TTL outlive the jobs that this removes. */
function trim(op: QueueOperation, job: Job, keep: unknown): void {
  const line = op.queue.lists[job.place]
  const { age, count = -1, limit = 1000 } = retention(keep)
  const evict = (old: Job): void => {
    detach(op, old, false)
    op.remove(old)
  }
  if (count === 0) return evict(job)

  // The newest jobs go first, as in Redis. That decides the order in which waiting parents are released.
  const expired = age === undefined ? 0 : line.countBelow(Math.floor(op.now - age * 1000) + 1)
  if (expired > 0)
    line
      .slice(Math.max(0, expired - limit), expired - 1)
      .reverse()
      .forEach(evict)
  if (count > 0) line.slice(count, -1, false).forEach(evict)
}

export function moveToDelayed(
  op: QueueOperation,
  id: string,
  timestamp: number,
  delay: number,
  token = NO_TOKEN,
  { fetchNext, fieldsToUpdate, skipAttempt }: MoveToDelayedOpts = {},
): NextJob {
  const job = activeJob(op, id, token, 'moveToDelayed')
  op.removeFromList(job)
  update(job, fieldsToUpdate)
  if (!skipAttempt) {
    countAttempt(job)
    op.queue.activity.failed(job, op.now)
  }
  job.delay = delay || undefined
  op.delayUntil(job, timestamp + Math.max(0, delay))

  if (fetchNext) {
    const next = moveToActive(op, token)
    return next[0] ? next : []
  }
  op.wake()
  return []
}

export function moveToWaitingChildren(
  op: QueueOperation,
  id: string,
  token: string,
  { child }: MoveToWaitingChildrenOpts = {},
): boolean {
  const { queue } = op
  op.job(id, 'moveToWaitingChildren')
  if (queue.countChildren(id, 'failed') > 0) throw failedChildError(id, 'moveToWaitingChildren')
  const waits =
    child === undefined
      ? queue.countChildren(id, 'unprocessed') > 0
      : queue.children.get(id)?.stateOf(`${child.queue}:${child.id}`) === 'unprocessed'
  if (!waits) return false

  const job = activeJob(op, id, token, 'moveToWaitingChildren')
  op.removeFromList(job)
  op.addToList(job, 'waiting-children', op.now)
  op.emit('waiting-children', { jobId: id, prev: 'active' })
  op.wake()
  return true
}

/** Requeues an active job, and returns the time left in the rate limit window. */
export function moveJobFromActiveToWait(op: QueueOperation, id: string, token = NO_TOKEN): number {
  const job = activeJob(op, id, token, 'moveJobFromActiveToWait')
  op.removeFromList(job)
  op.enqueue(job, true, 'active')
  return Math.max(0, op.queue.limiter.until - op.queues.now())
}

export function retryJob(
  op: QueueOperation,
  id: string,
  isFirst: boolean,
  token = NO_TOKEN,
  { fieldsToUpdate }: RetryJobOpts = {},
): void {
  op.promoteDue()
  const job = activeJob(op, id, token, 'retryJob')
  op.removeFromList(job)
  update(job, fieldsToUpdate)
  countAttempt(job)
  op.queue.activity.failed(job, op.now)
  op.enqueue(job, isFirst && !job.priority, 'active')
}

// --- Retrying finished jobs ---

/** Takes a job out of its finished state, and returns that state. */
function reopen(op: QueueOperation, job: Job): string {
  op.removeFromList(job)
  job.finishedOn = job.processedOn = undefined
  if (job.place === 'completed') job.returnvalue = undefined
  // Version 0.3 kept `deferredFailure` on failed jobs.
  else job.failedReason = job.deferredFailure = undefined
  childRetried(op, job)
  return job.place
}

export function retryFinishedJob(
  op: QueueOperation,
  id: string,
  state: 'completed' | 'failed',
  opts?: RetryOptions,
): void {
  const job = op.job(id, 'reprocessJob', state)
  if (opts?.resetAttemptsMade) job.attemptsMade = 0
  if (opts?.resetAttemptsStarted) job.attemptsStarted = 0
  op.enqueue(job, isLifo(job), reopen(op, job))
}

/** Retries up to `count` jobs that finished by `timestamp`. Returns 1 if more remain. */
export function retryFinishedJobs(
  op: QueueOperation,
  state: 'completed' | 'failed' = 'failed',
  count = 1000,
  timestamp = op.now,
): number {
  const line = op.queue.lists[state]
  for (const job of line.slice(0, count - 1)) {
    if (job.rank <= timestamp) op.enqueueUnprioritized(job, false, reopen(op, job))
  }
  return line.first !== undefined && line.first.rank <= timestamp ? 1 : 0
}

// --- Locks ---

function requeueStalled(op: QueueOperation, job: Job, maxStalled: number): void {
  op.removeFromList(job)
  job.stalledCounter = (job.stalledCounter ?? 0) + 1
  const hasScheduler = job.repeatJobKey !== undefined && op.queue.schedulers.has(job.repeatJobKey)
  if (job.stalledCounter > maxStalled && !hasScheduler) job.deferredFailure = STALLED_REASON
  op.enqueueUnprioritized(job, true, 'active')
  op.emit('stalled', { jobId: job.id })
}

/** Requeues the active jobs whose locks have expired, and returns their ids. */
export function moveStalledJobsToWait(op: QueueOperation): string[] {
  const { locks, lists } = op.queue
  const now = op.queues.now()
  const stalled = lists.active.slice().filter(({ id }) => (locks.get(id) ?? 0) <= now)
  for (const job of stalled) requeueStalled(op, job, op.worker?.maxStalled ?? DEFAULT_MAX_STALLED)
  return stalled.map(({ id }) => id)
}

/** Requeues the active jobs of a client whose process has exited. */
export function restartJobsOf(op: QueueOperation, client: string): void {
  for (const job of op.queue.lists.active.slice()) {
    if (job.client === client) requeueStalled(op, job, job.maxStalled ?? DEFAULT_MAX_STALLED)
  }
}

export function extendLock(op: QueueOperation, id: string, token: string, duration: number): number {
  const { queue, queues } = op
  const job = queue.jobs.get(id)
  if (job?.token === undefined || job.token !== token) return 0

  queue.locks.set(id, queues.now() + duration)
  // A failover renews each lock for the stored duration, which must not cut a longer lock short.
  if (duration !== (job.lock ?? DEFAULT_LOCK_MS)) {
    job.lock = duration
    op.saveActivation(job)
  }
  return 1
}

/** Extends several locks, and returns the ids of the jobs whose locks the worker has lost. */
export function extendLocks(
  op: QueueOperation,
  ids: readonly string[],
  tokens: readonly string[],
  duration: number,
): string[] {
  return ids.filter((id, i) => extendLock(op, id, tokens[i] ?? '', duration) === 0)
}
