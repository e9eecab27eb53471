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
import { getOrAdd } from '../base/maps.ts'
import { checkNode } from '../base/node-argument.ts'
import { duration, plainObject, rejectUnknownOptions } from '../base/options.ts'
import { queueMicrotask } from '../base/timers.ts'
import { jsonTerm, type Term } from '../erlang/term/index.ts'
import type { TsunagiNode } from '../index.ts'
import type { EngineFactory } from '../pubsub/index.ts'
import { ClientRecovery } from './socket-io/client-recovery.ts'
import {
  type AdapterMessage,
  type BroadcastMessage,
  ClusterAdapterWithHeartbeat,
  checkDepth,
  EVENT,
  type EventPacket,
  fromTerm,
  HANDOVER,
  hasInstance,
  isOperation,
  isVolatile,
  MessageType,
  RESTORE,
  SESSION,
  type SocketOperation,
  stripUnserializable,
  toTerm,
} from './socket-io/messages.ts'
import type { SavedSession } from './socket-io/missed-events.ts'
import { NamespaceChannel } from './socket-io/namespace-channel.ts'
import { type ClaimReply, PeerServers } from './socket-io/peer-servers.ts'
import { RecoveryBudget } from './socket-io/recovery-log.ts'
import { isServer, onBecomingServer } from './socket-io/server-role.ts'
import type { ServerSocket } from './socket-io/socket-histories.ts'
import { senderName } from './socket-io/vector-clock.ts'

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

/** The private members of Socket.IO's adapter that this one needs. */
interface BaseAdapter {
  readonly heartbeatTimer?: NodeJS.Timeout
  readonly cleanupTimer?: NodeJS.Timeout
  /** The servers whose replies a request waits for. */
  readonly nodesMap: Map<string, number>
  apply(opts: BroadcastOptions, visit: (socket: ServerSocket) => void): void
}

/** These messages describe their sender. */
const HEARTBEAT_TYPES: readonly unknown[] = [
  MessageType.INITIAL_HEARTBEAT,
  MessageType.HEARTBEAT,
  MessageType.ADAPTER_CLOSE,
]

const budgets = new WeakMap<Namespace['server'], RecoveryBudget>()

