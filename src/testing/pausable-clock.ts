import type { Clock, Timer } from '../base/clock.ts'

/** The clock of a process that can be suspended: time keeps passing, but timers wait until it resumes. */
export class PausableClock implements Clock {
  readonly #clock: Clock
  /** The callbacks that fell due during the pause; undefined while running. */
  #overdue: Set<() => void> | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  now(): number {
    return this.#clock.now()
  }

  after(ms: number, callback: () => void, options?: { keepAlive?: boolean }): Timer {
    let isCanceled = false
    const fire = (): void => {
      if (this.#overdue !== undefined) this.#overdue.add(fire)
      else if (!isCanceled) callback()
    }
    const timer = this.#clock.after(ms, fire, options)

    return {
      cancel: () => {
        isCanceled = true
        timer.cancel()
      },
    }
  }

  pause(): void {
    this.#overdue ??= new Set()
  }

  resume(): void {
    const overdue = this.#overdue ?? []
    this.#overdue = undefined
    for (const fire of overdue) this.#clock.after(0, fire)
  }
}
