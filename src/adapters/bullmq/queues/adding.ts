import type { JobJson, ParentKeyOpts } from 'bullmq'
import { deduplicate } from './deduplication.ts'
import { isLifo, type Job } from './job.ts'
import { checkName, QueueError, type QueueOperation } from './operation.ts'
import { jobKey, release } from './parents.ts'

/** A job as the caller describes it. */
export type NewJob = Omit<Partial<JobJson>, 'name' | 'data'> & Pick<JobJson, 'name' | 'data'>

const MISSING_PARENT = -5
const PARENT_CONFLICT = -7

export function addJob(op: QueueOperation, json: NewJob, givenId?: string, parentOpts: ParentKeyOpts = {}): string {
  const { parentKey } = parentOpts
  const parent = parentKey ? op.find(parentKey) : undefined
  if (parentKey && parent === undefined) {
    throw new QueueError(MISSING_PARENT, `Missing key for parent job ${parentKey}. addJob`)
  }

  // As in Redis, a job with a custom id also consumes an automatic id.
  const automaticId = op.queues.nextId(op.queue)
  const id = givenId ? checkName(givenId, 'the job id') : automaticId
  const existing = op.queue.jobs.get(id)
  if (existing !== undefined) {
    if (parentKey) adopt(op, existing, json, parentKey, parentOpts)
    op.emit('duplicated', { jobId: id })
    return id
  }

  const job = newJob(op, id, json, parentKey)
  const { deduplication, delay } = job.opts
  if (deduplication?.id) {
    const deferred = { job: json as JobJson, jobId: id, parent: parentOpts }
    const owner = deduplicate(op, deduplication, { id, timestamp: job.timestamp, delay: job.delay ?? 0, deferred })
    if (owner !== undefined) return owner
  }

  // BullMQ's Redis backend ignores a delay that is not a number here, although it honors it once a parent is released.
  const isDelayed = typeof delay === 'number' && delay > 0
  insert(op, job, parentOpts.addToWaitingChildren ? 'waiting-children' : isDelayed ? 'delayed' : 'wait')
  parent?.op.setChild(parent.job.id, jobKey(op, id), ['unprocessed', ''])
  return id
}

/** Adds a job that a scheduler or `keepLastIfActive` has produced. Its id must be free, and it is not deduplicated. */
export function addFollowUp(op: QueueOperation, id: string, json: NewJob): void {
  const job = newJob(op, id, { ...json, timestamp: op.now }, undefined)
  op.queues.nextId(op.queue)
  insert(op, job, job.delay === undefined ? 'wait' : 'delayed')
}

function insert(op: QueueOperation, job: Job, place: 'wait' | 'delayed' | 'waiting-children'): void {
  op.queue.jobs.set(job.id, job)
  op.saveData(job)
  op.emit('added', { jobId: job.id, name: job.name })

  if (place === 'wait') op.enqueue(job, isLifo(job))
  else if (place === 'delayed') op.delayUntil(job, job.timestamp + Math.max(0, job.delay ?? 0))
  else {
    op.addToList(job, place, job.timestamp)
    op.emit(place, { jobId: job.id })
  }
}

function newJob({ now }: QueueOperation, id: string, json: NewJob, parentKey: string | undefined): Job {
  const { data = '{}', name, opts = {}, parent, timestamp = now } = json
  const job: Job = { id, name, data, opts, place: 'wait', rank: 0, order: 0, timestamp }
  const repeatJobKey = json.repeatJobKey ?? opts.repeatJobKey
  const delay = Number(opts.delay)
  if (delay) job.delay = delay
  if (opts.priority) job.priority = Number(opts.priority)
  if (parent) job.parent = parent
  if (parentKey) job.parentKey = parentKey
  if (repeatJobKey) job.repeatJobKey = repeatJobKey
  if (opts.deduplication?.id) job.deduplicationId = `${opts.deduplication.id}`
  return job
}

