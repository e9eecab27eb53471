import { getOrAdd } from './maps.ts'

/** The values that were added for one key or one prefix. */
interface Group<T> {
  /** By the sequence number of their addition, in ascending order. */
  readonly values: Map<number, T>
  /** The values as an array. It is created on demand, and never modified. */
  snapshot: readonly T[] | undefined
}

const NONE: readonly never[] = []

/**
 * Finds the subscriptions for a key without testing all the others. A lookup costs one hash lookup for each distinct
 * prefix length, however many keys and prefixes there are.
 */
export class PrefixIndex<T> {
  readonly #keys = new Map<string, Group<T>>()
  /** By the length of the prefix, and then by the prefix. */
  readonly #prefixes = new Map<number, Map<string, Group<T>>>()
  #lastSequence = 0

  /** Adds a value that matches only `key`. Returns an idempotent function that removes it. */
  addKey(key: string, value: T): () => void {
    return this.#add(this.#keys, key, value)
  }

  /** Adds a value that matches every key that starts with `prefix`. Returns an idempotent function that removes it. */
  addPrefix(prefix: string, value: T): () => void {
    const groups = getOrAdd(this.#prefixes, prefix.length, () => new Map<string, Group<T>>())
    return this.#add(groups, prefix, value, () => this.#prefixes.delete(prefix.length))
  }

  /**
   * Returns the values that match a key, in the order in which they were added. Later changes don't affect the array.
   *
   * @param accepts a filter, which is cheaper than filtering the result because rejected values are not sorted
   */
  matching(key: string, accepts?: (value: T) => boolean): readonly T[] {
    // Most keys match at most one group, which needs no merging.
    let first = this.#keys.get(key)
    let others: Group<T>[] | undefined
    for (const [length, groups] of this.#prefixes) {
      const group = length <= key.length ? groups.get(key.slice(0, length)) : undefined
      if (group === undefined) continue
      if (first === undefined) first = group
      else if (others === undefined) others = [group]
      else others.push(group)
    }

    if (first === undefined) return NONE
    if (others !== undefined) return merge([first, ...others], accepts)
    first.snapshot ??= [...first.values.values()]
    return accepts === undefined ? first.snapshot : first.snapshot.filter(accepts)
  }

  clear(): void {
    for (const groups of [this.#keys, ...this.#prefixes.values()]) groups.clear()
    this.#prefixes.clear()
  }

  #add(groups: Map<string, Group<T>>, name: string, value: T, onEmpty?: () => void): () => void {
    const sequence = ++this.#lastSequence
    const group = getOrAdd(groups, name, (): Group<T> => ({ values: new Map(), snapshot: undefined }))
    group.values.set(sequence, value)
    group.snapshot = undefined

    return () => {
      if (groups.get(name) !== group || !group.values.delete(sequence)) return
      group.snapshot = undefined
      if (group.values.size === 0) groups.delete(name)
      if (groups.size === 0) onEmpty?.()
    }
  }
}

function merge<T>(groups: readonly Group<T>[], accepts?: (value: T) => boolean): T[] {
  const entries: [sequence: number, value: T][] = []
  for (const { values } of groups) {
    for (const [sequence, value] of values) if (accepts?.(value) !== false) entries.push([sequence, value])
  }
  return entries.sort((a, b) => a[0] - b[0]).map((entry) => entry[1])
}