/** The adapter of one namespace of a Socket.IO server. Usually created by {@link createAdapter}. */
export class TsunagiAdapter extends ClusterAdapterWithHeartbeat {
  readonly #base = this as unknown as BaseAdapter
  readonly #channel: NamespaceChannel
  readonly #peers = new PeerServers(
    (uid) => this.#base.nodesMap.has(uid),
    (requestId, ...args) => this.#publish(MessageType.SERVER_SIDE_EMIT, { requestId, packet: [RESTORE, ...args] }),
  )
  /** `maxDisconnectionDuration`, or 0 without recovery. */
  readonly #retentionMs: number
  #recovery: ClientRecovery | undefined
  /** Defined while this server is only an emitter. */
  #stopWatchingRole: (() => void) | undefined
  /** Operations are numbered even without recovery, because other servers may use it. */
  #lastNumber = 0
  #isInitialized = false
  /** A server that has closed, or whose node is leaving, receives no requests. It can still emit. */
  #isRetired = false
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

    this.#channel = new NamespaceChannel(node, {
      name,
      engine,
      namespace: namespace.name,
      uid: this.uid,
      onMessage: (message, from) => this.#handleMessage(message, from),
      onResponse: (term) => this.#handleResponse(fromTerm(term)),
      onSendError: (error) => this.#logFailure(error),
      events: {
        nodeup: (peer) => this.#announce(peer),
        nodedown: (peer) => this.#nodeDown(peer),
        leaving: () => this.#retire(),
        'engine-up': () => this.#recovery?.setOnline(true),
        'engine-down': () => this.#recovery?.setOnline(false),
      },
    })

    const { connectionStateRecovery } = this.nsp.server.opts
    this.#retentionMs = connectionStateRecovery ? (connectionStateRecovery.maxDisconnectionDuration ?? 120_000) : 0
    if (connectionStateRecovery) this.#recovery = this.#startRecovery()
    if (!isServer(namespace)) this.#stopWatchingRole = onBecomingServer(namespace, () => this.#becomeServer())
    // Socket.IO versions before 4.8.2 do not call `init`.
    queueMicrotask(() => this.init())
  }

  /** Announces this server to its peers. */
  override init(): void {
    if (this.#isInitialized) return
    this.#isInitialized = true
    super.init()
    // Like the node, the adapter does not keep the process alive: the HTTP server does.
    this.#base.heartbeatTimer?.unref()
    this.#base.cleanupTimer?.unref()
  }

  /** Adds a socket to rooms. Socket.IO also calls it when a socket connects, with the socket's own room. */
  override addAll(id: string, rooms: Set<string>): Promise<void> | void {
    this.#becomeServer()
    const socket = this.#recovery?.histories.has(id) === false ? this.nsp.sockets.get(id) : undefined
    if (socket !== undefined) this.#recovery?.connected(socket)
    return super.addAll(id, rooms)
  }

  /** Removes a socket that has disconnected, or that the middleware has rejected. */
  override delAll(id: string): void {
    this.#recovery?.removed(id)
    super.delAll(id)
  }

  /** @throws the same error as a standalone Socket.IO server if the event cannot be serialized as JSON */
  override broadcast(packet: unknown, opts: BroadcastOptions): Promise<void> {
    const event = packet as EventPacket
    const offset = this.#share(this.#operation(MessageType.BROADCAST, opts, { packet }))
    // Clients read the offset from the last argument. The children of a dynamic namespace share the original packet.
    const sent = offset === undefined ? event : { ...event, data: [...event.data, offset] }
    // Socket.IO ignores the promise.
    return super.broadcast(sent, locally(opts)).catch((error) => this.#logFailure(error))
  }

  override addSockets(opts: BroadcastOptions, rooms: string[]): Promise<void> {
    this.#share(this.#operation(MessageType.SOCKETS_JOIN, opts, { rooms }))
    return super.addSockets(locally(opts), rooms)
  }

  override delSockets(opts: BroadcastOptions, rooms: string[]): Promise<void> {
    this.#share(this.#operation(MessageType.SOCKETS_LEAVE, opts, { rooms }))
    return super.delSockets(locally(opts), rooms)
  }

  override disconnectSockets(opts: BroadcastOptions, close: boolean): Promise<void> {
    this.#share(this.#operation(MessageType.DISCONNECT_SOCKETS, opts, { close }))
    return super.disconnectSockets(locally(opts), close)
  }

  /** The number of servers with this namespace. The first call waits until the servers of all nodes are known. */
  override async serverCount(): Promise<number> {
    await this.#channel.discovered
    return await super.serverCount()
  }

  override async serverSideEmit(packet: unknown[]): Promise<void> {
    const answer = packet.at(-1)
    if (typeof answer !== 'function') return await super.serverSideEmit(packet)

    try {
      await this.#channel.discovered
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
    // The base class passes all other broadcasts to `doPublish`.
    if (opts.flags?.local) this.#share(this.#operation(MessageType.BROADCAST, opts, { packet, requestId: '' }))
    super.broadcastWithAck(packet, opts, bindContext(onClientCount), bindContext(ack))
  }

  /** Hands saved sessions over to another server, flushes pending messages and unsubscribes from the pub/sub. */
  override async close(): Promise<void> {
    if (this.#channel.connecting !== undefined) await this.#channel.connecting
    this.#retire()
    super.close()
    this.#channel.close()
    this.#stopWatchingRole?.()
    this.#recovery?.log.close()
    this.#recovery = undefined
  }

  /** Saves a copy of the session, with which the client can resume once, on any server. */
  override persistSession(data: SavedSession): void {
    try {
      const copy = fromTerm<{ data: SavedSession }>(this.#encode(this.#message(SESSION, data))).data
      checkDepth(copy.data)
      this.#recovery?.save(copy)
      if (hasInstance(data.data))
        this.#logOnce(
          'warn',
          'socket.data is recovered as JSON, so its Dates, Maps, Sets and other instances will change',
        )
    } catch (err) {
      // The data often comes from a client, and Socket.IO does not catch errors here.
      this.#logOnce('error', `a session of ${this.nsp.name} cannot be saved: ${errorMessage(err)}`, { err })
    }
  }

  override async restoreSession(pid: string, offset: string): Promise<Session> {
    await this.#channel.discovered.catch(() => {})
    const session = await this.#recovery?.restore(pid, offset)
    try {
      // If Socket.IO's parser rejected one of these events later, the error would crash the process.
      for (const data of session?.missedPackets ?? [])
        this.nsp.server.encoder.encode({ type: EVENT, nsp: this.nsp.name, data })
    } catch (error) {
      this.#recovery?.removed(session?.sid ?? '')
      throw error
    }
    // Null makes Socket.IO start a new session, although the type does not say so.
    return session ?? (null as unknown as Session)
  }

  protected override async doPublish(message: ClusterMessage): Promise<string> {
    // The base class postpones its heartbeat after each of these messages.
    this.#recovery?.log.touch(senderName(this.uid))
    if (isOperation(message)) return this.#share(message) ?? ''
    this.#send(message)
    return ''
  }

  protected override async doPublishResponse(uid: string, response: ClusterResponse): Promise<void> {
    const peer = this.#peers.get(uid)
    try {
      if (peer !== undefined) this.#channel.sendTo(peer.node, uid, this.#encode(response))
    } catch (error) {
      this.#logFailure(error)
    }
  }

  #startRecovery(): ClientRecovery {
    const budget = getOrAdd(budgets, this.nsp.server, () => new RecoveryBudget())
    const limit = `${Math.round(budget.maxBytes / 2 ** 20)} MiB`
    const advice = 'Lower maxDisconnectionDuration, or emit large events as volatile'
    const recovery = new ClientRecovery({
      uid: this.uid,
      retentionMs: this.#retentionMs,
      budget,
      peers: this.#peers,
      publish: (type, data) => this.#publish(type, data),
      forEachSocket: ({ rooms, except }, visit) =>
        this.#base.apply({ rooms: new Set(rooms), except: new Set(except) }, visit),
      onFull: () =>
        this.#logOnce('warn', `recovery data exceeds ${limit}, so some clients will not recover. ${advice}`),
    })

    this.on('join-room', (room, id) => recovery.histories.roomChanged(id, room, true))
    this.on('leave-room', (room, id) => recovery.histories.roomChanged(id, room, false))
    const started = (): void => {
      recovery.log.isStarting = false
    }
    this.#channel.discovered.then(started, started)
    return recovery
  }

  #becomeServer(): void {
    if (this.#stopWatchingRole === undefined) return
    this.#stopWatchingRole()
    this.#stopWatchingRole = undefined
    this.#publish(MessageType.HEARTBEAT)
  }

  #retire(): void {
    this.#recovery?.retire()
    this.#isRetired = true
    this.#channel.flush()
  }

  // --- Sending ---

  #message(type: AdapterMessage['type'], data?: unknown): AdapterMessage {
    return { type, uid: this.uid, nsp: this.nsp.name, data, number: undefined, isEmitter: undefined } as AdapterMessage
  }

  #operation(
    type: SocketOperation['type'],
    { rooms, except, flags }: BroadcastOptions,
    data: Record<string, unknown>,
  ): SocketOperation {
    data.opts = { rooms: [...rooms], except: [...(except ?? [])], flags }
    return this.#message(type, data) as SocketOperation
  }

  #describeSender(message: AdapterMessage): AdapterMessage {
    if (this.#stopWatchingRole !== undefined || this.#isRetired) message.isEmitter = true
    if (HEARTBEAT_TYPES.includes(message.type)) {
      message.heard = [this.#recovery?.log.heard, `${senderName(this.uid)}:${this.#lastNumber}`].filter(Boolean).join()
      message.retentionMs = Math.min(this.#retentionMs, Number.MAX_SAFE_INTEGER)
      this.#recovery?.observe(message)
    }
    return message
  }

  #publish(type: AdapterMessage['type'], data?: unknown): void {
    this.#send(this.#message(type, data))
  }

  #send(message: AdapterMessage): void {
    try {
      this.#channel.broadcast(this.#encode(this.#describeSender(message)))
    } catch (error) {
      this.#logFailure(error)
    }
  }

  /** Announces this server to the servers on a node. */
  #announce(node: string): void {
    this.#channel.sendTo(node, this.nsp.name, this.#encode(this.#describeSender(this.#message(MessageType.HEARTBEAT))))
  }

  /** Sends an operation to the other servers unless it is local, and logs it for recovery. Returns an event's offset. */
  #share(message: SocketOperation): string | undefined {
    const isLocal = message.data.opts.flags?.local === true
    if (isLocal && this.#recovery === undefined) return undefined
    if (!isLocal && !isVolatile(message)) message.number = this.#lastNumber + 1

    let term: Term
    try {
      term = this.#encode(this.#describeSender(message))
    } catch (error) {
      if (!isLocal) this.#logFailure(error)
      // A custom parser may support non-JSON values, so local clients still get the event.
      if (this.nsp.server.opts.parser !== undefined) return this.#recovery?.record({ ...message, number: undefined })
      if (isLocal) return undefined
      throw error
    }

    const isBroadcast = message.type === MessageType.BROADCAST
    if (!isLocal) {
      if (isBroadcast && this.#channel.isNodeClosed) this.#logFailure(new Error('the node is closed'))
      this.#channel.broadcast(term)
      this.#lastNumber = message.number ?? this.#lastNumber
    }
    return this.#recovery?.record(
      message,
      isBroadcast ? (fromTerm<BroadcastMessage>(term).data.packet as EventPacket).data : undefined,
    )
  }

  /** @throws if an event cannot be serialized. Other messages are sent without the offending values */
  #encode(message: AdapterMessage | ClusterResponse): Term {
    try {
      return toTerm(message)
    } catch (error) {
      if (message.type === MessageType.BROADCAST) throw error
      return jsonTerm(
        stripUnserializable(message, (reason) => this.#logFailure(reason, 'was sent with a value omitted')),
      )
    }
  }

  // --- Receiving ---

  #handleMessage(message: AdapterMessage, node: string): void {
    if (this.#peers.heardFrom(message, node)) this.#recovery?.histories.startPeriod()
    try {
      if (isOperation(message)) this.#applyOperation(message)
      else this.#handleControl(message, node)
    } finally {
      // The base class counts every sender as a server.
      if (message.isEmitter) this.#base.nodesMap.delete(message.uid)
    }
  }

  #applyOperation(message: SocketOperation): void {
    const offset = this.#recovery?.record(message)
    // The base class appends the offset to all other events.
    if (offset !== undefined && isVolatile(message))
      ((message as BroadcastMessage).data.packet as EventPacket).data.push(offset)
    this.onMessage(message, offset)
  }

  #handleControl(message: AdapterMessage, node: string): void {
    this.#recovery?.observe(message)
    if (message.type === SESSION || message.type === HANDOVER) return

    if (message.type === MessageType.INITIAL_HEARTBEAT) {
      // Reply only to the sender's node. Socket.IO would reply to all servers.
      this.#announce(node)
      this.onMessage({ ...message, type: MessageType.HEARTBEAT })
    } else if (message.type === MessageType.SERVER_SIDE_EMIT && message.data.packet[0] === RESTORE) {
      const [, pid, offset] = message.data.packet
      const reply = this.#recovery?.release(pid, offset) ?? null
      // 0.6.0 takes every reply other than null for a session.
      const data = {
        requestId: message.data.requestId,
        packet: this.#peers.isLegacy(message.uid) && typeof reply !== 'object' ? null : reply,
      }
      this.publishResponse(message.uid, { type: MessageType.SERVER_SIDE_EMIT_RESPONSE, data } as never)
    } else this.onMessage(message)
  }

  #handleResponse(response: ClusterResponse): void {
    // Emitters still reply, because 0.6.0 servers wait for them. A retired server may have clients that acknowledge.
    if (this.#peers.get(response.uid)?.isEmitter && response.type !== MessageType.BROADCAST_ACK) return
    if (response.type === MessageType.SERVER_SIDE_EMIT_RESPONSE) {
      this.#peers.replied(response.uid, response.data.requestId, response.data.packet as ClaimReply)
    }
    this.onResponse(response)
  }

  #nodeDown(node: string): void {
    for (const uid of this.#peers.onNode(node)) {
      this.#handleMessage({ type: MessageType.ADAPTER_CLOSE, uid, nsp: this.nsp.name }, node)
    }
  }

  /** Logs an error that Socket.IO only reports with `DEBUG=socket.io-adapter`. */
  #logFailure(err: unknown, what = 'cannot be sent'): void {
    this.#logOnce('error', `a message of ${this.nsp.name} ${what}: ${errorMessage(err)}`, { err })
  }

  #logOnce(level: 'warn' | 'error', text: string, fields: object = {}): void {
    if (this.#logged.has(text) || this.#logged.size === 1000) return
    this.#logged.add(text)
    this.#channel.logger[level]({ ...fields, namespace: this.nsp.name }, `socket.io: ${text}`)
  }
}

/**
 * Restricts an operation to this server, once it has been sent to the others.
 *
 * The base class awaits the publication before it applies an operation locally, but applies a local one synchronously.
 * Without this detour, `io.to(room).emit(…); socket.leave(room)` would skip the socket, and local clients would receive
 * a payload that was modified after `emit`.
 */
function locally(opts: BroadcastOptions): BroadcastOptions {
  return { ...opts, flags: { ...opts.flags, local: true } }
}
