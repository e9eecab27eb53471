// A scheduler keeps one job pending. As soon as a worker takes that job, the scheduler adds the next one.
import type { JobsOptions, RepeatableOptions } from 'bullmq'
import { addFollowUp } from './adding.ts'
import type { Job } from './job.ts'
import { checkName, QueueError, type QueueOperation } from './operation.ts'
import { drop } from './parents.ts'
import type { Scheduler } from './queue.ts'
import { range } from './sorted-job-list.ts'

function scheduledJobId(id: string, due: number): string {
  return `repeat:${id}:${due}`
}

/** Returns an unused job id. The regular id can belong to a job that was promoted and ran ahead of schedule. */
function findFreeJobId({ queue }: QueueOperation, id: string, due: number): string {
  let jobId = scheduledJobId(id, due)
  for (let i = 2; queue.jobs.has(jobId); i++) jobId = `${scheduledJobId(id, due)}:${i}`
  return jobId
}

/** Whether a job is a scheduler's next job. Bulk removals skip these jobs. */
export function isScheduled({ queue }: QueueOperation, { id, repeatJobKey }: Job): boolean {
  const scheduler = repeatJobKey === undefined ? undefined : queue.schedulers.get(repeatJobKey)
  return id === scheduler?.jobId
}

/** Returns a scheduler's next job, unless a worker has already taken it. */
function pendingJob({ queue }: QueueOperation, scheduler: Scheduler | undefined): Job | undefined {
  const job = scheduler && queue.jobs.get(scheduler.jobId)
  return job !== undefined && ['delayed', 'wait', 'prioritized'].includes(job.place) ? job : undefined
}

/** How many consecutive slots of an interval are tried when their job ids are taken. */
const MAX_SLOT_SCANS = 32

/** Adds or changes a scheduler. Returns the id of its next job, and that job's delay. */
export function addJobScheduler(
  op: QueueOperation,
  id: string,
  nextMillis: number,
  templateData: string,
  templateOpts: JobsOptions | undefined,
  repeat: RepeatableOptions,
  jobOpts: JobsOptions,
): [jobId: string, delay: number] {
  const { now, queue } = op
  const old = queue.schedulers.get(checkName(id, 'the scheduler id'))
  const every = Number(repeat.every) || undefined
  const pending = pendingJob(op, old)
  const isReplaced = pending !== undefined && !(pending.place === 'wait' && queue.isPaused)

  let next = nextMillis
  let offset = Number(repeat.offset ?? 0)
  if (every === undefined) {
    if (old === undefined && queue.jobs.has(scheduledJobId(id, next))) {
      throw new QueueError(-10, 'Cannot create job scheduler iteration - job ID already exists. addJobScheduler')
    }
  } else {
    const previous = Number(old?.fields.every) === every ? old?.next : undefined
    const computed =
      previous === undefined ? firstSlot(now, every, offset, repeat) : slotAfter(previous, now, every, offset)
    offset ||= computed % every
    next = freeSlot(op, id, isReplaced ? (previous ?? computed) : computed, every, isReplaced ? pending : undefined)
  }
  if (isReplaced) drop(op, pending, true)

  const { endDate, limit, name, pattern, startDate, tz } = repeat
  const storedOffset = isReplaced ? (repeat.offset ?? old?.fields.offset) : offset
  const settings = {
    name,
    tz,
    limit,
    pattern,
    startDate,
    endDate,
    every,
    offset: storedOffset,
    ic: old?.fields.ic ?? 1,
  }

  const fields: Record<string, string> = {}
  for (const [field, value] of Object.entries(settings)) {
    if (value !== undefined && value !== null) fields[field] = `${value}`
  }
  if (templateData && templateData !== '{}') fields.data = templateData
  if (templateOpts !== undefined && Object.keys(templateOpts).length > 0) fields.opts = JSON.stringify(templateOpts)

  return [addNext(op, id, fields, next, jobOpts), Math.max(0, next - now)]
}

/** Returns the first time after `now` that is a multiple of `every` plus `offset`. */
function alignedSlot(now: number, every: number, offset: number): number {
  const aligned = Math.floor(now / every) * every + offset
  return Math.floor(aligned > now ? aligned : aligned + every)
}

