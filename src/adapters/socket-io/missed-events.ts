// Works out what a client has missed, from its offset, its last connection's history and a server's log.
import type { Session } from 'socket.io-adapter'
import type { LoggedEffect, RecoveryLog } from './recovery-log.ts'
import { formatClock, includes, mergeClocks, parseClock, type VectorClock } from './vector-clock.ts'

export interface SavedSession extends Omit<Session, 'missedPackets'> {
  /** Set if JSON has changed `data`. See `session-data.ts`. */
  readonly exactData?: string
}

/** What a server has sent over one connection. Positions refer to that server's log. */
export interface ConnectionHistory {
  /** The name of that log. */
  readonly log: string
  /** The offset that the client holds until it receives its first event over this connection. */
  readonly initialOffset: string | undefined
  /** The clock of all messages that the client already had, or that predate it. */
  start: string
  /** The position of the last event that was sent. A client that has this event has lost nothing in transit. */
  lastSent: number
  /** The position of the last local event that was sent, which no other server can repeat. */
  lastLocal: number
  /** The client can recover only if it has received everything up to this position. */
  required: number
  /** Oldest first. An event that was lost in transit is matched against the rooms that the socket had at the time. */
  readonly roomChanges: [offset: string, room: string, hasJoined: boolean][]
  /** Oldest first. Nothing was sent between the position and the offset, so a client at one is also at the other. */
  readonly quietSpans: [position: number, offset: string][]
}

/** The session of a disconnected client. */
export interface SuspendedSession extends ConnectionHistory {
  readonly session: SavedSession
  /** The log's offset when the connection ended. */
  readonly end: string
  /** It is no longer known which events were sent up to this position. */
  readonly forgotten: number
}

/** A session that has been brought up to date with a log. Servers exchange it in this form. */
export interface RestoredSession {
  readonly session: SavedSession
  /** The events that the client missed, without offsets. */
  readonly missed: readonly (readonly unknown[])[]
  /** The clock of all messages that have been considered. */
  readonly offset: string
}

/** A session that its owner has given up. */
export interface ReleasedSession extends RestoredSession {
  /** The time since its connection ended. */
  readonly awayMs: number
}

/** How far a client has read a connection. Undefined if its offset does not belong to that connection. */
export function positionOf({ initialOffset, log, start }: ConnectionHistory, offset: string): number | undefined {
  const first = parseClock(start).get(log) ?? 0
  const position = offset === initialOffset ? first : (parseClock(offset).get(log) ?? -1)
  return position < first ? undefined : position
}

/** Returns undefined unless the log can provide exactly the events that the client has missed. */
export function resume(log: RecoveryLog, suspended: SuspendedSession, offset: string): RestoredSession | undefined {
  const position = positionOf(suspended, offset)
  if (position === undefined || position < suspended.required) return undefined

  const { session, roomChanges } = suspended
  const start = parseClock(suspended.start)
  const end = mergeClocks(start, parseClock(suspended.end))
  // The client has had a later connection, so this session is outdated.
  if (position > (end.get(suspended.log) ?? 0)) return undefined
  const restored = catchUp(log, session, end)
  if (restored === undefined || position >= suspended.lastSent) return restored

  // The server kept sending after the connection had broken.
  const [, quietUntil = ''] = suspended.quietSpans.findLast(([from]) => from <= position) ?? []
  const seen = mergeClocks(start, parseClock(offset === suspended.initialOffset ? '' : offset), parseClock(quietUntil))
  if ((seen.get(suspended.log) ?? 0) < suspended.forgotten) return undefined
  for (const [sender, number] of end) {
    if (sender !== suspended.log && number > Math.max(seen.get(sender) ?? 0, log.last(sender))) return undefined
  }

  const rooms = new Set(session.rooms)
  const changes = roomChanges.map(([at, room, hasJoined]) => ({ clock: parseClock(at), room, hasJoined }))
  const wasSent = (entry: LoggedEffect): boolean =>
    addresses(entry, (room) => {
      const next = changes.find((change) => change.room === room && includes(change.clock, entry))
      return next === undefined ? rooms.has(room) : !next.hasJoined
    })
  const lost = log.after(seen)?.filter((entry) => entry.kind === 'event' && includes(end, entry) && wasSent(entry))
  return lost && { ...restored, missed: [...lost.map(({ args }) => args), ...restored.missed] }
}

/**
 * Applies the messages after `seen` to a session, as if its client had been connected. Returns undefined if one of them
 * is missing or cannot be repeated.
 *
 * @param isPortable whether to fail on private messages too, because the session is moving to another log without them
 */
export function catchUp(
  log: RecoveryLog,
  session: SavedSession,
  seen: VectorClock,
  isPortable = false,
): RestoredSession | undefined {
  const entries = log.after(seen)
  if (entries === undefined) return undefined

  const rooms = new Set(session.rooms)
  const isInRoom = (room: string): boolean => rooms.has(room)
  const missed: (readonly unknown[])[] = []
  for (const entry of entries) {
    if (!addresses(entry, isInRoom)) continue
    if (entry.kind === 'unrepeatable' || (isPortable && entry.sender === log.name)) return undefined
    if (entry.kind === 'event') missed.push(entry.args)
    else for (const room of entry.args as string[]) rooms[entry.kind === 'join' ? 'add' : 'delete'](room)
  }

  const shared = [...mergeClocks(seen, log.clock)].filter(([sender]) => !sender.startsWith('~'))
  return { session: { ...session, rooms: [...rooms] }, missed, offset: formatClock(shared) }
}

function addresses({ rooms, except }: LoggedEffect, isInRoom: (room: string) => boolean): boolean {
  return (rooms.length === 0 || rooms.some(isInRoom)) && !except.some(isInRoom)
}
