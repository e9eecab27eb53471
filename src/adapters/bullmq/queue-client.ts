import { isDeepStrictEqual } from 'node:util'
import { errorMessage, OptionError, TsunagiError } from '../../base/errors.ts'
import { ONLY_FOR_SERVICE, WRITES_ONLY_STATE } from '../../base/internal-protocol.ts'
import { withoutUndefined } from '../../base/options.ts'
import { Pending } from '../../base/pending.ts'
import { explainStall } from '../../base/process-stall.ts'
import { setImmediate } from '../../base/timers.ts'
import type { PgScope, TsunagiNode } from '../../index.ts'
import type { Service, ServiceClient, StartService, Store, StoreOptions } from '../../store/index.ts'
import type { ServiceClientImpl } from '../../store/services/service-client.ts'
import { clientId } from './clients.ts'
import type { JobIdentity } from './queues/job.ts'
import { QueueError, type WorkerSettings } from './queues/operation.ts'
import type { Arguments, OperationName, OperationResult } from './queues/operations.ts'
import { checkRequestSize, countFitting, type SizedRequest } from './request-size.ts'
import { type LongPoll, type QueueReply, type QueueRequest, QueueServer } from './server.ts'
import { WorkerNames } from './worker-names.ts'

/** Options for the store that holds the queues. */
export interface QueueStoreOptions {
  /**
   * The directory in which jobs are stored. Default: as set by the node's `stores` option, or else the store's default
   * directory.
   */
  readonly directory?: StoreOptions['directory'] | undefined
  /** The names of the nodes that store the queues. A majority of them must be connected. Default: any node. */
  readonly members?: StoreOptions['members'] | undefined
  /**
   * Whether this process holds a replica of the queues and can serve them. Default: true, except in a sandboxed
   * processor and on a node that `members` does not list.
   */
  readonly serve?: boolean | undefined
  /**
   * What this process does on PostgreSQL or Redis while another one serves the queues. A `'warm'` standby holds a replica.
   * A `'cold'` one adds nothing to the cost of a job, but has to load all jobs when it takes over, and opens the `bullmq`
   * store with `keep: 'none'`. Has no effect on other engines, or if that store is already open. Default `'warm'`.
   */
  readonly standby?: 'warm' | 'cold' | undefined
}

/** The names of the store and the service that back the queues. */
const STORE_NAME = 'bullmq'
const SERVICE_NAME = 'bullmq_queues'
/** The `pg` scope that the nodes listed in `members` join. */
const MEMBERS_SCOPE = 'bullmq_members'

/** The request timeout for clients other than workers. */
const REQUEST_TIMEOUT_MS = 30_000
/** Extra time allowed for the reply to a long poll, to cover a failover. */
const FAILOVER_ALLOWANCE_MS = 30_000

/** How long to wait for a majority of the members before logging a warning. */
const MISSING_MEMBERS_WARNING_MS = 10_000

/** The scripts in which BullMQ runs sandboxed processors, as a child process or a worker thread. */
const SANDBOX_SCRIPT = /[\\/]bullmq[\\/]dist[\\/](cjs|esm)[\\/]classes[\\/]main(-worker)?\.js$/

interface UnsentRequest extends SizedRequest {
  readonly isWorker: boolean
  readonly reply: Pending<QueueReply>
}

interface SendOptions {
  /** The request timeout, in milliseconds. */
  readonly timeoutMs?: number
  readonly worker?: WorkerSettings | undefined
  /** The job that the request is about, if a `Job` object makes it. */
  readonly job?: JobIdentity | undefined
}

const clients = new WeakMap<TsunagiNode, QueueClient>()

/** A process's client for the queue server. All backends on the same node share one client. */
export class QueueClient {
  readonly node: TsunagiNode
  readonly names: WorkerNames
  /**
   * Resolves when this node's replica has caught up, and never rejects. A node without a replica does not wait. Neither
   * does a node listed in `members`, because the other members may start only after it is ready.
   */
  readonly replicated: Promise<void> = Promise.resolve()
  readonly #id: string
  readonly #service: ServiceClient
  readonly #options: QueueStoreOptions
  readonly #storeOptions: StoreOptions
  #pending: UnsentRequest[] = []
  /** Whether a batch is in flight. New requests queue up and form the next batch, which lowers the cost per request. */
  #isBatchInFlight = false
  #lastWaitId = 0

