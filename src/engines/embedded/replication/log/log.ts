import { compactBytes, isOwner, NO_EXPIRY_MS, StoredEntry } from '../../../../store/engine/stored-entry.ts'
import type { RaftTerm, TermProgress } from '../../../../store/engine/version.ts'
import { compareTerms, fenceBaseOf, Version } from '../../../../store/engine/version.ts'
import type { Configuration } from './configuration.ts'

/** Followed by a namespace's prefix. `clear` deletes this key, which never exists, so the deletion changes no data. */
export const CLEAR_MARKER = '\0clear\0'

/** Sorts before every real term. */
export const noTerm: RaftTerm = Object.freeze({ epoch: 0, loader: '' })

/** Sorts before every real version, and is covered by every vector. */
export const NO_VERSION = new Version(0, '', 0)

export function laterTerm(a: RaftTerm, b: RaftTerm): RaftTerm {
  return compareTerms(a, b) >= 0 ? a : b
}

/**
 * The set of writes that a node has seen, stored as the highest index per term. If a write is covered but its value is
 * missing, the value was deleted or overwritten. It is also a copy's history, which shows whether two copies have diverged.
 */
export class VersionVector {
  /** Maximum number of terms. The oldest is dropped first. */
  static readonly LIMIT = 4096
  readonly #terms = new Map<string, TermProgress>()
  /** Caches the most recently updated component, which is nearly always the next to be updated. */
  #latest: TermProgress | undefined

  static of(components: Iterable<TermProgress>): VersionVector {
    const vector = new VersionVector()
    vector.addAll(components)
    return vector
  }

