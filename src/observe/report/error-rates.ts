import type { Conditions } from '../../base/conditions.ts'
import { FailureStreak } from '../../base/failure-streak.ts'
import { getOrAdd } from '../../base/maps.ts'
import { type MethodCounts, methodKey } from '../../calls/protocol/call-stats.ts'
import { FAILING_METHOD_ADVICE } from '../../calls/provider/served-observer.ts'
import type { ExceptionLog } from '../../erlang/peers/exception-log.ts'
import { type ResponseCounts, targetKey } from '../../erlang/process/response-times.ts'

const FAILING_PERCENT = 25
/** Longer than a failover or a restart of something that the method depends on. */
const MIN_DURATION_MS = 24_000
/** A method is known to work after this many calls, of which less than this share have failed. */
const BASELINE = { calls: 50, errorShare: 0.1 }

/** The two ways in which calls fail, each with the alarms which say that all of them do. */
const SYMPTOMS = {
  'rising-errors': { verb: 'fails', advice: FAILING_METHOD_ADVICE, alarms: ['failing-method'] },
  'rising-timeouts': {
    verb: 'times out',
    advice: 'Check what the method waits for, and whether its providers are overloaded.',
    alarms: ['timed-out-calls', 'timed-out-provider'],
  },
}
type Symptom = keyof typeof SYMPTOMS

/** `unexpected`: the errors that point to a bug or an outage. */
type Counts = Readonly<Record<'calls' | 'errors' | 'unexpected', number>>

const NO_CALLS: Counts = { calls: 0, errors: 0, unexpected: 0 }

interface MethodHistory {
  readonly streak: FailureStreak
  /** The counters at the latest check, and at the last one before the streak. */
  last: Counts
  beforeStreak: Counts
  hasWorked: boolean
}

/**
 * Reports methods that fail or time out on a large share of their calls. It feeds a {@link FailureStreak} from the
 * counters that are kept for the metrics, so it adds nothing to the cost of a call.
 *
 * Some methods reject much of their input by design, with errors that are not registered, and a long poll often times
 * out. So a method is a problem only if it has worked before or its errors are unexpected, and a notice otherwise.
 */
export class ErrorRates {
  readonly #conditions: Conditions
  readonly #exceptions: Pick<ExceptionLog, 'countUnexpected'>
  /** The counters have a bounded number of names, and never restart. */
  readonly #methods = new Map<string, MethodHistory>()
  #checkedAt: number

  constructor(conditions: Conditions, exceptions: Pick<ExceptionLog, 'countUnexpected'>, now: number) {
    this.#conditions = conditions
    this.#exceptions = exceptions
    this.#checkedAt = now
  }

  /** Call it every five seconds, with the calls that this node has served and those that it has made. */
  check(served: readonly MethodCounts[], made: readonly ResponseCounts[], now: number): void {
    for (const counts of served) {
      const { error, expected, method, module, ok } = counts
      const unexpected = this.#exceptions.countUnexpected(`${module}.${method}`)
      const current = { calls: ok + expected + error, errors: error, unexpected }
      this.#checkMethod('rising-errors', methodKey(counts), `${module}.${method}()`, current, now)
    }

    // Only the caller can tell a timeout from a deliberate abort.
    for (const counts of made) {
      const { error, expected, kind, method, module, ok, timeout } = counts
      if (kind !== 'module' && kind !== 'actor') continue
      const current = { calls: ok + expected + error + timeout, errors: timeout, unexpected: 0 }
      this.#checkMethod('rising-timeouts', targetKey(counts), `${module}.${method}()`, current, now)
    }
    this.#checkedAt = now
  }

  #checkMethod(kind: Symptom, key: string, subject: string, current: Counts, now: number): void {
    const { advice, alarms, verb } = SYMPTOMS[kind]
    const history = getOrAdd(this.#methods, key, () => {
      const message = `${subject} ${verb} on many calls`
      const condition = { kind, subject, message, advice, after: MIN_DURATION_MS, ttl: MIN_DURATION_MS }
      const streak = new FailureStreak(this.#conditions, condition, FAILING_PERCENT)
      return { streak, last: NO_CALLS, beforeStreak: NO_CALLS, hasWorked: false }
    })
    const { beforeStreak, last, streak } = history
    const errors = current.errors - last.errors
    const keepsFailing = streak.count(errors, current.calls - last.calls - errors, this.#checkedAt)
    history.last = current
    if (streak.isOver) {
      history.beforeStreak = current
      history.hasWorked ||= current.calls >= BASELINE.calls && current.errors / current.calls < BASELINE.errorShare
      return
    }

    const covering = this.#conditions.list().filter((it) => alarms.includes(it.kind))
    if (covering.some((it) => it.subject === subject || it.about?.includes(subject)))
      return this.#conditions.clear(kind, subject)
    if (!keepsFailing) return

    const percentOf = (counter: keyof Counts): number =>
      Math.round((100 * (current[counter] - beforeStreak[counter])) / (current.calls - beforeStreak.calls))
    const isProblem = history.hasWorked || percentOf('unexpected') >= FAILING_PERCENT
    streak.report({ reason: `${percentOf('errors')}% of recent calls`, level: isProblem ? undefined : 'notice' }, now)
  }
}
