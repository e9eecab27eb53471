/** How long a node may need to rejoin after a pause, in leases. */
const REJOIN_LEASES = 2

/**
 * Detects that this process was blocked or suspended. Its peers' silence then proves nothing, and they may have
 * continued without it.
 */
export class PauseDetector {
  /** When the last pause ended. */
  resumedAt = Number.NEGATIVE_INFINITY
  readonly #leaseMs: number
  readonly #minPauseMs: number
  #lastTickAt = Number.POSITIVE_INFINITY

  constructor(leaseMs: number, minPauseMs = leaseMs / 2) {
    this.#leaseMs = leaseMs
    this.#minPauseMs = minPauseMs
  }

  /** Records that the process is running. Returns whether the time since the previous tick counts as a pause. */
  tick(now: number): boolean {
    const wasPaused = now - this.#lastTickAt >= this.#minPauseMs
    if (wasPaused) this.resumedAt = now
    this.#lastTickAt = now
    return wasPaused
  }

  /** Also true right after a pause, before the overdue tick has run. */
  wasRecentlyPaused(now: number): boolean {
    return now - this.#lastTickAt >= this.#minPauseMs || now - this.resumedAt < REJOIN_LEASES * this.#leaseMs
  }
}
