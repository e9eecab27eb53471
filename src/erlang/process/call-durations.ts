import type { Clock } from '../../base/clock.ts'
import { TsunagiError } from '../../base/errors.ts'
import { type Latencies, LatencyHistogram } from '../../base/latency-histogram.ts'
import { getOrAdd } from '../../base/maps.ts'
import { isPromiseLike, onCompletion } from '../../base/promise-like.ts'

/** The upper bounds of the buckets. Metrics depend on these values. */
export const DURATION_BOUNDS_MS = [0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000]

type CallKind = 'call' | 'rpc'
type Failure = { readonly error: unknown }
type Listener = (target: string, durationMs: number) => void

/** The `result` of a call. Only Tsunagi's error codes are kept apart, which bounds the number of histograms. */
export function resultLabel(failure: Failure | undefined): string {
  if (failure === undefined) return 'ok'
  return failure.error instanceof TsunagiError ? failure.error.code : 'error'
}

const createHistogram = (): LatencyHistogram => new LatencyHistogram(DURATION_BOUNDS_MS)

/**
 * The durations of all calls that a node sends, or of all that it handles, including Tsunagi's own. It sees the same
 * calls as the diagnostics channels, at a fraction of their cost, and only while someone uses it.
 */
export class CallDurations {
  isEnabled = false
  readonly clock: Clock
  #users: readonly { readonly onCall: Listener | undefined }[] = []
  /** By result. */
  readonly #histograms = { call: new Map<string, LatencyHistogram>(), rpc: new Map<string, LatencyHistogram>() }

  constructor(clock: Clock) {
    this.clock = clock
  }

  /** Enables measuring until the returned function is called. `onCall` gets the calls that are recorded with a name. */
  enable(onCall?: Listener): () => void {
    const user = { onCall }
    this.#users = [...this.#users, user]
    this.isEnabled = true
    return () => {
      this.#users = this.#users.filter((each) => each !== user)
      this.isEnabled = this.#users.length > 0
    }
  }

  /** @param result see {@link resultLabel} @param describe names what was called */
  record(kind: CallKind, ms: number, result: string, describe?: () => string): void {
    if (!this.isEnabled) return
    getOrAdd(this.#histograms[kind], result, createHistogram).add(ms)
    if (describe !== undefined) for (const { onCall } of this.#users) onCall?.(describe(), ms)
  }

  /** Runs a call's handler, and records the call when its result has settled. */
  run<T>(kind: CallKind, describe: () => string, handle: () => T): T {
    const startedAt = this.clock.now()
    const start = (): T => {
      const result = handle()
      // A thenable, such as a query builder, may do its work again on every `then`.
      return isPromiseLike(result) ? (Promise.resolve(result) as T) : result
    }
    return onCompletion(start, (failure) =>
      this.record(kind, this.clock.now() - startedAt, resultLabel(failure), describe),
    )
  }

  report(): (Latencies & { readonly kind: CallKind; readonly result: string })[] {
    return (['call', 'rpc'] as const).flatMap((kind) =>
      Array.from(this.#histograms[kind], ([result, histogram]) => ({ kind, result, ...histogram.read() })),
    )
  }
}
