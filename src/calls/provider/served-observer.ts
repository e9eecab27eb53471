import { FailureStreak } from '../../base/failure-streak.ts'
import { getOrAdd, setLatest } from '../../base/maps.ts'
import { isPromiseLike } from '../../base/promise-like.ts'
import type { NodeCore } from '../../erlang/peers/node-core.ts'
import { readTraceToken, serveCall, tracesIncoming } from '../../erlang/process/call-trace.ts'
import type { Term } from '../../erlang/term/index.ts'
import type { ServedCall } from '../context/current-call.ts'
import type { CallEnd } from '../protocol/call-scope.ts'
import type { MethodStats } from '../protocol/call-stats.ts'
import { isAsyncIterable } from '../streams/streams.ts'

/** A method fails on nearly every call if more than this percentage of its calls fail. */
const FAILING_PERCENT = 90
const MAX_STREAKS_PER_METHOD = 1000
/** A stream may never end, so its items count as successes once it has lasted this long. */
const ESTABLISHED_STREAM_MS = 10_000

export const FAILING_METHOD_ADVICE =
  "Check the errors that its callers get, and the stack traces in its node's log. If they are intended, register their class in the node's `types`."

/** What is measured about a call. Times are on the node's clock. */
export interface CallTiming {
  readonly arrivedAt: number
  /** When the method started. Set only while the node measures the durations of its handlers. */
  ranAt?: number | undefined
  /** Set by the handler once it has found the method. */
  readonly stats: MethodStats | undefined
}

/**
 * Hears the events of the calls that a node serves. It is the one place where a provider's traces, metrics, logs and
 * problem reports learn about calls, and it never changes a call's outcome.
 */
export class ServedObserver {
  readonly #core: NodeCore
  /** By method name first, so that a healthy method costs one lookup, and then by the subject of the condition. */
  readonly #streaks = new Map<string, Map<string, FailureStreak>>()

  constructor(core: NodeCore) {
    this.#core = core
  }

  /** The method is about to run. @param now the current time, if it is known, which saves reading the clock */
  running(timing: CallTiming, now: number | undefined): void {
    const { options, processes } = this.#core
    if (processes.durations.served.isEnabled) timing.ranAt = now ?? options.clock.now()
  }

  get isTracing(): boolean {
    return tracesIncoming(this.#core.processes.tracer)
  }

  /** Calls `run` in a span, which lasts until its result has settled or its stream has ended. Returns that result. */
  trace(call: ServedCall, token: Term, run: () => unknown): unknown {
    const { processes, self } = this.#core
    const traced = { kind: 'rpc', self: self.name, node: call.caller, target: signatureOf(call) } as const
    let result: unknown
    void serveCall(processes.tracer, traced, readTraceToken(token), () => {
      result = run()
      if (!isPromiseLike(result)) return untilStreamEnds(call, result)
      // A thenable, such as a query builder, may do its work again on every `then`.
      const promise = Promise.resolve(result)
      result = promise
      return promise.then((value) => untilStreamEnds(call, value))
    })
    return result
  }

  threw({ method, module }: ServedCall, error: unknown): void {
    if (module !== '') this.#core.exceptions.report(`${module}.${method}`, error)
  }

  sentItems(call: ServedCall, { arrivedAt }: CallTiming): void {
    if (this.#streaks.size === 0 || !this.#streaks.has(call.method)) return
    if (this.#core.options.clock.now() - arrivedAt >= ESTABLISHED_STREAM_MS) this.#succeeded(call)
  }

  ended(call: ServedCall, { arrivedAt, ranAt, stats }: CallTiming, { description, outcome }: CallEnd): void {
    if (outcome === undefined) return
    const now = this.#core.options.clock.now()
    stats?.record(outcome, now - arrivedAt)

    if (outcome === 'error' && call.module !== '') this.#failed(call, description, now)
    else if (outcome === 'ok' || (outcome === 'expected' && call.hasValidArgs !== false)) this.#succeeded(call)

    if (ranAt === undefined) return
    const name = stats?.signature(call.args.length) ?? signatureOf(call)
    this.#core.processes.durations.served.record(
      'rpc',
      now - ranAt,
      outcome === 'ok' ? 'ok' : codeOf(description),
      name,
    )
  }

  /** Reports a method that fails on nearly every call, for a whole module or class, or for one actor. */
  #failed(call: ServedCall, description: Term, now: number): void {
    const streaks = getOrAdd(this.#streaks, call.method, () => new Map<string, FailureStreak>())
    // A class that fails as a whole is not reported again for each actor.
    const [failing] = subjectsOf(call).flatMap((subject) => {
      const streak = streaks.get(subject) ?? this.#createStreak(subject)
      setLatest(streaks, subject, streak, MAX_STREAKS_PER_METHOD)
      return streak.count(1, 0, now) ? streak : []
    })
    // The error's message may quote arguments or `meta`.
    const { code, name = 'a value' } = description as { code?: string; name?: string }
    failing?.report({ reason: `it throws ${name}${code === undefined ? '' : ` (${code})`}` }, now)
  }

  #succeeded(call: ServedCall): void {
    const streaks = this.#streaks.size === 0 ? undefined : this.#streaks.get(call.method)
    if (streaks === undefined) return
    for (const subject of subjectsOf(call)) {
      const streak = streaks.get(subject)
      streak?.succeeded()
      if (streak?.isOver) streaks.delete(subject)
    }
    if (streaks.size === 0) this.#streaks.delete(call.method)
  }

  #createStreak(subject: string): FailureStreak {
    const message = `${subject} fails on nearly every call`
    const condition = { kind: 'failing-method', subject, message, advice: FAILING_METHOD_ADVICE } as const
    return new FailureStreak(this.#core.processes.conditions, condition, FAILING_PERCENT)
  }
}

function signatureOf({ args, method, module }: ServedCall): string {
  return `${module}:${method}/${args.length}`
}

function subjectsOf({ actorId, method, module }: ServedCall): string[] {
  const whole = `${module}.${method}()`
  return actorId === undefined ? [whole] : [whole, `${method}() of actor ${module}:${actorId}`]
}

/** Like `resultLabel`. An actor's error is known only by its description. */
function codeOf(description: Term): string {
  const { classes, code = 'error' } = (description ?? {}) as { classes?: string[]; code?: string }
  return classes?.includes('TsunagiError') ? code : 'error'
}

function untilStreamEnds(call: ServedCall, result: unknown): unknown {
  if (!isAsyncIterable(result)) return result
  return new Promise<void>((resolve, reject) => {
    call.onEnd(({ failure }) => (failure === undefined ? resolve() : reject(failure.error)))
  })
}
