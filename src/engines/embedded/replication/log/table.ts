import { setLatest } from '../../../../base/maps.ts'
import { StoredEntry, type ValueReader } from '../../../../store/engine/stored-entry.ts'
import { Version } from '../../../../store/engine/version.ts'
import type { Configuration } from './configuration.ts'
import { type LogEntry, NO_VERSION, type Outcome, type SessionState, VersionVector, type Write } from './log.ts'
import { isPersistent } from './persistent-writes.ts'
import { Snapshot, type TableState } from './snapshot.ts'
import { TableEntries } from './table-entries.ts'

/** A change to a single key. */
export interface TableChange {
  readonly key: string
  readonly entry: StoredEntry | undefined
  readonly previous: StoredEntry | undefined
  readonly version: Version
  readonly cause: 'put' | 'delete' | 'expire' | 'resync'
  /** The value was evicted to make room, and had not expired. */
  readonly evicted?: boolean | undefined
  /** The node that the change was received from: the leader, or this node itself. */
  readonly source: string
}

/** Receives the changes of a table. */
export interface TableListener {
  change(change: TableChange): void
  /**
   * Called when a snapshot has replaced the table. An `undefined` item marks a good point to yield to the event loop.
   * The listener must exhaust the iterator before it handles later changes.
   */
  replaced(changes: Iterator<TableChange | undefined>): void
}

/** Maximum number of client sessions. The least recently used is dropped first. */
export const MAX_SESSIONS = 10_000

/** Maximum number of outcomes kept per session, regardless of the client's `floor`. */
const MAX_OUTCOMES = 1_000_000

interface Session {
  floor: number
  readonly outcomes: Map<number, Outcome>
}

/**
 * The state machine of the replicated log: the values, and the outcomes of requests. It changes only by log entries,
 * which are applied in order, and by snapshots.
 */
export class Table {
  /** The last log entry that was applied. */
  lastApplied = new Version(0, '', 0)
  readonly vector = new VersionVector()
  /** The last configuration that was applied. */
  configuration: Configuration | undefined
  /** See `TableHeader.lastPersistent`. */
  lastPersistent = NO_VERSION
  /** The node to report as the source of subsequent changes. */
  source = ''
  readonly #reader: ValueReader
  readonly #listener: TableListener
  readonly #snapshots = new Set<Snapshot>()
  #snapshotId = 0
  #entries = new TableEntries()
  #sessions = new Map<string, Session>()

  constructor(reader: ValueReader, listener: TableListener) {
    this.#reader = reader
    this.#listener = listener
  }

  /** Creates a table that belongs to no replica, and reports no changes. */
  static detached(reader: ValueReader, state: TableState | undefined): Table {
    const table = new Table(reader, { change() {}, replaced() {} })
    if (state !== undefined) table.load(state)
    return table
  }

  get size(): number {
    return this.#entries.count
  }

  /** The size of all keys and values: see `StoredEntry.size`. */
  get bytes(): number {
    return this.#entries.bytes
  }

  get storedBytes(): number {
    return this.#entries.storedBytes
  }

  /** The entries that have an owner, by key. */
  get ephemeral(): ReadonlyMap<string, StoredEntry> {
    return this.#entries.ephemeral
  }

  read(key: string): StoredEntry | undefined {
    return this.#entries.get(key)
  }

