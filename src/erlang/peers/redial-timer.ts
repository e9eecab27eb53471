import { Backoff } from '../../base/backoff.ts'
import type { Clock, Timer } from '../../base/clock.ts'

/** Schedules reconnect attempts with exponential backoff. */
export class RedialTimer {
  readonly #clock: Clock
  readonly #backoff = new Backoff()
  #timer: Timer | undefined
  #dueAt = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Milliseconds until the next dial; undefined when none is scheduled. */
  get dueIn(): number | undefined {
    return this.#timer === undefined ? undefined : Math.max(0, this.#dueAt - this.#clock.now())
  }

  /** Calls `dial` after the next delay, unless a dial is already scheduled. */
  schedule(dial: () => void): void {
    if (this.#timer !== undefined) return
    const delay = this.#backoff.next()
    this.#dueAt = this.#clock.now() + delay
    const due = (): void => {
      this.#timer = undefined
      dial()
    }
    this.#timer = this.#clock.after(delay, due, { keepAlive: true })
  }

  cancel(): void {
    this.#timer?.cancel()
    this.#timer = undefined
  }

  /** Resets the backoff. */
  reset(): void {
    this.#backoff.reset()
  }
}
