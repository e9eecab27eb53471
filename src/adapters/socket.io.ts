import type { Namespace } from 'socket.io'
import type {
  BroadcastOptions,
  ClusterAdapterOptions,
  ClusterMessage,
  ClusterResponse,
  Session,
} from 'socket.io-adapter'
import { bindContext } from '../base/async-context.ts'
import { errorMessage } from '../base/errors.ts'
import { stderrLogger } from '../base/logger.ts'
import { checkNode, withNode } from '../base/node-argument.ts'
import { duration, plainObject, rejectUnknownOptions } from '../base/options.ts'
import { queueMicrotask, yieldToEventLoop } from '../base/timers.ts'
import { jsonTerm, type Term } from '../erlang/term/index.ts'
import type { TsunagiNode } from '../index.ts'
import type { Delivery, EngineFactory, PubSub, Subscription } from '../pubsub/index.ts'
import { ClientRecovery, type RestoredSession } from './socket-io/client-recovery.ts'
import {
  type AdapterMessage,
  ClusterAdapterWithHeartbeat,
  expandMessage,
  fromTerm,
  MessageType,
  type SavedSession,
  SESSION,
  stripUnserializable,
  toTerm,
} from './socket-io/messages.ts'

/** Options of {@link createAdapter}. */
export interface TsunagiAdapterOptions extends ClusterAdapterOptions {
  /**
   * The name of the pub/sub that connects the servers. Two applications in one cluster need different names. Default
   * `'socket.io'`.
   */
  readonly name?: string
  /** The engine of that pub/sub, such as `nats()`. Default `mesh()`: the links between the nodes. */
  readonly engine?: EngineFactory
}

/** Term options that make payloads behave like JSON, with arbitrary string keys, regardless of the node's options. */
const TERM_OPTIONS = { keys: 'strings', maps: 'object', binaries: 'auto', floats: 'number' } as const

/** A batch is flushed as soon as its JSON exceeds this many characters. */
const MAX_BATCH_CHARS = 16_384

/** How long a starting server buffers its messages while it discovers the other servers. */
const DISCOVERY_TIMEOUT_MS = 2_000

/**
 * Connects the Socket.IO servers of all nodes of a cluster, so that rooms, broadcasts and `fetchSockets` span them.
 *
 * @param node returned by `startNode`, with or without `await`. While the node is starting, local clients receive
 * events immediately, and messages to other servers are buffered
 * @throws OptionError
 * @example
 * io.adapter(createAdapter(node))
 */
export function createAdapter(
  node: TsunagiNode | Promise<TsunagiNode>,
  options: TsunagiAdapterOptions = {},
): (namespace: Namespace) => TsunagiAdapter {
  checkArguments(node, options)
  // Socket.IO calls it with `new`, which an arrow function does not allow.
  return function adapter(namespace) {
    return new TsunagiAdapter(namespace, node, options)
  }
}

function checkArguments(node: unknown, options: TsunagiAdapterOptions): void {
  checkNode(node)
  plainObject(options, 'options', 'an object of options')
  rejectUnknownOptions(options, ['name', 'engine', 'heartbeatInterval', 'heartbeatTimeout'])
}

/** The server-side event that requests a session from the other servers. */
const RESTORE = 'tsunagi:restore'

/** The timers of Socket.IO's adapter. */
interface Timers {
  readonly heartbeatTimer?: NodeJS.Timeout
  readonly cleanupTimer?: NodeJS.Timeout
}

/** The arguments of a broadcast, a join, a leave or a disconnect. */
interface Operation {
  readonly packet?: { readonly data: unknown[] }
  readonly rooms?: readonly string[]
  readonly close?: boolean
}

/** The node, pub/sub and subscriptions through which an adapter reaches its peers. */
interface AdapterConnection {
  readonly node: TsunagiNode
  readonly pubsub: PubSub
  readonly messages: Subscription
  readonly responses: Subscription
}

/** The adapter of one namespace of a Socket.IO server. Usually created by {@link createAdapter}. */
export class TsunagiAdapter extends ClusterAdapterWithHeartbeat {
  /** Undefined until the node has started. */
  #connection: AdapterConnection | undefined
  /** Messages buffered until the node has started. Undefined if the node failed to start. */
  #unsent: Term[] | undefined = []
  /** The node of each other server, by the server's ID. */
  readonly #servers = new Map<string, string>()
  readonly #recovery: ClientRecovery | undefined
  /** The current batch of JSON messages. One broadcast per batch is much cheaper than one per message. */
  #batch = ''
  /** Resolves once broadcasts reach all nodes, and is then reset to undefined. */
  #connecting: Promise<void> | undefined
  /** Whether to buffer messages until `#connecting` resolves. The mesh engine buffers early messages itself. */
  readonly #buffersUntilConnected: boolean
  /** Resolves when the servers of all nodes are known. Rejects if the node did not start. */
  readonly #peersDiscovered: Promise<void>
  #isInitialized = false
  /** The serialization error for the event that is currently being emitted. */
  #encodeFailure: { readonly error: unknown } | undefined
  /** Errors that were already logged, so that each is logged only once. */
  readonly #logged = new Set<string>()

