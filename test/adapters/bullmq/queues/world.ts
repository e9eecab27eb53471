import { QueueOperation, type WorkerSettings } from '../../../../src/adapters/bullmq/queues/operation.ts'
import {
  type Arguments,
  type OperationName,
  type OperationResult,
  run,
} from '../../../../src/adapters/bullmq/queues/operations.ts'
import { type EventLimits, Queues } from '../../../../src/adapters/bullmq/queues/queues.ts'
import { waitForJob } from '../../../../src/adapters/bullmq/queues/waiting.ts'

const QUEUE = 'bull:mails'

/** In-memory queues, their stored entries, and a manual clock. */
export class World {
  now = 1_000_000
  readonly stored = new Map<string, string>()
  queues: Queues
  readonly #limits: EventLimits | undefined

  constructor(limits?: EventLimits) {
    this.#limits = limits
    this.queues = new Queues(() => this.now, limits)
  }

  /** Runs an operation, and stores its changes. */
  do<Name extends OperationName>(name: Name, ...args: Arguments<Name>): OperationResult<Name> {
    return this.as({}, name, ...args)
  }

  /** Runs an operation as a worker with the given options. */
  as<Name extends OperationName>(worker: WorkerSettings, name: Name, ...args: Arguments<Name>): OperationResult<Name> {
    return this.on(QUEUE, worker, name, ...args)
  }

  on<Name extends OperationName>(
    queue: string,
    worker: WorkerSettings,
    name: Name,
    ...args: Arguments<Name>
  ): OperationResult<Name> {
    try {
      // Round-trip through JSON, as on the wire.
      const given = JSON.parse(JSON.stringify(args)).map((it: unknown) => it ?? undefined)
      const result = run(this.queues, queue, name, given, { now: this.now, client: 'client', worker })
      return JSON.parse(JSON.stringify(result ?? null))
    } finally {
      this.#store()
    }
  }

  #store(): void {
    this.queues.saveEvents()
    for (const [key, text] of this.queues.changes.take()) {
      if (text === undefined) this.stored.delete(key)
      else this.stored.set(key, text)
    }
  }

  /** Simulates a failover: a new server restores the stored entries. */
  takeOver(): void {
    this.queues = new Queues(() => this.now, this.#limits)
    for (const _ of this.queues.restore(this.stored));
  }

  /** Adds a job, and returns its id. */
  add(opts: Record<string, unknown> = {}, name = 'mail'): string {
    return this.do('addJob', { name, data: '{}', opts, timestamp: this.now }, opts.jobId as string)
  }

  /** A worker takes the next job. Returns its id. */
  take(token = 'token', worker: WorkerSettings = {}): string | 0 | undefined {
    return this.as(worker, 'moveToActive', token)[1]
  }

  complete(id: string, result = '"done"', token = 'token'): void {
    this.do('finish', id, 'completed', result, undefined, token, false)
  }

  fail(id: string, reason = 'no', token = 'token'): void {
    this.do('finish', id, 'failed', reason, undefined, token, false)
  }

  state(id: string): string {
    return this.do('getState', id)
  }

  /** The markers that waiting workers have received. */
  wait(queue = QUEUE): unknown[] {
    const markers: unknown[] = []
    waitForJob(new QueueOperation(this.queues, this.queues.get(queue), { now: this.now, client: 'c' }), (it) =>
      markers.push(it),
    )
    return markers
  }

  /** The names of the events in the log. */
  events(): string[] {
    return this.queues
      .get(QUEUE)
      .events.after('0-0')
      .map(([, fields]) => fields[1] as string)
  }
}
