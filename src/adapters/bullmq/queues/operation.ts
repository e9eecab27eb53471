import { type EntryKind, entryKey, isName } from './entries.ts'
import type { QueueEvent } from './event-log.ts'
import { activationFields, type Job, type ListName } from './job.ts'
import { type ChildJob, type Deduplication, JobChildren, type Marker, type Queue, type Scheduler } from './queue.ts'
import type { Queues } from './queues.ts'

/** The worker options that are sent with each of a worker's requests. Durations are in milliseconds. */
export interface WorkerSettings {
  readonly name?: string | undefined
  readonly lock?: number | undefined
  readonly maxStalled?: number | undefined
  readonly limiter?: { readonly max: number; readonly duration: number } | undefined
  readonly keepCompleted?: unknown
  readonly keepFailed?: unknown
  readonly metricPoints?: number | undefined
}

/** Identifies the caller of an operation. */
export interface RequestContext {
  /** The caller's wall-clock time. Job timestamps use this clock, whereas locks and rate limits use the server's. */
  readonly now: number
  /** The client id of the caller's process. */
  readonly client: string
  readonly worker?: WorkerSettings | undefined
}

/** A job in any queue, paired with an operation bound to that queue. */
export interface LocatedJob {
  readonly op: QueueOperation
  readonly job: Job
}

/** The error code for a parent that cannot proceed because a child has failed. */
export const FAILED_CHILD = -9

/** An error with one of BullMQ's numeric error codes. */
export class QueueError extends Error {
  readonly code: number

  constructor(code: number, message: string) {
    super(message)
    this.code = code
    // BullMQ recognizes this name, and does not retry the job.
    if (code === FAILED_CHILD) this.name = 'UnrecoverableError'
  }
}

/** @throws QueueError if the string is not a valid id */
export function checkName(text: string, what: string): string {
  if (isName(text)) return text
  throw new QueueError(-1, `${what} "${text.slice(0, 50)}" is longer than 500 bytes, or is not a valid string`)
}

/** The default number of events that a queue retains. */
const DEFAULT_MAX_EVENTS = 10_000

/** Job data longer than this is stored in a separate entry. */
const MAX_INLINE_DATA_CHARS = 1_000
/** The maximum number of delayed jobs that one operation promotes. */
const MAX_PROMOTIONS = 1_000

/** The context of one operation on a queue, and the primitives from which all operations are built. */
export class QueueOperation implements RequestContext {
  readonly queues: Queues
  readonly queue: Queue
  readonly now: number
  readonly client: string
  readonly worker: WorkerSettings | undefined

  constructor(queues: Queues, queue: Queue, { now, client, worker }: RequestContext) {
    this.queues = queues
    this.queue = queue
    this.now = now
    this.client = client
    this.worker = worker
  }

  /** Returns this operation bound to another queue. */
  forQueue(queue: Queue): QueueOperation {
    return queue === this.queue ? this : new QueueOperation(this.queues, queue, this)
  }

  /** Finds a job by its full key, which is its queue's key followed by its id. */
  find(key: string): LocatedJob | undefined {
    const found = this.queues.find(key)
    return found && { op: this.forQueue(found.queue), job: found.job }
  }

  // --- Persistence ---

  save(job: Job): void {
    this.queues.changes.set(entryKey('job', this.queue.key, job.id), () =>
      job.data.length > MAX_INLINE_DATA_CHARS ? { ...job, data: undefined } : job,
    )
  }

  /** Saves only the fields that change when a worker takes a job. */
  saveActivation(job: Job): void {
    this.queues.changes.set(entryKey('active', this.queue.key, job.id), () => activationFields(job))
  }

  /** Saves a job whose data is new or has changed. */
  saveData(job: Job, before = ''): void {
    this.save(job)
    const isLong = job.data.length > MAX_INLINE_DATA_CHARS
    if (isLong || before.length > MAX_INLINE_DATA_CHARS) {
      this.queues.changes.set(entryKey('data', this.queue.key, job.id), isLong ? () => job.data : undefined)
    }
  }

  saveQueue(): void {
    this.queues.saveQueue(this.queue)
  }

  saveLimiter(): void {
    const { queue } = this
    this.queues.changes.set(entryKey('limiter', queue.key), () => queue.limiter)
  }

  /** @param to the new record, or undefined to delete it */
  setDeduplication(id: string, to: Deduplication | undefined): void {
    this.#set(this.queue.deduplications, 'deduplication', id, to)
  }

  /** @param to the new scheduler, or undefined to delete it */
  setScheduler(id: string, to: Scheduler | undefined): void {
    this.#set(this.queue.schedulers, 'scheduler', id, to)
  }

