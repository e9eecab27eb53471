// Applications pass ids as numbers, numbers as strings, null and Infinity. On the way to Redis, the client and the
// scripts convert such values. This file does the same once, before a request is sent, because JSON would turn some of
// them into null and the queues expect the declared types.
import type { JobsOptions, WorkerOptions } from 'bullmq'
import { OptionError } from '../../base/errors.ts'
import { withoutNulls, withoutUndefined } from '../../base/options.ts'
import type { NewJob } from './queues/adding.ts'
import { checkName, type WorkerSettings } from './queues/operation.ts'
import type { Arguments, OperationName } from './queues/operations.ts'
import { type Retention, retention } from './queues/retention.ts'

/** @param what the value's name in error messages */
type Convert = (value: never, what: string) => unknown

function isMissing(value: unknown): value is null | undefined {
  return value === undefined || value === null
}

const unchanged = (value: unknown): unknown => value

/** Converts as Redis clients do: a missing value is empty, and lone surrogates become U+FFFD. */
function text(value: unknown): string {
  return String(value ?? '').toWellFormed()
}

function optionalText(value: unknown): string | undefined {
  return isMissing(value) ? undefined : text(value)
}

/** Infinity becomes the largest safe integer. @throws OptionError */
function number(value: unknown, what: string): number | undefined {
  if (isMissing(value)) return undefined
  const converted = Number(value)
  if (Number.isNaN(converted)) throw new OptionError(what, value, 'a number')
  return Math.min(Math.max(converted, Number.MIN_SAFE_INTEGER), Number.MAX_SAFE_INTEGER)
}

function each(convert: Convert): Convert {
  return (values: never[], what) => values.map((value) => convert(value, what))
}

function fields(converters: Readonly<Record<string, Convert>>): Convert {
  return (given: Readonly<Record<string, never>> | undefined) => {
    if (isMissing(given)) return undefined
    const converted: Record<string, unknown> = { ...given }
    for (const [name, convert] of Object.entries(converters)) converted[name] = convert(given[name] as never, name)
    return converted
  }
}

function allText(given: object): Record<string, string> {
  return Object.fromEntries(Object.entries(given).map(([name, value]) => [name, text(value)]))
}

/** Drops the fields that are null, as Redis does. @throws OptionError for NaN and Infinity, which Redis cannot store */
function options(value: unknown, what: string): unknown {
  if (typeof value === 'number' && !Number.isFinite(value)) throw new OptionError(what, value, 'a finite number')
  if (typeof value !== 'object' || value === null || Array.isArray(value) || 'toJSON' in value) return value

  const kept: Record<string, unknown> = {}
  for (const [name, field] of Object.entries(value)) if (!isMissing(field)) kept[name] = options(field, name)
  return kept
}

/** BullMQ computes a delay of NaN for jobs that repeat at an interval. The scheduler sets the real one. */
function scheduledJobOptions(opts: JobsOptions): unknown {
  return options({ ...opts, delay: undefined }, 'opts')
}

/** Leaves out the fields that a new job cannot have yet, such as its progress. */
function newJob({ data = '{}', name, opts, parent, repeatJobKey, timestamp }: NewJob): unknown {
  if (opts?.deduplication?.id) checkName(`${opts.deduplication.id}`, 'the deduplication id')
  return {
    name: optionalText(name),
    data,
    opts: options(opts, 'opts'),
    parent,
    repeatJobKey,
    timestamp: number(timestamp, 'timestamp'),
  }
}

/** Checked here as well as by the queues, so that one invalid id rejects a whole bulk or flow before any job is added. */
function newId(id: unknown): string | undefined {
  return id ? checkName(text(id), 'the job id') : undefined
}

function keep(option: unknown): Retention | undefined {
  return isMissing(option) ? undefined : retention(option)
}

const failure = fields({ failedReason: optionalText })
const withFailure = fields({ fieldsToUpdate: failure })
const page = fields({ cursor: number, count: number })
const range = [number, number] as const

