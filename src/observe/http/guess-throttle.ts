import type { Clock } from '../../base/clock.ts'
import { FailureBudget } from '../../base/failure-budget.ts'
import type { Logger } from '../../base/logger.ts'
import { setLatest } from '../../base/maps.ts'

const MAX_GUESSES_PER_MINUTE = 10
const MAX_REMEMBERED_NAMES = 1000

/**
 * Limits the guesses of the token that an address can make with forged cookies. A cookie's name depends on the token, so
 * each wrong name is one guess. It counts only once, because browsers keep sending the cookies of other dashboards.
 */
export class GuessThrottle {
  readonly #budget: FailureBudget
  readonly #logger: Logger
  readonly #counted = new Map<string, true>()

  constructor(clock: Clock, logger: Logger) {
    this.#budget = new FailureBudget({ clock, maxFailures: MAX_GUESSES_PER_MINUTE, refillMs: 60_000 })
    this.#logger = logger
  }

  /** Counts a request's wrong names, and returns whether the address may make another guess. */
  admit(address: string, wrongNames: readonly string[]): boolean {
    for (const name of wrongNames) {
      if (this.#counted.has(name)) continue
      if (this.#budget.retryAfterMs(address) > 0) return false

      setLatest(this.#counted, name, true, MAX_REMEMBERED_NAMES)
      if (this.#budget.charge(address) > 0) continue
      this.#logger.warn(
        { address },
        `dashboard: ${address} has sent sessions for many other tokens, and may be guessing`,
      )
    }
    return this.#budget.retryAfterMs(address) === 0
  }
}
