/** An event loop counts as blocked when its delay exceeds this threshold. */
export const SLOW_EVENT_LOOP_MS = 250
/** A mailbox of this length is reported: the process either has a backlog or never reads its messages. */
export const MAILBOX_BACKLOG_THRESHOLD = 1000
/** A connection is reported as slow above this round-trip time. Intercontinental round trips take up to 300 ms. */
export const HIGH_LATENCY_MS = 400

/** A condition is considered resolved once it has not been observed for this long. */
const CONDITION_TTL_MS = 12_000
const MAX_CONDITIONS = 50

/** Tracks when each ongoing condition started, so that every observer sees the same start time. */
export class ConditionStartTimes {
  readonly #conditions = new Map<string, { readonly since: number; lastAt: number }>()

  /** Records that the given conditions currently hold. */
  note(conditions: Iterable<string>, now: number): void {
    for (const [condition, { lastAt }] of this.#conditions)
      if (now - lastAt >= CONDITION_TTL_MS) this.#conditions.delete(condition)
    for (const condition of conditions) {
      const known = this.#conditions.get(condition)
      if (known !== undefined) known.lastAt = now
      else if (this.#conditions.size < MAX_CONDITIONS) this.#conditions.set(condition, { since: now, lastAt: now })
    }
  }

  get all(): Iterable<readonly [condition: string, since: number]> {
    return Array.from(this.#conditions, ([condition, { since }]) => [condition, since] as const)
  }
}
