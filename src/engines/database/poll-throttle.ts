import type { Clock, Timer } from '../../base/clock.ts'

export const BATCH_INTERVAL_MS = 100

/**
 * While enabled, limits how often other nodes' commits make this node read the change log. The first commit after a
 * quiet interval is read immediately, so a standby learns without delay that a frozen node's lease has expired.
 */
export class PollThrottle {
  readonly #clock: Clock
  readonly #poll: () => void
  #isEnabled = false
  /** Defined while polls are held back. */
  #interval: Timer | undefined
  #isPollDue = false

  constructor(clock: Clock, poll: () => void) {
    this.#clock = clock
    this.#poll = poll
  }

  /** The change log may have new rows. */
  wake(): void {
    this.#isPollDue = this.#interval !== undefined
    if (this.#isPollDue) return

    if (this.#isEnabled) this.#interval = this.#clock.after(BATCH_INTERVAL_MS, () => this.#endInterval())
    this.#poll()
  }

  /** Disabling the throttle runs any poll that it has held back. */
  setEnabled(isEnabled: boolean): void {
    this.#isEnabled = isEnabled
    if (!isEnabled) this.#endInterval()
  }

  #endInterval(): void {
    this.#interval?.cancel()
    this.#interval = undefined
    if (this.#isPollDue) this.wake()
  }
}
