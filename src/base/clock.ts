import { monotonicNow, setImmediate, timeouts } from './timers.ts'

/** A timer that can be canceled. */
export interface Timer {
  cancel(): void
}

/** The source of time. It is injected everywhere, so that tests can control it. */
export interface Clock {
  /** The current monotonic time, in milliseconds. */
  now(): number
  /**
   * Calls `callback` once after `ms` milliseconds. The timer does not keep the process alive unless `keepAlive` is
   * true.
   */
  after(ms: number, callback: () => void, options?: { keepAlive?: boolean }): Timer
  /** @internal Set by a `FakeClock`. */
  readonly fake?: FakeTime | undefined
}

/** @internal Lets actors run under a `FakeClock`, which stands still until a test advances it, possibly by hours. */
export interface FakeTime {
  /** Keeps running and never jumps, so that the actors' store can elect a loader, and keeps its leases. */
  readonly heartbeats: Clock
  /** While a test is advancing the clock (a *jump*), the time that remains to be advanced. */
  jumpLeftMs(): number
  /** The fake date, in milliseconds since 1970. */
  wallClock(): number
  /** Converts a time from the application's `Date`, which may or may not be faked too, to the fake date. */
  fromDate(time: number): number
  /** The reverse of `fromDate`. */
  toDate(time: number): number
}

const FAKE_TIME_POLL_MS = 25
/** Long enough for any health check to detect its problem. */
const CHECKED_END_OF_JUMP_MS = 120_000

/**
 * The clock for a timer that only checks what is due, and may therefore fire early. Under a fake clock, such a timer
 * polls. It then fires once after a jump rather than thousands of times, and also fires while the clock stands still.
 */
export function pollingClock(clock: Clock): Clock {
  const heartbeats = clock.fake?.heartbeats
  if (heartbeats === undefined) return clock
  return {
    now: () => clock.now(),
    after: (ms, callback) => heartbeats.after(Math.min(ms, FAKE_TIME_POLL_MS), callback),
  }
}

/**
 * The clock for a periodic health check. When a test advances a fake clock, the checks run only for the last two
 * minutes, because nothing could read the earlier results.
 */
export function healthCheckClock(clock: Clock): Clock {
  const { fake } = clock
  if (fake === undefined) return clock
  return {
    now: () => clock.now(),
    after: (ms, callback) => clock.after(Math.max(ms, fake.jumpLeftMs() - CHECKED_END_OF_JUMP_MS), callback),
  }
}

/** Real time, even under fake timers. Node.js limits timers to 24.8 days, so longer ones fire after that time. */
export const systemClock: Clock = {
  now: monotonicNow,
  after(ms, callback, options) {
    return new SystemTimer(Math.min(ms, 0x7fffffff), callback, options?.keepAlive === true)
  },
}

/**
 * Node.js runs timers before it polls sockets. This timer therefore fires one turn later, so that data that arrived in
 * time is read first, even if the process was busy or suspended. It's a class because every call creates a timer, and
 * an instance uses less memory than closures.
 */
class SystemTimer implements Timer {
  /** Undefined once the timer is canceled. */
  #callback: (() => void) | undefined
  readonly #timeout: unknown

  constructor(ms: number, callback: () => void, keepAlive: boolean) {
    this.#callback = callback
    this.#timeout = timeouts.start(ms, keepAlive, SystemTimer.#expire, this)
  }

  cancel(): void {
    this.#callback = undefined
    timeouts.cancel(this.#timeout)
  }

  static #expire(timer: SystemTimer): void {
    setImmediate(SystemTimer.#fire, timer)
  }

  static #fire(timer: SystemTimer): void {
    const callback = timer.#callback
    callback?.()
  }
}

/** Calls `callback` every `ms` milliseconds until it is canceled. Takes the same options as {@link Clock.after}. */
export function every(ms: number, clock: Clock, callback: () => void, options?: { keepAlive?: boolean }): Timer {
  const tick = (): void => {
    timer = clock.after(ms, tick, options)
    callback()
  }
  let timer = clock.after(ms, tick, options)
  return { cancel: () => timer.cancel() }
}
