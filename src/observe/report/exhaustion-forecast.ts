/** Only the lowest reading in each window is kept, which filters out the sawtooth caused by garbage collection. */
const WINDOW_MS = 15_000
/** The number of windows to keep, including the current, incomplete window. */
const WINDOW_COUNT = 5
/** Exhaustion is reported only if it is predicted to happen within this time. */
const FORECAST_HORIZON_MS = 5 * 60_000
/** Growth is ignored below this fraction of the limit, because it is probably just warm-up. */
const MIN_USAGE_RATIO = 0.6

interface Window {
  readonly at: number
  used: number
}

/**
 * Predicts whether a resource, such as memory or disk space, is about to run out. All times must come from the same
 * clock.
 */
export class ExhaustionForecast {
  readonly #windows: Window[] = []
  /** When the shortage started, or undefined if there is enough headroom. */
  since: number | undefined
  /** When the resource will run out at the current growth rate, or undefined if that is beyond the forecast horizon. */
  fullAt: number | undefined

  /**
   * @param isNearLimit whether usage is so close to the limit that it must be reported regardless of the growth rate
   */
  add(now: number, used: number, limit: number, isNearLimit: boolean): void {
    const last = this.#windows.at(-1)
    if (last === undefined || now - last.at >= WINDOW_MS) this.#windows.push({ at: now, used })
    else last.used = Math.min(last.used, used)
    if (this.#windows.length > WINDOW_COUNT) this.#windows.shift()
    this.fullAt = this.#forecast(limit)
    if (isNearLimit || this.fullAt !== undefined) this.since ??= now
    else this.since = undefined
  }

  /** Extrapolates linearly. The current window is excluded because it may not contain a garbage collection yet. */
  #forecast(limit: number): number | undefined {
    const completed = this.#windows.slice(0, -1)
    const [first, last] = [completed[0], completed[WINDOW_COUNT - 2]]
    if (first === undefined || last === undefined || last.used < MIN_USAGE_RATIO * limit) return undefined

    const isGrowing = completed.every(({ used }, i) => i === 0 || used > (completed[i - 1] as Window).used)
    if (!isGrowing) return undefined
    const remainingMs = ((limit - last.used) * (last.at - first.at)) / (last.used - first.used)
    return remainingMs < FORECAST_HORIZON_MS ? Math.round(last.at + remainingMs) : undefined
  }
}
