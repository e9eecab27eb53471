import { type Clock, type FakeTime, systemClock, type Timer } from '../base/clock.ts'
import { setLatest } from '../base/maps.ts'
import { applicationNow, setImmediate, wallClock } from '../base/timers.ts'

/** Messages need a few turns of the event loop, which must not add up to a lease. */
const MAX_SKIP_PER_TURN_MS = 250
const MAX_REMEMBERED_DATES = 10_000

/** Real time, which also follows the small steps of a fake clock, so that a test can step through a failover. */
export class HeartbeatClock implements Clock {
  #offsetMs = 0
  #stoppedAt: number | undefined
  #skippedInTurnMs = 0
  /** Each function fires its timer if that is due, and otherwise restarts it for the remaining time. */
  readonly #timers = new Set<() => void>()

  now(): number {
    return this.#stoppedAt ?? systemClock.now() + this.#offsetMs
  }

  after(ms: number, callback: () => void, options?: { keepAlive?: boolean }): Timer {
    const dueAt = this.now() + ms
    const cancel = (): void => {
      timer.cancel()
      this.#timers.delete(check)
    }
    const check = (): void => {
      cancel()
      if (dueAt <= this.now()) return callback()
      timer = start()
    }
    const start = (): Timer => {
      this.#timers.add(check)
      return systemClock.after(Math.max(0, dueAt - this.now()), check, options)
    }
    let timer = start()
    return { cancel }
  }

  /** Runs a fake clock's step. A long one blocks the event loop, which must not count as a freeze. */
  follow(ms: number, step: () => void): void {
    const stoppedAt = this.now()
    this.#stoppedAt = stoppedAt
    try {
      step()
    } finally {
      this.#offsetMs = Math.max(stoppedAt, this.now()) - systemClock.now()
      this.#stoppedAt = undefined
    }
    this.#skip(ms)
  }

  #skip(ms: number): void {
    const stepMs = Math.min(ms, MAX_SKIP_PER_TURN_MS - this.#skippedInTurnMs)
    if (this.#timers.size === 0 || !(stepMs > 0)) return
    if (this.#skippedInTurnMs === 0) setImmediate(() => (this.#skippedInTurnMs = 0))

    this.#skippedInTurnMs += stepMs
    this.#offsetMs += stepMs
    for (const check of [...this.#timers]) if (this.#timers.has(check)) check()
  }
}

/**
 * The fake date starts at the real one. An application adds a delay to its own date, so its times are converted as
 * durations. Otherwise a repeating alarm would always be overdue once the fake date was ahead.
 */
export function createFakeTime(clock: Clock, heartbeats: Clock, jumpEnd: () => number): FakeTime {
  const epoch = wallClock() - clock.now()
  const now = (): number => epoch + clock.now()
  const dates = new Map<number, number>()
  return {
    heartbeats,
    jumpLeftMs: () => jumpEnd() - clock.now(),
    wallClock: now,
    fromDate(date) {
      const delayMs = date - applicationNow()
      const time = delayMs > 0 ? Math.floor(now()) + delayMs : Math.min(date, Math.floor(now()))
      setLatest(dates, time, date, MAX_REMEMBERED_DATES)
      return time
    },
    toDate: (time) => dates.get(time) ?? time,
  }
}
