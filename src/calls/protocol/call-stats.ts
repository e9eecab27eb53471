import { type Latencies, LatencyHistogram } from '../../base/latency-histogram.ts'
import { getOrAdd } from '../../base/maps.ts'
import type { CallOutcome } from '../../erlang/process/response-times.ts'

/** The number of methods that get their own statistics during a node's life. Later ones share the name `(other)`. */
export const MAX_MEASURED_METHODS = 1000
const OTHER = '(other)'
/** The caller chooses the number of arguments. */
const MAX_CACHED_ARITY = 15

/** The outcomes that a provider reports. It cannot always tell why a caller gave up, so `canceled` includes timeouts. */
export const CALL_RESULTS = ['ok', 'expected', 'error', 'rejected', 'canceled'] as const
type CallResult = (typeof CALL_RESULTS)[number]

/** The counters of one method on one node. They never decrease. */
export interface MethodCounts extends Readonly<Record<CallResult, number>>, Latencies {
  /** The name of the module or actor class. */
  readonly module: string
  readonly method: string
  readonly isActor: boolean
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
  readonly #latencies = new LatencyHistogram()
  /** By arity. */
  readonly #signatures: string[] = []

  constructor(name: MethodName) {
    this.#name = name
  }

  get counts(): MethodCounts {
    return { ...this.#name, ...this.results, ...this.#latencies.read() }
  }

  /**
   * Returns `module:method/arity`, or undefined if it is not cached. A string that is built for each call would have to be
   * flattened and hashed for each lookup.
   */
  signature(arity: number): string | undefined {
    const { method, module } = this.#name
    if (module === OTHER || arity > MAX_CACHED_ARITY) return undefined
    this.#signatures[arity] ??= `${module}:${method}/${arity}`
    return this.#signatures[arity]
  }

  record(outcome: CallOutcome, ms: number): void {
    this.results[outcome === 'timeout' ? 'canceled' : outcome]++
    if (outcome !== 'rejected') this.#latencies.add(ms)
  }
}

/** The statistics of the methods that a node provides. Names come from its own code, and never from a caller. */
export class CallStats {
  /** Includes withdrawn methods, so that their counters continue if they return, and metric labels stay bounded. */
  readonly #methods = new Map<string, MethodStats>()
  readonly #other = new MethodStats({ module: OTHER, method: OTHER, isActor: false })
  readonly #modules = new Map<string, readonly MethodStats[]>()
  readonly #classes = new Map<string, readonly MethodStats[]>()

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
    return getOrAdd(this.#methods, key, () => new MethodStats(name))
  }
}
