import type { Server } from 'socket.io'
import type { BroadcastOptions, ClusterResponse } from 'socket.io-adapter'
import type { Timer } from '../../base/clock.ts'
import { errorMessage } from '../../base/errors.ts'
import { LogThrottle } from '../../base/log-throttle.ts'
import { getOrAdd } from '../../base/maps.ts'
import type { Term } from '../../erlang/term/index.ts'
import { jsonTerm } from '../../erlang/term/json-values.ts'
import type { TsunagiNode } from '../../index.ts'
import type { EngineFactory } from '../../pubsub/index.ts'
import { ClientRecovery, type RecoveryHost } from './client-recovery.ts'
import {
  type AdapterMessage,
  type BroadcastMessage,
  type EventPacket,
  fromTerm,
  HANDOVER,
  isOperation,
  isRequest,
  isVolatile,
  MessageType,
  RESTORE,
  SESSION,
  type SocketOperation,
  stripUnserializable,
  toTerm,
} from './messages.ts'
import type { SavedSession } from './missed-events.ts'
import { NamespaceChannel } from './namespace-channel.ts'
import { type ClaimReply, PeerServers } from './peer-servers.ts'
import { RecoveryBudget } from './recovery-log.ts'
import type { SessionHandover } from './session-custody.ts'
import { withExactData } from './session-data.ts'
import { senderName } from './vector-clock.ts'

/** These messages describe their sender. */
const HEARTBEAT_TYPES: readonly unknown[] = [
  MessageType.INITIAL_HEARTBEAT,
  MessageType.HEARTBEAT,
  MessageType.ADAPTER_CLOSE,
]

const NO_SESSIONS: SessionHandover = { id: '', sessions: [], clock: '', successors: [], adopted: [] }

const budgets = new WeakMap<Server, RecoveryBudget>()

/** What the namespaces of a Socket.IO server have in common. */
export interface ServerSetup {
  readonly server: Server
  readonly node: TsunagiNode | Promise<TsunagiNode>
  /** The name of the pub/sub. */
  readonly name: string
  readonly engine: EngineFactory | undefined
  readonly heartbeatInterval: number
  readonly heartbeatTimeout: number
}

/** The adapter or standby on whose behalf a participant acts. */
export interface ParticipantOwner extends Partial<Pick<RecoveryHost, 'forEachSocket'>> {
  onMessage?(message: AdapterMessage, offset?: string): void
  onResponse?(response: ClusterResponse): void
  onSuccessorsChanged(): void
}

/** One server's side of the protocol between the servers of a namespace. It holds no sockets. */
export class Participant {
  readonly namespace: string
  readonly channel: NamespaceChannel
  readonly peers: PeerServers
  /** Undefined if the server has no `connectionStateRecovery`, or has closed. */
  recovery: ClientRecovery | undefined
  /** Peers wait only for a `server`. A `retired` one has closed, or its node is leaving, but it can still emit. */
  role: 'emitter' | 'server' | 'standby' | 'retired' = 'emitter'
  /** Whether peers still wait for a `retired` server, because its node is finishing its calls. */
  #isDraining = false
  readonly #uid: string
  readonly #owner: ParticipantOwner
  readonly #peerWatch: Timer
  readonly #hasCustomParser: boolean
  /** `maxDisconnectionDuration`, or 0 without recovery. */
  readonly #retentionMs: number
  /** Operations are numbered even without recovery, because other servers may use it. */
  #lastNumber = 0
  readonly #logThrottle = new LogThrottle()

