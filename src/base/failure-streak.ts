import { type BuiltInCondition, type Conditions, FAILURE_MEMORY_MS } from './conditions.ts'

/** Fewer consecutive failures may just be bad input. */
const MIN_FAILURES = 5
/** Raising a condition costs far more than counting a failure. */
const RAISE_INTERVAL_MS = 1000

/** Reports a callback that fails every time it runs, until it succeeds again. */
export class FailureStreak {
  readonly #conditions: Conditions
  readonly #condition: Omit<BuiltInCondition, 'reason' | 'age'>
  #failures = 0
  #firstAt = 0
  #lastAt = Number.NEGATIVE_INFINITY
  #raisedAt = Number.NEGATIVE_INFINITY

  constructor(conditions: Conditions, condition: Omit<BuiltInCondition, 'reason' | 'age'>) {
    this.#conditions = conditions
    this.#condition = condition
  }

  failed(error: unknown, now: number): void {
    if (now - this.#lastAt >= FAILURE_MEMORY_MS) this.#failures = 0
    if (this.#failures++ === 0) this.#firstAt = now
    this.#lastAt = now
    if (this.#failures < MIN_FAILURES || now - this.#raisedAt < RAISE_INTERVAL_MS) return

    this.#raisedAt = now
    this.#conditions.reportFailure({ ...this.#condition, error, age: now - this.#firstAt })
  }

  /** Call it on a success, or when the callback is removed. */
  end(): void {
    if (this.#failures >= MIN_FAILURES) this.#conditions.clear(this.#condition.kind, this.#condition.subject)
    this.#failures = 0
  }
}