function firstSlot(now: number, every: number, offset: number, { startDate }: RepeatableOptions): number {
  if (startDate) return Math.max(Number(startDate), now)
  return offset > 0 ? alignedSlot(now, every, offset) : now
}

/** Returns the slot after `previous`, skipping any missed slots. */
function slotAfter(previous: number, now: number, every: number, offset: number): number {
  return previous + every < now ? alignedSlot(now, every, offset) : Math.floor(previous + every)
}

/** Skips the slots whose job is running or has run. @throws QueueError */
function freeSlot(
  { queue }: QueueOperation,
  id: string,
  from: number,
  every: number,
  replaced: Job | undefined,
): number {
  for (let scans = 0; scans <= MAX_SLOT_SCANS; scans++) {
    const job = queue.jobs.get(scheduledJobId(id, from + scans * every))
    if (job === undefined || job === replaced) return from + scans * every
  }
  const reason = 'current and next time slots already have jobs'
  throw new QueueError(-11, `Cannot create job scheduler iteration - ${reason}. addJobScheduler`)
}

/** Adds the next job of a scheduler, and returns its id. */
function addNext(
  op: QueueOperation,
  id: string,
  fields: Scheduler['fields'],
  due: number,
  jobOpts: JobsOptions,
): string {
  const { data = '{}', name = '' } = fields
  const jobId = findFreeJobId(op, id, due)
  addFollowUp(op, jobId, {
    name,
    data,
    opts: { ...jobOpts, jobId, delay: Math.max(0, due - op.now) },
    repeatJobKey: id,
  })
  op.setScheduler(id, { fields, next: due, jobId })
  return jobId
}

/** Adds the next job after a worker has taken the job `producerId`. Returns the new id, or null if there is none. */
export function updateJobSchedulerNextMillis(
  op: QueueOperation,
  id: string,
  nextMillis: number,
  _producerData: string,
  jobOpts: JobsOptions,
  producerId?: string,
): string | null {
  const scheduler = op.queue.schedulers.get(id)
  if (scheduler === undefined || (producerId !== undefined && producerId !== scheduler.jobId)) return null

  const { fields } = scheduler
  const every = Number(fields.every)
  const next = every ? slotAfter(scheduler.next, op.now, every, Number(fields.offset ?? 0)) : nextMillis
  if (op.queue.jobs.has(scheduledJobId(id, next))) {
    op.emit('duplicated', { jobId: scheduledJobId(id, next) })
    return null
  }
  fields.ic = `${Number(fields.ic ?? 1) + 1}`
  return addNext(op, id, scheduler.fields, next, jobOpts)
}

/** Returns 1 if there is no such scheduler. */
export function removeJobScheduler(op: QueueOperation, id: string): number {
  const scheduler = op.queue.schedulers.get(id)
  if (scheduler === undefined) return 1

  const pending = pendingJob(op, scheduler)
  if (pending?.place === 'delayed') {
    drop(op, pending, false)
    op.emit('removed', { jobId: pending.id, prev: 'delayed' })
  }
  op.setScheduler(id, undefined)
  return 0
}

/** Returns a scheduler's fields as alternating names and values, as Redis does, and its next run time. */
export function getJobScheduler(op: QueueOperation, id: string): [fields: string[] | null, next: string | null] {
  const scheduler = op.queue.schedulers.get(id)
  return scheduler === undefined ? [null, null] : [Object.entries(scheduler.fields).flat(), `${scheduler.next}`]
}

export function isJobScheduler(op: QueueOperation, id: string): boolean {
  return op.queue.schedulers.has(id)
}

export function getJobSchedulerData(op: QueueOperation, id: string): Record<string, string> {
  return op.queue.schedulers.get(id)?.fields ?? {}
}

/** Returns a flat list of alternating scheduler ids and next run times. */
export function getJobSchedulersRange(op: QueueOperation, start: number, end: number, isAscending: boolean): string[] {
  const all = [...op.queue.schedulers].sort(([a, x], [b, y]) => x.next - y.next || (a < b ? -1 : 1))
  if (!isAscending) all.reverse()
  return range(all, start, end).flatMap(([id, { next }]) => [id, `${next}`])
}

export function getJobSchedulersCount(op: QueueOperation): number {
  return op.queue.schedulers.size
}
