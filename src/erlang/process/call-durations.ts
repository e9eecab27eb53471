import { TsunagiError } from '../../base/errors.ts'
import { type Latencies, LatencyHistogram } from '../../base/latency-histogram.ts'
import { getOrAdd } from '../../base/maps.ts'
import { isPromiseLike } from '../../base/promise-like.ts'
import { monotonicNow } from '../../base/timers.ts'

/** The upper bounds of the buckets. Metrics depend on these values. */
export const DURATION_BOUNDS_MS = [0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000]

type CallKind = 'call' | 'rpc'
type SampleListener = (target: string, durationMs: number) => void

const newHistogram = (): LatencyHistogram => new LatencyHistogram({ now: monotonicNow }, DURATION_BOUNDS_MS)

/**
 * The durations of all calls that a node sends, or of all that it handles, including Tsunagi's own. It sees the same
 * calls as the diagnostics channels, at a fraction of their cost, and only while someone uses it.
 */
export class CallDurations {
  /** Calls must be recorded only while this is true. */
  isEnabled = false
  readonly #listeners = new Set<SampleListener>()
  readonly #succeeded = { call: newHistogram(), rpc: newHistogram() }
  /** By error code. */
  readonly #failed = { call: new Map<string, LatencyHistogram>(), rpc: new Map<string, LatencyHistogram>() }

  /** Enables measuring until the returned function is called. `onSample` gets the calls that `run` has timed. */
  enable(onSample: SampleListener = () => {}): () => void {
    this.#listeners.add(onSample)
    this.isEnabled = true
    return () => {
      this.#listeners.delete(onSample)
      this.isEnabled = this.#listeners.size > 0
    }
  }

  /** Records a call that ends now. Returns its duration if it was timed. @param startedAt from `monotonicNow` */
  record(kind: CallKind, startedAt: number, failure?: { readonly error: unknown }): number | undefined {
    if (failure === undefined) return this.#succeeded[kind].sample(startedAt)
    // Only Tsunagi's error codes are kept apart, which bounds the number of histograms.
    const code = failure.error instanceof TsunagiError ? failure.error.code : 'error'
    return getOrAdd(this.#failed[kind], code, newHistogram).sample(startedAt)
  }

  /**
   * Runs a call's handler, and records the call when its result has settled.
   *
   * @param describe names what is called
   * @param follow returns a promise if the call lasts beyond the given result, as a stream does
   */
  run<T>(kind: CallKind, describe: () => string, handle: () => T, follow?: (result: unknown) => unknown): T {
    const startedAt = monotonicNow()
    let result: T
    try {
      result = handle()
    } catch (error) {
      this.#ended(kind, describe, startedAt, { error })
      throw error
    }

    // A thenable, such as a query builder, may do its work again on every `then`.
    if (isPromiseLike(result)) result = Promise.resolve(result) as T
    this.#endAfter(result, kind, describe, startedAt, follow)
    return result
  }

  report(): (Latencies & { readonly kind: CallKind; readonly result: string })[] {
    return (['call', 'rpc'] as const)
      .flatMap((kind) => {
        const histograms = [['ok', this.#succeeded[kind]] as const, ...this.#failed[kind]]
        return histograms.map(([result, histogram]) => ({ kind, result, ...histogram.read() }))
      })
      .filter(({ latency }) => latency.length > 0)
  }

  #endAfter(
    result: unknown,
    kind: CallKind,
    describe: () => string,
    startedAt: number,
    follow?: (result: unknown) => unknown,
  ): void {
    if (isPromiseLike(result)) {
      return void result.then(
        (value) => this.#endAfter(value, kind, describe, startedAt, follow),
        (error: unknown) => this.#ended(kind, describe, startedAt, { error }),
      )
    }

    const rest = follow?.(result)
    if (isPromiseLike(rest)) this.#endAfter(rest, kind, describe, startedAt)
    else this.#ended(kind, describe, startedAt)
  }

  #ended(kind: CallKind, describe: () => string, startedAt: number, failure?: { readonly error: unknown }): void {
    const durationMs = this.record(kind, startedAt, failure)
    if (durationMs === undefined) return
    const target = describe()
    for (const listener of this.#listeners) listener(target, durationMs)
  }
}