  /** @throws OptionError if the queues are already open with different options */
  static of(node: TsunagiNode, options: QueueStoreOptions): QueueClient {
    const known = clients.get(node)
    if (known === undefined) return new QueueClient(node, options)
    const isGiven = Object.values(options).some((value) => value !== undefined)
    if (isGiven && !isDeepStrictEqual(options, known.#options)) {
      throw new OptionError('connection', options, 'the same options as for the other queues of this node')
    }
    return known
  }

  private constructor(node: TsunagiNode, options: QueueStoreOptions) {
    this.#id = clientId(node)
    this.node = node
    this.#service = node.service(SERVICE_NAME)
    this.#options = options
    const own = withoutUndefined({ directory: options.directory, members: options.members })
    this.#storeOptions = node.withStoreDefaults({ name: STORE_NAME, ...own })
    this.names = new WorkerNames(node)

    const { members } = this.#storeOptions
    // BullMQ starts one sandbox per concurrent job and kills it without warning, so it should not hold a replica.
    const isSandbox = SANDBOX_SCRIPT.test(process.argv[1] ?? '')
    const serves = options.serve ?? (!isSandbox && (members?.includes(node.name) ?? true))
    const memberScope = node.pg(MEMBERS_SCOPE)
    if (members === undefined && serves) {
      this.replicated = this.#serveUnlessMembersExist(memberScope).catch((err) => {
        if (node.closed) return
        node.logger.error({ err }, `this process cannot host the queues: ${errorMessage(err)}`)
      })
    } else if (serves) {
      this.#serve()
      memberScope.join('members', this.names.pid)
    } else if (members !== undefined) this.#warnIfMembersMissing(members)

