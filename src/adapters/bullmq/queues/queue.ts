import type { JobJson, ParentKeyOpts } from 'bullmq'
import { QueueActivity } from './activity.ts'
import { EventLog } from './event-log.ts'
import { type Job, LIST_NAMES, type ListName } from './job.ts'
import type { JobLog } from './job-log.ts'
import { SortedJobList } from './sorted-job-list.ts'

/** The state of a child job. An `ignored` child has failed without failing its parent. */
export type ChildState = 'unprocessed' | 'processed' | 'failed' | 'ignored'
/** A child's state, and its return value or failure reason. */
export type ChildJob = readonly [state: ChildState, result: string]

/** The children of one job, by their keys. */
export class JobChildren {
  readonly #all = new Map<string, ChildJob>()
  readonly #counts = new Map<ChildState, number>()

  get size(): number {
    return this.#all.size
  }

  get keys(): string[] {
    return [...this.#all.keys()]
  }

  count(state: ChildState): number {
    return this.#counts.get(state) ?? 0
  }

  stateOf(key: string): ChildState | undefined {
    return this.#all.get(key)?.[0]
  }

  /** The keys and results of the children in a state. */
  inState(state: ChildState): [key: string, result: string][] {
    return [...this.#all].filter(([, [is]]) => is === state).map(([key, [, result]]) => [key, result])
  }

  /** @param to the child's new state, or undefined to remove the child */
  set(key: string, to: ChildJob | undefined): void {
    const was = this.stateOf(key)
    if (was !== undefined) this.#counts.set(was, this.count(was) - 1)
    if (to === undefined) {
      this.#all.delete(key)
      return
    }
    this.#all.set(key, to)
    this.#counts.set(to[0], this.count(to[0]) + 1)
  }
}

/** Records which job holds a deduplication id. */
export interface Deduplication {
  readonly jobId: string
  /** The expiry time on the server's clock. If undefined, the id is held until the job finishes. */
  readonly until?: number | undefined
  /** The job that `keepLastIfActive` held back, which is added when the current job finishes. */
  readonly next?: { readonly job: JobJson; readonly jobId: string | undefined; readonly parent: ParentKeyOpts }
}

/** Whether a deduplication entry can be deleted: it has expired, and it has no held-back job. */
export function isExpired({ next, until }: Deduplication, now: number): boolean {
  return next === undefined && until !== undefined && until <= now
}

/** A job scheduler, which adds a job repeatedly. */
export interface Scheduler {
  readonly fields: Record<string, string>
  /** The next job, and when it is due. */
  readonly jobId: string
  readonly next: number
}

/** The number of finished jobs, in total and per minute. */
export interface QueueMetrics {
  count: number
  /** When the last per-minute data point was recorded, and the value of `count` at that time. */
  time: number
  counted: number
  /** Per-minute counts, newest first. */
  readonly minutes: number[]
}

/** A client that is long-polling for a job or an event. */
export interface Waiter<T> {
  readonly client: string
  /** Completes the poll. `undefined` means that nothing happened. */
  readonly end: (value: T | undefined) => void
}

/** The result of BullMQ's `waitForJob`: a job may be ready now, or becomes ready at the time in `score`. */
export interface Marker {
  readonly member: string
  readonly score: number
}

/** The value of a `queue` entry. 1.x appended a fourth item, for its merges. */
export type QueueRecord = readonly [meta: Queue['meta'], metrics: Queue['metrics'], reservedIds: number]

/** The complete state of one queue. */
export class Queue {
  /** The queue's qualified name, `<prefix>:<name>`. */
  readonly key: string
  readonly jobs = new Map<string, Job>()
  readonly lists = Object.fromEntries(LIST_NAMES.map((place) => [place, new SortedJobList()])) as Record<
    ListName,
    SortedJobList
  >
  /** Child jobs by parent id. */
  readonly children = new Map<string, JobChildren>()
  /** The lock expiry time of each active job, on the server's clock. */
  readonly locks = new Map<string, number>()
  readonly deduplications = new Map<string, Deduplication>()
  readonly logs = new Map<string, JobLog>()
  readonly schedulers = new Map<string, Scheduler>()
  readonly events = new EventLog()
  readonly activity = new QueueActivity()
  /** The settings that BullMQ keeps for the queue. */
  meta: Record<string, string> = {}
  metrics: Partial<Record<'completed' | 'failed', QueueMetrics>> = {}
  lastId = 0
  /** The highest reserved id. After a failover, the new server continues above it. */
  reservedIds = 0
  /** The number of jobs started in the current rate limit window, and when the window closes. */
  limiter = { count: 0, until: 0 }
  readonly workers: Waiter<Marker>[] = []
  readonly readers: Waiter<string>[] = []
  /** The due time of a job that became the earliest delayed job while no worker was polling. */
  nextDue: number | undefined

  constructor(key: string) {
    this.key = key
  }

  /** Whether the queue holds nothing that distinguishes it from a new one. */
  get isUnused(): boolean {
    const { children, deduplications, events, jobs, meta, metrics, readers, schedulers, workers } = this
    if (jobs.size > 0 || this.reservedIds > 0 || this.limiter.until > 0) return false
    if (children.size + deduplications.size + events.size + schedulers.size > 0) return false
    return readers.length + workers.length + Object.keys({ ...meta, ...metrics }).length === 0
  }

  /** The number of jobs that are ready to run. */
  get waitingCount(): number {
    return this.lists.wait.size + this.lists.prioritized.size
  }

  get isPaused(): boolean {
    return this.meta.paused !== undefined
  }

  get isMaxed(): boolean {
    const { concurrency } = this.meta
    return concurrency !== undefined && this.lists.active.size >= Number(concurrency)
  }

  get isOpen(): boolean {
    return !this.isPaused && !this.isMaxed
  }

  countChildren(parentId: string, state: ChildState): number {
    return this.children.get(parentId)?.count(state) ?? 0
  }

  toRecord(): QueueRecord {
    return [this.meta, this.metrics, this.reservedIds]
  }

  /** Replaces the settings, metrics and id counter from a stored record. */
  load([meta, metrics, reservedIds]: QueueRecord): void {
    this.meta = meta
    this.metrics = metrics
    this.lastId = this.reservedIds = reservedIds
  }
}