/** Handles an existing job that is added again, this time as the child of a parent. */
function adopt(op: QueueOperation, job: Job, json: NewJob, parentKey: string, parentOpts: ParentKeyOpts): void {
  const parent = op.find(parentKey)
  if (parent === undefined) return
  if (job.parentKey !== undefined && job.parentKey !== parentKey && op.find(job.parentKey) !== undefined) {
    throw new QueueError(PARENT_CONFLICT, `The parent job ${parentKey} cannot be replaced. addJob`)
  }

  job.parentKey = parentKey
  job.parent = json.parent
  op.save(job)

  const key = jobKey(op, job.id)
  if (job.place === 'completed') {
    parent.op.setChild(parent.job.id, key, ['processed', job.returnvalue ?? 'null'])
    if (!parentOpts.deferParentRelease) release(parent.op, parent.job.id)
  } else parent.op.setChild(parent.job.id, key, ['unprocessed', ''])
}

/** Frees the deduplication id of a finished job unless it has a TTL, and adds the job that was held back for it. */
export function endDeduplication(op: QueueOperation, job: Job): void {
  const id = job.deduplicationId
  const known = id === undefined ? undefined : op.queue.deduplications.get(id)
  if (id === undefined || known === undefined) return

  const { next } = known
  if (next === undefined) {
    if (known.jobId === job.id && known.until === undefined) op.setDeduplication(id, undefined)
    return
  }

  // Version 0.3 stored no automatic id for a job that was held back.
  const jobId = next.jobId ?? op.queues.nextId(op.queue)
  if (op.queue.jobs.has(jobId)) {
    op.setDeduplication(id, undefined)
    op.emit('duplicated', { jobId })
    return
  }

  op.setDeduplication(id, { jobId })
  addFollowUp(op, jobId, next.job)
}

// --- Bulks and flows ---

/** What `addJobs` and `addFlow` return for a job: its id, or the error. */
export type Added = { readonly id: string } | { readonly error: string; readonly code: number }

function attempt(add: () => string): Added {
  try {
    return { id: add() }
  } catch (error) {
    if (!(error instanceof QueueError)) throw error
    return { error: error.message, code: error.code }
  }
}

export interface BulkEntry {
  readonly job: NewJob
  readonly jobId?: string
  readonly parentKeyOpts?: ParentKeyOpts
}

export function addJobs(op: QueueOperation, entries: readonly BulkEntry[]): Added[] {
  return entries.map(({ job, jobId, parentKeyOpts }) => attempt(() => addJob(op, job, jobId, parentKeyOpts)))
}

export interface FlowEntry {
  readonly jobData: NewJob
  readonly jobId: string
  readonly parentKeyOpts: ParentKeyOpts
  readonly prefix: string
  readonly queueName: string
}

/** Adds jobs to several queues. Parents precede their children in `entries`. */
export function addFlow(op: QueueOperation, entries: readonly FlowEntry[]): Added[] {
  const operations = entries.map(({ prefix, queueName }) =>
    op.forQueue(op.queues.get(checkName(`${prefix}:${queueName}`, 'the queue name'))),
  )
  const isComplete = new Map<string, boolean>()
  const added = entries.map(({ jobData, jobId, parentKeyOpts }, i) => {
    const { parentKey } = parentKeyOpts
    const options = { ...parentKeyOpts, deferParentRelease: true }
    const result = attempt(() => addJob(operations[i] as QueueOperation, jobData, jobId, options))
    if (parentKey) isComplete.set(parentKey, isComplete.get(parentKey) !== false && 'id' in result)
    return result
  })

  // Children that had already completed do not hold up their parent, but a child that could not be attached does.
  for (const [parentKey, hasAllChildren] of isComplete) {
    const parent = hasAllChildren ? op.find(parentKey) : undefined
    if (parent !== undefined) release(parent.op, parent.job.id)
  }
  return added
}
