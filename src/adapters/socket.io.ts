import type { Namespace } from 'socket.io'
import type { BroadcastOptions, ClusterMessage, ClusterResponse, Session } from 'socket.io-adapter'
import { bindContext } from '../base/async-context.ts'
import { checkNode, withNode } from '../base/node-argument.ts'
import { engine as checkEngine, duration, type Resolved, resolveOptions, string } from '../base/options.ts'
import { queueMicrotask } from '../base/timers.ts'
import type { TsunagiNode } from '../index.ts'
import type { EngineFactory } from '../pubsub/index.ts'
import { disconnectAtLeave, recordDisconnect } from './socket-io/leave.ts'
import {
  type AdapterMessage,
  ClusterAdapterWithHeartbeat,
  EVENT,
  type EventPacket,
  isOperation,
  MessageType,
  PARENT_EVENT,
  type SocketOperation,
  STANDBY,
} from './socket-io/messages.ts'
import type { SavedSession } from './socket-io/missed-events.ts'
import { Participant } from './socket-io/participant.ts'
import { isServer, onBecomingServer } from './socket-io/server-role.ts'
import type { ServerSocket } from './socket-io/socket-histories.ts'
import { Standbys } from './socket-io/standbys.ts'
import { senderName } from './socket-io/vector-clock.ts'

/** Options of {@link createAdapter}. */
export interface TsunagiAdapterOptions {
  /** How often the servers send each other a heartbeat, in milliseconds. Default 5,000. */
  readonly heartbeatInterval?: number | undefined
  /** How long a server may be silent before it counts as down, in milliseconds. Default 10,000. */
  readonly heartbeatTimeout?: number | undefined
  /**
   * The name of the pub/sub that connects the servers. Two applications in one cluster need different names. Default
   * `'socket.io'`.
   */
  readonly name?: string | undefined
  /** The engine of that pub/sub, such as `nats()`. Default `mesh()`: the links between the nodes. */
  readonly engine?: EngineFactory | undefined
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

const RULES = {
  name: [string, 'socket.io'],
  engine: [checkEngine<EngineFactory>],
  heartbeatInterval: [duration, 5_000],
  heartbeatTimeout: [duration, 10_000],
} as const

function checkArguments(node: unknown, options: TsunagiAdapterOptions): Resolved<typeof RULES> {
  checkNode(node)
  return resolveOptions(options, 'an object of options', RULES)
}

/** The private members of Socket.IO's adapter that this one needs. */
interface BaseAdapter {
  readonly heartbeatTimer?: NodeJS.Timeout
  readonly cleanupTimer?: NodeJS.Timeout
  /** The servers whose replies a request waits for. */
  readonly nodesMap: Map<string, number>
  apply(opts: BroadcastOptions, visit: (socket: ServerSocket) => void): void
}

const standbys = new WeakMap<Namespace['server'], Standbys>()

/** The adapter of one namespace of a Socket.IO server. Usually created by {@link createAdapter}. */
export class TsunagiAdapter extends ClusterAdapterWithHeartbeat {
  readonly #base = this as unknown as BaseAdapter
  readonly #participant: Participant
  readonly #stopWatchingRole: (() => void) | undefined
  /** The main namespace's adapter acts for the whole server. */
  readonly #stopWatchingNode: Promise<() => void> | undefined
  #isInitialized = false

  /** @throws OptionError */
  constructor(namespace: Namespace, node: TsunagiNode | Promise<TsunagiNode>, options: TsunagiAdapterOptions = {}) {
    const { name, engine, ...heartbeats } = checkArguments(node, options)
    // `PeerServers` decides when a peer has timed out.
    super(namespace, { ...heartbeats, heartbeatTimeout: Number.POSITIVE_INFINITY })

    const setup = { server: namespace.server, node, name, engine, ...heartbeats }
    this.#participant = new Participant(setup, namespace.name, this.uid, {
      onMessage: (message, offset) => this.#handleMessage(message, offset),
      onResponse: (response) => this.onResponse(response),
      onSuccessorsChanged: () => this.#standbys?.successorsChanged(this.#participant),
      forEachSocket: ({ rooms, except }, visit) =>
        this.#base.apply({ rooms: new Set(rooms), except: new Set(except) }, visit),
    })