  /** @throws OptionError */
  constructor(namespace: Namespace, node: TsunagiNode | Promise<TsunagiNode>, options: TsunagiAdapterOptions = {}) {
    checkArguments(node, options)
    const { name = 'socket.io', engine, heartbeatInterval = 5_000, heartbeatTimeout = 10_000 } = options
    super(namespace, {
      heartbeatInterval: duration(heartbeatInterval, 'heartbeatInterval'),
      heartbeatTimeout: duration(heartbeatTimeout, 'heartbeatTimeout'),
    })

    const { connectionStateRecovery } = this.nsp.server.opts
    if (connectionStateRecovery) {
      this.#recovery = new ClientRecovery(this.uid, connectionStateRecovery)
      this.nsp.on(RESTORE, this.#handleRestore)
    }

    const opened = withNode(node, (node) =>
      this.#open(node, node.pubsub(name, { ...TERM_OPTIONS, ...(engine !== undefined && { engine }) })),
    )
    const connecting = this.#connect(opened)
    this.#connecting = connecting
    this.#buffersUntilConnected = engine !== undefined

    // Nodes reply in order, so their heartbeats to a new server arrive before their reply to `count`.
    this.#peersDiscovered = opened.then(({ pubsub }) =>
      connecting.then(() => pubsub.count(namespace.name, { timeout: DISCOVERY_TIMEOUT_MS })).then(noop, noop),
    )
    this.#peersDiscovered.catch(noop)
    // Socket.IO versions before 4.8.2 do not call `init`.
    queueMicrotask(() => this.init())
  }

