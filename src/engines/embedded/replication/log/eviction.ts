import type { StoredEntry } from '../../../../store/engine/stored-entry.ts'
import type { Write } from './log.ts'
import { isSizeKey } from './size-records.ts'

/** The size limits of a store that is used as a cache. */
export interface CacheLimits {
  readonly maxEntries: number
  /** See `StoredEntry.size`. */
  readonly maxBytes: number
  /** Whether a key is exempt from the limits and from eviction. */
  readonly isExempt: (key: string) => boolean
}

/** Returns an error message if one of the writes is larger than the whole cache. */
export function explainOversizedWrite(
  { isExempt, maxBytes }: CacheLimits,
  writes: readonly Write[],
): string | undefined {
  for (const { key, bytes } of writes) {
    const size = key.length + (bytes?.length ?? 0)
    if (size > maxBytes && !isExempt(key)) return `${key} has ${size} bytes, more than maxBytes (${maxBytes})`
  }
  return undefined
}

/** The leader's LRU index for a store with size limits. */
export class LruIndex {
  readonly #limits: CacheLimits
  /** The size of each entry, least recently used first. */
  readonly #sizes = new Map<string, number>()
  /**
   * A long-lived iterator: every key before its position has been evicted or used again. A fresh iterator would have to
   * skip the slots of all deleted keys. An idle iterator keeps every earlier hash table of its map alive, so it is dropped
   * once there have been more insertions than keys since it last moved.
   */
  #oldest: Iterator<string> | undefined
  #idleInsertions = 0
  #bytes = 0
  /**
   * The keys used while a new leader is still indexing its table, in order. They are more recent than the keys that
   * are indexed after them. Undefined once the index is complete.
   */
  #usedWhileIndexing: Set<string> | undefined = new Set()

  constructor(limits: CacheLimits) {
    this.#limits = limits
  }

  get isDue(): boolean {
    if (this.#usedWhileIndexing !== undefined) return false
    return this.#sizes.size > this.#limits.maxEntries || this.#bytes > this.#limits.maxBytes
  }

  /**
   * Marks an entry as most recently used. Ephemeral values are never evicted, because they represent locks and nodes.
   */
  add(entry: StoredEntry): void {
    this.#forget(entry.key)
    if (entry.owner !== undefined || isSizeKey(entry.key) || this.#limits.isExempt(entry.key)) return
    this.#append(entry.key, entry.size)
    this.#bytes += entry.size
  }

  /** Called once a new leader has indexed all inherited entries. Enables eviction. */
  indexed(): void {
    const used = this.#usedWhileIndexing ?? []
    this.#usedWhileIndexing = undefined
    for (const key of used) this.used(key)
  }

  /** A key was written or deleted. */
  changed(key: string, entry: StoredEntry | undefined): void {
    if (entry === undefined) return this.#forget(key)
    this.add(entry)
    this.#usedWhileIndexing?.add(key)
  }

  used(key: string): void {
    this.#usedWhileIndexing?.add(key)
    const size = this.#sizes.get(key)
    if (size === undefined) return
    this.#sizes.delete(key)
    this.#append(key, size)
  }

  /** Removes and returns up to `limit` least recently used keys, while the store exceeds its limits. */
  take(limit: number): string[] {
    const evicted: string[] = []
    while (this.isDue && evicted.length < limit) {
      this.#oldest ??= this.#sizes.keys()
      this.#idleInsertions = 0
      const next = this.#oldest.next()
      if (next.done) this.#oldest = undefined
      else {
        evicted.push(next.value)
        this.#forget(next.value)
      }
    }
    return evicted
  }

  #append(key: string, size: number): void {
    this.#sizes.set(key, size)
    if (++this.#idleInsertions > this.#sizes.size) this.#oldest = undefined
  }

  #forget(key: string): void {
    this.#bytes -= this.#sizes.get(key) ?? 0
    this.#sizes.delete(key)
  }
}

/** Limits on the number of keys in one read report, and on their total length. */
const MAX_REPORT_KEYS = 10_000
const MAX_REPORT_CHARACTERS = 256 * 1024
/** Further reads do not count as a use until the reports have caught up. */
const MAX_UNREPORTED_KEYS = 100_000

/** The keys that were read on this node, and have yet to be reported to the leader. */
export class ReadKeys {
  #report = 1
  readonly #unreported = new Set<string>()

  add(entry: StoredEntry): void {
    if (entry.reportedIn === this.#report || this.#unreported.size >= MAX_UNREPORTED_KEYS) return
    entry.reportedIn = this.#report
    this.#unreported.add(entry.key)
  }

  /** Returns the next report, which has the keys that have waited longest. */
  take(): readonly string[] {
    const keys: string[] = []
    let characters = 0
    for (const key of this.#unreported) {
      this.#unreported.delete(key)
      characters += key.length
      if (keys.push(key) === MAX_REPORT_KEYS || characters > MAX_REPORT_CHARACTERS) break
    }
    this.#report++
    return keys
  }
}
