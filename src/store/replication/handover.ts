import type { Punctuality } from './punctuality.ts'

/** Minimum time before a leader's first handover offer, and between two offers. */
const OFFER_INTERVAL_MS = 60_000

/**
 * Moves the leadership from a node that is often busy to one that is not. All writes pass through the leader, so they
 * wait while its event loop does something else.
 *
 * 1. The busy leader offers its role: it sends `timeout-now` to its followers.
 * 2. Calm followers return the message. The first answer counts.
 * 3. The leader appends nothing more. When that follower has its whole log, it gets the message again.
 * 4. The follower leads, and the old leader joins it. Until then, the new one appends nothing either.
 *
 * Nodes of version 0.2.0 ignore the offer.
 */
export class Handover {
  /** The follower that will lead next. */
  successor: string | undefined
  readonly #ticks: Punctuality
  /** Timeout for each step of the handover. */
  readonly #timeoutMs: number
  /** When this node became the leader, made an offer, or received an acceptance, whichever was last. */
  #since: number
  #hasSentTakeover = false

  constructor(ticks: Punctuality, heartbeat: number, now: number) {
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
  invites(): boolean {
    const invites = !this.#hasSentTakeover
    this.#hasSentTakeover = true
    return invites
  }
}

/** The follower's side of a handover: remembers which leader's offer it has accepted. */
export class Acceptance {
  readonly #ticks: Punctuality
  readonly #timeoutMs: number
  #leader: string | undefined
  #since = 0

  /** @param heartbeat how long an accepted offer stays valid, in milliseconds */
  constructor(ticks: Punctuality, heartbeat: number) {
    this.#ticks = ticks
    this.#timeoutMs = heartbeat
  }

  /** Handles a handover message from the leader. Returns whether to accept the offer, take over, or do nothing. */
  offered(leader: string, now: number): 'answer' | 'lead' | undefined {
    const wasAccepted = this.#leader === leader && now - this.#since < this.#timeoutMs
    this.#leader = undefined
    if (wasAccepted) return 'lead'
    if (!this.#ticks.isCalm) return undefined
    this.#leader = leader
    this.#since = now
    return 'answer'
  }
}
