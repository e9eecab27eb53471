import { apply, type Command, effectOf, type Result, type Value } from './model.ts'

/** An operation on one key. Without an outcome it is *indeterminate*: it takes effect at any later time, or never. */
export interface Operation {
  readonly command: Command
  readonly invokedAt: number
  /** Restricts an indeterminate operation to the time between a `capture` and its `rewind`. */
  readonly isUndone?: boolean
  readonly outcome?: { readonly at: number; readonly result: Result } | undefined
}

type Completed = Operation & { readonly outcome: object }

export type Verdict =
  | { readonly kind: 'linearizable' | 'inconclusive' }
  /** `operation` is the first one to return that no order explains. */
  | { readonly kind: 'illegal'; readonly operation: Operation }

/** A prefix of a linearization. The two bit sets hold the operations in it. */
interface Prefix {
  readonly state: Value
  /** The state that the next `rewind` returns to, or undefined if no rewind is due. */
  readonly captured: Value | undefined
  readonly completed: bigint
  readonly indeterminate: bigint
}

const MAX_STEPS = 200_000

/**
 * A slow rewind overlaps dozens of writes, each of which may have been undone. They only allow more orders, and make the
 * search much larger, so an order without them is looked for first.
 */
export function checkLinearizability(history: readonly Operation[], maxSteps = MAX_STEPS): Verdict {
  const required = history.filter(({ isUndone }) => !isUndone)
  const verdict = search(required, maxSteps)
  return verdict.kind === 'linearizable' || required.length === history.length ? verdict : search(history, maxSteps)
}

/**
 * Searches depth-first for an order of a key's operations that respects both real time and the model (Wing and Gong's
 * algorithm, with memoization). Linearizability is compositional, so keys can be checked separately.
 *
 * Indeterminate operations overlap everything after them, so two rules keep them from making the search exponential.
 * Of several with the same effect, only the earliest unused one is tried. And a prefix is skipped if another one
 * reached the same point with a subset of its indeterminate operations, because leaving one unused rules nothing out.
 */
function search(history: readonly Operation[], maxSteps: number): Verdict {
  const sorted = history.toSorted((a, b) => a.invokedAt - b.invokedAt)
  const completed = withBits(sorted.filter((operation): operation is Completed => operation.outcome !== undefined))
  const indeterminate = withBits(sorted.filter((operation) => operation.outcome === undefined))
  const byReturn = completed.toSorted(([a], [b]) => a.outcome.at - b.outcome.at)

  const stack: Prefix[] = []
  const visited = new Map<string, bigint[]>()
  const visit = (prefix: Prefix): void => {
    const point = `${prefix.completed.toString(32)} ${JSON.stringify(prefix.state)} ${JSON.stringify(prefix.captured)}`
    const others = visited.get(point) ?? []
    if (others.some((used) => (used & prefix.indeterminate) === used)) return
    visited.set(point, [...others, prefix.indeterminate])
    stack.push(prefix)
  }
  visit({ state: null, captured: undefined, completed: 0n, indeterminate: 0n })

  let furthest: Completed | undefined
  for (let steps = 0; stack.length > 0; steps++) {
    if (steps === maxSteps) return { kind: 'inconclusive' }
    const prefix = stack.pop() as Prefix

    // The next operation must have been invoked by the time the first of the remaining ones returned.
    const due = byReturn.find(([, bit]) => !(prefix.completed & bit))?.[0]
    if (due === undefined) return { kind: 'linearizable' }
    if (furthest === undefined || due.outcome.at > furthest.outcome.at) furthest = due

    const tried = new Set<string>()
    for (const [{ command, invokedAt, isUndone = false }, bit] of indeterminate) {
      if (invokedAt > due.outcome.at) break
      const effect = `${effectOf(command)} ${isUndone}`
      if (prefix.indeterminate & bit || tried.has(effect) || (isUndone && prefix.captured === undefined)) continue
      tried.add(effect)
      visit({ ...prefix, state: apply(prefix.state, command)[0], indeterminate: prefix.indeterminate | bit })
    }

    for (const [{ command, invokedAt, outcome }, bit] of completed) {
      if (invokedAt > due.outcome.at) break
      if (prefix.completed & bit) continue
      const [state, result] = apply(prefix.state, command, prefix.captured)
      const captured = command.f === 'capture' ? state : command.f === 'rewind' ? undefined : prefix.captured
      if (result === outcome.result) visit({ ...prefix, state, captured, completed: prefix.completed | bit })
    }
  }
  return { kind: 'illegal', operation: furthest as Completed }
}

function withBits<T>(items: readonly T[]): (readonly [T, bigint])[] {
  return items.map((item, index) => [item, 1n << BigInt(index)])
}
