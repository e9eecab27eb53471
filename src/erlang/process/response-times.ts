import type { Clock } from '../../base/clock.ts'
import { hasCode } from '../../base/errors.ts'
import { type Latencies, LatencyHistogram } from '../../base/latency-histogram.ts'
import { getOrAdd } from '../../base/maps.ts'
import { isTimeoutReason } from '../../base/wait.ts'
import type { Expiring } from './call-deadlines.ts'

/** What is called: a method of a module or an actor, a function through RPC, or a GenServer. */
export type TargetKind = 'module' | 'actor' | 'rpc' | 'server'

/**
 * How a call ends, on either side. `expected`: an error of a registered type, or arguments that a schema rejects.
 * `rejected`: overload or a limit. `canceled`: the caller aborted or disconnected.
 */
export type CallOutcome = CallerOutcome | 'rejected'

/** The outcomes that a caller reports. To a caller, a rejection is an error. */
export const CALL_OUTCOMES = ['ok', 'expected', 'error', 'timeout', 'canceled'] as const
type CallerOutcome = (typeof CALL_OUTCOMES)[number]

/** The number of targets of each kind that get their own statistics. Later ones share the name `(other)`. */
export const MAX_TARGETS_PER_KIND = 500
const OTHER = '(other)'
/** The name of all methods that have never been found. It keeps names that clients make up out of metric labels. */
const UNDEFINED = '(undefined)'

/** The calls from one node to one target. */
export interface ResponseCounts extends Readonly<Record<CallerOutcome, number>>, Latencies {
  readonly kind: string
  /** The module, the actor class, or the GenServer's name. */
  readonly module: string
  /** Empty for a GenServer. */
  readonly method: string
}

/** Identifies a target. */
export function targetKey({ kind, method, module }: ResponseCounts): string {
  return JSON.stringify([kind, module, method])
}

interface Target {
  readonly name: Pick<ResponseCounts, 'kind' | 'module' | 'method'>
  readonly outcomes: Record<CallerOutcome, number>
  readonly latencies: LatencyHistogram
}

/** Tsunagi calls these servers of Erlang's kernel application on its own behalf. */
export const KERNEL_SERVERS: ReadonlySet<string> = new Set(['net_kernel', 'rex', 'global_name_server'])

let isCallInternal = false

/** Runs a function that starts calls on Tsunagi's own behalf, which must not appear among the application's. */
export function asInternalCall<T>(start: () => T): T {
  const before = isCallInternal
  isCallInternal = true
  try {
    return start()
  } finally {
    isCallInternal = before
  }
}

/** Whether a call that starts now is made by the application. */
export function isApplicationCall(): boolean {
  return !isCallInternal
}

/** Classifies the error that a call has failed with. @param isAborted the error is the reason of the caller's signal */
export function outcomeOf(error: unknown, isAborted: boolean): CallOutcome {
  if (isAborted) return isTimeoutReason(error) ? 'timeout' : 'canceled'
  return hasCode(error, 'ERR_TIMEOUT') ? 'timeout' : 'error'
}

/**
 * The response times of a node's calls: how long its callers wait, from the call to its result, error or timeout. That
 * includes the wait for a provider, retries, the network and the provider's queues.
 */
export class ResponseTimes {
  readonly #clock: Clock
  /** By kind, module and method, so that a call does not have to build a key. */
  readonly #tables = { module: newTable(), actor: newTable(), rpc: newTable(), server: newTable() }

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Returns the start time of a call that has just got its deadline, which saves reading the clock again. */
  startOf({ deadline }: Expiring, timeoutMs: number): number {
    return timeoutMs === Number.POSITIVE_INFINITY ? this.#clock.now() : deadline - timeoutMs
  }

  record(kind: TargetKind, module: string, method: string, ms: number, outcome: CallOutcome, error?: unknown): void {
    const target =
      this.#find(kind, module, method) ?? this.#add(kind, module, hasCode(error, 'ERR_RPC_UNDEF') ? UNDEFINED : method)
    target.outcomes[outcome === 'rejected' ? 'error' : outcome]++
    target.latencies.add(ms)
  }

  /** The totals since the node started. */
  report(): ResponseCounts[] {
    return Object.values(this.#tables)
      .flatMap(({ targets }) => targets)
      .map(({ latencies, name, outcomes }) => ({ ...name, ...outcomes, ...latencies.read() }))
  }

  #find(kind: TargetKind, module: string, method: string): Target | undefined {
    return this.#tables[kind].modules.get(module)?.get(method)
  }

  #add(kind: TargetKind, module: string, method: string): Target {
    const { modules, targets } = this.#tables[kind]
    const isFull = targets.length >= MAX_TARGETS_PER_KIND && this.#find(kind, module, method) === undefined
    const name = isFull ? { kind, module: OTHER, method: '' } : { kind, module, method }

    const methods = getOrAdd(modules, name.module, () => new Map<string, Target>())
    return getOrAdd(methods, name.method, () => {
      const outcomes = { ok: 0, expected: 0, error: 0, timeout: 0, canceled: 0 }
      const target = { name, outcomes, latencies: new LatencyHistogram() }
      targets.push(target)
      return target
    })
  }
}

function newTable(): { readonly modules: Map<string, Map<string, Target>>; readonly targets: Target[] } {
  return { modules: new Map(), targets: [] }
}
