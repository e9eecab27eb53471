// How far a stream's producer may run ahead of its reader.
//
// Every stream has the small initial window. Its consumer can add a *grant*: a number of bytes that may be
// unacknowledged, within the stream's limits. As with QUIC's STREAM_DATA_BLOCKED, a producer that has filled its window
// asks for a grant. It gets one only if the reader runs out of items, and spends a good part of its time waiting. So a
// slow reader keeps the initial window, and a generator runs far ahead only of a reader that has already read a lot.
//
// The grants of the streams that a node receives over one connection share a budget. A grant shrinks when its reader
// slows down, and returns to the budget once the items that it has let in are read, discarded or garbage collected.
import { withoutContext } from '../../base/async-context.ts'
import type { Clock, Timer } from '../../base/clock.ts'
import type { NodeCore } from '../../erlang/peers/node-core.ts'
import type { Atom } from '../../erlang/term/index.ts'

/** The initial window, which is also the minimum of the `readAhead` and `readAheadBytes` options. */
export const WINDOW_ITEMS = 64
export const WINDOW_BYTES = 1024 * 1024
/** The default and the maximum of those options. */
export const MAX_WINDOW_ITEMS = 8192
export const MAX_WINDOW_BYTES = 16 * WINDOW_BYTES
const BUDGET_BYTES = 64 * WINDOW_BYTES

/** Each step costs a round trip, so doubling would be too slow for a download of a few megabytes. */
const GROWTH_FACTOR = 4
/** A window grows if its reader works for less than this many times the length of a stall, between two stalls. */
const WORK_PER_STALL = 8
/** Stands in for the length of a stall until one has been measured. */
const ASSUMED_STALL_MS = 5
/** At this interval, a grant shrinks to a share of what has been read meanwhile. */
const REVIEW_MS = 1000
const KEPT_SHARE = 1 / 4

/** The options that limit a window. */
export interface WindowLimits {
  readonly readAhead: number
  readonly readAheadBytes: number
}

/** Returns the limits in a peer's call, which leaves out the defaults. */
export function toWindowLimits(items: unknown, bytes: unknown): WindowLimits {
  const limit = (value: unknown, max: number): number => (typeof value === 'number' && value < max ? value : max)
  return { readAhead: limit(items, MAX_WINDOW_ITEMS), readAheadBytes: limit(bytes, MAX_WINDOW_BYTES) }
}

/** A producer's view of the window. */
export class SendWindow {
  readonly #limits: WindowLimits
  /** The size of each unacknowledged item. */
  readonly #sizes: number[] = []
  #bytes = 0
  #grant = 0

  constructor(limits: WindowLimits) {
    this.#limits = limits
  }

  get hasRoom(): boolean {
    if (this.#sizes.length < WINDOW_ITEMS && this.#bytes < WINDOW_BYTES) return true
    return this.#bytes < this.#grant && this.#isWithinLimits
  }

  /** The grant to ask for when the window is full. Undefined if the limits leave no room for it. */
  get wantedGrant(): number | undefined {
    return this.#isWithinLimits ? Math.min(GROWTH_FACTOR * this.#bytes, this.#limits.readAheadBytes) : undefined
  }

  get #isWithinLimits(): boolean {
    return this.#sizes.length < this.#limits.readAhead && this.#bytes < this.#limits.readAheadBytes
  }

  sent(size: number): void {
    this.#sizes.push(size)
    this.#bytes += size
  }

  acknowledged(count: number, grant: number): void {
    for (const size of this.#sizes.splice(0, count)) this.#bytes -= size
    this.#grant = grant
  }
}

/** What the streams that arrive over one connection may still be granted. */
export interface WindowBudget {
  readonly clock: Clock
  freeBytes: number
}

const budgets = new WeakMap<object, WindowBudget>()

/** Returns the budget of the connection to a node, or of local calls. */
export function budgetFor(core: NodeCore, node: Atom): WindowBudget {
  const connection = core.peers.linkTo(node) ?? core
  const budget = budgets.get(connection) ?? { clock: core.options.clock, freeBytes: BUDGET_BYTES }
  budgets.set(connection, budget)
  return budget
}

/** Acknowledges `count` items, and replaces the producer's grant. */
export type Acknowledge = (count: number, grant: number) => void

/**
 * A consumer's view of the window. It counts whole messages and the producer only their values, so a consumer that has
 * read everything always owes a blocked producer an acknowledgement.
 */
export class ReceiveWindow {
  readonly #budget: WindowBudget
  readonly #maxItems: number
  /** Undefined once the stream has ended. */
  #acknowledge: Acknowledge | undefined
  #grant = 0
  #hasGrown = false
  /** What the stream has taken from the budget. After the grant has shrunk, this still covers the unread items. */
  #charge = 0
  #unreadItems = 0
  #unreadBytes = 0
  /** What has been read since the last acknowledgement. */
  #readItems = 0
  #readBytes = 0
  #bytesSinceReview = 0
  #review: Timer | undefined
  /** What the producer has asked for, if it has sent nothing since. */
  #wantedGrant: number | undefined
  /** A stall lasts while the reader is waiting and the producer is blocked. */
  #stalledAt: number | undefined
  #stallMs = ASSUMED_STALL_MS
  /** When the last stall ended, or the first item arrived. */
  #resumedAt: number | undefined

