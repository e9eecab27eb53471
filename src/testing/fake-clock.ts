import type { Clock, FakeTime, Timer } from '../base/clock.ts'
import { createFakeTime, HeartbeatClock } from './fake-time.ts'

interface Pending {
  readonly at: number
  readonly callback: () => void
}

/**
 * A clock that moves only when you call `advance`. Timers fire during that call in order of their due time, and timers
 * with the same due time fire in the order they were set. Actors run their due tasks, alarms and idle stops shortly
 * after the call.
 */
export class FakeClock implements Clock {
  /** @internal */
  readonly fake: FakeTime
  readonly #heartbeats = new HeartbeatClock()
  #now: number
  #jumpEnd = Number.NEGATIVE_INFINITY
  readonly #timers = new Set<Pending>()

  /** `start` is the initial value of `now()`, in milliseconds. Default 0. */
  constructor(start = 0) {
    this.#now = start
    this.fake = createFakeTime(this, this.#heartbeats, () => this.#jumpEnd)
  }

  now(): number {
    return this.#now
  }

  after(ms: number, callback: () => void): Timer {
    const timer: Pending = { at: this.#now + Math.max(0, ms), callback }
    if (timer.at !== Number.POSITIVE_INFINITY) this.#timers.add(timer)
    return { cancel: () => void this.#timers.delete(timer) }
  }

  /** The number of pending timers. A nonzero count at the end of a test indicates a leak. */
  get pending(): number {
    return this.#timers.size
  }

  /**
   * Advances the time by `ms` milliseconds and fires all timers that fall due, including timers set by their callbacks.
   */
  advance(ms: number): void {
    this.#heartbeats.follow(ms, () => this.#advanceTo(this.#now + ms))
  }

  #advanceTo(end: number): void {
    this.#jumpEnd = end
    for (let timer = this.#next(end); timer !== undefined; timer = this.#next(end)) {
      this.#timers.delete(timer)
      this.#now = timer.at
      timer.callback()
    }
    this.#now = end
  }

  #next(end: number): Pending | undefined {
    let first: Pending | undefined
    for (const timer of this.#timers) {
      if (timer.at <= end && (first === undefined || timer.at < first.at)) first = timer
    }
    return first
  }
}
