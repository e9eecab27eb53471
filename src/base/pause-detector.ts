/** How long a node may need to rejoin after a pause, in leases. */
const REJOIN_LEASES = 2

/**
 * Detects that this process was blocked or suspended for half a lease or longer. The other nodes may have continued
 * without it, so its copy of the store can lack any number of writes.
 */
export class PauseDetector {
  readonly #leaseMs: number
  #lastTickAt = Number.POSITIVE_INFINITY
  #resumedAt = Number.NEGATIVE_INFINITY

  constructor(leaseMs: number) {
    this.#leaseMs = leaseMs
  }

  /** Records that the process is running. Call it more often than every half lease. */
  tick(now: number): void {
    if (this.#isOverdue(now)) this.#resumedAt = now
    this.#lastTickAt = now
  }

  /** Also true right after a pause, before the overdue tick has run. */
  wasRecentlyPaused(now: number): boolean {
    return this.#isOverdue(now) || now - this.#resumedAt < REJOIN_LEASES * this.#leaseMs
  }

  #isOverdue(now: number): boolean {
    return now - this.#lastTickAt >= this.#leaseMs / 2
  }
}
