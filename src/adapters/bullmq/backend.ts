import { EventEmitter } from 'node:events'
import type {
  BackendFactory,
  IQueueBackend,
  JobJson,
  KeysMap,
  QueueBaseOptions,
  RedisQueueBackend,
  StreamReadRaw,
  WorkerOptions,
} from 'bullmq'
import { errorMessage, hasCode } from '../../base/errors.ts'
import { checkPackage } from '../../base/optional-package.ts'
import { deferred } from '../../base/wait.ts'
import { type Connection, connect, type TsunagiConnection } from './connection.ts'
import { identifyJobsOf, SEND_FOR_JOB } from './job-identity.ts'
import { type Consumer, closeAtLeave } from './leave.ts'
import { normalize, workerSettings } from './normalize.ts'
import type { QueueClient } from './queue-client.ts'
import type { Added, BulkEntry, FlowEntry } from './queues/adding.ts'
import type { JobIdentity } from './queues/job.ts'
import { QueueError, type WorkerSettings } from './queues/operation.ts'
import { type Arguments, type OperationName, type OperationResult, operationNames } from './queues/operations.ts'
import type { Marker } from './queues/queue.ts'
import { checkJobSize, splitBulk } from './request-size.ts'
import { pausedName } from './worker-names.ts'
import { WorkerRequests } from './worker-requests.ts'

checkPackage('bullmq', 'tsunagi/bullmq')

/** The options that BullMQ's classes pass to the factory, including those missing from its declared type. */
type FactoryOptions = QueueBaseOptions<TsunagiConnection> & Partial<Omit<WorkerOptions, 'connection'>>

/** The user of a backend: a `Worker` (its options), `QueueEvents` (`'reader'`) or any other class (undefined). */
type Role = WorkerSettings | 'reader' | undefined

type Finishing = Promise<OperationResult<'finish'>>

/** BullMQ treats this message as a lost connection, and does not report it as an error. */
const CONNECTION_CLOSED = 'Connection is closed.'

/**
 * With explicit job types, as in `new Queue<Email>(…)`, TypeScript infers no other type arguments and BullMQ assumes its
 * Redis backend. The first signature accepts that. Only the result of `getBackend()` is then mistyped.
 */
type TsunagiBackendFactory = BackendFactory<RedisQueueBackend> & BackendFactory<TsunagiBackend, TsunagiConnection>

/**
 * Stores BullMQ's queues in the cluster instead of Redis. Pass this factory once to `setDefaultBackendFactory`, or to
 * each `Queue`, `Worker`, `QueueEvents` and `FlowProducer`.
 *
 * @throws OptionError
 * @example
 * const emails = new Queue<Email>('emails', { connection: { cluster: 'shop' } }, createTsunagiBackend)
 */
export const createTsunagiBackend = function (this: unknown, name, opts, kind = {}) {
  const given = opts as FactoryOptions
  const role = kind.blocking ? 'reader' : kind.withBlockingConnection ? workerSettings(given) : undefined
  // BullMQ calls the factory as a method of the queue or worker.
  const owner = this instanceof EventEmitter ? this : undefined
  return new TsunagiBackendImpl(connect(given.connection), name, given.prefix ?? 'bull', role, owner)
} satisfies BackendFactory<TsunagiBackend, TsunagiConnection> as unknown as TsunagiBackendFactory

/** Operations that BullMQ calls by a different name or with different arguments. The rest are forwarded as is. */
const ADAPTED_OPERATIONS = [
  ...(['addFlow', 'addJobs', 'finish', 'getChildren'] as const),
  ...(['getJobData', 'isFinished', 'lastEvent', 'retryFinishedJob', 'retryJob', 'updateData'] as const),
]
type ForwardedName = Exclude<OperationName, (typeof ADAPTED_OPERATIONS)[number]>
const Operations = EventEmitter as unknown as new () => EventEmitter & {
  [Name in ForwardedName]: (...args: Arguments<Name>) => Promise<OperationResult<Name>>
}

/** A replacement for BullMQ's Redis backend that stores queues in the cluster. */
export type TsunagiBackend = IQueueBackend

