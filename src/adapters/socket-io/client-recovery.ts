import { monotonicNow } from '../../base/timers.ts'
import {
  type AdapterMessage,
  type BroadcastMessage,
  isEvent,
  MessageType,
  type SavedSession,
  SESSION,
} from './messages.ts'

/** The state restored for a reconnecting client. */
export interface RestoredSession {
  readonly session: SavedSession
  /** The events that the client missed, without offsets. */
  readonly missed: readonly (readonly unknown[])[]
  /** The client's offset once it has received all missed events. */
  readonly offset: string
}

/** An event that clients may have missed. */
interface RecoverableEvent {
  readonly sender: string
  readonly number: number
  readonly rooms: readonly string[]
  readonly except: readonly string[]
  /** The event's name and its arguments. */
  readonly data: readonly unknown[]
  readonly at: number
}

/** The range of events received from one server. */
interface Sender {
  /** The start of the gap-free range that runs to `last`. Clients missing an earlier event cannot recover here. */
  first: number
  last: number
  /** Whether the server has left the cluster. */
  gone: boolean
  /** When the server was last seen. */
  at: number
}

/**
 * Connection state recovery on any server. Each server keeps the events of all servers for `maxDisconnectionDuration`,
 * and the sessions of the clients that have disconnected.
 *
 * Servers receive events in different orders, so the offset sent with each event is a vector clock. It holds the last
 * sequence number that the client's server had received from each server: `1f0c77a9:12,9be5d02e:7`. From that offset,
 * any server can determine which events the client missed.
 */
export class ClientRecovery {
  readonly #self: string
  readonly #retentionMs: number
  readonly #senders = new Map<string, Sender>()
  readonly #sessions = new Map<string, { readonly session: SavedSession; readonly at: number }>()
  #events: RecoverableEvent[] = []
  #nextSweep = 0

  constructor(uid: string, { maxDisconnectionDuration = 120_000 }: { readonly maxDisconnectionDuration?: number }) {
    this.#self = shortServerId(uid)
    this.#retentionMs = maxDisconnectionDuration
    this.#senders.set(this.#self, { first: 1, last: 0, gone: false, at: 0 })
  }

  /** This server's vector clock: the last sequence number from each sender. */
  get offset(): string {
    return Array.from(this.#senders, ([name, { last }]) => `${name}:${last}`).join()
  }

  /**
   * Records a message that this server sends or receives, and assigns sequence numbers to its own events. Returns the
   * offset if the message is a recoverable event.
   */
  record(message: AdapterMessage): string | undefined {
    const now = monotonicNow()
    this.#sweep(now)

    const name = shortServerId(message.uid)
    const sender = this.#senders.get(name)
    if (sender !== undefined) {
      sender.gone = message.type === MessageType.ADAPTER_CLOSE
      sender.at = now
    }

    switch (message.type) {
      case SESSION:
        this.#sessions.delete(message.data.pid)
        this.#sessions.set(message.data.pid, { session: message.data, at: now })
        return undefined
      case MessageType.HEARTBEAT:
        if (name === this.#self) message.heard = this.offset
        else if (message.heard !== undefined) this.#mergeOffset(name, message.heard, now)
        return undefined
      case MessageType.BROADCAST: {
        if (!isRecoverable(message)) return undefined
        if (name === this.#self) message.number = (sender?.last ?? 0) + 1
        return message.number === undefined ? undefined : this.#recordEvent(name, message.number, message, now)
      }
      default:
        return undefined
    }
  }

  /**
   * Returns undefined if this server does not have the session, or lacks some of the events that the client missed.
   *
   * @param session the session, if it was retrieved from another server
   */
  restore(pid: string, offset: string, session = this.#findSession(pid)): RestoredSession | undefined {
    if (session === undefined) return undefined

    const oldest = monotonicNow() - this.#retentionMs
    const seen = parseOffset(offset)
    for (const [name, { first, gone, at }] of this.#senders) {
      if (first > (seen.get(name) ?? 0) + 1 && !(gone && at < oldest)) return undefined
    }

    const rooms = new Set(session.rooms)
    const missed = this.#events.filter(
      (event) =>
        event.number > (seen.get(event.sender) ?? 0) &&
        (event.rooms.length === 0 || event.rooms.some((room) => rooms.has(room))) &&
        !event.except.some((room) => rooms.has(room)),
    )
    return { session, missed: missed.map(({ data }) => data), offset: this.offset }
  }

  #findSession(pid: string): SavedSession | undefined {
    const saved = this.#sessions.get(pid)
    return saved === undefined || saved.at < monotonicNow() - this.#retentionMs ? undefined : saved.session
  }

  #recordEvent(sender: string, number: number, { data: { packet, opts } }: BroadcastMessage, at: number): string {
    const known = this.#senders.get(sender)
    if (known !== undefined && known.last === number - 1) known.last = number
    else this.#senders.set(sender, { first: number, last: number, gone: false, at })
    // A copy, because Socket.IO appends the offset to the original.
    const data = [...(packet as { readonly data: readonly unknown[] }).data]
    this.#events.push({ sender, number, rooms: opts.rooms, except: opts.except, data, at })
    return this.offset
  }

  /** Merges the vector clock from another server's heartbeat. Events that never arrived here are marked as a gap. */
  #mergeOffset(from: string, heard: string, at: number): void {
    for (const [name, last] of parseOffset(heard)) {
      const known = this.#senders.get(name)
      if (known === undefined) this.#senders.set(name, { first: last + 1, last, gone: name !== from, at })
      else if (name === from && last > known.last) Object.assign(known, { first: last + 1, last })
    }
  }

  /** Evicts expired events, senders and sessions, at most ten times per `maxDisconnectionDuration`. */
  #sweep(now: number): void {
    if (now < this.#nextSweep) return
    this.#nextSweep = now + this.#retentionMs / 10

    const oldest = now - this.#retentionMs
    const firstKept = this.#events.findIndex(({ at }) => at >= oldest)
    for (const { sender, number } of this.#events.splice(0, firstKept === -1 ? this.#events.length : firstKept)) {
      const known = this.#senders.get(sender)
      if (known !== undefined && known.first <= number) known.first = number + 1
    }

    for (const [name, { gone, at }] of this.#senders) if (gone && at < oldest) this.#senders.delete(name)
    for (const [pid, { at }] of this.#sessions) {
      if (at >= oldest) break
      this.#sessions.delete(pid)
    }
  }
}

/** Shortens a server ID, because the offset is sent to clients with every event. */
function shortServerId(uid: string): string {
  return uid.slice(0, 8)
}

function parseOffset(offset: string): Map<string, number> {
  return new Map(
    offset.split(',').map((part) => {
      const [name = '', number] = part.split(':')
      return [name, Number(number)]
    }),
  )
}

/** Whether Socket.IO adds an offset to this event. */
function isRecoverable(message: BroadcastMessage): boolean {
  return isEvent(message) && message.data.opts.flags.volatile === undefined
}