  /** Announces this server to its peers. */
  override init(): void {
    if (this.#isInitialized) return
    this.#isInitialized = true
    super.init()
    // Like the node, the adapter does not keep the process alive: the HTTP server does.
    const { heartbeatTimer, cleanupTimer } = this as unknown as Timers
    heartbeatTimer?.unref()
    cleanupTimer?.unref()
  }

  /** @throws the same error as a standalone Socket.IO server if the event cannot be serialized as JSON */
  override broadcast(packet: unknown, opts: BroadcastOptions): Promise<void> {
    this.#encodeFailure = undefined
    const done = super.broadcast(packet, this.#sendToOthers(MessageType.BROADCAST, opts, { packet } as Operation))
    const failure = this.#encodeFailure as { readonly error: unknown } | undefined
    // Socket.IO ignores the promise.
    if (failure === undefined) return done.catch((error) => this.#logFailure(error))

    done.catch(noop)
    // A custom parser may support non-JSON values, so local clients still get the event.
    if (this.nsp.server.opts.parser !== undefined) return done
    throw failure.error
  }

  override addSockets(opts: BroadcastOptions, rooms: string[]): Promise<void> {
    return super.addSockets(this.#sendToOthers(MessageType.SOCKETS_JOIN, opts, { rooms }), rooms)
  }

  override delSockets(opts: BroadcastOptions, rooms: string[]): Promise<void> {
    return super.delSockets(this.#sendToOthers(MessageType.SOCKETS_LEAVE, opts, { rooms }), rooms)
  }

  override disconnectSockets(opts: BroadcastOptions, close: boolean): Promise<void> {
    return super.disconnectSockets(this.#sendToOthers(MessageType.DISCONNECT_SOCKETS, opts, { close }), close)
  }

  /**
   * Sends an operation to the other servers, and returns options that restrict it to this server.
   *
   * The base class awaits the publication before it applies an operation locally, but applies a local one
   * synchronously. Without this detour, `io.to(room).emit(…); socket.leave(room)` would skip the socket, and local
   * clients would receive a payload that was modified after `emit`.
   */
  #sendToOthers(type: ClusterMessage['type'], opts: BroadcastOptions, operation: Operation): BroadcastOptions {
    const { rooms, except = [], flags } = opts
    if (flags?.local || this.#isBuffering) return opts

    const data = { ...operation, opts: { rooms: [...rooms], except: [...except], flags } }
    try {
      const offset = this.#publish({ type, uid: this.uid, nsp: this.nsp.name, data } as AdapterMessage)
      // Clients read the recovery offset from the event's last argument.
      if (offset !== undefined) operation.packet?.data.push(offset)
    } catch (error) {
      this.#logFailure(error)
    }
    return { ...opts, flags: { ...flags, local: true } }
  }

  /** The number of servers with this namespace. The first call waits until the servers of all nodes are known. */
  override async serverCount(): Promise<number> {
    await this.#peersDiscovered
    return await super.serverCount()
  }

  override async serverSideEmit(packet: unknown[]): Promise<void> {
    const answer = packet.at(-1)
    if (typeof answer !== 'function') return await super.serverSideEmit(packet)

    try {
      await this.#peersDiscovered
    } catch (error) {
      // Socket.IO ignores the promise.
      return (answer as (error: unknown, answers: unknown[]) => void)(error, [])
    }
    await super.serverSideEmit(packet.with(-1, bindContext(answer as () => void)))
  }

  /** Broadcasts a packet, and reports the acknowledgements in the caller's async context. */
  override broadcastWithAck(
    packet: unknown,
    opts: BroadcastOptions,
    onClientCount: (count: number) => void,
    ack: (...args: unknown[]) => void,
  ): void {
    super.broadcastWithAck(packet, opts, bindContext(onClientCount), bindContext(ack))
  }

  /** Flushes pending messages and unsubscribes from the pub/sub. */
  override async close(): Promise<void> {
    if (this.#connecting !== undefined) await this.#connecting
    super.close()
    this.#flush()
    this.nsp.off(RESTORE, this.#handleRestore)

    if (this.#connection === undefined) return
    const { pubsub, messages, responses } = this.#connection
    messages.close()
    responses.close()
    pubsub.off('nodeup', this.#announce).off('nodedown', this.#nodeDown).off('leaving', this.#flush)
  }

  /** Replicates the session, so that the client can resume on any server. */
  override persistSession(data: SavedSession): void {
    this.publish({ type: SESSION, data } as never)
  }

  override async restoreSession(pid: string, offset: string): Promise<Session> {
    const restored = this.#recovery?.restore(pid, offset) ?? (await this.#restoreFromPeers(pid, offset))
    // Null makes Socket.IO start a new session, although the type does not say so.
    if (restored === undefined) return null as unknown as Session

    const { session, missed } = restored
    // Only the last event carries the new offset, because only then has the client caught up.
    const missedPackets = missed.map((data, i) => [...data, i === missed.length - 1 ? restored.offset : offset])
    return { ...session, missedPackets }
  }

  /**
   * Asks the other servers for a session. This is needed if this server started after the client disconnected, or after
   * an event that the client missed.
   */
  async #restoreFromPeers(pid: string, offset: string): Promise<RestoredSession | undefined> {
    const answers = await new Promise<(RestoredSession | null)[]>((resolve) => {
      void this.serverSideEmit([
        RESTORE,
        pid,
        offset,
        (_error: unknown, answers: (RestoredSession | null)[]) => resolve(answers),
      ])
    })

    const known = answers.find((answer) => answer !== null)
    if (known === undefined) return undefined
    // Add the events that were emitted after the other server replied.
    const since = this.#recovery?.restore(pid, known.offset, known.session)
    return since === undefined ? undefined : { ...since, missed: [...known.missed, ...since.missed] }
  }

  readonly #handleRestore = (pid: string, offset: string, answer: (restored: RestoredSession | null) => void): void => {
    answer(this.#recovery?.restore(pid, offset) ?? null)
  }

  protected override async doPublish(message: ClusterMessage): Promise<string> {
    try {
      if (!this.#isBuffering || message.type === MessageType.INITIAL_HEARTBEAT) return this.#publish(message) ?? ''
      const copy = this.#copy(message)
      await this.#connecting
      return this.#publish(copy) ?? ''
    } catch (error) {
      this.#logFailure(error)
      throw error
    }
  }

  /** Whether messages are held back, because the engine has not connected yet. */
  get #isBuffering(): boolean {
    return this.#buffersUntilConnected && this.#connecting !== undefined
  }

  /** Copies a message before it is buffered, because the application may modify the payload afterwards. */
  #copy(message: AdapterMessage): AdapterMessage {
    return fromTerm(this.#encode(message))
  }

  /** Returns the offset of an event that clients can recover. */
  #publish(given: AdapterMessage): string | undefined {
    const message = this.#recovery === undefined ? given : this.#copy(given)
    const isClosed = this.#connection?.pubsub.closed === true
    if (isClosed && given.type === MessageType.BROADCAST) this.#logFailure(new Error('the node is closed'))
    const offset = this.#recovery?.record(message)

    const term = this.#encode(message)
    if (typeof term === 'string') this.#addToBatch(term)
    else {
      this.#flush()
      this.#send(term)
    }
    return offset
  }

  /** Adds a message to the current batch, which is flushed in a microtask. */
  #addToBatch(json: string): void {
    if (this.#batch === '') {
      this.#batch = json
      queueMicrotask(this.#flush)
    } else this.#batch += `,${json}`
    if (this.#batch.length > MAX_BATCH_CHARS) this.#flush()
  }

  readonly #flush = (): void => {
    const messages = this.#batch
    this.#batch = ''
    if (messages === '') return
    try {
      this.#send(`[${messages}]`)
    } catch (error) {
      this.#logFailure(error)
    }
  }

  #send(term: Term): void {
    if (this.#connection === undefined) return void this.#unsent?.push(term)
    const { pubsub, messages } = this.#connection
    if (!pubsub.closed) pubsub.broadcastFrom(messages, this.nsp.name, term)
  }

  protected override async doPublishResponse(uid: string, response: ClusterResponse): Promise<void> {
    const node = this.#servers.get(uid)
    this.#flush()
    try {
      if (node !== undefined) this.#connection?.pubsub.directBroadcast(node, uid, this.#encode(response))
    } catch (error) {
      this.#logFailure(error)
    }
  }

  #open(node: TsunagiNode, pubsub: PubSub): AdapterConnection {
    const messages = pubsub.subscribe(this.nsp.name, { onMessage: this.#receive })
    const responses = pubsub.subscribe(this.uid, { onMessage: (response) => this.onResponse(fromTerm(response)) })
    // Each namespace adds listeners, so there is no sensible limit.
    pubsub.setMaxListeners(0).on('nodeup', this.#announce).on('nodedown', this.#nodeDown).on('leaving', this.#flush)
    this.#connection = { node, pubsub, messages, responses }
    for (const term of this.#unsent?.splice(0) ?? []) this.#send(term)
    return this.#connection
  }

  async #connect(opened: Promise<AdapterConnection>): Promise<void> {
    const limit = { timeout: DISCOVERY_TIMEOUT_MS }
    try {
      const { node, pubsub } = await opened
      await node.discovered(limit).catch(noop)
      await pubsub.ready({ nodes: 0, ...limit }).catch(noop)
    } catch {
      // The node failed to start, and `onNode` has logged the error. This server runs standalone.
      this.#unsent = undefined
    }

    // Yield first, so that buffered messages are sent before newer ones.
    void yieldToEventLoop().then(() => {
      this.#connecting = undefined
    })
  }

  readonly #receive = (term: Term, { node = '' }: Delivery): void => {
    if (typeof term !== 'string' || !term.startsWith('[')) return this.#handleMessage(fromTerm(term), node)
    for (const message of JSON.parse(term)) this.#handleMessage(expandMessage<AdapterMessage>(message), node)
  }

  #handleMessage(message: AdapterMessage, node: string): void {
    const offset = this.#recovery?.record(message)
    this.#servers.set(message.uid, node)
    switch (message.type) {
      case SESSION:
        return
      case MessageType.INITIAL_HEARTBEAT:
        // Reply only to the sender's node. Socket.IO would reply to all servers.
        this.#announce(node)
        return this.onMessage({ ...message, type: MessageType.HEARTBEAT })
      case MessageType.ADAPTER_CLOSE:
        this.#servers.delete(message.uid)
        return this.onMessage(message)
      default:
        return this.onMessage(message, offset)
    }
  }

  /** Announces this server to the servers on a node. */
  readonly #announce = (node: string): void => {
    const heartbeat: AdapterMessage = { type: MessageType.HEARTBEAT, uid: this.uid, nsp: this.nsp.name }
    this.#recovery?.record(heartbeat)
    this.#flush()
    this.#connection?.pubsub.directBroadcast(node, this.nsp.name, this.#encode(heartbeat))
  }

  readonly #nodeDown = (name: string): void => {
    for (const [uid, node] of this.#servers) {
      if (node === name) this.#handleMessage({ type: MessageType.ADAPTER_CLOSE, uid, nsp: this.nsp.name }, node)
    }
  }

  #encode(message: AdapterMessage | ClusterResponse): Term {
    try {
      return toTerm(message)
    } catch (error) {
      if (message.type !== MessageType.BROADCAST) {
        return jsonTerm(
          stripUnserializable(message, (reason) => this.#logFailure(reason, 'was sent with a value omitted')),
        )
      }
      this.#encodeFailure = { error }
      throw error
    }
  }

  /** Logs an error that Socket.IO only reports with `DEBUG=socket.io-adapter`. */
  #logFailure(err: unknown, what = 'cannot be sent'): void {
    const namespace = this.nsp.name
    const text = `socket.io: a message of ${namespace} ${what}: ${errorMessage(err)}`
    if (this.#logged.has(text) || this.#logged.size === 1000) return
    this.#logged.add(text)
    const logger = this.#connection?.node.logger ?? stderrLogger
    logger.error({ err, namespace }, text)
  }
}

function noop(): void {}
