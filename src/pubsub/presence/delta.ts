import {
  addToValues,
  allValues,
  type Clouds,
  type Context,
  countAll,
  coversOwn,
  dominates,
  inClouds,
  inValues,
  lowerBound,
  type MutableValues,
  type PresenceValues,
  type ReplicaSet,
  restrict,
  unionClouds,
  upperBound,
} from './entry.ts'
import type { ReplicaKey } from './replicas.ts'

/** Data that can be merged into a {@link PresenceState}: the tags seen so far, and the entries that still exist. */
export interface Mergeable {
  /** All tags up to these clocks have been seen. */
  readonly context: Context
  /** Individual tags beyond the context that have been seen. */
  readonly clouds: Clouds
  readonly values: PresenceValues
}

/**
 * The changes of replicas between two contexts. Immutable. Its own context is empty: all its tags are in the clouds.
 */
export interface Delta extends Mergeable {
  readonly start: Context
  readonly end: Context
}

export const noContext: Context = new Map()

/** The number of entries and tags in a delta. */
export function deltaSize({ clouds, values }: Delta): number {
  return countAll(values) + countAll(clouds)
}

/** Merges two deltas. Returns undefined if there is a gap between them. */
export function mergeDeltas(a: Delta, b: Delta): Delta | undefined {
  if (!coversOwn(b.end, a.start) || !coversOwn(a.end, b.start)) return undefined
  const values: MutableValues = new Map()
  for (const entry of allValues(a.values)) {
    if (inValues(b.values, entry) || !inClouds(b.clouds, entry.replica, entry.clock)) addToValues(values, entry)
  }
  for (const entry of allValues(b.values)) {
    if (!inClouds(a.clouds, entry.replica, entry.clock)) addToValues(values, entry)
  }

  return {
    context: noContext,
    clouds: unionClouds(a.clouds, b.clouds),
    values,
    start: lowerBound(a.start, b.start),
    end: upperBound(a.end, b.end),
  }
}

/** Restricts a delta to the replicas in `known`. */
export function extractDelta(delta: Delta, known: ReplicaSet): Delta {
  return {
    context: noContext,
    clouds: restrict(delta.clouds, known),
    values: restrict(delta.values, known),
    start: restrict(delta.start, known),
    end: restrict(delta.end, known),
  }
}

/**
 * The latest deltas of all replicas, merged into a few generations of increasing size. A node that missed changes gets
 * the smallest generation that covers them, instead of the whole state. A generation that would exceed its size is
 * replaced by the next smaller one.
 */
export class DeltaGenerations {
  readonly #sizes: readonly number[]
  #deltas: readonly Delta[] = []

  /** @param sizes the maximum number of entries and tags of each generation, in ascending order */
  constructor(sizes: readonly number[]) {
    this.#sizes = sizes
  }

  get deltas(): readonly Delta[] {
    return this.#deltas
  }

  /** Adds a delta. @param pending the local replica's unsent changes, which seed new generations */
  push(pending: Delta, delta: Delta): void {
    const current = this.#deltas.length === 0 ? this.#sizes.map(() => pending) : this.#deltas
    let previous = delta
    this.#deltas = current.map((generation, i) => {
      const merged = mergeDeltas(generation, delta)
      if (merged === undefined) {
        previous = generation
        return generation
      }
      const kept = deltaSize(merged) <= (this.#sizes[i] as number) ? merged : previous
      previous = merged
      return kept
    })
  }

  /** Returns the smallest delta that extends `context` without a gap, or undefined if the full state is needed. */
  find(context: Context): Delta | undefined {
    return this.#deltas.find((delta) => {
      const start = restrict(delta.start, context)
      const end = restrict(delta.end, context)
      return !coversOwn(start, end) && coversOwn(context, start) && !dominates(context, end)
    })
  }

  /** Removes the changes of a replica that was forgotten. */
  forget(replica: ReplicaKey): void {
    const others = { has: (other: ReplicaKey) => other !== replica }
    this.#deltas = this.#deltas.map((delta) => extractDelta(delta, others))
  }

  /** Discards all deltas. Called after merging a full state, which the deltas are not contiguous with. */
  clear(): void {
    this.#deltas = []
  }
}
