import { estimateBytes } from '../../base/estimate-bytes.ts'
import { heapLimitBytes } from '../../base/heap.ts'
import { getOrAdd } from '../../base/maps.ts'
import { monotonicNow } from '../../base/timers.ts'
import { formatClock, includes, type VectorClock } from './vector-clock.ts'

/** How long a silent sender stays in the clock after its messages have expired on every server. */
const SENDER_GRACE_MS = 30_000
/** A message that another server has received counts as lost if it takes this much longer to arrive here. */
const MAX_DELAY_MS = 5_000
const ENTRY_OVERHEAD_BYTES = 300

/** What a message does to the sockets that it addresses. */
export interface SocketEffect {
  /** A client that misses an `unrepeatable` message, such as a request for an acknowledgment, cannot recover. */
  readonly kind: 'event' | 'join' | 'leave' | 'unrepeatable'
  /** An event's name and arguments, or the rooms to join or leave. */
  readonly args: readonly unknown[]
  readonly rooms: readonly string[]
  readonly except: readonly string[]
}

export interface LoggedEffect extends SocketEffect {
  readonly sender: string
  readonly number: number
  readonly at: number
  readonly bytes: number
}

interface Sender {
  /** The log holds every message from `first` to `last`. */
  first: number
  last: number
  /** The last message that was sent before this server had started. */
  baseline: number
  seenAt: number
  /** When a message last came from the sender itself, rather than news of it from another server. */
  contactAt: number
}

/** The memory limit that the logs of a server's namespaces share. */
export class RecoveryBudget {
  readonly logs = new Set<RecoveryLog>()
  readonly maxBytes = Math.min(256 * 2 ** 20, heapLimitBytes() / 8)
  bytes = 0

  /** Shrinks the largest logs until all fit. Returns whether that was necessary. */
  enforce(): boolean {
    const isExceeded = this.bytes > this.maxBytes
    while (this.bytes > this.maxBytes) [...this.logs].reduce((a, b) => (a.bytes >= b.bytes ? a : b)).shrink()
    return isExceeded
  }
}

/**
 * The recent messages of a namespace, in the order in which this server applied them.
 *
 * Every sender numbers its messages, so the log knows which ones it lacks. A message that has no such number, such as
 * a local event, is *private*: its sender is this log's `name`, and its number is its position in the log.
 */
export class RecoveryLog {
  readonly name: string
  /** How many messages have been appended. */
  position = 0
  bytes = 0
  /** How often this server has found that it lost messages. */
  gaps = 0
  /** Until the other servers are known, missing messages predate this server, and are not lost. */
  isStarting = true
  readonly #budget: RecoveryBudget
  readonly #retentionMs: number
  readonly #senders = new Map<string, Sender>()
  /** For each sender, a message that has reached another server, but not yet this one. */
  readonly #expected = new Map<string, { readonly number: number; readonly since: number }>()
  readonly #entries: LoggedEffect[] = []
  #longestRetentionMs: number
  #lastEvictedPrivate = 0
  #offset: string | undefined

  constructor(self: string, retentionMs: number, budget: RecoveryBudget) {
    this.name = `~${self}`
    this.#retentionMs = this.#longestRetentionMs = retentionMs
    this.#budget = budget
    budget.logs.add(this)
  }