  /** The highest term number. */
  get highest(): number {
    return highestEpoch(this.#terms.values())
  }

  add({ epoch, loader }: RaftTerm, index: number): void {
    let latest = this.#latest
    if (latest?.epoch !== epoch || latest.loader !== loader) {
      const added = { epoch, loader, sequence: index }
      latest = this.#terms.get(termKey(added)) ?? added
      this.#terms.set(termKey(added), latest)
      this.#latest = latest
    }
    latest.sequence = Math.max(latest.sequence, index)
    if (this.#terms.size > VersionVector.LIMIT) this.#dropOldest()
  }

  addAll(components: Iterable<TermProgress>): void {
    for (const component of components) this.add(component, component.sequence)
  }

  clear(): void {
    this.#terms.clear()
    this.#latest = undefined
  }

  covers(version: Readonly<TermProgress>): boolean {
    return (this.#terms.get(termKey(version))?.sequence ?? 0) >= version.sequence
  }

  /** Like {@link covers}, but gives a version the benefit of the doubt if its term is so old that it has been dropped. */
  mayCover(version: Readonly<TermProgress>): boolean {
    if (this.covers(version)) return true
    const isFull = this.#terms.size >= VersionVector.LIMIT
    return isFull && [...this.#terms.values()].every((term) => compareTerms(term, version) > 0)
  }

  /** Returns a copy of the components, in no particular order. */
  copy(): TermProgress[] {
    return Array.from(this.#terms.values(), (component) => ({ ...component }))
  }

  #dropOldest(): void {
    const oldest = [...this.#terms.values()].reduce((a, b) => (compareTerms(b, a) < 0 ? b : a))
    this.#terms.delete(termKey(oldest))
    if (oldest === this.#latest) this.#latest = undefined
  }
}

export function highestEpoch(terms: Iterable<RaftTerm> = []): number {
  let highest = 0
  for (const { epoch } of terms) highest = Math.max(highest, epoch)
  return highest
}

function termKey({ epoch, loader }: RaftTerm): string {
  return `${epoch} ${loader}`
}

/** A write to one key. Its value is in the External Term Format, which the replicated log never decodes. */
export interface Write {
  readonly key: string
  /** Undefined deletes the key. */
  readonly bytes: Uint8Array | undefined
  /** Time until the value becomes stale, in milliseconds from when the leader appends it. Undefined means never. */
  readonly ttl: number | undefined
  /**
   * How long a stale value can still be served, in milliseconds. An ephemeral write carries its owner here instead: see
   * {@link ephemeralLifetime} and {@link isEphemeralWrite}.
   */
  readonly stale: number
  /** The version that the key must have. On a mismatch, none of the operation's writes takes effect. */
  readonly expected: Version | 'absent' | undefined
}

/**
 * Returns the lifetime fields of a write whose value is removed when `owner` is gone. The format has no owner field, so
 * the owner is stored in `stale`, in a range that no duration reaches.
 */
export function ephemeralLifetime(owner: number, ttl?: number): Pick<Write, 'ttl' | 'stale'> {
  return { ttl: ttl ?? NO_EXPIRY_MS, stale: owner }
}

/** Whether a write has an {@link ephemeralLifetime}. */
export function isEphemeralWrite({ stale }: Write): boolean {
  return isOwner(stale)
}

/** The state of one key after a merge. The value keeps its original expiry times. */
export interface MergedWrite {
  readonly key: string
  /** Undefined for a deletion. */
  readonly bytes: Uint8Array | undefined
  readonly staleAt: number | undefined
  readonly expiresAt: number | undefined
}

/**
 * The command of a log entry. All replicas apply the same operations in the same order and get the same outcome,
 * because no outcome depends on the replica or on its clock.
 */
export type Operation =
  /** The first entry of each term. Committing it commits the entries of earlier terms (Raft, section 5.4.2). */
  | { readonly kind: 'none' }
  /** `isComputed` marks the result of a compute lease, or a function that `call` stored. Both can be made again. */
  | { readonly kind: 'write'; readonly writes: readonly Write[]; readonly isComputed?: boolean }
  /** Removes values that have expired by the leader's clock, if they still have these versions. */
  | { readonly kind: 'expire'; readonly expired: readonly { readonly key: string; readonly version: Version }[] }
  | { readonly kind: 'configure'; readonly configuration: Configuration }
  | MergeOperation

/** A request to add to a key's numeric value. It never appears in the log: the leader appends the resulting write. */
export interface Increment extends Pick<Write, 'key' | 'ttl' | 'stale'> {
  readonly kind: 'increment'
  readonly by: number
  /** The lifetime applies only to a new key. */
  readonly keepsExpiry?: boolean
}

/**
 * Appended in place of an increment whose key does not hold an integer. The outcome tells the client that the increment
 * had no effect and never will. If the request was already applied, the client gets the original outcome.
 */
export const NO_WRITE: Operation = { kind: 'write', writes: [] }

/** Only in logs from 1.x: a batch of the other side's state after a partition. The last ones have its sessions and vector. */
export interface MergeOperation {
  readonly kind: 'merge'
  readonly writes: readonly MergedWrite[]
  readonly vector: readonly TermProgress[]
  readonly sessions: readonly SessionState[]
}

/**
 * The client session that a request belongs to. Sessions make a request take effect only once, even if it is resent to
 * the next leader (Ongaro, Consensus: Bridging Theory and Practice, 2014, section 6.3).
 */
export interface Origin {
  /** Identifies the node and the incarnation of its store. Empty for the leader's own operations. */
  readonly client: string
  /** Increases with each request from the client. */
  readonly request: number
  /** The lowest request number that the client may still resend. */
  readonly floor: number
}

export interface LogEntry extends Origin {
  readonly version: Version
  /** When the leader appended it, in milliseconds since 1970 by the leader's clock. */
  readonly at: number
  readonly operation: Operation
}

/** The result of an operation. */
export interface Outcome {
  readonly version: Version
  /** For each write, whether it changed something. Empty if the operation was refused. */
  readonly changed: readonly boolean[]
  /** The first key that failed its version check, and its actual version. */
  readonly refused: { readonly key: string; readonly current: Version | undefined } | undefined
}

/** The applied requests of one client. */
export interface SessionState {
  readonly client: string
  readonly floor: number
  readonly outcomes: readonly (readonly [request: number, outcome: Outcome])[]
}

/** The approximate size of an operation in bytes, for limits. */
export function sizeOf({ operation }: { readonly operation: Operation | Increment }): number {
  switch (operation.kind) {
    case 'increment':
      return 96 + operation.key.length
    case 'write':
      return 64 + sizeOfWrites(operation.writes)
    case 'merge':
      return 64 + sizeOfWrites(operation.writes) + 40 * operation.vector.length + 100 * operation.sessions.length
    case 'expire': {
      let bytes = 64
      for (const { key } of operation.expired) bytes += 32 + key.length
      return bytes
    }
    case 'configure':
      return 64 + 128 * operation.configuration.sets.flat().length
    case 'none':
      return 64
  }
}

function sizeOfWrites(writes: readonly Pick<Write, 'key' | 'bytes'>[]): number {
  let bytes = 0
  for (const write of writes) {
    bytes += 32 + (write instanceof AppliedWrite ? write.size : write.key.length + (write.bytes?.length ?? 0))
  }
  return bytes
}

/** How much of the log is retained for lagging followers. A follower that is further behind gets a snapshot. */
export interface LogBounds {
  readonly entries: number
  readonly bytes: number
}

/** Minimum log retention, regardless of the table's size. */
const MIN_RETENTION = { entries: 4096, bytes: 4 * 1024 * 1024 }

/**
 * Returns how much of the log to retain for reconnecting nodes once all connected followers have received it: up to an
 * eighth of the table's size. A node that is further behind gets a snapshot.
 */
export function retentionBounds(
  { bytes, size }: { readonly bytes: number; readonly size: number },
  max: LogBounds,
): LogBounds {
  return {
    entries: Math.min(max.entries, Math.max(MIN_RETENTION.entries, size / 8)),
    bytes: Math.min(max.bytes, Math.max(MIN_RETENTION.bytes, bytes / 8)),
  }
}

/** A write that stays in the log after it was applied. It pins neither its message nor a slab of Node's buffer pool. */
class AppliedWrite implements Write {
  readonly key: string
  readonly ttl: number | undefined
  readonly stale: number
  readonly expected: Write['expected']
  /** The table's entry, or the result of {@link compactBytes} if the table does not have the value. */
  readonly #value: StoredEntry | Uint8Array | string

  constructor({ key, ttl, stale, expected }: Write, value: StoredEntry | Uint8Array | string) {
    this.key = key
    this.ttl = ttl
    this.stale = stale
    this.expected = expected
    this.#value = value
  }

  get bytes(): Uint8Array {
    const value = this.#value
    if (value instanceof StoredEntry) return value.bytes
    return typeof value === 'string' ? Buffer.from(value, 'latin1') : value
  }

  /** The length of the key and the value. Reading `bytes` for that would copy a value that is stored as a string. */
  get size(): number {
    return this.#value instanceof StoredEntry ? this.#value.size : this.key.length + this.#value.length
  }
}

/** Placeholder for a trimmed entry, so that its values can be garbage collected. */
const TRIMMED_ENTRY: LogEntry = {
  version: new Version(0, '', 0),
  at: 0,
  client: '',
  request: 0,
  floor: 0,
  operation: { kind: 'none' },
}

/** The most recent log entries. Indexes are consecutive, even across terms. */
export class Log {
  /** The version of the last entry that was trimmed or replaced by a snapshot. */
  #base = new Version(0, '', 0)
  #entries: LogEntry[] = []
  /** Number of trimmed slots at the front of `#entries`. The array is compacted in batches. */
  #dropped = 0
  /** The running total of sizes before each slot of `#entries`, and after the last, so that no entry is measured twice. */
  #offsets = [0]
  /** See {@link Log.share}. */
  #shared = 0
  /**
   * Caches the last result of {@link Log.after}. Followers at the same index get the same array, which is then encoded
   * only once.
   */
  #cached: { readonly start: number; readonly end: number; readonly entries: LogEntry[] } | undefined

  /** The version of the last entry, or {@link Log.base} if the log is empty. */
  get last(): Version {
    return this.#entries.length > this.#dropped ? (this.#entries.at(-1) as LogEntry).version : this.#base
  }

  /** The version that precedes the first retained entry. */
  get base(): Version {
    return this.#base
  }

  get bytes(): number {
    return this.#bytesBetween(this.#dropped, this.#entries.length)
  }

  /** The version at an index, or undefined if the log does not have that entry. */
  at(index: number): Version | undefined {
    return index === this.#base.sequence ? this.#base : this.entry(index)?.version
  }

  entry(index: number): LogEntry | undefined {
    const position = index - this.#base.sequence - 1
    return position < 0 ? undefined : this.#entries[position + this.#dropped]
  }

  /** Returns the entries after `index` that fit in `bytes`. The first entry is included even if it is larger. */
  after(index: number, bytes = Number.POSITIVE_INFINITY, lastIndex = Number.POSITIVE_INFINITY): LogEntry[] {
    let end = index - this.#base.sequence + this.#dropped
    const start = end
    const limit = Math.min(this.#entries.length, start + lastIndex - index)
    while (end < limit && (end === start || this.#bytesBetween(start, end + 1) <= bytes)) end++

    const base = this.#base.sequence - this.#dropped
    if (this.#cached?.start !== base + start || this.#cached.end !== base + end) {
      this.#cached = { start: base + start, end: base + end, entries: this.#entries.slice(start, end) }
    }
    return this.#cached.entries
  }

  /** The total size of the entries after `index`. */
  bytesAfter(index: number): number {
    const { length } = this.#entries
    return this.#bytesBetween(Math.min(length, index - this.#base.sequence + this.#dropped), length)
  }

  #bytesBetween(start: number, end: number): number {
    return (this.#offsets[end] as number) - (this.#offsets[start] as number)
  }

  append(entry: LogEntry): void {
    this.#offsets.push((this.#offsets[this.#entries.length] as number) + sizeOf(entry))
    this.#entries.push(entry)
  }

  /**
   * Makes newly applied entries, up to `index`, share their values with the table, so that each value is in memory only
   * once. The other values, such as those that were refused or are overwritten already, get their own memory.
   */
  share(index: number, read: (key: string) => StoredEntry | undefined): void {
    for (let next = Math.max(this.#shared, this.#base.sequence) + 1; next <= index; next++) {
      const entry = this.entry(next)
      if (entry?.operation.kind !== 'write') continue

      const writes = entry.operation.writes as Write[]
      for (const [i, write] of writes.entries()) {
        const { bytes } = write
        if (bytes === undefined) continue
        const stored = read(write.key)
        // Identity: the table entry was created from this log entry.
        const isStored = stored?.version === entry.version && stored.missingBytes === undefined
        writes[i] = new AppliedWrite(write, isStored ? stored : compactBytes(bytes))
      }
    }
    this.#shared = index
  }

  /** Removes all entries after an index. */
  truncate(index: number): void {
    this.#cached = undefined
    const kept = Math.max(0, index - this.#base.sequence) + this.#dropped
    this.#shared = Math.min(this.#shared, index)
    this.#entries.splice(kept)
    this.#offsets.splice(kept + 1)
  }

  /** Empties the log. The next entry follows `base`, the last entry included in a snapshot. */
  reset(base: Version): void {
    this.#cached = undefined
    this.#base = base
    this.#entries = []
    this.#dropped = 0
    this.#offsets = [0]
    this.#shared = 0
  }

  /** Drops the oldest entries, up to `index` at most, until the log is within its bounds. */
  trim(index: number, bounds: LogBounds): void {
    while (
      this.#base.sequence < index &&
      (this.#entries.length - this.#dropped > bounds.entries || this.bytes > bounds.bytes)
    ) {
      const entry = this.#entries[this.#dropped]
      if (entry === undefined) break
      this.#entries[this.#dropped++] = TRIMMED_ENTRY
      this.#base = entry.version
    }
    if (this.#dropped > 1024 && this.#dropped * 2 > this.#entries.length) {
      this.#entries = this.#entries.slice(this.#dropped)
      this.#offsets = this.#offsets.slice(this.#dropped)
      this.#dropped = 0
    }
  }
}

/** Whether a term belongs to a store that 1.x ran without `members`, whose leaders are named `NODE#INCARNATION`. */
export function isOpenTerm(term: RaftTerm): boolean {
  return term.loader.includes('#') && fenceBaseOf(term) === undefined
}
