import type { Clock } from '../../base/clock.ts'
import { TsunagiError } from '../../base/errors.ts'
import { type Latencies, LatencyHistogram } from '../../base/latency-histogram.ts'
import { getOrAdd } from '../../base/maps.ts'
import { onCompletion } from '../../base/promise-like.ts'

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
/** Successes have their own field, which saves nearly every call a lookup. Failures are by result. */
const createHistograms = () => ({ ok: createHistogram(), failures: new Map<string, LatencyHistogram>() })

/**
 * The durations of all calls that a node sends, or of all that it handles, including Tsunagi's own. It sees the same
 * calls as the diagnostics channels, at a fraction of their cost, and only while someone uses it.
 */
export class CallDurations {
  isEnabled = false
  readonly clock: Clock
  #users: readonly { readonly onCall: Listener | undefined }[] = []
  #listeners: readonly Listener[] = []
  readonly #calls = createHistograms()
  readonly #rpcs = createHistograms()

  constructor(clock: Clock) {
    this.clock = clock
  }

  /** Enables measuring until the returned function is called. `onCall` gets the calls that are recorded with a name. */
  enable(onCall?: Listener): () => void {
    const user = { onCall }
    this.#setUsers([...this.#users, user])
    return () => this.#setUsers(this.#users.filter((each) => each !== user))
  }

  #setUsers(users: readonly { readonly onCall: Listener | undefined }[]): void {
    this.#users = users
    this.#listeners = users.flatMap(({ onCall }) => onCall ?? [])
    this.isEnabled = users.length > 0
  }

  /** @param result see {@link resultLabel} @param name what was called */
  record(kind: CallKind, ms: number, result: string, name?: string): void {
    if (!this.isEnabled) return
    const { failures, ok } = kind === 'call' ? this.#calls : this.#rpcs
    const histogram = result === 'ok' ? ok : getOrAdd(failures, result, createHistogram)
    histogram.add(ms)
    if (name !== undefined) for (const onCall of this.#listeners) onCall(name, ms)
  }

  /** Runs a call's handler, and records the call when its result has settled. */
  run<T>(kind: CallKind, name: string, handle: () => T): T {
    const startedAt = this.clock.now()
    return onCompletion(handle, (failure) =>
      this.record(kind, this.clock.now() - startedAt, resultLabel(failure), name),
    )
  }

  report(): (Latencies & { readonly kind: CallKind; readonly result: string })[] {
    return (['call', 'rpc'] as const).flatMap((kind) => {
      const { failures, ok } = kind === 'call' ? this.#calls : this.#rpcs
      const all = Array.from([['ok', ok] as const, ...failures], ([result, it]) => ({ kind, result, ...it.read() }))
      return all.filter(({ latency }) => latency.length > 0)
    })
  }
}
