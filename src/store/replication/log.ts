import type { StoredEntry } from '../stored-entry.ts'
import { Version } from '../version.ts'

/**
 * Identifies a term in Raft's sense: its number, and the name of its leader. With the name in it, two leaders never
 * have the same term, whatever the nodes have forgotten. The fields are called as in {@link Version}, which is a term
 * and an index in the log, so that a version can be used as the term it belongs to.
 */
export interface RaftTerm {
  readonly epoch: number
  readonly loader: string
}

/** Before the first term. */
export const noTerm: RaftTerm = Object.freeze({ epoch: 0, loader: '' })

/** Negative if `a` is earlier, 0 if both are the same term. */
export function compareTerms(a: RaftTerm, b: RaftTerm): number {
  if (a.epoch !== b.epoch) return a.epoch - b.epoch
  if (a.loader === b.loader) return 0
  return a.loader < b.loader ? -1 : 1
}

export function laterTerm(a: RaftTerm, b: RaftTerm): RaftTerm {
  return compareTerms(a, b) >= 0 ? a : b
}

/** One component of a {@link VersionVector}: the writes of a term that are known, up to this index. */
export interface TermProgress extends RaftTerm {
  sequence: number
}

/**
 * Which writes a node has seen: of each term, all up to an index. If a write is covered but its value is missing, the
 * value was deleted or replaced. Stores without members compare their vectors when a partition heals.
 */
export class VersionVector {
  /** Terms that are kept. Beyond that, the oldest are dropped. */
  static readonly LIMIT = 4096
  readonly #terms = new Map<string, TermProgress>()
  /** The component that was changed last, which is nearly always the next one to change. */
  #latest: TermProgress | undefined

  static of(components: Iterable<TermProgress>): VersionVector {
    const vector = new VersionVector()
    vector.addAll(components)
    return vector
  }