    clients.set(node, this)
  }

  #openStore(): Store {
    const options = { ...this.#storeOptions, [ONLY_FOR_SERVICE]: SERVICE_NAME }
    if (this.#options.standby !== 'cold' || options.engine?.isEmbedded !== false) return this.node.store(options)

    // The application may have opened the store itself.
    const open = this.node.stores().find(({ name }) => name === STORE_NAME)
    return this.node.store({ ...options, keep: open?.keep ?? 'none' })
  }

  #serve(): { service: Service; store: Store } {
    const store = this.#openStore()
    const host = { node: this.node, store, names: this.names }
    const start: StartService = (state, context) => QueueServer.start(host, state, context)
    const service = store.service(SERVICE_NAME, Object.assign(start, { [WRITES_ONLY_STATE]: true }))
    return { service, store }
  }

  /**
   * Serves the queues, unless other processes were configured with `members`. That means the option was forgotten in
   * this process, and only members should serve.
   */
  async #serveUnlessMembersExist(memberScope: PgScope): Promise<void> {
    await this.node.discovered().catch(() => {})
    if (this.node.closed || memberScope.members('members').length > 0) return
    const { service, store } = this.#serve()

    memberScope.once('join', (_group, [member]) => {
      const { logger } = this.node
      const advice = 'Set the same `members` in all processes'
      logger.error(
        { members: member?.node },
        `${member?.node} hosts the queues with the \`members\` option, which this process does not set. ${advice}`,
      )
      void service.close()
    })

    await store.ready({ timeout: Number.POSITIVE_INFINITY })
  }

  #warnIfMembersMissing(members: readonly string[]): void {
    const { clock, logger } = this.node
    clock.after(MISSING_MEMBERS_WARNING_MS, () => {
      if (this.#service.node !== undefined || this.node.closed) return
      const advice = 'Members need stable names: in Kubernetes, use a StatefulSet instead of a Deployment'
      logger.warn(
        { members },
        `no process serves the queues: too few of ${members.join(', ')} are connected. ${advice}`,
      )
    })
  }

  // --- Requests ---

  /**
   * Runs an operation on a queue, on whichever process currently serves the queues.
   *
   * @throws QueueError; TsunagiError `ERR_TIMEOUT` (the operation may still take effect) or `ERR_CLOSED`
   */
  async send<Name extends OperationName>(
    name: Name,
    queue: string,
    args: Arguments<Name>,
    { timeoutMs = REQUEST_TIMEOUT_MS, worker, job }: SendOptions = {},
  ): Promise<OperationResult<Name>> {
    // Serialize now, so that later mutations of the arguments have no effect.
    const request = JSON.stringify([name, queue, Date.now(), args, worker, job] satisfies QueueRequest)
    checkRequestSize(name, request)

    const [result, message, code] = await this.#submit(name, request, timeoutMs, worker !== undefined)
    if (typeof message === 'string') throw new QueueError(code as number, message)
    return result as OperationResult<Name>
  }

  #submit(name: OperationName, request: string, timeoutMs: number, isWorker: boolean): Promise<QueueReply> {
    return new Promise((resolve, reject) => {
      const reply = new Pending(resolve, reject)
      reply.expireAfter(timeoutMs, this.node.clock, () => reply.reject(this.#timeoutError(timeoutMs)))
      if (this.#pending.push({ name, request, isWorker, reply }) === 1) setImmediate(() => this.#sendPending())
    })
  }

  #timeoutError(timeoutMs: number): TsunagiError {
    const missing = this.node.stores().find(({ name }) => name === STORE_NAME)?.status.missing
    const server =
      this.#service.node === undefined
        ? `no reachable process serves them${(this.#service as ServiceClientImpl).describeHolder() ?? ''}`
        : `${this.#service.node} serves them`
    const why = explainStall(timeoutMs) ?? (missing ? `the store ${STORE_NAME} rejects writes: ${missing}` : server)
    return new TsunagiError('ERR_TIMEOUT', `the queues did not respond within ${Math.round(timeoutMs)} ms: ${why}`)
  }

  #sendPending(): void {
    if (this.#isBatchInFlight || this.#pending.length === 0) return
    void this.#sendBatch(this.#pending.splice(0, countFitting(this.#pending)))
  }

  async #sendBatch(batch: readonly UnsentRequest[]): Promise<void> {
    this.#isBatchInFlight = true
    try {
      const requests = batch.map(({ request }) => request).join()
      const replies = JSON.parse(await this.#call(`[${requests}]`, Number.POSITIVE_INFINITY)) as QueueReply[]

      const settle = (workers: boolean): void => {
        for (const [i, it] of batch.entries()) if (it.isWorker === workers) it.reply.resolve(replies[i] as QueueReply)
      }
      settle(false)
      // Reply to workers last, so that code that awaits `add` resumes before a worker in the same process starts the
      // job.
      setImmediate(settle, true)
    } catch (error) {
      for (const { reply } of batch) reply.reject(error)
    }
    // Wait one turn, so that the next batch includes the requests of the workers that just got a reply.
    setImmediate(() => {
      this.#isBatchInFlight = false
      this.#sendPending()
    })
  }

  /** @param content the JSON of the message's content */
  #call(content: string, timeout: number, signal?: AbortSignal): Promise<string> {
    return this.#service.call<string>(`[${JSON.stringify(this.#id)},${content}]`, { timeout, signal })
  }

  /**
   * Long-polls for a job or an event, without blocking other requests. Resolves with null on timeout.
   *
   * @param signal cancels the poll. The promise then rejects with the signal's reason
   */
  async wait(given: Omit<LongPoll, 'id'>, signal: AbortSignal): Promise<unknown> {
    const id = `${this.#id} ${++this.#lastWaitId}`
    const wait: LongPoll = { id, ...given }
    try {
      return JSON.parse(await this.#call(JSON.stringify(wait), given.timeout + FAILOVER_ALLOWANCE_MS, signal))
    } catch (error) {
      // Cancel the poll on the server, so that a closed worker is not woken in place of a live one.
      if (signal.aborted) this.#call(JSON.stringify(id), FAILOVER_ALLOWANCE_MS).catch(() => {})
      throw error
    }
  }
}
