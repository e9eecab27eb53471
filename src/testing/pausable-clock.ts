import type { Clock, FakeTime, Timer } from '../base/clock.ts'

/** The clock of a process that can be suspended: time keeps passing, but timers wait until it resumes. */
export class PausableClock implements Clock {
  readonly fake: (FakeTime & { readonly heartbeats: PausableClock }) | undefined
  readonly #clock: Clock
  /** The callbacks that fell due during the pause; undefined while running. */
  #overdue: Set<() => void> | undefined
  #pausedAt = 0
  #offsetMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
    this.fake = clock.fake && { ...clock.fake, heartbeats: new PausableClock(clock.fake.heartbeats) }
  }

  now(): number {
    return this.#clock.now() + this.#offsetMs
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
    this.fake?.heartbeats.pause()
    if (this.#overdue === undefined) this.#pausedAt = this.now()
    this.#overdue ??= new Set()
  }

  /** @param pausedMs makes the pause seem at least this long. Heartbeats ignore jumps, but must notice a freeze */
  resume(pausedMs = 0): void {
    const overdue = this.#overdue
    if (overdue === undefined) return

    this.#offsetMs += Math.max(0, this.#pausedAt + pausedMs - this.now())
    this.fake?.heartbeats.resume(this.now() - this.#pausedAt)
    this.#overdue = undefined
    for (const fire of overdue) this.#clock.after(0, fire)
  }
}