  #set<T>(all: Map<string, T>, kind: EntryKind, id: string, to: T | undefined): void {
    if (to === undefined) all.delete(id)
    else all.set(id, to)
    this.queues.changes.set(entryKey(kind, this.queue.key, id), to && (() => to))
  }

  saveLog(id: string, parts: readonly number[]): void {
    const log = this.queue.logs.get(id)
    for (const part of parts) {
      const rows = log?.part(part)
      this.queues.changes.set(entryKey('log', this.queue.key, id, `${part}`), rows && (() => rows))
    }
  }

  /** @param to the child's new state, or undefined to remove the child from its parent */
  setChild(parentId: string, childKey: string, to: ChildJob | undefined): void {
    const { children, key } = this.queue
    const all = children.get(parentId) ?? new JobChildren()
    all.set(childKey, to)
    if (all.size === 0) children.delete(parentId)
    else children.set(parentId, all)
    this.queues.changes.set(entryKey('child', key, parentId, childKey), to && (() => to))
  }

  // --- Events ---

  emit(event: string, fields: Readonly<Record<string, string | number | undefined>> = {}): void {
    const list = ['event', event]
    for (const name in fields) if (fields[name] !== undefined) list.push(name, `${fields[name]}`)
    this.publish(list)
  }

  /** Publishes an event, given as alternating field names and values, and returns its id. */
  publish(fields: string[]): string {
    const { events, meta, readers } = this.queue
    const event: QueueEvent = events.add(this.queues.now(), fields)
    events.trimAmortized(Number(meta['opts.maxLenEvents'] ?? DEFAULT_MAX_EVENTS))
    this.queues.recordEvent(this.queue, event)
    if (readers.length > 0) for (const { end } of readers.splice(0)) end(event[0])
    return event[0]
  }

  // --- Moving jobs ---

  /**
   * Looks up a job.
   *
   * @param operation BullMQ's name for the operation, used in error messages
   * @param state the state that the job must be in
   * @throws QueueError
   */
  job(id: string, operation: string, state?: ListName): Job {
    const job = this.queue.jobs.get(id)
    if (job === undefined) throw new QueueError(-1, `Missing key for job ${id}. ${operation}`)
    if (state === undefined || job.place === state) return job
    throw new QueueError(-3, `Job ${id} is not in the ${state} state. ${operation}`)
  }

  /** @param isFirst whether to insert the job ahead of other jobs with the same rank */
  addToList(job: Job, place: ListName, rank: number, isFirst = false): void {
    const order = this.queues.nextOrder()
    job.place = place
    job.rank = rank
    job.order = isFirst ? -order : order
    this.queue.lists[place].add(job)
    if (place === 'active') this.saveActivation(job)
    else this.save(job)
  }

  /** Moves a job to the waiting or prioritized list, and wakes a worker. */
  enqueue(job: Job, isFirst = false, prev?: string): void {
    this.addToList(job, job.priority ? 'prioritized' : 'wait', job.priority ?? 0, isFirst)
    this.emit('waiting', { jobId: job.id, prev })
    this.wake()
  }

  /** Like `enqueue`, but ignores the job's priority, as Redis does for bulk moves and stalled jobs. */
  enqueueUnprioritized(job: Job, isFirst: boolean, prev: string): void {
    this.addToList(job, 'wait', 0, isFirst)
    this.emit('waiting', { jobId: job.id, prev })
    this.wake()
  }

  delayUntil(job: Job, due: number): void {
    const { lists } = this.queue
    this.addToList(job, 'delayed', Math.floor(due))
    this.emit('delayed', { jobId: job.id, delay: due })
    if (lists.delayed.first !== job) return
    if (this.queue.workers.length > 0) this.#wakeOne({ member: '1', score: job.rank })
    else this.queue.nextDue = job.rank
  }

  /** Removes a job from its list and releases its lock, before the job moves to another list. */
  removeFromList(job: Job): void {
    this.queue.lists[job.place].delete(job)
    this.queue.locks.delete(job.id)
    if (job.place === 'active') this.queues.changes.set(entryKey('active', this.queue.key, job.id), undefined)
    job.token = job.client = job.lock = job.maxStalled = undefined
  }

  /** Promotes the delayed jobs that are due. */
  promoteDue(): void {
    const { delayed } = this.queue.lists
    for (let left = MAX_PROMOTIONS; left > 0 && delayed.first !== undefined && delayed.first.rank <= this.now; left--) {
      this.promote(delayed.first)
    }
  }

  /** Enqueues a delayed job. */
  promote(job: Job): void {
    this.removeFromList(job)
    job.delay = undefined
    this.enqueue(job, false, 'delayed')
  }

  /** Removes a job, along with its data, logs and dependency records. */
  remove(job: Job): void {
    const { children, jobs, key, logs } = this.queue
    this.removeFromList(job)
    jobs.delete(job.id)
    this.queues.changes.set(entryKey('job', key, job.id), undefined)
    if (job.data.length > MAX_INLINE_DATA_CHARS) this.queues.changes.set(entryKey('data', key, job.id), undefined)

    const parts = logs.get(job.id)?.parts ?? []
    logs.delete(job.id)
    this.saveLog(job.id, parts)

    for (const child of children.get(job.id)?.keys ?? []) this.setChild(job.id, child, undefined)
  }

  /** Wakes one idle worker if a job can start. */
  wake(): void {
    if (this.queue.waitingCount > 0 && this.queue.isOpen) this.#wakeOne({ member: '0', score: 0 })
  }

  /** Wakes one idle worker per waiting job. */
  wakeAll(): void {
    for (let left = Math.min(this.queue.waitingCount, this.queue.workers.length); left > 0; left--) this.wake()
  }

  #wakeOne(marker: Marker): void {
    this.queue.workers.shift()?.end(marker)
  }
}