  /** The highest number of a term. */
  get highest(): number {
    let highest = 0
    for (const { epoch } of this.#terms.values()) highest = Math.max(highest, epoch)
    return highest
  }

  add(term: RaftTerm, index: number): void {
    const latest = this.#latest
    if (latest !== undefined && latest.epoch === term.epoch && latest.loader === term.loader) {
      latest.sequence = Math.max(latest.sequence, index)
      return
    }
    const key = keyOf(term)
    const known = this.#terms.get(key)
    if (known !== undefined) {
      known.sequence = Math.max(known.sequence, index)
      this.#latest = known
      return
    }
    const added = { epoch: term.epoch, loader: term.loader, sequence: index }
    this.#terms.set(key, added)
    this.#latest = added
    if (this.#terms.size > VersionVector.LIMIT) this.#dropOldest()
  }

  addAll(components: Iterable<TermProgress>): void {
    for (const component of components) this.add(component, component.sequence)
  }

  covers(version: Readonly<TermProgress>): boolean {
    return (this.#terms.get(keyOf(version))?.sequence ?? 0) >= version.sequence
  }

  coversAll(versions: Iterable<Readonly<TermProgress>>): boolean {
    for (const version of versions) if (!this.covers(version)) return false
    return true
  }

  /** Its components, in no particular order. */
  copy(): TermProgress[] {
    return Array.from(this.#terms.values(), (component) => ({ ...component }))
  }

  #dropOldest(): void {
    let oldest: TermProgress | undefined
    for (const component of this.#terms.values()) {
      if (oldest === undefined || compareTerms(component, oldest) < 0) oldest = component
    }
    if (oldest === undefined) return
    this.#terms.delete(keyOf(oldest))
    if (oldest === this.#latest) this.#latest = undefined
  }
}

function keyOf({ epoch, loader }: RaftTerm): string {
  return `${epoch} ${loader}`
}

/** A write of one key. Its value is in the External Term Format, which the replicated log never decodes. */
export interface Write {
  readonly key: string
  /** Undefined deletes the key. */
  readonly bytes: Uint8Array | undefined
  /** Milliseconds from when the leader appends the write until the value is stale; undefined: never. */
  readonly ttl: number | undefined
  /** Milliseconds for which the stale value can still be served. */
  readonly stale: number
  /** The version that the key must have. If it has another one, none of the operation's writes takes effect. */
  readonly expected: Version | 'absent' | undefined
}

/** A value, or a deletion, that lost a conflict when a partition healed. */
export interface Discarded {
  readonly key: string
  readonly version: Version
  /** Undefined: the key had been deleted. */
  readonly bytes: Uint8Array | undefined
}

/** The state of one key after a merge. The value keeps its times of expiry. */
export interface MergedWrite {
  readonly key: string
  /** Undefined: the key is deleted. */
  readonly bytes: Uint8Array | undefined
  readonly staleAt: number | undefined
  readonly expiresAt: number | undefined
  /** See `StoredEntry.origin`. Undefined if the key is deleted. */
  readonly origin: Version | undefined
}

/**
 * The command of a log entry. All replicas apply the same operations in the same order and get the same outcome,
 * because no outcome depends on the replica or on its clock.
 */
export type Operation =
  /** The first entry of each term. Committing it commits the entries of earlier terms (Raft, section 5.4.2). */
  | { readonly kind: 'none' }
  | { readonly kind: 'write'; readonly writes: readonly Write[] }
  /** Removes values that have expired by the leader's clock, if they still have these versions. */
  | { readonly kind: 'expire'; readonly expired: readonly { readonly key: string; readonly version: Version }[] }
  | MergeOperation

/**
 * A request to add to the number that a key has. It never is in the log: the leader appends the write that it results
 * in.
 */
export interface Increment extends Pick<Write, 'key' | 'ttl' | 'stale'> {
  readonly kind: 'increment'
  readonly by: number
}

/**
 * Replaces an increment that the leader cannot make, because the value is not an integer. Its outcome shows the client
 * that the increment had no effect, and never will. If the request was applied before, the client gets the outcome of
 * that.
 */
export const NO_WRITE: Operation = { kind: 'write', writes: [] }

/** Merges a part of the state of the other side of a partition. The last part has that side's vector and sessions. */
export interface MergeOperation {
  readonly kind: 'merge'
  readonly writes: readonly MergedWrite[]
  readonly discarded: readonly Discarded[]
  readonly vector: readonly TermProgress[]
  readonly sessions: readonly SessionState[]
}

/**
 * The client session that a request belongs to. With it, a request takes effect once, even if it is sent again to the
 * next leader (Ongaro, Consensus: Bridging Theory and Practice, 2014, section 6.3).
 */
export interface Origin {
  /** The node, and the incarnation of its store. Empty for operations of the leader itself. */
  readonly client: string
  /** Each request of a client has a higher number than the one before. */
  readonly request: number
  /** The lowest request that the client may send again. */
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
  /** The first key that did not have its expected version, and the version that it has. */
  readonly refused: { readonly key: string; readonly current: Version | undefined } | undefined
}

/** The requests of one client that have been applied. */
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
    case 'write': {
      let bytes = 64
      for (const write of operation.writes) bytes += 32 + write.key.length + (write.bytes?.length ?? 0)
      return bytes
    }
    case 'merge': {
      let bytes = 64
      for (const write of operation.writes) bytes += 32 + write.key.length + (write.bytes?.length ?? 0)
      for (const lost of operation.discarded) bytes += 32 + lost.key.length + (lost.bytes?.length ?? 0)
      return bytes + 40 * operation.vector.length + 100 * operation.sessions.length
    }
    case 'expire': {
      let bytes = 64
      for (const { key } of operation.expired) bytes += 32 + key.length
      return bytes
    }
    case 'none':
      return 64
  }
}

/** How much of the log is kept for followers that lag behind. Those that need more get a snapshot. */
export interface LogBounds {
  readonly entries: number
  readonly bytes: number
}

/** This much is kept beside a small table. */
const LEAST = { entries: 4096, bytes: 4 * 1024 * 1024 }

/**
 * How much is kept of what all connected followers have got, for nodes that connect again: up to an eighth of the
 * table, because one that needs more gets the whole table.
 */
export function boundsBeside(
  { bytes, size }: { readonly bytes: number; readonly size: number },
  most: LogBounds,
): LogBounds {
  return {
    entries: Math.min(most.entries, Math.max(LEAST.entries, size / 8)),
    bytes: Math.min(most.bytes, Math.max(LEAST.bytes, bytes / 8)),
  }
}

/** A write whose value is the one in the table. */
class SharedWrite implements Write {
  readonly ttl: number | undefined
  readonly stale: number
  readonly expected: Write['expected']
  readonly #entry: StoredEntry

  constructor(entry: StoredEntry, { ttl, stale, expected }: Write) {
    this.ttl = ttl
    this.stale = stale
    this.expected = expected
    this.#entry = entry
  }

  get key(): string {
    return this.#entry.key
  }

  get bytes(): Uint8Array {
    return this.#entry.bytes
  }
}

/** Takes the place of a dropped entry, so that its values are freed. */
const DROPPED: LogEntry = {
  version: new Version(0, '', 0),
  at: 0,
  client: '',
  request: 0,
  floor: 0,
  operation: { kind: 'none' },
}

/** The latest log entries. Each has the next higher index, also across terms. */
export class Log {
  /** The last entry that was dropped, because it is applied or part of a snapshot. */
  #base = new Version(0, '', 0)
  #entries: LogEntry[] = []
  /** Entries at the front of `#entries` that have been dropped. The array is shortened by many at a time. */
  #dropped = 0
  #bytes = 0
  /** See {@link Log.share}. */
  #shared = 0
  /**
   * The last result of {@link Log.after}. Followers that are equally far get the same array, which is then encoded
   * once.
   */
  #cached: { readonly start: number; readonly end: number; readonly entries: LogEntry[] } | undefined

  /** The version of the last entry; of an empty log, its {@link Log.base}. */
  get last(): Version {
    return this.#entries.length > this.#dropped ? (this.#entries.at(-1) as LogEntry).version : this.#base
  }

  /** The version of the entry before the first one that is still here. */
  get base(): Version {
    return this.#base
  }

  get bytes(): number {
    return this.#bytes
  }

  /** The version at an index; undefined if the entry is not here. */
  at(index: number): Version | undefined {
    return index === this.#base.sequence ? this.#base : this.entry(index)?.version
  }

  entry(index: number): LogEntry | undefined {
    const position = index - this.#base.sequence - 1
    return position < 0 ? undefined : this.#entries[position + this.#dropped]
  }

  /** The entries after an index that fit into so many bytes, but at least one if there is one. */
  after(index: number, bytes: number): LogEntry[] {
    let end = index - this.#base.sequence + this.#dropped
    const start = end
    for (let room = bytes; end < this.#entries.length; end++) {
      room -= sizeOf(this.#entries[end] as LogEntry)
      if (room < 0 && end > start) break
    }
    const base = this.#base.sequence - this.#dropped
    if (this.#cached?.start !== base + start || this.#cached.end !== base + end) {
      this.#cached = { start: base + start, end: base + end, entries: this.#entries.slice(start, end) }
    }
    return this.#cached.entries
  }

  append(entry: LogEntry): void {
    this.#entries.push(entry)
    this.#bytes += sizeOf(entry)
  }

  /**
   * Lets the entries after the last call, up to this index, share their values with the table, so that each is in
   * memory once.
   */
  share(index: number, read: (key: string) => StoredEntry | undefined): void {
    for (let next = Math.max(this.#shared, this.#base.sequence) + 1; next <= index; next++) {
      const entry = this.entry(next)
      if (entry?.operation.kind !== 'write') continue
      const writes = entry.operation.writes as Write[]
      for (const [i, write] of writes.entries()) {
        const stored = write.bytes && read(write.key)
        // Identity: the table entry was created from this log entry.
        if (stored?.version === entry.version && stored.missingBytes === undefined)
          writes[i] = new SharedWrite(stored, write)
      }
    }
    this.#shared = index
  }

  /** Removes all entries after an index. */
  truncate(index: number): void {
    this.#cached = undefined
    const kept = Math.max(0, index - this.#base.sequence) + this.#dropped
    this.#shared = Math.min(this.#shared, index)
    for (const entry of this.#entries.splice(kept)) this.#bytes -= sizeOf(entry)
  }

  /** Empties the log. The next entry follows `base`, the last one that a snapshot includes. */
  reset(base: Version): void {
    this.#cached = undefined
    this.#base = base
    this.#entries = []
    this.#dropped = 0
    this.#bytes = 0
    this.#shared = 0
  }

  /** Drops the oldest entries, up to `index` at most, until the log is within its bounds. */
  trim(index: number, bounds: LogBounds): void {
    while (
      this.#base.sequence < index &&
      (this.#entries.length - this.#dropped > bounds.entries || this.#bytes > bounds.bytes)
    ) {
      const entry = this.#entries[this.#dropped]
      if (entry === undefined) break
      this.#entries[this.#dropped++] = DROPPED
      this.#bytes -= sizeOf(entry)
      this.#base = entry.version
    }
    if (this.#dropped > 1024 && this.#dropped * 2 > this.#entries.length) {
      this.#entries = this.#entries.slice(this.#dropped)
      this.#dropped = 0
    }
  }
}
