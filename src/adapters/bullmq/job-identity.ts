// Two clusters that started separately both number their jobs from 1. Once they connect, the id in a `Job` object can
// lead to an unrelated job. BullMQ passes only that id to a backend, so the jobs are given a backend that adds the rest.
import type { Job, JobJson, MinimalQueue } from 'bullmq'
import { hasAutomaticId, type JobIdentity } from './queues/job-ids.ts'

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

function withIdentity(Base: typeof Job): typeof Job {
  class IdentifiedJob extends Base {
    #timestamp = this.timestamp
    #name = this.name
    /** False if the job came from `add`, which returns the id of an existing job for a duplicate. */
    #wasRead = false

    static override fromJSON<T, R, N extends string>(queue: MinimalQueue, json: JobJson, id?: string): Job<T, R, N> {
      // biome-ignore lint/complexity/noThisInStatic: the base class must construct this subclass
      const job = super.fromJSON<T, R, N>(queue, json, id)
      IdentifiedJob.#markRead(job, json)
      return job
    }

    static #markRead(job: object, { name, timestamp }: JobJson): void {
      if (!(#wasRead in job)) return
      job.#wasRead = true
      job.#timestamp = timestamp
      job.#name = name
    }

    protected override createBackend(): void {
      super.createBackend()
      this.backend = new Proxy(this.backend, {
        get: (backend, key) => {
          const value: unknown = Reflect.get(backend, key)
          if (typeof value !== 'function' || key === 'constructor') return value
          return (...args: unknown[]) => this.#send(() => Reflect.apply(value, backend, args))
        },
      })
    }

    /** The only method that uses the queue's backend instead of the job's. */
    override log(row: string): Promise<number> {
      return this.#send(() => super.log(row))
    }

    #send<Result>(send: () => Result): Result {
      const backend = this.queue.backend as IdentifyingBackend
      return backend[SEND_FOR_JOB] === undefined ? send() : backend[SEND_FOR_JOB](this.#identity, send)
    }

    /** Undefined if the id alone names the job: as with Redis, an application can reuse its own id once a job has ended. */
    get #identity(): JobIdentity | undefined {
      // Both sides of a partition create a scheduler's jobs, at different times.
      if (this.id === undefined || this.repeatJobKey) return undefined
      if (!this.#wasRead && this.deduplicationId) return undefined

      const id = `${this.id}`
      const isRunning = this.#wasRead && this.token !== undefined && !this.finishedOn
      if (!isRunning && !hasAutomaticId({ id, opts: this.opts })) return undefined
      return [id, Number(this.#timestamp), `${this.#name ?? ''}`.toWellFormed()]
    }
  }
  return Object.defineProperty(IdentifiedJob, 'name', { value: Base.name }) as typeof Job
}
