/** Options for {@link Backoff}. Times are in milliseconds. */
export interface BackoffOptions {
  /** The upper bound of the first delay. Default 500. */
  readonly min?: number
  /** The maximum delay. Default 5000. */
  readonly max?: number
  /** Returns random numbers in [0, 1). Default `Math.random`. */
  readonly random?: () => number
}

/**
 * Exponential backoff with full jitter: each delay is a random fraction of a ceiling that doubles from `min` to `max`.
 * This keeps nodes that lost the same peer from all reconnecting at the same moment. Source: "Exponential Backoff And
 * Jitter", AWS Architecture Blog, 2015.
 */
export class Backoff {
  readonly #min: number
  readonly #max: number
  readonly #random: () => number
  #attempts = 0

  constructor(options: BackoffOptions = {}) {
    this.#min = options.min ?? 500
    this.#max = options.max ?? 5000
    this.#random = options.random ?? Math.random
  }

  /** Returns the next delay in milliseconds. */
  next(): number {
    const ceiling = Math.min(this.#max, this.#min * 2 ** Math.min(this.#attempts, 30))
    this.#attempts++
    return Math.round(this.#random() * ceiling)
  }

  reset(): void {
    this.#attempts = 0
  }
}
