/** The calls of the whole cluster during the last minute or so. */
export interface CallsView {
  /** What callers experience, by name; at most 500, preferring those that callers spend the most time on. */
  readonly responses: readonly ResponseView[]
  /** Typed calls as their providers measure them, by name; at most 500. */
  readonly modules: readonly ModuleView[]
  /** The number of modules before the limit is applied. */
  readonly total: number
}

/** The calls to one target, measured where the callers wait. Shares range from 0 to 1. */
export interface ResponseView {
  /** `module`, `actor`, `rpc` for a function on a named node, or `server` for a GenServer. */
  readonly kind: string
  /** Such as `pricing.quote`, or a GenServer's name. */
  readonly name: string
  /** The number of nodes that have made these calls. */
  readonly callers: number
  /** Calls per second. */
  readonly rate: number
  /** The share of calls that failed, except for timeouts, aborts, errors of a registered type and invalid arguments. */
  readonly errors: number
  /** The share of calls that timed out. */
  readonly timeouts: number
  /** The mean response time: from the call to its result, error or timeout, or to the start of its stream. */
  readonly meanMs: number
  /** The upper bound of the histogram bucket that holds the 99th percentile, capped at five minutes. */
  readonly p99Ms: number
}

/** The load on a module or a method. Shares range from 0 to 1. Shares and latencies are null if there were no calls. */
export interface CallLoad {
  /** Calls per second. */
  readonly rate: number
  /** The share of calls that threw an error of an unregistered type, or were rejected by overload or a limit. */
  readonly errors: number | null
  /** The share of calls whose caller timed out, aborted or disconnected. */
  readonly canceled: number | null
  /** The mean time from a call's arrival to its reply, or to the start of its stream. */
  readonly meanMs: number | null
  /** The upper bound of the histogram bucket that holds the 99th percentile, capped at five minutes. */
  readonly p99Ms: number | null
}

/** An exposed module or a hosted actor class. */
export interface ModuleView {
  readonly name: string
  readonly isActor: boolean
  /** The load on each method across all nodes, and the number of nodes that have the method. */
  readonly methods: readonly (CallLoad & { readonly name: string; readonly providers: number })[]
  /** The load on each node across all methods. */
  readonly providers: readonly (CallLoad & { readonly node: string })[]
}
