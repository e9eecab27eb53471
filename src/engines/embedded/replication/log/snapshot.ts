import type { StoredEntry } from '../../../../store/engine/stored-entry.ts'
import type { TermProgress, Version } from '../../../../store/engine/version.ts'
import type { TableHeader } from './configuration.ts'
import type { SessionState } from './log.ts'
import { TableEntries } from './table-entries.ts'

/** The contents of a snapshot. */
export interface TableState {
  /** The last log entry that the snapshot includes. */
  readonly lastIncluded: Version
  /** The table that loads the state takes ownership of this map. */
  readonly entries: ReadonlyMap<string, StoredEntry>
  readonly vector: readonly TermProgress[]
  readonly sessions: readonly SessionState[]
  /** Undefined in files from 1.x. */
  readonly header?: TableHeader | undefined
}

/** The value that a key had when the snapshot was taken, kept because the key has changed since. */
interface Preserved {
  readonly entry: StoredEntry | undefined
  /** The key has been deleted since the snapshot was taken, although it may have been written again. */
  deleted: boolean
  read: boolean
}

/**
 * A point-in-time view of a table that can be read incrementally while the table changes. It is copy-on-write: a value
 * is preserved only when its key changes.
 *
 * A key that is deleted during iteration may be returned twice, both times with its value as of the snapshot.
 */
export class Snapshot {
  /** Distinguishes the snapshots of one table. */
  readonly id: number
  /** The last log entry that the snapshot includes. */
  readonly lastIncluded: Version
  readonly vector: readonly TermProgress[]
  readonly sessions: readonly SessionState[]
  readonly header: TableHeader | undefined
  readonly #entries: ReadonlyMap<string, StoredEntry>
  readonly #unread: Iterator<readonly [string, StoredEntry]>
  readonly #preserved = new Map<string, Preserved>()
  /** Deleted keys, which are read last. */
  #deleted: Iterator<Preserved> | undefined
  #done = false
  #close: (() => void) | undefined

  /** `close` is called once. After that, the table need not call {@link Snapshot.beforeChange}. */
  constructor(
    id: number,
    { entries, header, lastIncluded, sessions, vector }: TableState,
    close: (snapshot: Snapshot) => void,
  ) {
    this.id = id
    this.header = header
    this.#entries = entries
    this.#unread = entries.entries()
    this.lastIncluded = lastIncluded
    this.vector = vector
    this.sessions = sessions
    this.#close = () => close(this)
  }

  /** All entries have been read. */
  get done(): boolean {
    return this.#done
  }

  /** Whether the key had a value when the snapshot was taken. */
  has(key: string): boolean {
    const preserved = this.#preserved.get(key)
    return preserved === undefined ? this.#entries.has(key) : preserved.entry !== undefined
  }

  /** Returns up to `limit` more entries, stopping once their total size reaches `bytes`. */
  next(limit: number, bytes: number): StoredEntry[] {
    const entries: StoredEntry[] = []
    for (let room = bytes; entries.length < limit && room > 0; ) {
      const entry = this.#next()
      if (entry === undefined) break
      room -= entry.size
      entries.push(entry)
    }
    return entries
  }

  /** Closes this snapshot, and returns one of the same moment that has only these of its entries. */
  narrow(entries: ReadonlyMap<string, StoredEntry>): Snapshot {
    this.close()
    return new Snapshot(this.id, { ...this, entries }, () => {})
  }

  /** Called by the table before it changes a key. `entry` is the key's current value. */
  beforeChange(key: string, entry: StoredEntry | undefined, deleted: boolean): void {
    const known = this.#preserved.get(key)
    if (known === undefined) this.#preserved.set(key, { entry, deleted, read: false })
    else if (deleted) known.deleted = true
  }

  close(): void {
    this.#done = true
    this.#close?.()
    this.#close = undefined
  }

  #next(): StoredEntry | undefined {
    while (this.#deleted === undefined) {
      const next = this.#unread.next()
      if (next.done) {
        this.#deleted = this.#preserved.values()
        break
      }

      const [key, entry] = next.value
      const preserved = this.#preserved.get(key)
      if (preserved === undefined) return entry
      if (preserved.read || preserved.entry === undefined) continue

      preserved.read = true
      return preserved.entry
    }

    for (let next = this.#deleted.next(); !next.done; next = this.#deleted.next()) {
      const { deleted, read, entry } = next.value
      if (deleted && !read && entry !== undefined) return entry
    }

    this.#done = true
    return undefined
  }
}

/** A part of a snapshot, as it is sent to a follower. */
export interface TablePart {
  readonly id: number
  readonly index: number
  readonly lastIncluded: Version
  readonly entries: readonly StoredEntry[]
  /** Set only in the last part. */
  readonly last: Pick<TableState, 'vector' | 'sessions' | 'header'> | undefined
}

/** A snapshot that arrives in parts. */
export class IncomingSnapshot {
  /** The entries received so far. */
  readonly entries = new TableEntries()
  /** The count and size of the entries that are not shared with the table, and so take extra memory. */
  readonly added = { size: 0, bytes: 0 }
  readonly #from: string
  readonly #id: number
  readonly #read: (key: string) => StoredEntry | undefined
  #next = 0

  /** @param read looks up the table that the snapshot will replace. Unchanged entries are shared with that table */
  constructor(from: string, id: number, read: (key: string) => StoredEntry | undefined) {
    this.#read = read
    this.#from = from
    this.#id = id
  }

  /** Whether this is the part that comes next. */
  isNext(from: string, { id, index }: TablePart): boolean {
    return from === this.#from && id === this.#id && index === this.#next
  }

  /** Adds the next part. Returns the snapshot when it is complete. */
  add({ lastIncluded, entries, last }: TablePart): TableState | undefined {
    this.#next++
    for (const entry of entries) {
      const kept = entry.orIdentical(this.#read(entry.key))
      this.entries.add(kept)
      if (kept !== entry) continue
      this.added.size++
      this.added.bytes += entry.size
    }
    if (last === undefined) return undefined
    return { lastIncluded, entries: this.entries, ...last }
  }
}
