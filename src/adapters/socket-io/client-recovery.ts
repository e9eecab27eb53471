import type { Session } from 'socket.io-adapter'
import { systemClock } from '../../base/clock.ts'
import { monotonicNow, queueMicrotask } from '../../base/timers.ts'
import { pause } from '../../base/wait.ts'
import {
  type AdapterMessage,
  type Audience,
  EVENT,
  type EventPacket,
  HANDOVER,
  isEvent,
  isVolatile,
  MessageType,
  type SocketOperation,
} from './messages.ts'
import { catchUp, type SavedSession } from './missed-events.ts'
import { MissingNodes, type MissingNodesHost } from './missing-nodes.ts'
import type { ClaimReply, PeerServers } from './peer-servers.ts'
import { type RecoveryBudget, RecoveryLog, type SocketEffect } from './recovery-log.ts'
import { SessionCustody, type SessionHandover } from './session-custody.ts'
import { restoredData } from './session-data.ts'
import { type ServerSocket, SocketHistories } from './socket-histories.ts'
import { mergeClocks, parseClock, senderName, type VectorClock } from './vector-clock.ts'

const POLL_MS = 100
/** A client can reconnect this much sooner than its previous server notices that it has closed the connection. */
const CLOSE_DELAY_MS = 1_000

/** What recovery needs from its adapter. */
export interface RecoveryHost extends Pick<MissingNodesHost, 'isDown'> {
  readonly uid: string
  readonly retentionMs: number
  readonly budget: RecoveryBudget
  readonly peers: PeerServers
  publish(type: typeof HANDOVER, handover: SessionHandover): void
  forEachSocket(target: Audience, visit: (socket: ServerSocket) => void): void
  /** Called when events or sessions are dropped early. */
  onFull(): void
}

/** A restored session whose socket is passing through the middleware, and receives no broadcasts yet. */
interface Reconnecting {
  readonly session: SavedSession
  readonly seen: VectorClock
  /** The offset that the client holds once it has received the missed events. */
  readonly offset: string
}

interface Claim {
  readonly claimed: ClaimReply
  /** This log's private messages after this position concern the session, but `claimed` does not include them. */
  readonly position?: number
  /**
   * Whether the session comes from another server. It then cannot recover if one of those messages addresses it. Servers
   * often forward one source with `local` events, and nothing says which of them are the same as the owner's.
   */
  readonly hasMoved?: boolean
}

/**
 * Connection state recovery on any server. A client either gets exactly the events that it missed, or a new session.
 *
 * Every server logs all recent messages, and sends its clock to clients as each event's offset. When a client
 * reconnects, the missed events come from three sources, each of which continues from the previous one's clock:
 *
 * 1. The session's owner gives it up, along with the events in its own log.
 * 2. The client's new server adds the events that the owner had not received yet. It first asks every server and
 *    emitter for a reply, which follows all their earlier events. If one cannot be reached, the client does not recover.
 * 3. Once the middleware has accepted the socket, that server adds the events that have arrived since.
 */
export class ClientRecovery {
  readonly log: RecoveryLog
  readonly histories: SocketHistories
  readonly missing: MissingNodes
  readonly #host: RecoveryHost
  readonly #custody: SessionCustody
  readonly #reconnecting = new Map<string, Reconnecting>()
  /** Only a `serving` server restores sessions. An `offline` one has lost its broker or a peer. A `retired` one is closing. */
  #state: 'serving' | 'offline' | 'retired' = 'serving'
  #hasBroker = true
  #hasUnsentSessions = false
  #nextSweep = 0

