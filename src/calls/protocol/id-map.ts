import { randomInt } from 'node:crypto'

interface Entry<Value> {
  readonly id: number
  readonly value: Value
  next: Entry<Value> | undefined
}

/** A random odd multiplier. Peers don't know it, so they can't choose ids whose hashes collide. */
const HASH_MULTIPLIER = randomInt(2 ** 32) | 1
const GOLDEN_RATIO = 0x9e3779b1 | 0

/**
 * A hash map from call ids to calls. Every call is added and soon removed, which makes a `Map` rehash constantly and
 * keep finished calls in memory until the next full garbage collection.
 */
export class IdMap<Value> {
  /** Linked lists. Their number is a power of two, and the load factor is at most 1. */
  #buckets: (Entry<Value> | undefined)[] = new Array(16).fill(undefined)
  #size = 0

  get size(): number {
    return this.#size
  }

  get(id: number): Value | undefined {
    let entry = this.#buckets[this.#bucketIndex(id)]
    while (entry !== undefined && entry.id !== id) entry = entry.next
    return entry?.value
  }

  /** The map must not contain the id yet. */
  add(id: number, value: Value): void {
    if (this.#size++ >= this.#buckets.length) {
      const entries = this.entries()
      this.#buckets = new Array(this.#buckets.length * 2).fill(undefined)
      for (const entry of entries) this.#put(entry.id, entry.value)
    }
    this.#put(id, value)
  }

  delete(id: number): void {
    const index = this.#bucketIndex(id)
    let previous: Entry<Value> | undefined
    let entry = this.#buckets[index]
    while (entry !== undefined && entry.id !== id) {
      previous = entry
      entry = entry.next
    }
    if (entry === undefined) return

    if (previous === undefined) this.#buckets[index] = entry.next
    else previous.next = entry.next
    entry.next = undefined
    this.#size--
  }

  /** Returns a copy in the order of the ids, so that entries can be removed while iterating. */
  entries(): { readonly id: number; readonly value: Value }[] {
    const entries: Entry<Value>[] = []
    for (const first of this.#buckets) {
      for (let entry = first; entry !== undefined; entry = entry.next) entries.push(entry)
    }
    return entries.sort((a, b) => a.id - b.id)
  }

  #put(id: number, value: Value): void {
    const index = this.#bucketIndex(id)
    this.#buckets[index] = { id, value, next: this.#buckets[index] }
  }

  /** Uses the highest bits of the product, because they depend on all bits of the id. */
  #bucketIndex(id: number): number {
    // Without the second round, an unlucky multiplier puts consecutive ids into a few long lists.
    const hash = Math.imul(id, HASH_MULTIPLIER)
    return Math.imul(hash ^ (hash >>> 15), GOLDEN_RATIO) >>> (Math.clz32(this.#buckets.length) + 1)
  }
}
