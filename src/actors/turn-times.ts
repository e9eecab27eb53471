/** The weight of the latest sample. */
const GAIN = 1 / 8
/** How many deviations above the mean an estimate lies. */
const DEVIATIONS = 3
/** Calls to a method that is at least this slow time out before they can fill a mailbox. */
export const SLOW_MS = 5

interface Estimate {
  mean: number
  deviation: number
}

/** Estimates how long the methods of one class take, the way TCP estimates round trips (RFC 6298). */
export class TurnTimes {
  readonly #estimates = new Map<string, Estimate>()

  add(method: string, ms: number): void {
    const estimate = this.#estimates.get(method)
    if (estimate === undefined) {
      this.#estimates.set(method, { mean: ms, deviation: 0 })
      return
    }

    const { mean } = estimate
    estimate.deviation += GAIN * (Math.abs(ms - mean) - estimate.deviation)
    estimate.mean += GAIN * (ms - mean)
  }

  isSlow(method: string): boolean {
    return (this.#estimates.get(method)?.mean ?? 0) >= SLOW_MS
  }

  /** A duration that few calls of the method exceed, or 0 if none has run. */
  estimate(method: string): number {
    const { mean = 0, deviation = 0 } = this.#estimates.get(method) ?? {}
    return mean + DEVIATIONS * deviation
  }
}
