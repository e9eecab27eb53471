import type { Clock } from './clock.ts'

/** The upper bounds of the latency buckets, except for the last, which has none. Reports depend on these values. */
export const LATENCY_BOUNDS_MS = [0.25, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 30_000, 300_000]

/** Reading the clock is the main cost of measuring, so a busy histogram times only a sample of its calls. */
export const FULLY_TIMED_CALLS_PER_SECOND = 100
/** A prime, so that the sample does not follow the period of a batch. */
const SAMPLE_INTERVAL = 17
/** How long a reading of the clock is trusted. Only calls shorter than twice this can go untimed. */
const RECENT_MS = 10

/** The contents of a {@link LatencyHistogram}. The values never decrease. */
export interface Latencies {
  /** The estimated number of calls in each bucket, without trailing zeros. Their sum is exact. */
  readonly latency: readonly number[]
  /** The estimated total latency of those calls. */
  readonly totalMs: number
}

/** Counts calls by latency. A short call that is not timed is counted with the latency of another short call. */
export class LatencyHistogram {
  readonly #clock: Clock
  readonly #boundsMs: readonly number[]
  readonly #buckets: number[] = []
  #totalMs = 0
  #secondEndsAt = Number.NEGATIVE_INFINITY
  #callsThisSecond = 0
  #untimedCalls = 0
  #lastMs = 0
  /** A call that started after this time is known to be short. Infinite if the clock has not been read recently. */
  #recentSince = Number.POSITIVE_INFINITY
  readonly #expireReading = (): void => {
    this.#recentSince = Number.POSITIVE_INFINITY
  }

  constructor(clock: Clock, boundsMs: readonly number[] = LATENCY_BOUNDS_MS) {
    this.#clock = clock
    this.#boundsMs = boundsMs
  }

  read(): Latencies {
    this.#countUntimed()
    return { latency: [...this.#buckets], totalMs: this.#totalMs }
  }

  /**
   * Counts a call that ends now, and times it if it is part of the sample or may be slow. The slowest calls of a batch
   * always end last, so a sample in order of completion would keep missing them.
   */
  sample(startedAt: number): void {
    if (startedAt >= this.#secondEndsAt) {
      this.#countUntimed()
      this.#secondEndsAt = startedAt + 1000
      this.#callsThisSecond = 0
    }

    const excess = ++this.#callsThisSecond - FULLY_TIMED_CALLS_PER_SECOND
    const isShort = startedAt > this.#recentSince
    if (isShort && excess > 0 && excess % SAMPLE_INTERVAL !== 0) {
      this.#untimedCalls++
      return
    }

    const now = this.#clock.now()
    const ms = now - startedAt
    this.add(ms)
    if (isShort || ms <= RECENT_MS) {
      this.#lastMs = Math.min(ms, 2 * RECENT_MS)
      this.#countUntimed()
    }

    if (excess < 0) return
    if (this.#recentSince === Number.POSITIVE_INFINITY) this.#clock.after(RECENT_MS, this.#expireReading)
    this.#recentSince = now - RECENT_MS
  }

  /** Counts a call that ends now, and always times it. */
  time(startedAt: number): void {
    this.add(this.#clock.now() - startedAt)
  }

  #countUntimed(): void {
    if (this.#untimedCalls > 0) this.add(this.#lastMs, this.#untimedCalls)
    this.#untimedCalls = 0
  }

  /** Counts calls whose latency is known. */
  add(ms: number, calls = 1): void {
    let bucket = 0
    while (ms > (this.#boundsMs[bucket] ?? ms)) bucket++

    while (this.#buckets.length <= bucket) this.#buckets.push(0)
    this.#buckets[bucket] = (this.#buckets[bucket] as number) + calls
    this.#totalMs += ms * calls
  }
}