    const { recovery } = this.#participant
    if (recovery !== undefined) {
      this.on('join-room', (room, id) => recovery.histories.roomChanged(id, room, true))
      this.on('leave-room', (room, id) => recovery.histories.roomChanged(id, room, false))
      if (namespace.name === '/') standbys.set(namespace.server, new Standbys(setup, this.#participant))
    }
    if (namespace.name === '/') {
      const isCurrent = (): boolean => namespace.adapter === (this as unknown)
      this.#stopWatchingNode = withNode(node, (started) => disconnectAtLeave(namespace.server, started, isCurrent))
    }
    if (isServer(namespace)) this.#participant.role = 'server'
    else this.#stopWatchingRole = onBecomingServer(namespace, () => this.#becomeServer())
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
    this.#standbys?.cover(this.#participant)
    const socket = this.#participant.recovery?.histories.has(id) === false ? this.nsp.sockets.get(id) : undefined
    if (socket !== undefined) this.#participant.recovery?.connected(socket)
    return super.addAll(id, rooms)
  }

  /** Removes a socket that has disconnected, or that the middleware has rejected. */
  override delAll(id: string): void {
    this.#participant.recovery?.removed(id)
    recordDisconnect(this.nsp.server)
    super.delAll(id)
  }

  /** @throws the same error as a standalone Socket.IO server if the event cannot be serialized as JSON */
  override broadcast(packet: unknown, opts: BroadcastOptions): Promise<void> {
    const event = packet as EventPacket
    const offset = this.#share(MessageType.BROADCAST, opts, { packet })
    // Clients read the offset from the last argument. The children of a dynamic namespace share the original packet.
    const sent = offset === undefined ? event : { ...event, data: [...event.data, offset] }
    // Socket.IO ignores the promise.
    return super.broadcast(sent, locally(opts)).catch((error) => this.#participant.logFailure(error))
  }

  override addSockets(opts: BroadcastOptions, rooms: string[]): Promise<void> {
    this.#share(MessageType.SOCKETS_JOIN, opts, { rooms })
    return super.addSockets(locally(opts), rooms)
  }

  override delSockets(opts: BroadcastOptions, rooms: string[]): Promise<void> {
    this.#share(MessageType.SOCKETS_LEAVE, opts, { rooms })
    return super.delSockets(locally(opts), rooms)
  }

  override disconnectSockets(opts: BroadcastOptions, close: boolean): Promise<void> {
    this.#share(MessageType.DISCONNECT_SOCKETS, opts, { close })
    return super.disconnectSockets(locally(opts), close)
  }

  /** The number of servers with this namespace. The first call waits until the servers of all nodes are known. */
  override async serverCount(): Promise<number> {
    await this.#participant.channel.discovered
    return await super.serverCount()
  }

  override async serverSideEmit(packet: unknown[]): Promise<void> {
    const answer = packet.at(-1)
    if (typeof answer !== 'function') return await super.serverSideEmit(packet)

    try {
      await this.#participant.channel.discovered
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
    if (opts.flags?.local) this.#share(MessageType.BROADCAST, opts, { packet, requestId: '' })
    super.broadcastWithAck(packet, opts, bindContext(onClientCount), bindContext(ack))
  }

  /** Hands saved sessions over to another server, flushes pending messages and unsubscribes from the pub/sub. */
  override async close(): Promise<void> {
    if (this.#participant.channel.connecting !== undefined) await this.#participant.channel.connecting
    this.#participant.retire()
    super.close()
    this.#participant.close()
    this.#standbys?.closed(this.#participant)
    this.#stopWatchingRole?.()
    this.#stopWatchingNode?.then((stop) => stop()).catch(() => {})
  }

  /** Saves a copy of the session, with which the client can resume once, on any server. */
  override persistSession(data: SavedSession): void {
    this.#participant.saveSession(data)
  }

  override async restoreSession(pid: string, offset: string): Promise<Session> {
    await this.#participant.channel.discovered.catch(() => {})
    const session = await this.#participant.recovery?.restore(pid, offset)
    try {
      // If Socket.IO's parser rejected one of these events later, the error would crash the process.
      for (const data of session?.missedPackets ?? [])
        this.nsp.server.encoder.encode({ type: EVENT, nsp: this.nsp.name, data })
    } catch (error) {
      this.#participant.recovery?.removed(session?.sid ?? '')
      throw error
    }
    // Null makes Socket.IO start a new session, although the type does not say so.
    return session ?? (null as unknown as Session)
  }

  protected override async doPublish(message: ClusterMessage): Promise<string> {
    // The base class postpones its heartbeat after each of these messages.
    this.#participant.recovery?.log.touch(senderName(this.uid))
    if (isOperation(message)) return this.#participant.share(message) ?? ''
    this.#participant.send(message)
    return ''
  }

  protected override async doPublishResponse(uid: string, response: ClusterResponse): Promise<void> {
    this.#participant.respond(uid, response)
  }

  get #standbys(): Standbys | undefined {
    return standbys.get(this.nsp.server)
  }

  #becomeServer(): void {
    if (this.#participant.role !== 'emitter') return
    this.#participant.role = 'server'
    this.#stopWatchingRole?.()
    this.#participant.publish(MessageType.HEARTBEAT)
  }

  #share(type: SocketOperation['type'], opts: BroadcastOptions, data: Record<string, unknown>): string | undefined {
    return this.#participant.share(this.#participant.operation(type, opts, data))
  }

  #handleMessage(message: AdapterMessage, offset: string | undefined): void {
    if (message.type === STANDBY) this.#standbys?.start(message.data)
    if (message.type === PARENT_EVENT) this.#standbys?.parentEmitted(message.data, message.uid)
    if (typeof message.type === 'string') return
    try {
      this.onMessage(message as ClusterMessage, offset)
    } finally {
      // The base class counts every sender as a server.
      if (message.isEmitter) this.#base.nodesMap.delete(message.uid)
    }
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
