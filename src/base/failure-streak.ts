import { type BuiltInCondition, type Conditions, FAILURE_MEMORY_MS } from './conditions.ts'

/** Fewer failures may just be bad input. */
const MIN_SCORE = 5
/** Bounds the score, so that a long outage clears soon: this many successes bring it back to `MIN_SCORE`. */
const MAX_SUCCESSES_TO_RECOVER = 11
/** Raising a condition costs far more than counting a failure. */
const RAISE_INTERVAL_MS = 1000

/**
 * The one rule for "keeps failing". A failure adds 1 to a score, and a success subtracts so much that the score grows
 * only while more than a given percentage of the attempts fail. Work keeps failing from a score of 5, and has recovered
 * at 0. At 100%, that means five failures in a row, until the next success.
 *
 * The condition still has to last for its `after` before it is reported. Failures that are evidence by themselves, such
 * as timeouts, skip the score and go straight to `Conditions.reportFailure`.
 */
export class FailureStreak {
  readonly #conditions: Conditions
  readonly #condition: Omit<BuiltInCondition, 'reason' | 'age'>
  readonly #successWeight: number
  #score = 0
  #hasReachedMinimum = false
  #firstAt = 0
  #lastAt = Number.NEGATIVE_INFINITY
  #raisedAt = Number.NEGATIVE_INFINITY

  constructor(conditions: Conditions, condition: Omit<BuiltInCondition, 'reason' | 'age'>, failingPercent = 100) {
    this.#conditions = conditions
    this.#condition = condition
    this.#successWeight = failingPercent / (100 - failingPercent)
  }

  get isOver(): boolean {
    return this.#score === 0
  }

  /** Counts one failure, and raises the condition if the work keeps failing. */
  failed(error: unknown, now: number): void {
    if (this.count(1, 0, now)) this.report({ error }, now)
  }

  succeeded(): void {
    this.count(0, 1, this.#lastAt)
  }

  /** Counts the attempts that were made at `time`. Returns whether the condition is to be raised. */
  count(failures: number, successes: number, time: number): boolean {
    if (failures > 0) {
      if (time - this.#lastAt >= FAILURE_MEMORY_MS) this.#reset()
      if (this.isOver) this.#firstAt = time
      this.#lastAt = time
    }

    const score = this.#score + failures - (successes === 0 ? 0 : successes * this.#successWeight)
    if (score <= 0) this.end()
    else this.#score = Math.min(score, MIN_SCORE + MAX_SUCCESSES_TO_RECOVER * this.#successWeight)
    this.#hasReachedMinimum ||= this.#score >= MIN_SCORE
    return failures > 0 && this.#score >= MIN_SCORE
  }

  /** Raises the condition, as of the streak's first failure. */
  report(details: Partial<BuiltInCondition>, now: number): void {
    if (now - this.#raisedAt < RAISE_INTERVAL_MS) return
    this.#raisedAt = now
    this.#conditions.reportFailure({ ...this.#condition, ...details, age: now - this.#firstAt })
  }

  /** Clears the condition, because the work has recovered or is gone. */
  end(): void {
    if (this.#hasReachedMinimum) this.#conditions.clear(this.#condition.kind, this.#condition.subject)
    this.#reset()
  }

  #reset(): void {
    this.#score = 0
    this.#hasReachedMinimum = false
  }
}
