// A store that has lost data hands out ids again, as when it was in memory, or was recovered from an old copy. The id in
// a `Job` object can then lead to an unrelated job. BullMQ passes only that id to a backend, so the jobs are given a
// backend that adds the rest.
import type { Job, JobJson, MinimalQueue } from 'bullmq'
import { hasAutomaticId, type JobIdentity } from './queues/job.ts'

/** Runs `send`, and adds the identity to the request that it makes synchronously. */
export const SEND_FOR_JOB = Symbol('send for job')

interface IdentifyingBackend {
  [SEND_FOR_JOB]?<Result>(identity: JobIdentity | undefined, send: () => Result): Result
}

const subclasses = new WeakMap<typeof Job, typeof Job>()

/** Makes a `Queue` or `Worker` create jobs that identify themselves in their requests. */
export function identifyJobsOf(owner: object): void {
  const prototype = Object.getPrototypeOf(owner) as object
  if (!('Job' in prototype) || Object.hasOwn(owner, 'Job')) return

  // `Job` is the getter that subclasses override. The owner is still under construction, so it is read later.
  const get = (): typeof Job => {
    const base = Reflect.get(prototype, 'Job', owner) as typeof Job
    if (!subclasses.has(base)) subclasses.set(base, withIdentity(base))
    return subclasses.get(base) as typeof Job
  }
  Object.defineProperty(owner, 'Job', { get, configurable: true })
}

/**
 * The key of a job's name and timestamp as the server knows them. A `#private` field would be unreachable through a
 * `Proxy`, in which tracing libraries and dependency injection wrap jobs.
 */
const ORIGINAL = Symbol('original')

interface Original {
  timestamp: number
  name: string
  /** False if the job came from `add`, which returns the id of an existing job for a duplicate. */
  wasRead: boolean
}

type JobWithOriginal = Pick<Job, 'id' | 'repeatJobKey' | 'deduplicationId' | 'token' | 'finishedOn' | 'opts'> & {
  readonly [ORIGINAL]?: Original
}

function withIdentity(Base: typeof Job): typeof Job {
  class IdentifiedJob extends Base {
    constructor(...args: ConstructorParameters<typeof Job<unknown>>) {
      super(...args)
      setOriginal(this, { timestamp: this.timestamp, name: this.name, wasRead: false })
    }

    static override fromJSON<T, R, N extends string>(queue: MinimalQueue, json: JobJson, id?: string): Job<T, R, N> {
      // biome-ignore lint/complexity/noThisInStatic: the base class must construct this subclass
      const job = super.fromJSON<T, R, N>(queue, json, id)
      setOriginal(job, { timestamp: json.timestamp, name: json.name, wasRead: true })
      return job
    }

    protected override createBackend(): void {
      super.createBackend()
      this.backend = new Proxy(this.backend, {
        get: (backend, key) => {
          const value: unknown = Reflect.get(backend, key)
          if (typeof value !== 'function' || key === 'constructor') return value
          return (...args: unknown[]) => sendFor(this, this.queue, () => Reflect.apply(value, backend, args))
        },
      })
    }

    /** The only method that uses the queue's backend instead of the job's. */
    override log(row: string): Promise<number> {
      return sendFor(this, this.queue, () => super.log(row))
    }
  }
  return Object.defineProperty(IdentifiedJob, 'name', { value: Base.name }) as typeof Job
}

function setOriginal(job: object, value: Original): void {
  Object.defineProperty(job, ORIGINAL, { value, configurable: true })
}

function sendFor<Result>(job: JobWithOriginal, queue: Pick<MinimalQueue, 'backend'>, send: () => Result): Result {
  const backend = queue.backend as IdentifyingBackend
  return backend[SEND_FOR_JOB] === undefined ? send() : backend[SEND_FOR_JOB](identityOf(job), send)
}

/** Undefined if the id alone names the job: as with Redis, an application can reuse its own id once a job has ended. */
function identityOf(job: JobWithOriginal): JobIdentity | undefined {
  const original = job[ORIGINAL]
  // The id of a scheduler's job contains its due time, so it always stands for the same work.
  if (original === undefined || job.id === undefined || job.repeatJobKey) return undefined
  if (!original.wasRead && job.deduplicationId) return undefined

  const id = `${job.id}`
  const isRunning = original.wasRead && job.token !== undefined && !job.finishedOn
  if (!isRunning && !hasAutomaticId({ id, opts: job.opts })) return undefined
  return [id, Number(original.timestamp), `${original.name ?? ''}`.toWellFormed()]
}
