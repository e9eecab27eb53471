import type { JobJson, JobsOptions, ParentKeys } from 'bullmq'

/** The lines in which jobs are. */
export const PLACES = ['wait', 'active', 'delayed', 'prioritized', 'waiting-children', 'completed', 'failed'] as const
export type Place = (typeof PLACES)[number]

/** A job as it is kept and stored. Its optional fields are left out while they are zero or empty. */
export interface Job {
  readonly id: string
  readonly name: string
  data: string
  readonly opts: JobsOptions
  place: Place
  /** The first in its line has the lowest `rank`, and among equal ones the lowest `order`. */
  rank: number
  order: number
  readonly timestamp: number
  /** Identifies the job across a partition: see `origins.ts`. Version 0.3.0 does not set it. */
  readonly origin?: string | undefined
  /** How often the job was retried after it had finished. A merge prefers the side with the later run. */
  reruns?: number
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
  /** Why the job fails as soon as a worker takes it. */
  deferredFailure?: string | undefined
  parent?: ParentKeys | undefined
  parentKey?: string | undefined
  /** The scheduler that made it. */
  repeatJobKey?: string
  deduplicationId?: string
  /** The name of the worker that took it last. */
  processedBy?: string
  /** Who runs it: the worker's token, and its process. */
  token?: string | undefined
  client?: string | undefined
  /** How long the worker's lock lasts, in milliseconds, and how often the job may stall. */
  lock?: number | undefined
  maxStalled?: number | undefined
}

/** The fields that change when a worker takes a job. */
const TAKEN = [
  'origin',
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

/** Fields that BullMQ gets only if a job has them. */
const OPTIONAL = [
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

/** What is stored when a worker takes a job, since it is much less than the whole job. */
export function takenFields(job: Job): Partial<Job> {
  return pick(job, TAKEN)
}

/** What BullMQ gets of a job. */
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
    ...pick(job, OPTIONAL),
    ...(deduplicationId === undefined ? {} : { debounceId: deduplicationId }),
  } as Partial<JobJson>
}

/** Both names of the line are in use. */
export function placeOf(type: string): Place {
  return type === 'waiting' ? 'wait' : (type as Place)
}

/** Whether a job goes to the front of the queue. A priority overrides `lifo`. */
export function isLifo({ opts, priority }: Job): boolean {
  return Boolean(opts.lifo) && !priority
}
