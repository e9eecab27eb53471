import type { Conditions } from '../../base/conditions.ts'
import { type MethodCounts, methodKey } from '../../calls/call-stats.ts'

const RISING_ERRORS = 'rising-errors'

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
}

interface MethodHistory {
  /** The counters at the latest checks, oldest first. */
  readonly samples: Counts[]
  /** Set during an episode: when it started, and the counters at that time. */
  episode: (Counts & { readonly since: number }) | undefined
  hasWorked: boolean
}

/**
 * Reports methods that fail on a large share of their calls. It reads the counters that are kept for the metrics, so it
 * adds nothing to the cost of a call.
 *
 * Some methods reject much of their input by design, with errors that are not registered. So a method is a problem
 * only if it has worked before, and a notice otherwise.
 */
export class ErrorRates {
  readonly #conditions: Conditions
  #methods = new Map<string, MethodHistory>()
  #checkedAt: number

  constructor(conditions: Conditions, now: number) {
    this.#conditions = conditions
    this.#checkedAt = now
  }

  /** Call it every five seconds. */
  check(methods: readonly MethodCounts[], now: number): void {
    const previous = this.#methods
    this.#methods = new Map()
    for (const method of methods) {
      const key = methodKey(method)
      const history = previous.get(key) ?? { samples: [{ calls: 0, errors: 0 }], episode: undefined, hasWorked: false }
      this.#methods.set(key, history)
      this.#checkMethod(method, history, now)
    }
    this.#checkedAt = now
  }

  #checkMethod({ error, expected, method, module, ok }: MethodCounts, history: MethodHistory, now: number): void {
    const { samples } = history
    const [oldest, last] = [samples[0] as Counts, samples.at(-1) as Counts]
    const current = { calls: ok + expected + error, errors: error }
    if (samples.push(current) > WINDOW_CHECKS) samples.shift()

    const subject = `${module}.${method}()`
    const share = errorShare(oldest, current)
    const latestShare = errorShare(last, current)
    const hasRecovered = current.calls - last.calls >= MIN_ERRORS && latestShare === 0
    if (history.episode === undefined) {
      if (latestShare >= ERROR_SHARE.start) history.episode = { ...last, since: this.#checkedAt }
      else if (current.calls >= MIN_BASELINE_CALLS) history.hasWorked ||= error / current.calls < ERROR_SHARE.end
      return
    }

    if (share < ERROR_SHARE.end || hasRecovered) history.episode = undefined
    // A method that always fails is reported as stalled work.
    if (history.episode === undefined || this.#conditions.isReported('failing-method', subject)) {
      return this.#conditions.clear(RISING_ERRORS, subject)
    }

    const { errors, since } = history.episode
    if (share < ERROR_SHARE.start || latestShare < ERROR_SHARE.end || error - errors < MIN_ERRORS) return
    this.#conditions.raise({
      kind: RISING_ERRORS,
      subject,
      message: `${subject} fails on many calls`,
      reason: `${Math.round(share * 100)}% of recent calls`,
      advice:
        "Check the errors that its callers get. If they are intended, register their class in the node's `types`.",
      level: history.hasWorked ? 'warning' : 'notice',
      age: now - since,
      after: MIN_DURATION_MS,
      ttl: MIN_DURATION_MS,
    })
  }
}

function errorShare(from: Counts, to: Counts): number {
  return to.calls <= from.calls ? 0 : (to.errors - from.errors) / (to.calls - from.calls)
}
