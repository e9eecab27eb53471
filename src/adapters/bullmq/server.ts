import { errorMessage } from '../../base/errors.ts'
import { serviceHeapBytes } from '../../base/heap.ts'
import { pause } from '../../base/wait.ts'
import type { Term } from '../../erlang/term/index.ts'
import type { TsunagiNode } from '../../index.ts'
import { type ServiceContext, type ServiceInstance, type ServiceState, withReplayToken } from '../../store/index.ts'
import { unchanged } from '../../store/services/reply-wrappers.ts'
import { ClientMonitor, clientNode } from './clients.ts'
import { QueueMonitor, type ServerHost } from './queue-monitor.ts'
import { hasIdentity, type JobIdentity } from './queues/job.ts'
import { QueueError, QueueOperation, type WorkerSettings } from './queues/operation.ts'
import { isReadOnly, type OperationName, run } from './queues/operations.ts'
import { Queues } from './queues/queues.ts'
import { runInSlices } from './queues/steps.ts'
import { readEvents, waitForJob } from './queues/waiting.ts'
import { restartJobsOf, withNext, withoutNext } from './queues/working.ts'

/** An operation on a queue. `now` is the caller's time. */
export type QueueRequest = [
  name: OperationName,
  queue: string,
  now: number,
  args: readonly unknown[],
  worker?: WorkerSettings | undefined,
  job?: JobIdentity | undefined,
]

/** A long poll for a job or an event. `timeout` is in milliseconds, and `id` is used to cancel the poll. */
export interface LongPoll {
  readonly id: string
  readonly queue: string
  readonly timeout: number
  /** If set, the poll waits for an event after this event id. Otherwise, it waits for a job. */
  readonly after?: string | undefined
}

/** A client's JSON message: a batch of requests, a long poll, or the id of a poll to cancel. */
export type QueueMessage = readonly [client: string, content: readonly QueueRequest[] | LongPoll | string]

/** The reply to a request: its result, or an error message with BullMQ's error code. */
export type QueueReply =
  | readonly [result: unknown]
  | readonly [result: null, message: string, code: number | 'ERR_LIMIT']

/** The interval between sweeps for expired data. */
const SWEEP_INTERVAL_MS = 5_000

/** The replies to one message must stay below the limit of a service's reply, which would roll the call back. */
const MAX_REPLY_BYTES = 96 * 1024 * 1024
/** Replies up to this length are not counted. A message has at most 1,000 of them. */
const SMALL_REPLY_CHARS = 8 * 1024
const TOO_LARGE: QueueReply = [null, 'the replies exceed 96 MiB: fetch fewer large jobs at a time', 'ERR_LIMIT']

/** The operations that are rejected while the store is full. Everything that drains the queues keeps working. */
const GROWING_OPERATIONS: ReadonlySet<OperationName> = new Set([
  'addFlow',
  'addJob',
  'addJobs',
  'addJobScheduler',
  'addLog',
])

/** Returns the part of a reply that is stored for replay. Read-only requests store nothing, since they can be rerun. */
function toReplayRecord(name: OperationName, reply: QueueReply): QueueReply | 0 {
  if (isReadOnly(name)) return 0
  return reply.length > 1 ? reply : [withoutNext(name, reply[0])]
}

/** A large reply that does not fit becomes an error, so that the other requests of the message succeed. */
function stringifyReplies(replies: readonly QueueReply[]): string {
  let total = 0
  const parts = replies.map((reply) => {
    const json = JSON.stringify(reply)
    if (json.length <= SMALL_REPLY_CHARS) return json

    const bytes = Buffer.byteLength(json)
    if (total + bytes > MAX_REPLY_BYTES) return JSON.stringify(TOO_LARGE)
    total += bytes
    return json
  })
  return `[${parts.join()}]`
}

/**
 * The cluster-wide singleton that serves all queues. It holds their state in memory, and commits every change to the
 * store before it replies.
 */
export class QueueServer implements ServiceInstance {
  /** Draining a queue adds keys too, so the server decides which requests to reject while the store is full. */
  readonly limitsGrowth = true
  /** Idle workers wait for jobs in a call. */
  readonly longPolls = true
  readonly #host: ServerHost
  readonly #node: TsunagiNode
  readonly #state: ServiceState
  readonly #context: ServiceContext
  readonly #queues: Queues
  readonly #clients: ClientMonitor
  readonly #monitor: QueueMonitor
  readonly #waits = new Map<string, () => void>()
  readonly #removeListeners: () => void

