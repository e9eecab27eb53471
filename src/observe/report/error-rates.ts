import type { ActiveCondition, BuiltInCondition, Conditions } from '../../base/conditions.ts'
import { type MethodCounts, methodKey } from '../../calls/protocol/call-stats.ts'
import type { ExceptionLog } from '../../erlang/peers/exception-log.ts'
import type { ResponseCounts } from '../../erlang/process/response-times.ts'
import { TIMED_OUT_CALLS, TIMED_OUT_PROVIDER } from '../../erlang/process/timed-out-calls.ts'

/** The share of failed calls at which an episode starts, and the lower share at which it clears. */
const ERROR_SHARE = { start: 0.25, end: 0.1 }
/** The number of recent checks over which the share is measured. */
const WINDOW_CHECKS = 4
const MIN_ERRORS = 10
/** Longer than a failover or a restart of something that the method depends on. */
const MIN_DURATION_MS = 24_000
/** A method is known to work after this many calls, of which a smaller share than `ERROR_SHARE.end` failed. */
const MIN_BASELINE_CALLS = 50

interface Counts {
  readonly calls: number
  readonly errors: number
  /** The errors that point to a bug or an outage. */
  readonly unexpected: number
}

const NO_CALLS: Counts = { calls: 0, errors: 0, unexpected: 0 }

interface MethodHistory {
  /** The counters at the latest checks, oldest first. */
  readonly samples: Counts[]
  /** Set during an episode: when it started, and the counters at that time. */
  episode: (Counts & { readonly since: number }) | undefined
  hasWorked: boolean
}

/** One way in which a method's calls can fail. */
interface Symptom extends Pick<BuiltInCondition, 'advice' | 'kind' | 'message' | 'subject'> {
  /** Whether an alarm already says that all the calls fail. */
  isCovered(): boolean
}

type UnexpectedCounts = Pick<ExceptionLog, 'countUnexpected'>

/**
 * Reports methods that fail or time out on a large share of their calls. It reads the counters that are kept for the
 * metrics, so it adds nothing to the cost of a call.
 *
 * Some methods reject much of their input by design, with errors that are not registered, and a long poll often times
 * out. So a method is a problem only if it has worked before or its errors are unexpected, and a notice otherwise.
 */
export class ErrorRates {
  readonly #conditions: Conditions
  readonly #exceptions: UnexpectedCounts
  #methods = new Map<string, MethodHistory>()
  #checkedAt: number

  constructor(conditions: Conditions, exceptions: UnexpectedCounts, now: number) {
    this.#conditions = conditions
    this.#exceptions = exceptions
    this.#checkedAt = now
  }

  /** Call it every five seconds, with the calls that this node has served and those that it has made. */
  check(served: readonly MethodCounts[], made: readonly ResponseCounts[], now: number): void {
    const previous = this.#methods
    this.#methods = new Map()
    const historyOf = (key: string): MethodHistory => {
      const history = previous.get(key) ?? { samples: [NO_CALLS], episode: undefined, hasWorked: false }
      this.#methods.set(key, history)
      return history
    }

    for (const counts of served) {
      const { error, expected, method, module, ok } = counts
      const unexpected = this.#exceptions.countUnexpected(`${module}.${method}`)
      const current = { calls: ok + expected + error, errors: error, unexpected }
      this.#checkMethod(this.#errorsOf(module, method), current, historyOf(methodKey(counts)), now)
    }

    // Only the caller can tell a timeout from a deliberate abort.
    for (const { error, expected, kind, method, module, ok, timeout } of made) {
      if (kind !== 'module' && kind !== 'actor') continue
      const current = { calls: ok + expected + error + timeout, errors: timeout, unexpected: 0 }
      const history = historyOf(JSON.stringify([kind, module, method]))
      this.#checkMethod(this.#timeoutsOf(module, method), current, history, now)
    }
    this.#checkedAt = now
  }

  #errorsOf(module: string, method: string): Symptom {
    const subject = `${module}.${method}()`
    return {
      kind: 'rising-errors',
      subject,
      message: `${subject} fails on many calls`,
      advice:
        "Check the errors that its callers get, and the stack traces in its node's log. If they are intended, register their class in the node's `types`.",
      isCovered: () => this.#conditions.isReported('failing-method', subject),
    }
  }

  #timeoutsOf(module: string, method: string): Symptom {
    const subject = `${module}.${method}()`
    const isAlarm = ({ about = [], kind }: ActiveCondition): boolean =>
      (kind === TIMED_OUT_CALLS || kind === TIMED_OUT_PROVIDER) && about.includes(subject)
    return {
      kind: 'rising-timeouts',
      subject,
      message: `${subject} times out on many calls`,
      advice: 'Check what the method waits for, and whether its providers are overloaded.',
      isCovered: () => this.#conditions.list().some(isAlarm),
    }
  }

  #checkMethod({ isCovered, ...symptom }: Symptom, current: Counts, history: MethodHistory, now: number): void {
    const { samples } = history
    const [oldest, last] = [samples[0] as Counts, samples.at(-1) as Counts]
    if (samples.push(current) > WINDOW_CHECKS) samples.shift()

    const share = errorShare(oldest, current)
    const latestShare = errorShare(last, current)
    const hasRecovered = current.calls - last.calls >= MIN_ERRORS && latestShare === 0
    const { episode } = history
    if (episode === undefined) {
      const { calls, errors } = current
      if (latestShare >= ERROR_SHARE.start) history.episode = { ...last, since: this.#checkedAt }
      else if (calls >= MIN_BASELINE_CALLS) history.hasWorked ||= errors / calls < ERROR_SHARE.end
      return
    }

    if (share < ERROR_SHARE.end || hasRecovered) history.episode = undefined
    if (history.episode === undefined || isCovered()) return this.#conditions.clear(symptom.kind, symptom.subject)

    if (share < ERROR_SHARE.start || latestShare < ERROR_SHARE.end || current.errors - episode.errors < MIN_ERRORS)
      return
    const isBroken = errorShare(episode, current, 'unexpected') >= ERROR_SHARE.start
    this.#conditions.report({
      ...symptom,
      reason: `${Math.round(share * 100)}% of recent calls`,
      level: history.hasWorked || isBroken ? undefined : 'notice',
      age: now - episode.since,
      after: MIN_DURATION_MS,
      ttl: MIN_DURATION_MS,
    })
  }
}

function errorShare(from: Counts, to: Counts, counter: 'errors' | 'unexpected' = 'errors'): number {
  return to.calls <= from.calls ? 0 : (to[counter] - from[counter]) / (to.calls - from.calls)
}
