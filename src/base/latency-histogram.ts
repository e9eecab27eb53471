/** The upper bounds of the latency buckets, except for the last, which has none. Reports depend on these values. */
export const LATENCY_BOUNDS_MS = [0.25, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 30_000, 300_000]

/** The contents of a {@link LatencyHistogram}. The values never decrease. */
export interface Latencies {
  /** The number of calls in each bucket, without trailing zeros. */
  readonly latency: readonly number[]
  /** The total latency of those calls. */
  readonly totalMs: number
}

/** Counts calls by latency. */
export class LatencyHistogram {
  readonly #boundsMs: readonly number[]
  readonly #buckets: number[] = []
  #totalMs = 0

  constructor(boundsMs: readonly number[] = LATENCY_BOUNDS_MS) {
    this.#boundsMs = boundsMs
  }

  read(): Latencies {
    return { latency: [...this.#buckets], totalMs: this.#totalMs }
  }

  add(ms: number): void {
    let bucket = 0
    while (ms > (this.#boundsMs[bucket] ?? ms)) bucket++

    while (this.#buckets.length <= bucket) this.#buckets.push(0)
    this.#buckets[bucket] = (this.#buckets[bucket] as number) + 1
    this.#totalMs += ms
  }
}
