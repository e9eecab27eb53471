import type { Clock, Timer } from '../../base/clock.ts'
import type { Term } from '../../erlang/term/index.ts'

/** The maximum number of messages per second for one tail. */
const MAX_TAIL_RATE = 50

export interface TailOrigin {
  readonly topic: string
  readonly node?: string | undefined
}

/**
 * Limits the rate of a tail. Each message carries the number that were skipped before it, so the last one of a burst is
 * delivered late rather than dropped. Otherwise nothing would show that the burst was cut.
 */
export class TailLimiter {
  readonly #clock: Clock
  readonly #deliver: (message: Term, origin: TailOrigin, skipped: number) => void
  #windowEndsAt = Number.NEGATIVE_INFINITY
  #shown = 0
  #held: { readonly message: Term; readonly origin: TailOrigin; readonly skipped: number } | undefined
  #timer: Timer | undefined

  constructor(clock: Clock, deliver: (message: Term, origin: TailOrigin, skipped: number) => void) {
    this.#clock = clock
    this.#deliver = deliver
  }

  offer(message: Term, origin: TailOrigin): void {
    const now = this.#clock.now()
    if (now >= this.#windowEndsAt) {
      this.#release()
      this.#windowEndsAt = now + 1000
      this.#shown = 0
    }
    if (++this.#shown <= MAX_TAIL_RATE) return this.#deliver(message, origin, 0)

    this.#held = { message, origin, skipped: this.#held === undefined ? 0 : this.#held.skipped + 1 }
    this.#timer ??= this.#clock.after(this.#windowEndsAt - now, () => this.#release())
  }

  close(): void {
    this.#timer?.cancel()
  }

  #release(): void {
    const held = this.#held
    this.#timer?.cancel()
    this.#timer = undefined
    this.#held = undefined
    if (held !== undefined) this.#deliver(held.message, held.origin, held.skipped)
  }
}
