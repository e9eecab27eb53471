import type { JobJson, JobsOptions, ParentKeys } from 'bullmq'

/** The job states. A queue has one sorted list for each state. */
export const LIST_NAMES = [
  'wait',
  'active',
  'delayed',
  'prioritized',
  'waiting-children',
  'completed',
  'failed',
] as const
export type ListName = (typeof LIST_NAMES)[number]

/**
 * A job as held in memory and in the store. Optional fields are omitted while they are zero or empty. 1.x also stored
 * `origin` and `reruns`, which are ignored.
 */
export interface Job {
  readonly id: string
  readonly name: string
  data: string
  readonly opts: JobsOptions
  place: ListName
  /** The sort key within the job's list: ascending `rank`, with `order` breaking ties. */
  rank: number
  order: number
  readonly timestamp: number
  delay?: number | undefined
  priority?: number | undefined
  attemptsMade?: number
  attemptsStarted?: number
  stalledCounter?: number
  progress?: JobJson['progress']
  processedOn?: number | undefined
  finishedOn?: number | undefined
  returnvalue?: string | undefined
  failedReason?: string | undefined
  stacktrace?: string
  /** If set, the job fails with this reason as soon as a worker takes it. */
  deferredFailure?: string | undefined
  parent?: ParentKeys | undefined
  parentKey?: string | undefined
  /** The id of the scheduler that created the job. */
  repeatJobKey?: string
  deduplicationId?: string
  /** The name of the worker that last took the job. */
  processedBy?: string
  /** The lock token of the worker that is running the job, and the client id of the worker's process. */
  token?: string | undefined
  client?: string | undefined
  /** The worker's lock duration in milliseconds, and the number of times that the job may stall. */
  lock?: number | undefined
  maxStalled?: number | undefined
}

/** The fields that change when a worker takes a job. */
const ACTIVATION_FIELDS = [
  'place',
  'rank',
  'order',
  'attemptsStarted',
  'processedOn',
  'processedBy',
  'token',
  'client',
  'lock',
  'maxStalled',
] as const

/** Fields that are passed to BullMQ only if they are set. */
const OPTIONAL_FIELDS = [
  'processedOn',
  'finishedOn',
  'returnvalue',
  'failedReason',
  'stacktrace',
  'deferredFailure',
  'parent',
  'parentKey',
  'repeatJobKey',
  'deduplicationId',
  'processedBy',
] as const

function pick(job: Job, fields: readonly (keyof Job)[]): Partial<Job> {
  const picked: Record<string, unknown> = {}
  for (const field of fields) if (job[field] !== undefined) picked[field] = job[field]
  return picked
}

/** Returns the fields to store when a worker takes a job, which are much smaller than the whole job. */
export function activationFields(job: Job): Partial<Job> {
  return pick(job, ACTIVATION_FIELDS)
}

/** Converts a job to BullMQ's JSON format. */
export function toJson(job: Job): Partial<JobJson> {
  const { data, deduplicationId, id, name, opts, timestamp } = job
  return {
    id,
    name,
    data,
    opts,
    timestamp,
    progress: job.progress ?? 0,
    delay: Math.trunc(job.delay ?? 0),
    priority: job.priority ?? 0,
    attemptsStarted: job.attemptsStarted ?? 0,
    attemptsMade: job.attemptsMade ?? 0,
    stalledCounter: job.stalledCounter ?? 0,
    ...pick(job, OPTIONAL_FIELDS),
    ...(deduplicationId === undefined ? {} : { debounceId: deduplicationId }),
  } as Partial<JobJson>
}

/** Maps a BullMQ state to a list name. BullMQ uses both `wait` and `waiting` for the same list. */
export function toListName(type: string): ListName {
  return type === 'waiting' ? 'wait' : (type as ListName)
}

/** Whether a job goes to the front of the queue. A priority overrides `lifo`. */
export function isLifo({ opts, priority }: Job): boolean {
  return Boolean(opts.lifo) && !priority
}

/** What a `Job` object knows about the job that it stands for. */
export type JobIdentity = readonly [id: string, timestamp: number, name: string]

export function hasIdentity(job: Job, [, timestamp, name]: JobIdentity): boolean {
  return job.timestamp === timestamp && (job.name ?? '') === name
}

export function hasAutomaticId({ id, opts }: Pick<Job, 'id' | 'opts'>): boolean {
  return !opts.jobId && /^[1-9]\d*$/.test(id)
}
