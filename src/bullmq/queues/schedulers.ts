// A scheduler adds a job, and the next one as soon as a worker takes the first.
import type { JobsOptions, RepeatableOptions } from 'bullmq'
import { addJob } from './adding.ts'
import type { Job } from './job.ts'
import { range } from './line.ts'
import { checkName, type Operation, QueueError } from './operation.ts'
import { drop } from './parents.ts'
import type { Scheduler } from './queue.ts'

function jobIdOf(id: string, due: number): string {
  return `repeat:${id}:${due}`
}

/** Another id than that of a job which was promoted, and runs or has run before its time. */
function freeIdOf({ queue }: Operation, id: string, due: number): string {
  let jobId = jobIdOf(id, due)
  for (let i = 2; queue.jobs.has(jobId); i++) jobId = `${jobIdOf(id, due)}:${i}`
  return jobId
}

/** Whether a job is the next one of a scheduler. Such jobs stay when others are removed. */
export function isScheduled({ queue }: Operation, { id, repeatJobKey }: Job): boolean {
  const scheduler = repeatJobKey === undefined ? undefined : queue.schedulers.get(repeatJobKey)
  return id === scheduler?.jobId
}

/** The next job of a scheduler, unless a worker has it already. */
function pendingJob({ queue }: Operation, scheduler: Scheduler | undefined): Job | undefined {
  const job = scheduler && queue.jobs.get(scheduler.jobId)
  return job !== undefined && ['delayed', 'wait', 'prioritized'].includes(job.place) ? job : undefined
}

type RepeatOptions = RepeatableOptions & { readonly jobSchedulerId?: string }

/** Adds or changes a scheduler. Returns the id of its next job, and how long that waits. */
export function addJobScheduler(
  at: Operation,
  id: string,
  nextMillis: number,
  templateData: string,
  templateOpts: JobsOptions | undefined,
  repeat: RepeatOptions,
  jobOpts: JobsOptions,
): [jobId: string, delay: number] {
  const { now, queue } = at
  const old = queue.schedulers.get(checkName(id, 'the id of the scheduler'))
  const pending = pendingJob(at, old)
  const every = repeat.every ? Number(repeat.every) : undefined
  let next = nextMillis
  let offset = repeat.offset ?? 0
  if (every !== undefined) {
    next = firstOf(at, every, repeat, old, pending !== undefined)
    // What BullMQ does not know is null or missing.
    if (typeof repeat.offset !== 'number') offset = Number(old?.fields.offset ?? next % every)
  }
  const fields: Record<string, string> = { name: repeat.name }
  const texts = { every, pattern: every === undefined ? repeat.pattern : undefined, tz: repeat.tz, limit: repeat.limit }
  const more = { startDate: repeat.startDate, endDate: repeat.endDate, offset }
  for (const [name, value] of Object.entries({ ...texts, ...more })) {
    if (value !== undefined && value !== null) fields[name] = `${value}`
  }
  if (templateData && templateData !== '{}') fields.data = templateData
  if (templateOpts !== undefined && Object.keys(templateOpts).length > 0) fields.opts = JSON.stringify(templateOpts)
  fields.ic = old?.fields.ic ?? '1'
  if (pending !== undefined && !(pending.place === 'wait' && queue.isPaused)) drop(at, pending, false)
  if (queue.jobs.has(jobIdOf(id, next))) {
    if (old === undefined) {
      const text = 'Cannot create job scheduler iteration - job ID already exists. addJobScheduler'
      throw new QueueError(-10, text)
    }
    // The job of this time runs, or has run.
    if (every !== undefined) next += every
  }
  return [
    addNext(at, id, { fields, origin: at.queues.origins.next() }, next, templateData, jobOpts),
    Math.max(0, next - now),
  ]
}

