import type { Clock } from '../../base/clock.ts'
import { TsunagiError } from '../../base/errors.ts'
import { FULLY_TIMED_CALLS_PER_SECOND, type Latencies, LatencyHistogram } from '../../base/latency-histogram.ts'
import { getOrAdd } from '../../base/maps.ts'
import { isPromiseLike, onCompletion } from '../../base/promise-like.ts'

/** The upper bounds of the buckets. Metrics depend on these values. */
export const DURATION_BOUNDS_MS = [0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000]

type CallKind = 'call' | 'rpc'
type Failure = { readonly error: unknown }
type SampleListener = (target: string, durationMs: number) => void

/** Timing a handler costs about a tenth of a call. A prime, so that the sample does not follow a batch's period. */
const HANDLER_SAMPLE_INTERVAL = 61

/**
 * The durations of all calls that a node sends, or of all that it handles, including Tsunagi's own. It sees the same
 * calls as the diagnostics channels, at a fraction of their cost, and only while someone uses it.
 */
export class CallDurations {
  /** Calls must be recorded only while this is true. */
  isEnabled = false
  readonly #listeners = new Set<SampleListener>()
  readonly clock: Clock
  readonly #succeeded: Readonly<Record<CallKind, LatencyHistogram>>
  /** By error code. */
  readonly #failed = { call: new Map<string, LatencyHistogram>(), rpc: new Map<string, LatencyHistogram>() }
  /** The duration of the handler that was timed last. */
  readonly #lastMs = { call: 0, rpc: 0 }
  readonly #counters = { call: this.count.bind(this, 'call'), rpc: this.count.bind(this, 'rpc') }
  #secondEndsAt = Number.NEGATIVE_INFINITY
  #handlersThisSecond = 0

  constructor(clock: Clock) {
    this.clock = clock
    this.#succeeded = { call: this.#createHistogram(), rpc: this.#createHistogram() }
  }

  /** Enables measuring until the returned function is called. `onSample` gets the calls that `run` has timed. */
  enable(onSample: SampleListener = () => {}): () => void {
    this.#listeners.add(onSample)
    this.isEnabled = true
    return () => {
      this.#listeners.delete(onSample)
      this.isEnabled = this.#listeners.size > 0
    }
  }

  /** Records an outgoing call that ends now. */
  record(kind: CallKind, startedAt: number, failure?: Failure): void {
    if (!this.isEnabled) return
    if (failure === undefined) this.#succeeded[kind].sample(startedAt)
    else this.#histogramOf(kind, failure).time(startedAt)
  }

  /** Whether the handler that is about to start must be timed with `run`. If not, `count` its outcome. */
  takesSample(): boolean {
    const excess = ++this.#handlersThisSecond - FULLY_TIMED_CALLS_PER_SECOND
    return excess <= 0 || excess % HANDLER_SAMPLE_INTERVAL === 0
  }

  /** Records a handler that was not timed, with the duration of the last one that was. */
  count(kind: CallKind, failure?: Failure): void {
    this.#histogramOf(kind, failure).add(this.#lastMs[kind])
  }

  /**
   * Runs a call's handler, and records the call when its result has settled.
   *
   * @param describe names what is called
   * @param follow returns a promise if the call lasts beyond the given result, as a stream does
   */
  run<T>(kind: CallKind, describe: () => string, handle: () => T, follow?: (result: unknown) => unknown): T {
    const startedAt = this.clock.now()
    if (startedAt >= this.#secondEndsAt) {
      this.#secondEndsAt = startedAt + 1000
      this.#handlersThisSecond = 0
    }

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

  /** Runs a handler, and counts it when its result has settled. */
  runUntimed<T>(kind: CallKind, handle: () => T): T {
    return onCompletion(handle, this.#counters[kind])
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

  #ended(kind: CallKind, describe: () => string, startedAt: number, failure?: Failure): void {
    this.#lastMs[kind] = this.clock.now() - startedAt
    this.count(kind, failure)
    const target = describe()
    for (const listener of this.#listeners) listener(target, this.#lastMs[kind])
  }

  #histogramOf(kind: CallKind, failure: Failure | undefined): LatencyHistogram {
    return failure === undefined ? this.#succeeded[kind] : this.#histogramOfError(kind, failure.error)
  }

  /** Only Tsunagi's error codes are kept apart, which bounds the number of histograms. */
  #histogramOfError(kind: CallKind, error: unknown): LatencyHistogram {
    const code = error instanceof TsunagiError ? error.code : 'error'
    return getOrAdd(this.#failed[kind], code, () => this.#createHistogram())
  }

  #createHistogram(): LatencyHistogram {
    return new LatencyHistogram(this.clock, DURATION_BOUNDS_MS)
  }
}
