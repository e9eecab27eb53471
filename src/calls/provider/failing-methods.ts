import { FAILURE_MEMORY_MS } from '../../base/conditions.ts'
import { getOrAdd, setLatest } from '../../base/maps.ts'
import type { NodeCore } from '../../erlang/peers/node-core.ts'
import type { Term } from '../../erlang/term/index.ts'
import type { ServedCall } from '../context/current-call.ts'

const FAILING_METHOD = 'failing-method'
/** A failure adds 1 to a method's score, and a success subtracts this. The score grows if over 90% of calls fail. */
const SUCCESS_WEIGHT = 9
const MIN_REPORTED_SCORE = 5
/** Bounds the number of successes that it takes to clear a report. */
const MAX_SCORE = 100
const MAX_SCORES_PER_METHOD = 1000
/** A stream may never end, so its items count as successes once it has lasted this long. */
const ESTABLISHED_STREAM_MS = 10_000

/** Reports the methods of a node that fail on nearly every call, for a whole module or class, or for one actor. */
export class FailingMethods {
  readonly #core: NodeCore
  /** By method name first, so that a healthy method costs one lookup, and then by the subject of the condition. */
  readonly #scores = new Map<
    string,
    Map<string, { score: number; readonly firstAt: number; readonly failedAt: number }>
  >()

  constructor(core: NodeCore) {
    this.#core = core
  }

  /** @param description from `describeError` */
  failed(call: ServedCall, description: Term): void {
    const { code, name = 'a value' } = description as { code?: string; name?: string }
    const now = this.#core.options.clock.now()
    const scores = getOrAdd(this.#scores, call.method, () => new Map())
    // A class that fails as a whole is not reported again for each actor.
    const [subject] = subjectsOf(call).filter((each) => {
      const known = scores.get(each)
      const isNew = known === undefined || now - known.failedAt > FAILURE_MEMORY_MS
      const [score, firstAt] = isNew ? [1, now] : [known.score + 1, known.firstAt]
      setLatest(scores, each, { score: Math.min(score, MAX_SCORE), firstAt, failedAt: now }, MAX_SCORES_PER_METHOD)
      return score >= MIN_REPORTED_SCORE
    })
    if (subject === undefined) return

    this.#core.processes.conditions.reportFailure({
      kind: FAILING_METHOD,
      subject,
      message: `${subject} fails on nearly every call`,
      // The error's message may quote arguments or `meta`.
      reason: `it throws ${name}${code === undefined ? '' : ` (${code})`}`,
      advice:
        "Check the errors that its callers get, and the stack traces in its node's log. If they are intended, register their class in the node's `types`.",
      age: now - (scores.get(subject)?.firstAt ?? now),
    })
  }

  /** Called for each item of a stream. */
  streamed(call: ServedCall, startedAt: number): void {
    if (this.#scores.size === 0 || !this.#scores.has(call.method)) return
    if (this.#core.options.clock.now() - startedAt >= ESTABLISHED_STREAM_MS) this.succeeded(call)
  }

  succeeded(call: ServedCall): void {
    const scores = this.#scores.size === 0 ? undefined : this.#scores.get(call.method)
    if (scores === undefined) return

    for (const subject of subjectsOf(call)) {
      const known = scores.get(subject)
      if (known === undefined) continue
      known.score -= SUCCESS_WEIGHT
      if (known.score > 0) continue
      scores.delete(subject)
      this.#core.processes.conditions.clear(FAILING_METHOD, subject)
    }
    if (scores.size === 0) this.#scores.delete(call.method)
  }
}

function subjectsOf({ actorId, method, module }: ServedCall): string[] {
  const whole = `${module}.${method}()`
  return actorId === undefined ? [whole] : [whole, `${method}() of actor ${module}:${actorId}`]
}