/** When the first job is due of a scheduler that repeats after a fixed time. */
function firstOf(
  { now }: Operation,
  every: number,
  { offset, startDate }: RepeatOptions,
  old: Scheduler | undefined,
  isPending: boolean,
): number {
  const aligned = (to: number): number => Math.ceil((now - to) / every) * every + to
  if (typeof offset === 'number') return aligned(offset)
  if (startDate && Number(startDate) > now) return Number(startDate)
  if (old === undefined || Number(old.fields.every) !== every) return now
  return isPending ? old.next : aligned(old.next)
}

/** Adds the next job of a scheduler, and returns its id. */
function addNext(
  at: Operation,
  id: string,
  { fields, origin }: Pick<Scheduler, 'fields' | 'origin'>,
  due: number,
  data: string,
  jobOpts: JobsOptions,
): string {
  const { every, name = '', offset } = fields
  const { repeat, ...others } = jobOpts as JobsOptions & { repeat?: Record<string, unknown> }
  const jobId = freeIdOf(at, id, due)
  const opts = { ...others, jobId, delay: Math.max(0, due - at.now), prevMillis: due }
  const own = every !== undefined && typeof repeat?.offset !== 'number' ? { offset: Number(offset) } : {}
  const withRepeat = repeat === undefined && every === undefined ? opts : { ...opts, repeat: { ...repeat, ...own } }
  addJob(at, { name, data, opts: withRepeat, timestamp: at.now, repeatJobKey: id }, jobId)
  at.setScheduler(id, { fields, next: due, jobId, origin })
  return jobId
}

/**
 * A worker has taken the job `producerId`, so the scheduler adds the next one. Returns its id; null if there is none.
 */
export function updateJobSchedulerNextMillis(
  at: Operation,
  id: string,
  nextMillis: number,
  templateData: string,
  jobOpts: JobsOptions,
  producerId?: string,
): string | null {
  const scheduler = at.queue.schedulers.get(id)
  if (scheduler === undefined) return null
  const { fields } = scheduler
  if (producerId !== undefined && producerId !== scheduler.jobId) return null
  let next = nextMillis
  if (fields.every !== undefined) {
    const every = Number(fields.every)
    const missed = Math.max(0, Math.floor((at.now - scheduler.next) / every))
    next = scheduler.next + (missed + 1) * every
  }
  if (at.queue.jobs.has(jobIdOf(id, next))) {
    at.emit('duplicated', { jobId: jobIdOf(id, next) })
    return null
  }
  fields.ic = `${Number(fields.ic ?? 1) + 1}`
  return addNext(at, id, scheduler, next, fields.data ?? templateData, jobOpts)
}

/** Returns 1 if there is no such scheduler. */
export function removeJobScheduler(at: Operation, id: string): number {
  const scheduler = at.queue.schedulers.get(id)
  if (scheduler === undefined) return 1
  const pending = pendingJob(at, scheduler)
  if (pending?.place === 'delayed') {
    drop(at, pending, false)
    at.emit('removed', { jobId: pending.id, prev: 'delayed' })
  }
  at.setScheduler(id, undefined)
  return 0
}

/** The fields as Redis returns them: names and values in turn. */
export function getJobScheduler(at: Operation, id: string): [fields: string[] | null, next: string | null] {
  const scheduler = at.queue.schedulers.get(id)
  return scheduler === undefined ? [null, null] : [Object.entries(scheduler.fields).flat(), `${scheduler.next}`]
}

export function isJobScheduler(at: Operation, id: string): boolean {
  return at.queue.schedulers.has(id)
}

export function getJobSchedulerData(at: Operation, id: string): Record<string, string> {
  return at.queue.schedulers.get(id)?.fields ?? {}
}

/** Ids and times in turn. */
export function getJobSchedulersRange(at: Operation, start: number, end: number, isAscending: boolean): string[] {
  const all = [...at.queue.schedulers].sort(([a, x], [b, y]) => x.next - y.next || (a < b ? -1 : 1))
  if (!isAscending) all.reverse()
  return range(all, start, end).flatMap(([id, { next }]) => [id, `${next}`])
}

export function getJobSchedulersCount(at: Operation): number {
  return at.queue.schedulers.size
}