export class TsunagiBackendImpl extends Operations implements IQueueBackend {
  /** The shortest blocking wait, in seconds. */
  readonly minimumBlockTimeout = 0.001
  readonly maximumBlockTimeout = 10
  readonly qualifiedName: string
  readonly keys: KeysMap = {}
  /** Resolves when the backend has closed. Undefined until `close()` is called. */
  closing: Promise<void> | undefined
  readonly #name: string
  readonly #prefix: string
  readonly #connection: Connection
  readonly #ready: Promise<void>
  readonly #worker: WorkerSettings | undefined
  readonly #names = new Set<string>()
  /** In-flight requests, which must complete before a node owned by this backend leaves the cluster. */
  readonly #inFlight = new Set<Promise<unknown>>()
  readonly #workerRequests = new WorkerRequests()
  /** Resolves as soon as `close()` is called. */
  readonly #finished = deferred()
  #waits = new AbortController()
  #isClosed = false
  /** The event id from which an event reader starts. */
  #startEventId = '$'
  /** The job whose method is making a request at this moment. */
  #caller: JobIdentity | undefined

  /** Use {@link createTsunagiBackend}. */
  constructor(connection: Connection, name: string, prefix: string, role?: Role, owner?: EventEmitter) {
    super()
    this.setMaxListeners(0)
    this.qualifiedName = `${prefix}:${name}`
    this.#name = name
    this.#prefix = prefix
    this.#connection = connection
    if (role !== 'reader') this.#worker = role
    this.#ready = this.#workerRequests.track(this.#prepare(role))
    this.#ready.then(
      () => this.emit('ready'),
      (error) => !this.#isClosed && this.emit('error', error),
    )
    if (owner !== undefined) this.#attach(owner, role)
  }

  /** BullMQ tells a backend neither which job makes a request, nor that its worker is paused or closing. */
  #attach(owner: EventEmitter, role: Role): void {
    identifyJobsOf(owner)
    if (role === undefined) return

    // A backend that is closed, or whose node has failed to start, has nothing to announce or register.
    if (role !== 'reader') {
      owner.on('paused', () => this.#announcePause(true).catch(() => {}))
      owner.on('resumed', () => this.#announcePause(false).catch(() => {}))
      owner.once('closing', () => this.#limitRequests().catch(() => {}))
    }
    this.#connection.client
      .then(({ node }) => closeAtLeave(owner as unknown as Consumer, role !== 'reader', node, this.#finished.promise))
      .catch(() => {})
  }

  async #prepare(role: Role): Promise<void> {
    const client = await this.#connection.client
    if (role === 'reader') {
      // An event reader receives every event from this point on.
      this.#startEventId = await this.#execute('lastEvent')
    } else if (role !== undefined) {
      // A worker is ready once the queue server has replied to a request.
      await this.isMaxed()
      await this.setName(this.clientName(role.name === undefined ? '' : `:w:${role.name}`))
    }

    await client.replicated
  }

  [SEND_FOR_JOB]<Result>(identity: JobIdentity | undefined, send: () => Result): Result {
    this.#caller = identity
    try {
      return send()
    } finally {
      this.#caller = undefined
    }
  }

  async #execute<Name extends OperationName>(name: Name, ...args: Arguments<Name>): Promise<OperationResult<Name>> {
    return await this.#send(name, normalize(name, args))
  }

  #send<Name extends OperationName>(name: Name, args: Arguments<Name>): Promise<OperationResult<Name>> {
    const reply = this.#request(name, args)
    if (this.#outlastsOutage(name)) return this.#workerRequests.track(reply)
    if (this.#connection.release === undefined) return reply

    this.#inFlight.add(reply)
    return reply.finally(() => this.#inFlight.delete(reply))
  }

  async #request<Name extends OperationName>(name: Name, args: Arguments<Name>): Promise<OperationResult<Name>> {
    const job = this.#caller
    // BullMQ waits until the backend is ready before it reports a result, and does not renew the job's lock meanwhile.
    if (name === 'moveToActive') await (await this.#connection.client).replicated
    const client = await this.#open()

    const options = this.#outlastsOutage(name) && { worker: this.#worker, timeoutMs: Number.POSITIVE_INFINITY }
    try {
      return await client.send(name, this.qualifiedName, args, { ...options, job })
    } catch (error) {
      throw toConnectionError(error)
    }
  }

  /** Workers wait until the backend closes. So do the requests behind `waitUntilFinished`, which has its own time limit. */
  #outlastsOutage(name: OperationName): boolean {
    return this.#worker !== undefined || name === 'isFinished' || name === 'lastEvent'
  }

  static {
    for (const name of operationNames) {
      if ((ADAPTED_OPERATIONS as readonly OperationName[]).includes(name)) continue
      const forward = function (this: TsunagiBackendImpl, ...args: never) {
        return this.#execute(name, ...(args as Arguments<typeof name>))
      }
      Object.defineProperty(TsunagiBackendImpl.prototype, name, { value: forward, configurable: true, writable: true })
    }
  }

  async #open(): Promise<QueueClient> {
    if (this.#isClosed) throw new Error(CONNECTION_CLOSED)
    return await this.#connection.client
  }

  async #wait(timeout: number, after?: string): Promise<unknown> {
    const { signal } = this.#waits
    const client = await this.#open()
    try {
      return await client.wait({ queue: this.qualifiedName, timeout, after }, signal)
    } catch (error) {
      throw signal.aborted ? new Error(CONNECTION_CLOSED) : toConnectionError(error)
    }
  }

  /** Resolves when the node has started and, if it is a replica, has received the queues from the other nodes. */
  waitUntilReady(): Promise<void> {
    return this.#ready
  }

  close(): Promise<void> {
    this.closing ??= this.#close()
    return this.closing
  }

  async #close(): Promise<void> {
    this.#isClosed = true
    this.#finished.resolve()
    this.#workerRequests.close()
    this.#waits.abort()
    const client = await this.#connection.client.catch(() => undefined)
    for (const name of this.#names) client?.names.delete(name)

    await Promise.allSettled(this.#inFlight)
    await this.#connection.release?.()
    this.emit('close')
  }

  async disconnect(): Promise<void> {
    await this.disconnectBlocking()
  }

  async disconnectBlocking(): Promise<void> {
    this.#waits.abort()
    this.#waits = new AbortController()
  }

  async reconnectBlocking(): Promise<void> {}

  async #limitRequests(): Promise<void> {
    const { node } = await this.#connection.client
    if (this.#isClosed) return
    this.#workerRequests.limit(node.clock, () => {
      const problem = `a worker of ${this.#name} is closing without a reply from the queues`
      const advice = 'If it had unfinished jobs, they will run again. Check that their store is available'
      node.logger.warn({ queue: this.#name }, `${problem}. ${advice}`)
      return new Error(CONNECTION_CLOSED)
    })
  }

  async #announcePause(isPaused: boolean): Promise<void> {
    const name = pausedName(this.qualifiedName)
    if (isPaused) return await this.setName(name)
    const { names } = await this.#open()
    if (this.#names.delete(name)) names.delete(name)
  }

  async isFinished(id: string, withResult = false): Promise<number | [number, string]> {
    const status = this.#execute('isFinished', id, withResult)
    // `waitUntilFinished` would turn an error into an unhandled rejection, but passes this status to its caller.
    return await (withResult ? status.catch((error): [number, string] => [-1, errorMessage(error)]) : status)
  }

  async setName(name: string): Promise<void> {
    const { names } = await this.#open()
    if (this.#names.has(name)) return
    this.#names.add(name)
    names.add(name)
  }

  async getClientList(): Promise<string[]> {
    return [(await this.#open()).names.list]
  }

  /** Returns a backend for another queue that shares this backend's connection. */
  forQueue(name: string, prefix = this.#prefix): TsunagiBackendImpl {
    return new TsunagiBackendImpl({ client: this.#connection.client }, name, prefix)
  }

  toKey(type: string): string {
    return `${this.qualifiedName}:${type}`
  }

  parseNodeKey(key: string): { prefix: string; queueName: string; id: string } {
    // A prefix can contain colons, and BullMQ allows three-part ids. These ids are recognized only under our own
    // prefix.
    const parts = key.split(':')
    const afterPrefix = key.startsWith(`${this.#prefix}:`) ? key.slice(this.#prefix.length + 1) : ''
    const id = parts.splice(afterPrefix.split(':').length === 4 ? -3 : -1).join(':')
    const queueName = parts.pop() ?? ''
    return { prefix: parts.join(':'), queueName, id }
  }

  clientName(suffix = ''): string {
    return `${this.#prefix}:${Buffer.from(this.#name).toString('base64')}${suffix}`
  }

  /** Validates all jobs before adding any, and then sends them in batches, like the Redis backend's pipeline. */
  async addJobs(entries: BulkEntry[], onJobAdded?: (index: number, id: string) => void): Promise<string[]> {
    const [normalized] = normalize('addJobs', [entries])
    const parts = splitBulk(normalized).map((part) => this.#send('addJobs', [part]))
    const added = (await Promise.all(parts)).flat()

    for (const [i, it] of added.entries()) if ('id' in it) onJobAdded?.(i, it.id)
    return added.map((it) => {
      if ('error' in it) throw toQueueError(it)
      return it.id
    })
  }

  async addFlow(entries: FlowEntry[]): Promise<[Error | null, string | number][]> {
    entries.forEach(checkJobSize)
    const added = await this.#execute('addFlow', entries)
    return added.map((it) => ('error' in it ? [toQueueError(it), it.code] : [null, it.id]))
  }

  moveToCompleted(...[job, value, keep, token, fetchNext]: Parameters<IQueueBackend['moveToCompleted']>): Finishing {
    const result = JSON.stringify(value) ?? 'null'
    const kept = job.opts.removeOnComplete ?? keep
    return this.#execute('finish', job.id ?? '', 'completed', result, kept, token, fetchNext)
  }

  moveToFailed(...[job, reason, keep, token, fetchNext, fields]: Parameters<IQueueBackend['moveToFailed']>): Finishing {
    const result = reason === undefined ? 'null' : reason
    const kept = job.opts.removeOnFail ?? keep
    return this.#execute('finish', job.id ?? '', 'failed', result, kept, token, fetchNext, fields)
  }

  async waitForJob(seconds: number): Promise<Marker | null> {
    return (await this.#wait(seconds * 1000)) as Marker | null
  }

  retryFinishedJob(...[job, state, opts]: Parameters<IQueueBackend['retryFinishedJob']>): Promise<void> {
    return this.#execute('retryFinishedJob', job.id ?? '', state, opts)
  }

  /** Discards the reply, which JSON has turned into null, because `Job.moveToFailed` returns this method's result. */
  async retryJob(...args: Arguments<'retryJob'>): Promise<void> {
    await this.#execute('retryJob', ...args)
  }

  async updateData(...[job, data]: Parameters<IQueueBackend['updateData']>): Promise<void> {
    await this.#execute('updateData', job.id ?? '', JSON.stringify(data))
  }

  async getJobData(id: string): Promise<JobJson | undefined> {
    const json = (await this.#execute('getJobData', id)) as JobJson | null
    // As with Redis, the job has the requested id, even if the caller passed a number.
    return json === null ? undefined : { ...json, id }
  }

  getProcessedChildrenValues(id: string): Promise<Record<string, string>> {
    return this.#execute('getChildren', id, 'processed')
  }

  getIgnoredChildrenFailures(id: string): Promise<Record<string, string>> {
    return this.#execute('getChildren', id, 'ignored')
  }

  async getQueueMetaField(field: string): Promise<string | null> {
    const [value = null] = await this.getQueueMetaFields([field])
    return value
  }

  async hasQueueMetaField(field: string): Promise<boolean> {
    return (await this.getQueueMetaField(field)) !== null
  }

  /** Does nothing, because only the Redis backend ever had this key. */
  async removeDeprecatedPriorityKey(): Promise<number> {
    return 0
  }

  async readEvents(id: string, timeout: number): Promise<StreamReadRaw> {
    return (await this.#wait(timeout, id === '$' ? this.#startEventId : id)) as StreamReadRaw
  }
}

/** Maps a closed node to BullMQ's connection error, so that a worker behaves as if it had lost its Redis connection. */
function toConnectionError(error: unknown): unknown {
  return hasCode(error, 'ERR_CLOSED') ? new Error(CONNECTION_CLOSED, { cause: error }) : error
}

function toQueueError({ code, error }: Extract<Added, { error: string }>): QueueError {
  return new QueueError(code, error)
}