  constructor(budget: WindowBudget, maxItems: number, acknowledge: Acknowledge) {
    this.#budget = budget
    this.#maxItems = maxItems
    this.#acknowledge = acknowledge
  }

  /** Whether the stream holds a part of the budget. */
  get isCharged(): boolean {
    return this.#charge > 0
  }

  /** Counts an item that has arrived. Returns false if the producer had no right to send it. */
  received(bytes: number): boolean {
    if (this.#unreadItems >= (this.#hasGrown ? this.#maxItems : WINDOW_ITEMS)) return false
    this.#unreadItems++
    this.#unreadBytes += bytes
    this.#wantedGrant = undefined
    if (this.#stalledAt !== undefined || this.#resumedAt === undefined) this.#resume()
    return true
  }

  /** Counts an item that the reader has taken, and acknowledges in time for the producer to keep sending. */
  read(bytes: number): void {
    this.#unreadItems--
    this.#unreadBytes -= bytes
    this.#readItems++
    this.#readBytes += bytes
    this.#bytesSinceReview += bytes

    const hasReadMany = this.#readItems >= WINDOW_ITEMS / 2 && this.#readBytes >= this.#grant / 4
    const isDue = hasReadMany || this.#readItems >= this.#maxItems / 2 || this.#readBytes >= WINDOW_BYTES / 2
    if (isDue || this.#acknowledge === undefined) this.acknowledge()
  }

  /** Notes that the producer has filled the window. `wantedGrant` comes from a peer. */
  blocked(wantedGrant: unknown): void {
    if (typeof wantedGrant === 'number') this.#wantedGrant = Math.min(wantedGrant, MAX_WINDOW_BYTES)
  }

  /** Notes that the reader is waiting for an item, and grows the window if that is the window's fault. */
  starved(): void {
    const wanted = this.#wantedGrant
    if (wanted === undefined || this.#stalledAt !== undefined) return
    this.#stalledAt = this.#budget.clock.now()

    // Even a slow reader runs out of items if it is synchronous, because nothing arrives while it works.
    const workMs = this.#stalledAt - (this.#resumedAt ?? Number.NEGATIVE_INFINITY)
    const grant = Math.min(wanted, this.#charge + this.#budget.freeBytes)
    if (workMs > WORK_PER_STALL * this.#stallMs || !(grant > this.#grant)) return
    this.#hasGrown = true
    this.#setGrant(grant)
  }

  /** Acknowledges whatever has been read. */
  acknowledge(): void {
    const count = this.#readItems
    this.#readItems = 0
    this.#readBytes = 0
    this.#updateCharge()
    this.#acknowledge?.(count, this.#grant)
  }

  /** Notes that no more items will arrive. */
  end(): void {
    this.#acknowledge = undefined
    this.#setGrant(0)
  }

  /** Ends the stream, and gives up on its unread items. */
  discard(): void {
    this.#unreadItems = 0
    this.#unreadBytes = 0
    this.end()
  }

  #resume(): void {
    this.#resumedAt = this.#budget.clock.now()
    if (this.#stalledAt !== undefined) this.#stallMs = this.#resumedAt - this.#stalledAt
    this.#stalledAt = undefined
  }

  #setGrant(grant: number): void {
    this.#grant = grant
    this.#bytesSinceReview = 0
    this.#review?.cancel()
    // Without the review, a few subscriptions that were once busy would hold the whole budget.
    if (grant > 0) this.#review = withoutContext(() => this.#budget.clock.after(REVIEW_MS, () => this.#shrink()))
    this.acknowledge()
  }

  #shrink(): void {
    this.#setGrant(Math.min(this.#grant, Math.floor(KEPT_SHARE * this.#bytesSinceReview)))
  }

  #updateCharge(): void {
    const fitsInitialWindow = this.#unreadItems <= WINDOW_ITEMS && this.#unreadBytes <= WINDOW_BYTES
    const charge = Math.max(this.#grant, fitsInitialWindow ? 0 : Math.min(this.#charge, this.#unreadBytes))
    this.#budget.freeBytes += this.#charge - charge
    this.#charge = charge
  }
}