  /** The clock and the position, as clients receive them with an event. */
  get offset(): string {
    if (this.#offset === undefined) {
      this.#offset = `${this.name}:${this.position}`
      for (const [name, { last }] of this.#senders) this.#offset += `,${name}:${last}`
    }
    return this.#offset
  }

  get clock(): VectorClock {
    return this.#clockOf(({ last }) => last)
  }

  get baseline(): VectorClock {
    return this.#clockOf(({ baseline }) => baseline)
  }

  /**
   * The clock for heartbeats, from which a new server also learns of senders that are too busy to introduce themselves.
   * It omits a silent sender well before any server forgets it, so that they cannot keep reminding each other.
   */
  get heard(): string {
    const since = monotonicNow() - this.#longestRetentionMs - SENDER_GRACE_MS / 2
    return formatClock(this.#clockOf(({ contactAt, last }) => (contactAt > since ? last : 0)))
  }

  /** The position of the last message that is no longer held. */
  get evicted(): number {
    return this.position - this.#entries.length
  }

  /** The position of the last message that was appended before `time`. */
  positionAt(time: number): number {
    return this.evicted + this.#entries.findLastIndex(({ at }) => at < time) + 1
  }

  last(sender: string): number {
    return this.#senders.get(sender)?.last ?? 0
  }

  /** Without a sender and a number, the message is private. */
  append({ kind, args, rooms, except }: SocketEffect, sender = this.name, number = this.position + 1): void {
    const at = monotonicNow()
    if (sender !== this.name) {
      const known = this.#skipTo(sender, number - 1, at)
      known.last = number
      known.contactAt = at
    }

    const bytes = ENTRY_OVERHEAD_BYTES + estimateBytes(args) + 40 * (rooms.length + except.length)
    this.#entries.push({ kind, args, rooms, except, sender, number, at, bytes })
    this.position++
    this.#offset = undefined
    this.bytes += bytes
    this.#budget.bytes += bytes
  }

  /** Records that a sender is still running, so that it stays in the clock. */
  touch(name: string, now = monotonicNow()): void {
    const sender = this.#senders.get(name)
    if (sender !== undefined) sender.seenAt = sender.contactAt = now
  }

  /** Compares the log with the clock in a heartbeat, which reveals the loss of a sender's last messages. */
  compare(from: string, heard: VectorClock, retentionMs = 0): void {
    const now = monotonicNow()
    this.#longestRetentionMs = Math.max(this.#longestRetentionMs, retentionMs)
    for (const [sender, number] of heard) {
      if (number === 0) continue
      const known = this.#senders.get(sender)
      if (sender === from || (this.isStarting && known === undefined)) this.#skipTo(sender, number, now)
      else if (number > this.last(sender)) getOrAdd(this.#expected, sender, () => ({ number, since: now }))
      // A sender that has been busy since before this server started is known only through the others.
      else if (known?.contactAt === Number.NEGATIVE_INFINITY) known.seenAt = now
    }
  }

  /** Whether a message that was known to exist at `time` may still arrive. Overdue messages become gaps. */
  awaitsMessages(time: number): boolean {
    const now = monotonicNow()
    for (const [sender, { number, since }] of this.#expected) {
      if (number > this.last(sender) && now - since >= MAX_DELAY_MS) this.#skipTo(sender, number, now)
      if (number <= this.last(sender)) this.#expected.delete(sender)
    }
    return [...this.#expected.values()].some(({ since }) => since <= time)
  }

  /**
   * The part of this log that does not concern a session from a server with the given clock: the private messages so
   * far, and the expired messages of senders that the other server has already forgotten.
   */
  unrelatedTo(theirs: VectorClock, position = this.position): VectorClock {
    return this.#clockOf(({ first }, name) => (theirs.has(name) ? 0 : first - 1)).set(this.name, position)
  }

  /** The messages that `seen` does not include, or undefined if the log lacks any of them. */
  after(seen: VectorClock): LoggedEffect[] | undefined {
    const seenPosition = seen.get(this.name) ?? 0
    if (seenPosition < this.#lastEvictedPrivate) return undefined

    let remaining = 0
    for (const [name, { first, last }] of this.#senders) {
      const number = seen.get(name) ?? 0
      if (first > number + 1) return undefined
      remaining += Math.max(0, last - number)
    }

    // Searching backward costs only as much as the client has been away.
    const found: LoggedEffect[] = []
    for (let i = this.#entries.length - 1; i >= 0 && (remaining > 0 || this.evicted + i >= seenPosition); i--) {
      const entry = this.#entries[i] as LoggedEffect
      if (includes(seen, entry)) continue
      found.push(entry)
      if (entry.sender !== this.name) remaining--
    }
    return found.reverse()
  }

  /** @param connected the senders that are still running, even if they are too busy to send heartbeats */
  expire(now: number, connected: readonly string[]): void {
    for (const name of connected) this.touch(name, now)
    const firstKept = this.#entries.findIndex(({ at }) => at >= now - this.#retentionMs)
    this.#evict(firstKept < 0 ? this.#entries.length : firstKept)
    this.awaitsMessages(now)

    for (const [name, { seenAt }] of this.#senders) {
      // Servers expire their messages up to a tenth late.
      if (now - seenAt > 1.1 * this.#longestRetentionMs + SENDER_GRACE_MS) this.#senders.delete(name)
    }
    this.#offset = undefined
  }

  /** Evicts the oldest tenth. */
  shrink(): void {
    this.#evict(Math.ceil(this.#entries.length / 10))
  }

  close(): void {
    this.#evict(this.#entries.length)
    this.#budget.logs.delete(this)
  }

  #evict(count: number): void {
    for (const { sender, number, bytes } of this.#entries.splice(0, count)) {
      const known = this.#senders.get(sender)
      if (known !== undefined) known.first = Math.max(known.first, number + 1)
      if (sender === this.name) this.#lastEvictedPrivate = number
      this.bytes -= bytes
      this.#budget.bytes -= bytes
    }
  }

  /** Records that a sender's messages up to `number` will not arrive anymore. */
  #skipTo(name: string, number: number, now: number): Sender {
    const sender = getOrAdd(this.#senders, name, () => ({
      first: 1,
      last: 0,
      baseline: 0,
      seenAt: now,
      contactAt: Number.NEGATIVE_INFINITY,
    }))
    sender.seenAt = now
    if (number <= sender.last) return sender

    sender.first = number + 1
    sender.last = number
    this.#offset = undefined
    if (this.isStarting) sender.baseline = number
    else this.gaps++
    return sender
  }

  #clockOf(pick: (sender: Sender, name: string) => number): Map<string, number> {
    const entries = Array.from(this.#senders, ([name, sender]) => [name, pick(sender, name)] as const)
    return new Map(entries.filter(([, number]) => number > 0))
  }
}
