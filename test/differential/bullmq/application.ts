import { once } from 'node:events'
import {
  type BackendFactory,
  FlowProducer,
  type IQueueBackend,
  Job,
  type JobType,
  Queue,
  QueueEvents,
  QueueEventsProducer,
  Worker,
  type WorkerOptions,
} from 'bullmq'
import { vi } from 'vitest'

/** Every duration in the test is a multiple of this, so the real time that Redis sees does not matter. */
export const HOUR_MS = 3_600_000
/** Locks outlast a whole run, except for the `stall` operation. */
export const LOCK_HOURS = 500

export const STATES = [
  'waiting',
  'prioritized',
  'delayed',
  'active',
  'waiting-children',
  'completed',
  'failed',
] as const

const WORKER_OPTIONS: readonly object[] = [
  {},
  { name: 'limited', limiter: { max: 2, duration: HOUR_MS }, metrics: { maxDataPoints: 5 }, maxStalledCount: 0 },
  { removeOnComplete: { count: 2 }, removeOnFail: { age: 7_200, count: 3 } },
  { limiter: { max: '3', duration: `${2 * HOUR_MS}` }, maxStalledCount: Number.POSITIVE_INFINITY },
]
export const WORKERS = WORKER_OPTIONS.length

export type Processor = (job: Job, token?: string) => Promise<unknown>

/** Selects a job without knowing its id, so that an operation stays valid when the ones before it are shrunk away. */
export interface Target {
  /** `any` includes jobs that have been removed. */
  readonly state: JobType | 'any'
  readonly index: number
}

/** All of BullMQ's classes for one queue. */
export class QueueScene {
  readonly queue: Queue
  readonly workers: readonly Worker[]
  readonly events: QueueEvents
  readonly producer: QueueEventsProducer
  /** The ids of all jobs that were ever added. */
  readonly ids: string[] = []
  /** The active jobs as their workers got them, with their tokens. */
  readonly held = new Map<string, { readonly job: Job; readonly worker: Worker }>()
  processor: Processor = async () => {}
  readonly #open: (processor: Processor, own: object) => Worker
  #seen: unknown[] = []

  constructor(name: string, options: WorkerOptions, factory: BackendFactory<never>) {
    const common = { ...options, lockDuration: LOCK_HOURS * HOUR_MS, skipStalledCheck: true, skipLockRenewal: true }
    this.#open = (processor, own) => new Worker(name, processor, { ...common, ...own }, factory)
    this.queue = new Queue(name, options, factory)
    this.workers = WORKER_OPTIONS.map((own) =>
      this.#open((job, token) => this.processor(job, token), { ...own, autorun: false }),
    )
    this.events = new QueueEvents(name, { ...options, lastEventId: '0-0' }, factory)
    this.producer = new QueueEventsProducer(name, options, factory)

    for (const worker of this.workers) {
      worker.on('active', (job) => this.held.set(job.id as string, { job, worker }))
      worker.on('error', () => {})
    }
    const emit = this.events.emit.bind(this.events) as (event: string, ...args: unknown[]) => boolean
    this.events.emit = (event: string, ...args: unknown[]) => {
      if (!event.includes(':')) this.#seen.push(event === 'drained' ? [event] : [event, args[0]])
      return emit(event, ...args)
    }
  }

  /** Lets a worker run its own loop until no job is ready, at one job per millisecond. Returns the worker's events. */
  async runWorker(index: number, processor: Processor): Promise<unknown[]> {
    // BullMQ sleeps through a rate limit even if the worker has just been closed.
    const worker = this.#open(processor, { ...WORKER_OPTIONS[index], maximumRateLimitDelay: 1 })
    const events: unknown[] = []
    for (const event of ['active', 'completed', 'failed'] as const) {
      worker.on(event, (job: Job | undefined) => events.push([event, job?.id, job?.attemptsMade]))
    }
    worker.on('error', (error) => events.push(error))
    worker.on('active', () => vi.setSystemTime(Date.now() + 1))

    await new Promise<void>((resolve) => worker.once('drained', resolve))
    await worker.close()
    return events
  }

  /** Waits until `QueueEvents` has emitted all events so far. */
  async catchUp(): Promise<void> {
    await Promise.all([once(this.events, 'barrier'), this.producer.publishEvent({ eventName: 'barrier' }, 10_000)])
  }

  /** Returns the events that `QueueEvents` has emitted since the last call. */
  async takeEvents(): Promise<unknown[]> {
    await this.catchUp()
    return this.#seen.splice(0)
  }

  async id({ state, index }: Target): Promise<string> {
    const inState = state === 'any' ? [] : (await this.queue.getRanges([state], 0, -1)).sort()
    const ids = inState.length > 0 ? inState : this.ids
    return ids[index % ids.length] ?? 'missing'
  }

  /** For a job that is gone, returns the stale instance that an application might still hold. */
  async job(target: Target): Promise<Job> {
    const id = await this.id(target)
    return (await this.queue.getJob(id)) ?? new Job(this.queue, 'stale', {}, {}, id)
  }

  /** Everything that the public API tells about the queue. */
  async snapshot(): Promise<unknown> {
    const { queue } = this
    const describe = async (job: Job): Promise<unknown> => {
      const [children, logs] = await Promise.all([job.getDependencies(), queue.getJobLogs(job.id as string)])
      children.unprocessed?.sort()
      children.failed?.sort()
      return { job, children, logs }
    }
    const list = async (state: JobType): Promise<unknown> => {
      const jobs = await queue.getJobs(state, 0, -1, true)
      if (state === 'waiting-children') jobs.sort((a, b) => (a.id as string).localeCompare(b.id as string))
      return [state, await Promise.all(jobs.map(describe))]
    }
    return await Promise.all([
      ...STATES.map(list),
      queue.getJobSchedulers(),
      queue.getMeta(),
      queue.getMetrics('completed'),
      queue.getMetrics('failed'),
      queue.getRateLimitTtl().then(inHours),
      ...['d', '42'].map((id) => queue.getDeduplicationJobId(id)),
    ])
  }

  async close(): Promise<void> {
    await this.events.close()
    await this.queue.obliterate({ force: true })
    await Promise.all([this.queue, this.producer, ...this.workers].map((it) => it.close()))
  }
}

/** Rounds a TTL. Negative values are Redis's codes. */
export function inHours(ms: number): number {
  return ms > 0 ? Math.round(ms / HOUR_MS) : ms
}

/** An application with two queues, so that flows can span queues. */
export class Application {
  readonly prefix: string
  readonly scenes: readonly [QueueScene, QueueScene]
  readonly flows: FlowProducer
  #serial = 0

  private constructor(options: WorkerOptions & { prefix: string }, factory: BackendFactory<never>) {
    this.prefix = options.prefix
    this.scenes = [new QueueScene('main', options, factory), new QueueScene('other', options, factory)]
    this.flows = new FlowProducer(options, factory)
  }

  static async open<Connection>(
    prefix: string,
    connection: Connection,
    factory: BackendFactory<IQueueBackend, Connection>,
  ): Promise<Application> {
    // Both sides get the default types, so that one operation can run on either.
    const application = new Application({ prefix, connection: connection as never }, factory as never)
    for (const { queue, workers } of application.scenes) {
      await Promise.all([queue.getVersion(), ...workers.map((worker) => worker.waitUntilReady())])
    }
    return application
  }

  /** Returns an id or token that is new, and equal on both sides. */
  unique(kind: string): string {
    return `${kind}-${++this.#serial}`
  }

  async close(): Promise<void> {
    await this.flows.close()
    for (const scene of this.scenes) await scene.close()
  }
}