  /** A key's value, unless it has expired at this time. */
  live(key: string, time: number): StoredEntry | undefined {
    return liveAt(this.#entries.get(key), time)
  }

  entries(): IterableIterator<[string, StoredEntry]> {
    return this.#entries.entries()
  }

  /** Returns the entries as they are now. Copying the references takes about 10 ms per million. */
  values(): StoredEntry[] {
    return Array.from(this.#entries.values())
  }

  /** The outcome of a request, if it was applied and the session still has it. */
  outcome(client: string, request: number): Outcome | undefined {
    return this.#sessions.get(client)?.outcomes.get(request)
  }

  /** Whether a request can no longer take effect, because it was applied or its client abandoned it. */
  isOver(client: string, request: number): boolean {
    const session = this.#sessions.get(client)
    return session !== undefined && (request < session.floor || session.outcomes.has(request))
  }

  /** Whether the client may have had a session that was dropped, and with it the record of its applied requests. */
  mayHaveForgotten(client: string): boolean {
    return this.#sessions.size >= MAX_SESSIONS && !this.#sessions.has(client)
  }

  /**
   * Applies the next log entry. Returns undefined for a request below its session's floor. A duplicate request has no
   * effect and returns its original outcome.
   */
  apply(entry: LogEntry): Outcome | undefined {
    const { version, client } = entry
    this.lastApplied = version
    this.vector.add(version, version.sequence)
    if (client === '') return this.#execute(entry)

    const session = this.#session(client)
    if (entry.floor > session.floor) {
      session.floor = entry.floor
      // Outcomes are nearly always in the order of their requests, so this visits little more than it deletes.
      for (const request of session.outcomes.keys()) {
        if (request >= entry.floor) break
        session.outcomes.delete(request)
      }
    }

    if (entry.request < session.floor) return undefined
    const known = session.outcomes.get(entry.request)
    if (known !== undefined) return known

    const outcome = this.#execute(entry)
    session.outcomes.set(entry.request, outcome)

    if (session.outcomes.size > MAX_OUTCOMES) {
      const [first = 0] = session.outcomes.keys()
      session.outcomes.delete(first)
    }
    return outcome
  }

  /** Takes a snapshot of the table. The caller must read it to the end or close it. */
  snapshot(): Snapshot {
    const forget = (snapshot: Snapshot): void => void this.#snapshots.delete(snapshot)
    const snapshot = new Snapshot(++this.#snapshotId, this.state(), forget)
    this.#snapshots.add(snapshot)
    return snapshot
  }

  sessions(): SessionState[] {
    return Array.from(this.#sessions, ([client, { floor, outcomes }]) => ({ client, floor, outcomes: [...outcomes] }))
  }

  /**
   * Replaces the table with a snapshot, and reports the differences.
   *
   * @param isUnrelated equal versions may have different values, so only entries that both share count as unchanged
   */
  install(state: TableState, isUnrelated = false): void {
    const before = this.#entries
    if (isUnrelated) this.vector.clear()
    this.load(state)
    this.#listener.replaced(differences(before, this.snapshot(), this.source, isUnrelated))
  }

  /**
   * Has the same result as {@link Table.install} and reports the same changes, but needs only the differences.
   *
   * @param state a snapshot with only the entries that this table lacks
   * @param unshared the entries of this table that the snapshot lacks
   */
  patch(state: TableState, unshared: ReadonlyMap<string, StoredEntry>): void {
    const { entries, lastIncluded } = state
    const { source } = this
    const changes: TableChange[] = []
    const change = (key: string, entry: StoredEntry | undefined): void => {
      const previous = this.#entries.get(key)
      const version = entry?.version ?? lastIncluded
      if (entry !== undefined && version.equals(previous?.version)) return

      for (const snapshot of this.#snapshots) snapshot.beforeChange(key, previous, entry === undefined)
      this.#entries.replace(key, previous, entry)
      changes.push({ key, entry, previous, version, cause: 'resync', source })
    }

    for (const [key, entry] of entries) change(key, entry)
    for (const key of unshared.keys()) if (!entries.has(key)) change(key, undefined)
    this.#loadPosition(state)
    this.#listener.replaced(changes.values())
  }

  /** Replaces the table with a snapshot, without reporting changes. */
  load(state: TableState): void {
    // Open snapshots read the old map, which no longer changes.
    this.#snapshots.clear()
    this.#entries = TableEntries.of(state.entries)
    this.#loadPosition(state)
  }

  /** Loads everything from a snapshot except for its entries. */
  #loadPosition(state: TableState): void {
    this.#sessions = new Map()
    for (const session of state.sessions) this.#loadSession(session)
    this.lastApplied = state.lastIncluded
    this.vector.addAll(state.vector)
    this.configuration = state.header?.configuration
    this.lastPersistent = state.header?.lastPersistent ?? state.lastIncluded
  }

  /** Returns the contents. The entries are not copied, so they are valid only until the table changes. */
  state(): TableState {
    const { configuration, lastApplied: lastIncluded, lastPersistent, vector } = this
    const header = configuration && { configuration, lastPersistent }
    return { lastIncluded, entries: this.#entries, vector: vector.copy(), sessions: this.sessions(), header }
  }

  /** Reports every entry as a change. */
  announce(source: string): void {
    this.#listener.replaced(differences(new Map(), this.snapshot(), source))
  }

  #execute(entry: LogEntry): Outcome {
    const { version, operation } = entry
    switch (operation.kind) {
      case 'configure':
        this.configuration = operation.configuration
        return { version, changed: [], refused: undefined }
      case 'none':
        return { version, changed: [], refused: undefined }
      case 'write': {
        const refused = refusedBy(operation.writes, (key) => this.#entries.get(key), entry.at)
        if (refused !== undefined) return { version, changed: [], refused }
        if (isPersistent(operation)) this.lastPersistent = version
        const changed = operation.writes.map((write) => {
          const previous = this.live(write.key, entry.at)
          // Deleting a value that has expired but has not been removed yet is not reported as a change.
          return this.#write(write, entry) && (write.bytes !== undefined || previous !== undefined)
        })
        return { version, changed, refused: undefined }
      }
      case 'expire':
        for (const { key, version: expected } of operation.expired) {
          const current = this.#entries.get(key)
          if (current === undefined || !expected.equals(current.version)) continue
          const isOver = current.owner !== undefined || (current.expiresAt ?? Number.POSITIVE_INFINITY) <= entry.at
          this.#set(key, undefined, version, 'expire', !isOver)
        }
        return { version, changed: [], refused: undefined }
      case 'merge':
        if (isPersistent(operation)) this.lastPersistent = version
        for (const { key, bytes, staleAt, expiresAt } of operation.writes) {
          this.#set(
            key,
            bytes && new StoredEntry(this.#reader, key, version, bytes, staleAt, expiresAt),
            version,
            'resync',
          )
        }
        this.vector.addAll(operation.vector)
        for (const session of operation.sessions) this.#loadSession(session)
        return { version, changed: [], refused: undefined }
    }
  }

  #write(write: Write, entry: LogEntry): boolean {
    const { key, bytes } = write
    if (bytes !== undefined) return this.#set(key, this.createEntry(write, entry), entry.version, 'put')
    return this.#set(key, undefined, entry.version, 'delete')
  }

  /** Creates the entry that a write stores. */
  createEntry({ key, bytes, ttl, stale }: Write, { version, at }: Pick<LogEntry, 'version' | 'at'>): StoredEntry {
    const staleAt = ttl === undefined ? undefined : at + ttl
    const expiresAt = staleAt === undefined ? undefined : staleAt + stale
    return new StoredEntry(this.#reader, key, version, bytes as Uint8Array, staleAt, expiresAt)
  }

  #set(
    key: string,
    entry: StoredEntry | undefined,
    version: Version,
    cause: TableChange['cause'],
    evicted?: boolean,
  ): boolean {
    const previous = this.#entries.get(key)
    for (const snapshot of this.#snapshots) snapshot.beforeChange(key, previous, entry === undefined)
    if (previous !== undefined) entry?.replace(previous)
    else if (entry === undefined) return false
    this.#entries.replace(key, previous, entry)
    this.#listener.change({ key, entry, previous, version, cause, evicted, source: this.source })
    return true
  }

  #session(client: string): Session {
    const session: Session = this.#sessions.get(client) ?? { floor: 0, outcomes: new Map() }
    setLatest(this.#sessions, client, session, MAX_SESSIONS)
    return session
  }

  #loadSession(state: SessionState): void {
    const session = this.#session(state.client)
    session.floor = Math.max(session.floor, state.floor)
    for (const [request, outcome] of state.outcomes) {
      // 1.x also saved outcomes without a version, for its merges.
      if (!outcome.version.equals(NO_VERSION)) session.outcomes.set(request, outcome)
    }
  }
}

/** Returns the entry, unless it has expired at `time`. */
export function liveAt(entry: StoredEntry | undefined, time: number): StoredEntry | undefined {
  return entry?.expiresAt !== undefined && entry.expiresAt <= time ? undefined : entry
}

/** The first write whose key does not have its expected version. */
export function refusedBy(
  writes: readonly Write[],
  read: (key: string) => StoredEntry | undefined,
  at: number,
): Outcome['refused'] {
  for (const { key, expected } of writes) {
    if (expected === undefined) continue
    const current = read(key)
    const isAsExpected = expected === 'absent' ? liveAt(current, at) === undefined : expected.equals(current?.version)
    if (!isAsExpected) return { key, current: current?.version }
  }
  return undefined
}

/** Number of keys that {@link differences} compares per batch. */
const DIFF_BATCH_KEYS = 256

/**
 * Yields the differences between two tables. It also yields `undefined` after each batch, so that the consumer can
 * pause even if nothing differs.
 */
function* differences(
  before: ReadonlyMap<string, StoredEntry>,
  after: Snapshot,
  source: string,
  isUnrelated = false,
): Generator<TableChange | undefined, void, undefined> {
  const { lastIncluded } = after
  const cause = 'resync'
  while (!after.done) {
    for (const entry of after.next(DIFF_BATCH_KEYS, Number.POSITIVE_INFINITY)) {
      const { key, version } = entry
      const previous = before.get(key)
      const isUnchanged = isUnrelated ? previous === entry : previous?.version.equals(version) === true
      if (!isUnchanged) yield { key, entry, previous, version, cause, source }
    }
    yield undefined
  }

  let compared = 0
  for (const [key, previous] of before) {
    if (!after.has(key)) yield { key, entry: undefined, previous, version: lastIncluded, cause, source }
    if (++compared % DIFF_BATCH_KEYS === 0) yield undefined
  }
  after.close()
}

/** The events of a {@link TableListener}, as values. */
export type TableEvent =
  | { readonly kind: 'change'; readonly change: TableChange }
  | { readonly kind: 'replaced'; readonly changes: Iterator<TableChange | undefined> }
