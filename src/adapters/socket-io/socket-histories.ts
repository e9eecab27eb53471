import type { Socket } from 'socket.io'
import { getOrAdd } from '../../base/maps.ts'
import { type ConnectionHistory, positionOf, type SavedSession, type SuspendedSession } from './missed-events.ts'
import type { RecoveryLog } from './recovery-log.ts'
import { formatClock, mergeClocks, parseClock, type VectorClock } from './vector-clock.ts'

const MAX_ROOM_CHANGES = 256
const MAX_QUIET_SPANS = 8

/** A socket, with the private members that recovery needs. They are the same in all supported versions. */
export type ServerSocket = Pick<Socket, 'id' | 'conn' | 'handshake' | 'rooms' | 'join' | 'leave'> & {
  readonly pid: string
  readonly acks: Map<number, (...args: unknown[]) => void>
  packet(packet: { readonly type: number; readonly data: readonly unknown[] }): void
  _onclose(reason: string): void
}

interface LiveHistory extends ConnectionHistory {
  readonly socket: ServerSocket
  /** The log's `gaps` when the socket connected. After another gap, the client may have missed an event. */
  readonly gaps: number
  /** The position of the last request for an acknowledgment, until the client replies. Requests carry no offset. */
  unacknowledged: number
  /** The offset of the last room change that is no longer listed. */
  forgottenChange: string
  /** The period in which the last event was sent. */
  period: number
}

/** Records what this server sends to each connected socket. */
export class SocketHistories {
  readonly #log: RecoveryLog
  readonly #bySid = new Map<string, LiveHistory>()
  readonly #byPid = new Map<string, LiveHistory>()
  /** By sender and socket ID: the last message that a recovered client already has, if it has not arrived here yet. */
  readonly #ahead = new Map<string, Map<string, number>>()
  #period = 0

  constructor(log: RecoveryLog) {
    this.#log = log
  }

  /**
   * Marks a point where a log may begin, because a server has started or old events will expire. Each socket's next
   * event records the quiet span before it, so that an idle client does not depend on earlier parts of the log.
   */
  startPeriod(): void {
    this.#period++
  }

  has(sid: string): boolean {
    return this.#bySid.has(sid)
  }

  /** @param seen the messages that a recovered client already has */
  open(socket: ServerSocket, initialOffset: string | undefined, seen?: VectorClock): void {
    const { name: log, offset, gaps } = this.#log
    const start = seen === undefined ? offset : formatClock(mergeClocks(parseClock(offset), seen))
    const positions = { lastSent: 0, lastLocal: 0, required: 0, unacknowledged: 0 }
    const history = {
      socket,
      log,
      gaps,
      initialOffset,
      start,
      roomChanges: [],
      quietSpans: [],
      period: this.#period,
      forgottenChange: '',
      ...positions,
    }
    this.#bySid.set(socket.id, history)
    this.#byPid.set(socket.pid, history)

    for (const [sender, number] of seen ?? []) {
      if (number > this.#log.last(sender)) getOrAdd(this.#ahead, sender, () => new Map()).set(socket.id, number)
    }
  }

  close(sid: string): void {
    this.#byPid.delete(this.#bySid.get(sid)?.socket.pid ?? '')
    this.#bySid.delete(sid)
    for (const [sender, sockets] of this.#ahead)
      if (sockets.delete(sid) && sockets.size === 0) this.#ahead.delete(sender)
  }

  /** The IDs of the sockets that received a message through another server, before it arrived here. */
  alreadyReached(sender: string, number: number): string[] | undefined {
    const sockets = this.#ahead.get(sender)
    if (sockets === undefined) return undefined
    for (const [sid, last] of sockets) if (last < number) sockets.delete(sid)
    if (sockets.size === 0) this.#ahead.delete(sender)
    return [...sockets.keys()]
  }

  /** Records that the log's last event is sent to a socket, and which servers could send it again. */
  sent(sid: string, repeatableBy: 'all' | 'self' | 'none', previousOffset: string): void {
    const history = this.#bySid.get(sid)
    if (history === undefined) return
    if (history.period !== this.#period) {
      history.period = this.#period
      if (history.quietSpans.push([history.lastSent, previousOffset]) > MAX_QUIET_SPANS) history.quietSpans.shift()
    }
    history.lastSent = this.#log.position
    if (repeatableBy === 'self') history.lastLocal = history.lastSent
    else if (repeatableBy === 'none') history.required = history.lastSent
  }

  /** Records that the log's last message asks a socket for an acknowledgment. Call the result with the packet's ID. */
  asked(socket: ServerSocket): (packetId: number) => void {
    const history = this.#bySid.get(socket.id)
    const { position } = this.#log
    if (history !== undefined) history.unacknowledged = position

    return (packetId) => {
      const acknowledge = socket.acks.get(packetId)
      if (acknowledge === undefined) return
      socket.acks.set(packetId, (...args) => {
        if (history?.unacknowledged === position) history.unacknowledged = 0
        acknowledge.apply(socket, args)
      })
    }
  }

  roomChanged(sid: string, room: string, hasJoined: boolean): void {
    const history = this.#bySid.get(sid)
    const { offset } = this.#log
    if (history === undefined || offset === history.start) return
    if (history.roomChanges.push([offset, room, hasJoined]) <= MAX_ROOM_CHANGES) return
    history.forgottenChange = history.roomChanges.shift()?.[0] ?? ''
  }

  /** Returns undefined if the client may have missed events while it was connected. */
  suspend(session: SavedSession): SuspendedSession | undefined {
    const log = this.#log
    const live = this.#bySid.get(session.sid)
    if (live?.gaps !== log.gaps) return undefined

    const { socket, gaps, unacknowledged, forgottenChange, period, ...history } = live
    const positionAt = (offset: string): number => parseClock(offset).get(log.name) ?? 0
    return {
      ...history,
      session,
      start: formatClock(mergeClocks(parseClock(history.start), log.baseline)),
      end: log.offset,
      required: Math.max(history.required, unacknowledged),
      forgotten: Math.max(log.evicted, positionAt(forgottenChange)),
      roomChanges: history.roomChanges.filter(([offset]) => positionAt(offset) > log.evicted),
    }
  }

  /**
   * Closes a half-open connection whose client is reconnecting, which saves its session. The offset must come from that
   * connection, so that repeating an earlier claim has no effect. Returns whether the session is still connected.
   */
  closeAbandoned(pid: string, offset: string): boolean {
    const history = this.#byPid.get(pid)
    if (history === undefined) return false

    const { socket } = history
    if (offset !== socket.handshake.auth.offset && positionOf(history, offset) !== undefined) {
      socket._onclose('transport close')
      socket.conn.close(true)
    }
    return this.#byPid.has(pid)
  }
}