  constructor(host: RecoveryHost) {
    const { uid, retentionMs, budget } = host
    this.#host = host
    this.log = new RecoveryLog(senderName(uid), retentionMs, budget)
    this.histories = new SocketHistories(this.log)
    this.#custody = new SessionCustody(uid, this.log, retentionMs, budget.maxBytes)
    this.missing = new MissingNodes({ isDown: host.isDown, onChange: () => this.#updateState() })
  }

  get hasSessions(): boolean {
    return this.#custody.pids.length > 0
  }

  // --- Messages ---

  /**
   * Logs an operation that this server is about to apply, and excludes the sockets that it has already reached. Returns
   * the offset to append to an event.
   *
   * @param copy the event's name and arguments, if the application can still modify those in the message
   */
  record(message: SocketOperation, copy?: readonly unknown[]): string | undefined {
    const { log, histories } = this
    const { opts, packet } = message.data as typeof message.data & { readonly packet: EventPacket }
    if (isVolatile(message)) {
      // A client takes any trailing string for its offset.
      return isEvent(message) && typeof packet.data.at(-1) === 'string' ? log.offset : undefined
    }

    const { number = 0 } = message
    const sender = senderName(message.uid)
    const isNumbered = number > log.last(sender)
    // Without a number, two servers cannot tell whether they hold the same event.
    const repeatableBy = isNumbered ? 'all' : message.uid === this.#host.uid ? 'self' : 'none'
    const effect = effectOf(message, repeatableBy !== 'none', copy)
    this.#sweep()
    const previousOffset = log.offset
    if (isNumbered) log.append(effect, sender, number)
    else log.append(effect)
    if (this.#host.budget.enforce()) this.#host.onFull()

    const reached = number === 0 ? undefined : histories.alreadyReached(sender, number)
    if (reached !== undefined) opts.except = [...opts.except, ...reached]
    if (message.type !== MessageType.BROADCAST) return undefined
    if (isEvent(message)) {
      this.#host.forEachSocket(opts, ({ id }) => histories.sent(id, repeatableBy, previousOffset))
      return log.offset
    }

    this.#host.forEachSocket(opts, (socket) => {
      const watch = histories.asked(socket)
      // Socket.IO assigns the ID when it sends the packet.
      queueMicrotask(() => watch(packet.id ?? -1))
    })
    return undefined
  }

  /** Records that an event has bypassed the log, so that the clients that it addresses cannot recover. */
  recordLoss(audience: Audience): void {
    this.log.append({ kind: 'unrepeatable', args: [], ...audience })
    if (this.#host.budget.enforce()) this.#host.onFull()
  }

  /** Handles a message that is not an operation on sockets. */
  observe(message: AdapterMessage): void {
    this.log.touch(senderName(message.uid))
    if (message.heard !== undefined) {
      this.log.compare(senderName(message.uid), parseClock(message.heard), message.retentionMs)
    } else if (message.type === HANDOVER && this.#state !== 'retired') {
      this.#custody.receive(message.uid, message.data)
    }
    this.#sweep()
  }

  setOnline(hasBroker: boolean): void {
    this.#hasBroker = hasBroker
    this.#updateState()
  }

  /** Nobody keeps events for a server that is cut off, so any client may have missed some in the meantime. */
  #updateState(): void {
    const isOnline = this.#hasBroker && this.missing.isEmpty
    if (this.#state !== (isOnline ? 'offline' : 'serving')) return
    this.#state = isOnline ? 'serving' : 'offline'
    this.#custody.validFrom = isOnline ? monotonicNow() : Number.POSITIVE_INFINITY
    this.log.gaps++
  }

  // --- Disconnecting ---

  save(session: SavedSession): void {
    const suspended = this.histories.suspend(session)
    if (suspended !== undefined && !this.#custody.hold(suspended)) this.#host.onFull()

    if (this.#state !== 'retired' || this.#hasUnsentSessions) return
    this.#hasUnsentSessions = true
    queueMicrotask(() => this.retire())
  }

  removed(sid: string): void {
    this.#reconnecting.delete(sid)
    this.histories.close(sid)
  }

  /** Hands all sessions over to the other servers, including those that are saved later. */
  retire(): void {
    if (this.#state === 'retired' && !this.#hasUnsentSessions) return
    this.#state = 'retired'
    this.#hasUnsentSessions = false

    const { peers, publish } = this.#host
    const handover = this.#custody.handOver(peers.successors)
    if (handover.successors.length > 0) return publish(HANDOVER, handover)
    publish(HANDOVER, { ...handover, sessions: [] })
  }

  // --- Reconnecting ---

  /** Answers a client's claim to a session, on behalf of this server or another one. */
  release(pid: string, offset: string): ClaimReply {
    if (this.histories.closeAbandoned(pid, offset)) return 'connected'
    return this.#custody.has(pid) ? (this.#custody.take(pid, offset) ?? false) : null
  }

  async restore(pid: string, offset: string): Promise<Session | undefined> {
    const { log } = this
    const startedAt = monotonicNow()
    while (log.awaitsMessages(startedAt)) await pauseBriefly()

    const { gaps } = log
    let claim = await this.#claim(pid, offset)
    for (const since = monotonicNow(); claim.claimed === 'connected' && monotonicNow() - since < CLOSE_DELAY_MS; ) {
      await pauseBriefly()
      claim = await this.#claim(pid, offset)
    }

    const { claimed, position, hasMoved } = claim
    if (!claimed || claimed === 'connected') return undefined
    if (!(await this.#host.peers.reachAll()) || log.gaps !== gaps || this.#state === 'offline') return undefined

    const clock = parseClock(claimed.offset)
    const current = catchUp(log, claimed.session, mergeClocks(clock, log.unrelatedTo(clock, position)), hasMoved)
    if (current === undefined) return undefined

    const { session } = current
    const data = restoredData(session)
    const missed = [...claimed.missed, ...current.missed]
    const seen = parseClock(current.offset).set(log.name, log.position)
    this.#reconnecting.set(session.sid, { session, seen, offset: missed.length > 0 ? log.offset : offset })
    // A client buffers these events until it is connected, so it processes either all of them or none.
    return { ...session, data, missedPackets: missed.map((args) => [...args, log.offset]) }
  }

  /** Called when a socket starts receiving broadcasts, just before its client is told that it is connected. */
  connected(socket: ServerSocket): void {
    const reconnecting = this.#reconnecting.get(socket.id)
    if (reconnecting === undefined) {
      const { offset } = socket.handshake.auth
      return this.histories.open(socket, typeof offset === 'string' ? offset : undefined)
    }

    const current = catchUp(this.log, { ...reconnecting.session, rooms: [...socket.rooms] }, reconnecting.seen)
    // It is too late to start a new session. The client reconnects, and gets one then.
    if (current === undefined) {
      socket.conn.close()
      // The connection does not know this socket yet, so it cannot close it.
      return queueMicrotask(() => socket._onclose('forced close'))
    }

    const { offset } = this.log
    this.#reconnecting.delete(socket.id)
    this.histories.open(socket, current.missed.length > 0 ? offset : reconnecting.offset, parseClock(current.offset))
    for (const args of current.missed) socket.packet({ type: EVENT, data: [...args, offset] })

    const rooms = new Set(current.session.rooms)
    for (const room of [...socket.rooms]) if (!rooms.delete(room)) void socket.leave(room)
    if (rooms.size > 0) void socket.join([...rooms])
  }

  /** Takes a session from its owner. */
  async #claim(pid: string, offset: string): Promise<Claim> {
    const { peers } = this.#host

    while (this.#state === 'serving') {
      const own = this.release(pid, offset)
      if (own !== null) return { claimed: own, position: this.log.position }

      const askedAt = monotonicNow()
      const reply = await peers.claim(pid, offset)
      if (reply === false || reply === 'connected') return { claimed: reply }
      if (reply !== null) {
        const awaySince = Math.min(askedAt, monotonicNow() - reply.awayMs)
        return { claimed: reply, position: this.log.positionAt(awaySince), hasMoved: true }
      }
      if (this.#custody.isInTransit(pid)) await pauseBriefly()
      else if (!this.#custody.has(pid)) return { claimed: null }
    }
    return { claimed: false }
  }

  /** Releases what has expired, at most ten times per `maxDisconnectionDuration`. */
  #sweep(): void {
    const now = monotonicNow()
    if (now < this.#nextSweep) return
    this.#nextSweep = now + this.#host.retentionMs / 10
    this.histories.startPeriod()
    this.log.expire(now, this.#host.peers.known.map(senderName))
    this.#custody.expire(now)
  }
}

function effectOf(message: SocketOperation, isRepeatable: boolean, copy?: readonly unknown[]): SocketEffect {
  const { rooms, except } = message.data.opts
  if (message.type === MessageType.SOCKETS_JOIN || message.type === MessageType.SOCKETS_LEAVE) {
    const kind = message.type === MessageType.SOCKETS_JOIN ? 'join' : 'leave'
    return { kind, args: [...message.data.rooms], rooms, except }
  }
  if (message.type !== MessageType.BROADCAST || !isEvent(message) || !isRepeatable) {
    return { kind: 'unrepeatable', args: [], rooms, except }
  }
  // Socket.IO appends the offset to the original array.
  return { kind: 'event', args: copy ?? [...(message.data.packet as EventPacket).data], rooms, except }
}

function pauseBriefly(): Promise<void> {
  return pause(POLL_MS, systemClock, new AbortController().signal)
}