  private constructor(host: ServerHost, state: ServiceState, queues: Queues, context: ServiceContext) {
    const { node } = host
    this.#host = host
    this.#node = node
    this.#state = state
    this.#context = context
    this.#queues = queues
    this.#monitor = new QueueMonitor(host, queues)
    this.#clients = new ClientMonitor(
      node,
      () => this.#clientsWithJobs(),
      (client) => this.#handleClientExit(client),
      context.signal,
    )
    const onNodeDown = (name: string): void => this.#handleNodeDown(name)
    node.on('nodedown', onNodeDown)
    const eventBytes = (): number => queues.eventBytes
    serviceHeapBytes.add(eventBytes)
    this.#removeListeners = () => {
      node.off('nodedown', onNodeDown)
      serviceHeapBytes.delete(eventBytes)
    }
  }

  /** Restores the queues that the previous server stored, and serves them until `signal` aborts. */
  static async start(host: ServerHost, state: ServiceState, context: ServiceContext): Promise<QueueServer> {
    const { signal } = context
    const { clock, logger } = host.node
    const start = Date.now() - clock.now()
    // Use the monotonic clock, because the wall clock can be changed at any time.
    const queues = new Queues(() => Math.floor(start + clock.now()))

    await runInSlices(queues.restore(state.entries<string>()), signal)
    const [anyQueue] = queues.all
    if (host.store.engine === 'mesh' && host.store.directory === undefined && anyQueue === undefined) {
      logger.warn(
        {},
        'jobs are kept only in memory, and are lost when the last replica exits: set `directory` or TSUNAGI_STORE to persist them',
      )
    }

    const server = new QueueServer(host, state, queues, context)
    server.#maintain(signal).catch((err) => {
      if (!signal.aborted) logger.error({ err }, `the queues stopped removing expired data: ${errorMessage(err)}`)
    })
    return server
  }

  close(): void {
    this.#removeListeners()
    this.#monitor.close()
    for (const cancel of this.#waits.values()) cancel()
  }

  handleCall(request: Term): unknown {
    const [client, content] = JSON.parse(request as string) as QueueMessage
    this.#clients.recordRequest(client)
    if (typeof content === 'string') {
      const end = this.#waits.get(content)
      if (end === undefined) this.#wakeAll()
      else end()
      return ''
    }

    if ('id' in content) return this.#wait(client, content)

    const { full } = this.#host.store.status
    const replies = content.map(
      (it): QueueReply => (full !== undefined && this.#grows(it) ? [null, full, 'ERR_LIMIT'] : this.#run(client, it)),
    )

    this.#persist()
    const records = content.map(([name], i) => toReplayRecord(name, replies[i] as QueueReply))
    return withReplayToken(stringifyReplies(replies), JSON.stringify(records))
  }

  /** Replays the replies to a retried message that this server or a previous one has already executed. */
  recall(token: Term, request: Term): string {
    const [client, content] = JSON.parse(request as string) as readonly [string, readonly QueueRequest[]]
    const records = JSON.parse(token as string) as (QueueReply | 0)[]
    const replies = content.map((it, i): QueueReply => {
      const reply = records[i] as QueueReply | 0
      if (reply === 0) return this.#run(client, it)
      if (reply.length > 1) return reply
      const [name, queue, now, args] = it
      const op = new QueueOperation(this.#queues, this.#queues.get(queue), { now, client })
      return [withNext(op, name, reply[0], args)]
    })
    return stringifyReplies(replies)
  }

  /** Applications upsert their schedulers on every start, so only new schedulers are rejected. */
  #grows([name, queue, , [id]]: QueueRequest): boolean {
    if (name === 'addJobScheduler' && this.#queues.get(queue).schedulers.has(`${id}`)) return false
    return GROWING_OPERATIONS.has(name)
  }

  #run(client: string, [name, queue, now, args, worker, identity]: QueueRequest): QueueReply {
    // JSON turned `undefined` arguments into `null`, so restore them.
    const given = args.map((arg) => arg ?? undefined)
    try {
      const job = identity && this.#queues.get(queue).jobs.get(identity[0])
      // If another job has the id, empty queues give each operation's usual answer for a missing job.
      const queues = job && !hasIdentity(job, identity) ? new Queues(this.#queues.now) : this.#queues
      return [run(queues, queue, name, given, { now, client, worker })]
    } catch (error) {
      // Fail only this request, not the rest of the batch.
      if (error instanceof QueueError) return [null, error.message, error.code]
      this.#node.logger.error({ err: error, queue }, `${name} failed on the queue ${queue}: ${errorMessage(error)}`)
      return [null, errorMessage(error), -1]
    }
  }

  /**
   * Starts a long poll. A woken worker still has to request its job, so its reply need not wait for a commit. Events,
   * in contrast, must be committed before a reader sees them.
   */
  #wait(client: string, { after, id, queue, timeout }: LongPoll): Promise<unknown> {
    const { clock } = this.#node
    const op = new QueueOperation(this.#queues, this.#queues.get(queue), { now: 0, client })

    return new Promise((resolve) => {
      let stop = (_isCanceled: boolean): void => {}
      const end = (result?: unknown, isCanceled = false): void => {
        timer.cancel()
        this.#waits.delete(id)
        stop(isCanceled)
        resolve(unchanged(JSON.stringify(result ?? null), { early: after === undefined }))
      }
      const timer = clock.after(timeout, () => end())
      this.#waits.set(id, () => end(undefined, true))
      stop = after === undefined ? waitForJob(op, end) : readEvents(op, after, end)
    })
  }

  #persist(): void {
    const queues = this.#queues
    queues.saveEvents()
    if (queues.changes.size === 0) return

    try {
      for (const [key, text] of queues.changes.take()) this.#state.set(key, text)
    } catch (error) {
      // The write is rolled back, but the in-memory queues are not. Restart, so that a new instance reloads them.
      this.#context.restart(error as Error)
      throw error
    }
  }

  /** Runs the periodic work until `signal` aborts. */
  async #maintain(signal: AbortSignal): Promise<never> {
    for (;;) {
      this.#warnAboutLostEvents()
      this.#monitor.check()
      await pause(SWEEP_INTERVAL_MS, this.#node.clock, signal)
      await runInSlices(this.#queues.sweep(), signal, () => this.#persist())
    }
  }

  #warnAboutLostEvents(): void {
    for (const queue of this.#queues.withLostEvents) {
      const advice = 'Return smaller results, or raise --max-old-space-size'
      this.#node.logger.warn(
        { queue },
        `a QueueEvents of ${queue} has stopped or fallen behind, and its unread events were dropped to save memory. ${advice}`,
      )
    }
    this.#queues.withLostEvents.clear()
  }

  // --- Client failures ---

  #clientsWithJobs(): Set<string> {
    const found = new Set<string>()
    for (const { lists } of this.#queues.all)
      for (const { client } of lists.active) if (client !== undefined) found.add(client)
    return found
  }

  /**
   * Retries the jobs of a process that has exited. One of them may have crashed it, so a job that could now reach the
   * last copy of a store waits for its lock instead. That gives a replacement process time to copy the data.
   */
  #handleClientExit(client: string): void {
    const { logger } = this.#node
    const node = clientNode(client)
    const isLastCopy = this.#hasLastCopy(node)

    for (const queue of this.#queues.all) {
      if (!queue.lists.active.slice().some((job) => job.client === client)) continue

      const fields = { client, queue: queue.key }
      if (isLastCopy && this.#host.names.workerNodes(queue.key).includes(this.#node.name)) {
        const reason = 'a job may have crashed it, and this process has the last copy of a store'
        logger.warn(
          fields,
          `${node} has exited, and its jobs in ${queue.key} wait for their locks to expire: ${reason}`,
        )
      } else {
        logger.info(fields, `${node} has exited, so its jobs in ${queue.key} are retried`)
        restartJobsOf(new QueueOperation(this.#queues, queue, { now: Date.now(), client }), client)
      }
    }
    this.#persist()
  }

  /** Whether one of this process's stores has no other replica. A restarted `deadNode` has no data yet. */
  #hasLastCopy(deadNode: string): boolean {
    const peers = new Set(this.#node.nodes())
    peers.delete(deadNode)
    return this.#node
      .stores()
      .some(({ engine, status }) => engine === 'mesh' && !status.nodes.some((name) => peers.has(name)))
  }

  /** Completes the long polls of a disconnected node, which polls again when it reconnects. */
  #handleNodeDown(node: string): void {
    for (const { readers, workers } of this.#queues.all) {
      for (const { client, end } of [...readers, ...workers]) if (clientNode(client) === node) end(undefined)
    }
    this.#wakeAll()
    this.#clients.handleNodeDown(node)
  }

  /** Wakes idle workers, because a worker that was woken for a job may have left without taking it. */
  #wakeAll(): void {
    for (const queue of this.#queues.all) new QueueOperation(this.#queues, queue, { now: 0, client: '' }).wakeAll()
  }
}
