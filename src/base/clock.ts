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