/** The converter for each argument, by position. Further arguments and other operations need none. */
const CONVERTERS: { readonly [Name in OperationName]?: readonly Convert[] } = {
  addFlow: [each(fields({ jobData: newJob, jobId: newId }))],
  addJob: [newJob, newId],
  addJobs: [each(fields({ job: newJob, jobId: newId }))],
  addJobScheduler: [text, unchanged, unchanged, options, fields({ name: text, every: number }), scheduledJobOptions],
  addLog: [text, text, number],
  changeDelay: [text, number],
  changePriority: [text, number, Boolean],
  cleanJobsByState: [text, ...range],
  clearLogs: [text, number],
  deleteDeduplicationKey: [text],
  extendLock: [text, text, number],
  extendLocks: [each(text), each(text), number],
  finish: [text, unchanged, text, keep, optionalText, unchanged, failure],
  getChildren: [text],
  getCountsPerPriority: [each(number)],
  getDeduplicationJobId: [text],
  getDependencies: [text, fields({ processed: page, unprocessed: page, ignored: page, failed: page })],
  getDependencyCounts: [text],
  getJobData: [text],
  getJobLogs: [text, ...range],
  getJobScheduler: [text],
  getJobSchedulersRange: range,
  getMetrics: [text, ...range],
  // The `paused` state is always empty. BullMQ skips it when it matches the results to the states.
  getRanges: [(states: string[]) => states.filter((state) => state !== 'paused'), ...range],
  getRateLimitTtl: [number],
  getState: [text],
  isFinished: [text],
  isJobInState: [text, text],
  moveJobFromActiveToWait: [text, optionalText],
  moveToActive: [optionalText, optionalText],
  moveToDelayed: [text, number, number, optionalText, withFailure],
  moveToWaitingChildren: [text, optionalText],
  obliterate: [fields({ count: number })],
  paginate: [text, fields({ start: number, end: number })],
  promote: [text],
  promoteJobs: [number],
  publishEvent: [allText],
  remove: [text],
  removeChildDependency: [text],
  removeDeduplicationKey: [text, text],
  removeJobScheduler: [text],
  removeUnprocessedChildren: [text],
  retryFinishedJob: [text],
  retryFinishedJobs: [unchanged, number, number],
  retryJob: [text, Boolean, optionalText, withFailure],
  setQueueMeta: [(values: object) => allText(withoutUndefined(withoutNulls(values)))],
  setRateLimit: [number],
  trimEvents: [number],
  updateData: [text, (data) => data ?? '{}'],
  updateJobSchedulerNextMillis: [text, unchanged, unchanged, scheduledJobOptions],
  updateProgress: [text],
}

/** Converts the arguments of an operation to their declared types. @throws OptionError, QueueError */
export function normalize<Name extends OperationName>(name: Name, args: Arguments<Name>): Arguments<Name> {
  const converters: readonly Convert[] = CONVERTERS[name] ?? []
  return args.map((arg, i) => (converters[i] ?? unchanged)(arg as never, name)) as Arguments<Name>
}

/** Extracts the options of a worker that its requests carry. @throws OptionError */
export function workerSettings(opts: Partial<Omit<WorkerOptions, 'connection'>>): WorkerSettings {
  const { limiter } = opts
  const max = number(limiter?.max, 'limiter.max')
  return {
    name: optionalText(opts.name),
    lock: number(opts.lockDuration, 'lockDuration'),
    maxStalled: number(opts.maxStalledCount, 'maxStalledCount'),
    limiter: max === undefined ? undefined : { max, duration: number(limiter?.duration, 'limiter.duration') ?? 0 },
    keepCompleted: keep(opts.removeOnComplete),
    keepFailed: keep(opts.removeOnFail),
    metricPoints: number(opts.metrics?.maxDataPoints, 'metrics.maxDataPoints'),
  }
}
