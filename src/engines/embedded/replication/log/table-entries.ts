import type { StoredEntry } from '../../../../store/engine/stored-entry.ts'
import { isSizeKey } from './size-records.ts'

/** Approximate size of a record's version, lifetime and lengths in a table file. */
const STORED_OVERHEAD_BYTES = 24

/**
 * The entries of a table by key, with the aggregates that would otherwise take a full scan. A table that is built in
 * slices can therefore be installed, and can change its leader, in constant time.
 *
 * Change it only through {@link TableEntries.add} and {@link TableEntries.replace}.
 */
export class TableEntries extends Map<string, StoredEntry> {
  #bytes = 0
  #extraStoredBytes = 0
  #sizeRecords = 0
  readonly #ephemeral = new Map<string, StoredEntry>()

  /** Returns `entries` itself if it already has the aggregates, and otherwise a copy. */
  static of(entries: ReadonlyMap<string, StoredEntry>): TableEntries {
    if (entries instanceof TableEntries) return entries

    const copy = new TableEntries()
    for (const entry of entries.values()) copy.add(entry)
    return copy
  }

  /** The number of entries. Like the other aggregates, it leaves out the size records, which are not data. */
  get count(): number {
    return this.size - this.#sizeRecords
  }

  /** The size of all keys and values: see `StoredEntry.size`. */
  get bytes(): number {
    return this.#bytes
  }

  /** The estimated size of the entries in a table file. */
  get storedBytes(): number {
    return this.#bytes + this.#extraStoredBytes
  }

  /** The entries that have an owner. */
  get ephemeral(): ReadonlyMap<string, StoredEntry> {
    return this.#ephemeral
  }

  add(entry: StoredEntry): void {
    this.replace(entry.key, this.get(entry.key), entry)
  }

  /** Sets or deletes a key. `previous` must be its current entry, which the caller has already looked up. */
  replace(key: string, previous: StoredEntry | undefined, entry: StoredEntry | undefined): void {
    if (entry === undefined) this.delete(key)
    else this.set(key, entry)

    if (isSizeKey(key)) {
      this.#sizeRecords += Number(entry !== undefined) - Number(previous !== undefined)
      return
    }
    this.#bytes += (entry?.size ?? 0) - (previous?.size ?? 0)
    if (entry === undefined || previous === undefined)
      this.#extraStoredBytes += extraStoredBytes(entry) - extraStoredBytes(previous)
    if (entry?.owner !== undefined) this.#ephemeral.set(key, entry)
    else if (previous?.owner !== undefined) this.#ephemeral.delete(key)
  }
}

/** What a file needs beyond `StoredEntry.size`, which counts the key only once, and in characters. */
function extraStoredBytes(entry: StoredEntry | undefined): number {
  if (entry === undefined) return 0
  return STORED_OVERHEAD_BYTES + Buffer.byteLength(entry.key) - entry.key.length
}
