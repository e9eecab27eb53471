import type { RaftTerm } from '../../../../store/engine/version.ts'
import type { TimeoutNow } from '../log/messages.ts'
import type { TickScheduler } from '../replica/tick-scheduler.ts'

/** Minimum time before a leader's first handover offer, and between two offers. */
const OFFER_INTERVAL_MS = 60_000

function timeoutNow(term: RaftTerm): TimeoutNow {
  return { kind: 'timeout-now', term }
}

/**
 * The three messages of a {@link LeadershipTransfer}. All of them are encoded as `timeout-now`, so the receiver's state decides
 * which one has arrived: a leader receives only `accept`, and a follower receives `takeOver` if it has just accepted
 * that leader's offer, and `offer` otherwise.
 */
export const transferMessages = { offer: timeoutNow, accept: timeoutNow, takeOver: timeoutNow } as const

/**
 * Moves leadership away from a node whose event loop is often blocked. All writes pass through the leader, so they
 * stall whenever it is busy.
 *
 * 1. The busy leader sends `offer` to its followers.
 * 2. Responsive followers reply with `accept`. The first reply wins.
 * 3. The leader stops appending. Once the successor has the whole log, the leader sends it `takeOver`.
 * 4. The successor starts leading, but appends no requests until the old leader has joined it.
 */
export class LeadershipTransfer {
  /** The follower that will lead next. */
  successor: string | undefined
  readonly #ticks: TickScheduler
  /** Timeout for each step of the handover. */
  readonly #timeoutMs: number
  /** When this node became the leader, made an offer, or received an acceptance, whichever was last. */
  #since: number
  #hasSentTakeover = false

  constructor(ticks: TickScheduler, heartbeat: number, now: number) {
    this.#ticks = ticks
    this.#timeoutMs = heartbeat / 2
    this.#since = now
  }

  /** Whether to offer the leadership now. */
  isDue(now: number): boolean {
    if (this.successor !== undefined && now - this.#since >= this.#timeoutMs) this.successor = undefined
    if (!this.#ticks.isBusy || now - this.#since < OFFER_INTERVAL_MS) return false
    this.#since = now
    return true
  }

  /** Called when a follower accepts the offer. */
  answered(follower: string, now: number): void {
    if (this.successor !== undefined || now - this.#since >= this.#timeoutMs) return
    this.successor = follower
    this.#hasSentTakeover = false
    this.#since = now
  }

  /** Called when the successor has the whole log. Returns true the first time, when it should be told to take over. */
  claimTakeover(): boolean {
    const isFirst = !this.#hasSentTakeover
    this.#hasSentTakeover = true
    return isFirst
  }
}

/** The follower's side of a transfer: remembers which leader's offer it has accepted. */
export class TransferAcceptance {
  readonly #ticks: TickScheduler
  readonly #timeoutMs: number
  #leader: string | undefined
  #since = 0

  /** @param heartbeat how long an accepted offer stays valid, in milliseconds */
  constructor(ticks: TickScheduler, heartbeat: number) {
    this.#ticks = ticks
    this.#timeoutMs = heartbeat
  }

  /** Whether the leader's message is `takeOver` rather than `offer`. Either message voids the earlier acceptance. */
  consumeTakeOver(leader: string, now: number): boolean {
    const wasAccepted = this.#leader === leader && now - this.#since < this.#timeoutMs
    this.#leader = undefined
    return wasAccepted
  }

  /** Accepts an offer if this node is responsive enough to lead. Returns whether it did. */
  accept(leader: string, now: number): boolean {
    if (!this.#ticks.isResponsive) return false

    this.#leader = leader
    this.#since = now
    return true
  }
}