  /** @throws like `node.pubsub` */
  constructor(
    { server, node, name, engine, heartbeatTimeout }: ServerSetup,
    namespace: string,
    uid: string,
    owner: ParticipantOwner,
  ) {
    const { connectionStateRecovery, parser } = server._opts
    this.namespace = namespace
    this.#uid = uid
    this.#owner = owner
    this.peers = new PeerServers((requestId, ...args) =>
      this.publish(MessageType.SERVER_SIDE_EMIT, { requestId, packet: [RESTORE, ...args] }),
    )
    this.channel = new NamespaceChannel(node, {
      name,
      engine,
      namespace,
      uid,
      // A deploy stops the old server next, which must know its successor. Other namespaces can be created at any time.
      delaysReadiness: Boolean(connectionStateRecovery) && namespace === '/',
      onMessage: (message, from) => {
        this.recovery?.missing.delete(from)
        this.#handleMessage(message, from)
      },
      onResponse: (term) => this.#handleResponse(fromTerm(term)),
      onSendError: (error) => this.logFailure(error),
      onWithdrawal: () => this.retire(),
      events: {
        nodeup: (peer) => this.#announce(peer),
        nodedown: (peer) => this.#nodeDown(peer),
        leaving: () => this.#drain(),
        'engine-up': () => this.recovery?.setOnline(true),
        'engine-down': () => this.recovery?.setOnline(false),
      },
    })

    // The adapter stops waiting for a silent peer as it does for a closed one, and counts it again with its next message.
    this.#peerWatch = this.peers.watch(heartbeatTimeout, (peer) => {
      this.#lost(peer)
      owner.onMessage?.({ type: MessageType.ADAPTER_CLOSE, uid: peer, nsp: namespace })
    })
    this.#hasCustomParser = parser !== undefined
    this.#retentionMs = connectionStateRecovery ? (connectionStateRecovery.maxDisconnectionDuration ?? 120_000) : 0
    if (connectionStateRecovery)
      this.recovery = this.#startRecovery(getOrAdd(budgets, server, () => new RecoveryBudget()))
  }

  /** The possible successors that would outlive this process. */
  get remoteSuccessors(): string[] {
    return this.peers.successors.filter((uid) => this.peers.get(uid)?.node !== this.channel.node?.name)
  }

  /** Never throws, because the data often comes from a client, and Socket.IO does not catch errors here. */
  saveSession(session: SavedSession): void {
    try {
      const copy = fromTerm<{ data: SavedSession }>(this.#encode(this.#message(SESSION, session))).data
      this.recovery?.save(withExactData(copy, session.data))
    } catch (err) {
      this.logOnce('error', `a session of ${this.namespace} cannot be saved: ${errorMessage(err)}`, { err })
    }
  }

  /** Hands saved sessions over to another server. */
  retire(): void {
    if (this.recovery !== undefined) this.recovery.retire()
    else if (this.role !== 'retired') this.publish(HANDOVER, NO_SESSIONS)
    this.role = 'retired'
    this.#isDraining = false
    this.channel.flush()
  }

  /** Retires, but keeps answering the other servers for as long as the node receives their messages. */
  #drain(): void {
    const wasServer = this.role === 'server'
    this.retire()
    this.#isDraining = wasServer
  }

  close(): void {
    this.#peerWatch.cancel()
    this.channel.close()
    this.recovery?.log.close()
    this.recovery?.missing.close()
    this.recovery = undefined
  }

  #startRecovery(budget: RecoveryBudget): ClientRecovery {
    const limit = `${Math.round(budget.maxBytes / 2 ** 20)} MiB`
    const advice = 'Lower maxDisconnectionDuration, or emit large events as volatile'
    const recovery = new ClientRecovery({
      uid: this.#uid,
      retentionMs: this.#retentionMs,
      budget,
      peers: this.peers,
      publish: (type, handover) => {
        this.publish(type, handover)
        if (handover.sessions.length > 0)
          this.channel.awaitDelivery(handover.successors.flatMap((uid) => this.peers.get(uid)?.node ?? []))
      },
      forEachSocket: (target, visit) => this.#owner.forEachSocket?.(target, visit),
      onFull: () => this.logOnce('warn', `recovery data exceeds ${limit}, so some clients will not recover. ${advice}`),
      isDown: (node, port) => this.channel.isDown(node, port),
    })

    const started = (): void => {
      recovery.log.isStarting = false
    }
    this.channel.discovered.then(started, started)
    return recovery
  }

  // --- Sending ---

  #message(type: AdapterMessage['type'], data?: unknown): AdapterMessage {
    return {
      type,
      uid: this.#uid,
      nsp: this.namespace,
      data,
      number: undefined,
      isEmitter: undefined,
    } as AdapterMessage
  }

  operation(
    type: SocketOperation['type'],
    { rooms, except, flags }: BroadcastOptions,
    data: Record<string, unknown>,
  ): SocketOperation {
    data.opts = { rooms: [...rooms], except: [...(except ?? [])], flags }
    return this.#message(type, data) as SocketOperation
  }

  #describeSender(message: AdapterMessage): AdapterMessage {
    if (this.role !== 'server' && !this.#isDraining) message.isEmitter = true
    if (this.role === 'standby') message.isStandby = true
    if (HEARTBEAT_TYPES.includes(message.type)) {
      message.heard = [this.recovery?.log.heard, `${senderName(this.#uid)}:${this.#lastNumber}`].filter(Boolean).join()
      message.retentionMs = Math.min(this.#retentionMs, Number.MAX_SAFE_INTEGER)
      message.isRetired = this.role === 'retired'
      message.port = this.channel.node?.listening?.port
      this.recovery?.observe(message)
    }
    return message
  }

  publish(type: AdapterMessage['type'], data?: unknown): void {
    this.send(this.#message(type, data))
  }

  send(message: AdapterMessage): void {
    if (isRequest(message)) this.channel.expectResponses()
    try {
      this.channel.broadcast(this.#encode(this.#describeSender(message)))
    } catch (error) {
      this.logFailure(error)
    }
  }

  sendTo(uid: string, type: AdapterMessage['type'], data: unknown): void {
    this.#sendToNodeOf(uid, this.namespace, this.#describeSender({ ...this.#message(type, data), to: uid }))
  }

  respond(uid: string, response: ClusterResponse): void {
    this.#sendToNodeOf(uid, uid, response)
  }

  #sendToNodeOf(uid: string, topic: string, message: AdapterMessage | ClusterResponse): void {
    const peer = this.peers.get(uid)
    try {
      if (peer !== undefined && !this.channel.isNodeClosed) this.channel.sendTo(peer.node, topic, this.#encode(message))
    } catch (error) {
      this.logFailure(error)
    }
  }

  /** Announces this server to the servers on a node. */
  #announce(node: string): void {
    this.channel.sendTo(node, this.namespace, this.#encode(this.#describeSender(this.#message(MessageType.HEARTBEAT))))
  }

  /** Sends an operation to the other servers unless it is local, and logs it for recovery. Returns an event's offset. */
  share(message: SocketOperation): string | undefined {
    const isLocal = message.data.opts.flags?.local === true
    if (isLocal && this.recovery === undefined) return undefined
    if (!isLocal && !isVolatile(message)) message.number = this.#lastNumber + 1

    let term: Term
    try {
      term = this.#encode(this.#describeSender(message))
    } catch (error) {
      if (!isLocal) this.logFailure(error)
      // A custom parser may support non-JSON values, so local clients still get the event.
      if (this.#hasCustomParser) return this.recovery?.record({ ...message, number: undefined })
      if (isLocal) return undefined
      throw error
    }

    const isBroadcast = message.type === MessageType.BROADCAST
    if (!isLocal) {
      if (isBroadcast && this.channel.isNodeClosed)
        this.logOnce('error', `a message of ${this.namespace} cannot be sent: the node is closed`)
      this.channel.broadcast(term)
      this.#lastNumber = message.number ?? this.#lastNumber
    }
    return this.recovery?.record(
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
        stripUnserializable(message, (reason) => this.logFailure(reason, 'was sent with a value omitted')),
      )
    }
  }

  // --- Receiving ---

  #handleMessage(message: AdapterMessage, node: string): void {
    if (message.uid === this.#uid || (message.to ?? this.#uid) !== this.#uid) return
    const haveSuccessorsChanged = this.peers.heardFrom(message, node)
    if (isOperation(message)) return this.#applyOperation(message)

    this.#handleControl(message, node)
    if (!haveSuccessorsChanged) return
    this.recovery?.histories.startPeriod()
    this.#owner.onSuccessorsChanged()
  }

  #applyOperation(message: SocketOperation): void {
    const offset = this.recovery?.record(message)
    // The base class appends the offset to all other events.
    if (offset !== undefined && isVolatile(message))
      ((message as BroadcastMessage).data.packet as EventPacket).data.push(offset)
    this.#owner.onMessage?.(message, offset)
  }

  #handleControl(message: AdapterMessage, node: string): void {
    this.recovery?.observe(message)
    if (message.type === MessageType.INITIAL_HEARTBEAT) {
      // Reply only to the sender's node. Socket.IO would reply to all servers.
      this.#announce(node)
      this.#owner.onMessage?.({ ...message, type: MessageType.HEARTBEAT })
    } else if (message.type === MessageType.SERVER_SIDE_EMIT && message.data.packet[0] === RESTORE) {
      const [, pid, offset] = message.data.packet
      const reply = { requestId: message.data.requestId, packet: this.recovery?.release(pid, offset) ?? null }
      this.respond(message.uid, this.#message(MessageType.SERVER_SIDE_EMIT_RESPONSE as never, reply) as never)
    } else this.#owner.onMessage?.(message)
  }

  #handleResponse(response: ClusterResponse): void {
    if (response.type === MessageType.SERVER_SIDE_EMIT_RESPONSE) {
      this.peers.replied(response.uid, response.data.requestId, response.data.packet as ClaimReply)
    }
    // Emitters reply too, but no request waits for them. A retired server may have clients that acknowledge.
    if (this.peers.get(response.uid)?.isEmitter && response.type !== MessageType.BROADCAST_ACK) return
    this.#owner.onResponse?.(response)
  }

  #nodeDown(node: string): void {
    for (const uid of this.peers.onNode(node)) {
      if (this.peers.get(uid)?.isLive) this.#lost(uid)
      this.#handleMessage({ type: MessageType.ADAPTER_CLOSE, uid, nsp: this.namespace }, node)
    }
  }

  #lost(uid: string): void {
    const peer = this.peers.get(uid)
    if (peer !== undefined && this.peers.isActive(uid)) this.recovery?.missing.add(peer.node, peer.port)
  }

  /** Logs an error that Socket.IO only reports with `DEBUG=socket.io-adapter`. */
  logFailure(err: unknown, what = 'cannot be sent'): void {
    this.logOnce('error', `a message of ${this.namespace} ${what}: ${errorMessage(err)}`, { err })
  }

  logOnce(level: 'warn' | 'error', text: string, fields: object = {}): void {
    if (!this.#logThrottle.once(text)) return
    this.channel.logger[level]({ ...fields, namespace: this.namespace }, `socket.io: ${text}`)
  }
}
