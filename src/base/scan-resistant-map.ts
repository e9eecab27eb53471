import { setLatest } from './maps.ts'

/**
 * A bounded map for evidence that builds up over time, such as repeated failures.
 *
 * An LRU map thrashes when more keys recur than it can hold: each one is evicted before it returns. A map that rejects
 * new keys instead can be filled by keys that never return. So half of this map keeps its entries until they are stale,
 * and the other half is an LRU. Some recurring keys always survive, and so does a frequent key during a flood.
 */
export class ScanResistantMap<K, V> implements Iterable<[K, V]> {
  readonly #maxResident: number
  readonly #maxRecent: number
  readonly #isStale: (value: V) => boolean
  readonly #resident = new Map<K, V>()
  readonly #recent = new Map<K, V>()

  /** @param isStale whether an entry is no longer worth keeping */
  constructor(maxSize: number, isStale: (value: V) => boolean) {
    this.#maxResident = Math.floor(maxSize / 2)
    this.#maxRecent = maxSize - this.#maxResident
    this.#isStale = isStale
  }

  get size(): number {
    return this.#resident.size + this.#recent.size
  }

  get(key: K): V | undefined {
    return this.#resident.get(key) ?? this.#recent.get(key)
  }

  set(key: K, value: V): void {
    if (this.#resident.has(key) || this.#makeRoom()) {
      this.#recent.delete(key)
      setLatest(this.#resident, key, value, this.#maxResident)
    } else setLatest(this.#recent, key, value, this.#maxRecent)
  }

  delete(key: K): void {
    if (!this.#resident.delete(key)) this.#recent.delete(key)
  }

  /** Drops stale entries, oldest first, in amortized constant time. If all entries are stale, none is left. */
  prune(): void {
    this.#prune(this.#resident)
    this.#prune(this.#recent)
  }

  *[Symbol.iterator](): Generator<[K, V], void, undefined> {
    yield* this.#resident
    yield* this.#recent
  }

  #prune(entries: Map<K, V>): void {
    for (const [key, value] of entries) {
      if (!this.#isStale(value)) return
      entries.delete(key)
    }
  }

  /** Examines one resident per call, in turn, so that a long-lived entry cannot shield the stale ones behind it. */
  #makeRoom(): boolean {
    if (this.#resident.size < this.#maxResident) return true
    const [oldest] = this.#resident
    if (oldest === undefined) return false

    const [key, value] = oldest
    this.#resident.delete(key)
    if (this.#isStale(value)) return true
    this.#resident.set(key, value)
    return false
  }
}
