import type { Clock } from '../base/clock.ts'
import { getOrAdd } from '../base/maps.ts'

/** The number of methods that get their own statistics during a node's life. Later ones share the name `(other)`. */
export const MAX_MEASURED_METHODS = 1000
const OTHER = '(other)'

/** The upper bounds of the latency buckets, except for the last, which has none. Reports depend on these values. */
export const LATENCY_BOUNDS_MS = [0.25, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 30_000, 300_000]

/** Reading the clock is the main cost of measuring, so a busy method times only a sample of its calls. */
const FULLY_TIMED_CALLS_PER_SECOND = 100
/** A prime, so that the sample does not follow the period of a batch. */
const SAMPLE_INTERVAL = 17

/**
 * How a call ends on its provider. `expected`: an error of a registered type, or arguments that a schema rejects.
 * `rejected`: overload or a limit. `canceled`: the caller timed out, aborted or disconnected.
 */
export const CALL_RESULTS = ['ok', 'expected', 'error', 'rejected', 'canceled'] as const
export type CallResult = (typeof CALL_RESULTS)[number]

/** The counters of one method on one node. They never decrease. */
export interface MethodCounts extends Readonly<Record<CallResult, number>> {
  /** The name of the module or actor class. */
  readonly module: string
  readonly method: string
  readonly isActor: boolean
  /** The estimated number of calls in each latency bucket, without trailing zeros. */
  readonly latency: readonly number[]
  /** The estimated total latency of those calls. */
  readonly totalMs: number
}

type MethodName = Pick<MethodCounts, 'module' | 'method' | 'isActor'>

/** Identifies a method. A module and an actor class can have the same name. */
export function methodKey({ module, method, isActor }: MethodName): string {
  return JSON.stringify([module, isActor, method])
}

/** Measures the calls to one method. */
export class MethodStats {
  readonly results: Record<CallResult, number> = { ok: 0, expected: 0, error: 0, rejected: 0, canceled: 0 }
  readonly #name: MethodName
  readonly #clock: Clock
  readonly #latency: number[] = []
  #totalMs = 0
  #secondEndsAt = Number.NEGATIVE_INFINITY
  #callsThisSecond = 0

  constructor(name: MethodName, clock: Clock) {
    this.#name = name
    this.#clock = clock
  }

  get counts(): MethodCounts {
    return { ...this.#name, ...this.results, latency: [...this.#latency], totalMs: this.#totalMs }
  }

  /** Records the latency of a call that ends now. A sampled call also stands for those that were skipped. */
  time(arrivedAt: number): void {
    if (arrivedAt >= this.#secondEndsAt) {
      this.#secondEndsAt = arrivedAt + 1000
      this.#callsThisSecond = 0
    }

    const excess = ++this.#callsThisSecond - FULLY_TIMED_CALLS_PER_SECOND
    if (excess <= 0) this.#addSample(arrivedAt, 1)
    else if (excess % SAMPLE_INTERVAL === 0) this.#addSample(arrivedAt, SAMPLE_INTERVAL)
  }

  #addSample(arrivedAt: number, weight: number): void {
    const ms = this.#clock.now() - arrivedAt
    let bucket = 0
    while (ms > (LATENCY_BOUNDS_MS[bucket] ?? ms)) bucket++

    while (this.#latency.length <= bucket) this.#latency.push(0)
    this.#latency[bucket] = (this.#latency[bucket] as number) + weight
    this.#totalMs += ms * weight
  }
}

/** The statistics of the methods that a node provides. Names come from its own code, and never from a caller. */
export class CallStats {
  readonly #clock: Clock
  /** Includes withdrawn methods, so that their counters continue if they return, and metric labels stay bounded. */
  readonly #methods = new Map<string, MethodStats>()
  readonly #other: MethodStats
  readonly #modules = new Map<string, readonly MethodStats[]>()
  readonly #classes = new Map<string, readonly MethodStats[]>()

  constructor(clock: Clock) {
    this.#clock = clock
    this.#other = new MethodStats({ module: OTHER, method: OTHER, isActor: false }, clock)
  }

  /** Adds or replaces a module or an actor class. Returns the statistics of each method. */
  add(module: string, methods: Iterable<string>, isActor: boolean): ReadonlyMap<string, MethodStats> {
    const stats = new Map(Array.from(methods, (method) => [method, this.#find({ module, method, isActor })]))
    const provided = isActor ? this.#classes : this.#modules
    provided.set(module, [...stats.values()])
    return stats
  }

  removeModule(module: string): void {
    this.#modules.delete(module)
  }

  removeClasses(): void {
    this.#classes.clear()
  }

  report(): MethodCounts[] {
    return Array.from(new Set([...this.#modules.values(), ...this.#classes.values()].flat()), ({ counts }) => counts)
  }

  #find(name: MethodName): MethodStats {
    const key = methodKey(name)
    if (this.#methods.size >= MAX_MEASURED_METHODS) return this.#methods.get(key) ?? this.#other
    return getOrAdd(this.#methods, key, () => new MethodStats(name, this.#clock))
  }
}
