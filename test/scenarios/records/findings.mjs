// What an audit has found, sorted into violations and losses that the manual accepts.

/** Followers apply a write shortly after it is acknowledged. */
export const REPLICATION_TIMEOUT_MS = 5000

/** Returns a one-element list that describes `items`, or an empty list if there are none. */
export const summarize = (what, items) =>
  items.length === 0
    ? []
    : [`${what}: ${items.length} (${items.slice(0, 3).join(', ')}${items.length > 3 ? ', …' : ''})`]

export class Findings {
  #violations = new Map()
  #accepted = new Map()
  #excuse

  /** @param excuse takes the name of a finding and its steps, and returns those steps for which the manual predicts it */
  constructor(excuse) {
    this.#excuse = excuse
  }

  get violations() {
    return [...this.#violations].flatMap(([what, ids]) => summarize(what, [...ids]))
  }

  /** The number of excused steps, by finding. */
  get accepted() {
    return new Map([...this.#accepted].map(([what, ids]) => [what, ids.size]))
  }

  /** Returns the steps for which a finding would be a violation. */
  unexcused(what, steps) {
    const excused = new Set(this.#excuse(what, steps))
    return steps.filter((step) => !excused.has(step))
  }

  /** Notes what went wrong with some steps. Steps that wrote to one key, actor or service must be passed together. */
  add(what, steps) {
    const unexcused = new Set(this.unexcused(what, steps))
    for (const step of steps) {
      const list = unexcused.has(step) ? this.#violations : this.#accepted
      list.set(what, (list.get(what) ?? new Set()).add(step.id))
    }
  }
}
