import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import type { StoredEntry, ValueReader } from '../../../store/engine/stored-entry.ts'
import type { Version } from '../../../store/engine/version.ts'
import type { ReplicaMeta, Saved } from '../replication/log/actions.ts'
import { Log, type LogEntry, noTerm } from '../replication/log/log.ts'
import type { TableState } from '../replication/log/snapshot.ts'
import { Table } from '../replication/log/table.ts'
import { TableEntries } from '../replication/log/table-entries.ts'
import { type Steps, withRoots } from '../sliced-task.ts'
import { type Gap, GapDetector } from './gap-detector.ts'
import { DamagedError, type InvalidRecord, lastVersionIn, type RecordContent, readRecords } from './records.ts'

export interface DiskReadOptions {
  readonly reader: ValueReader
  /** The entries that 1.x wrote are final, as in a store without members. Otherwise only the marked ones are. */
  readonly isLogCommitted?: boolean | undefined
  /** Another table in memory. Identical entries are shared with it. */
  readonly shareWith?: ReadonlyMap<string, StoredEntry> | undefined
}

/** The contents of a directory, up to the first invalid record or gap in its logs. */
export interface DirectoryContents {
  readonly saved: Saved | undefined
  readonly invalid: (InvalidRecord & { readonly logNumber: number }) | undefined
  /** Precedes `invalid` if both are set. */
  readonly gap: Gap | undefined
  /** The first log that replaces final entries of earlier logs, which shows that the files have different histories. */
  readonly overridingLog: number | undefined
  readonly tableBytes: number
  readonly logBytes: number
}

/** The metadata of a directory that has no `meta` record. */
export const noMeta: ReplicaMeta = { currentTerm: noTerm, recovered: false }

/** How much of the end of the log stays unapplied, so that a follower that is slightly behind needs no snapshot. */
const KEPT_ENTRIES = 4096
const KEPT_BYTES = 4 * 1024 * 1024

/** The name of a table or a log, which ends in `.new` until the file is complete. Numbers start at 1. */
export const DATA_FILE = /^([1-9]\d*)\.(table|log)(\.new)?$/

/** Unlike `existsSync`, this throws if the disk cannot tell, so that an I/O error never looks like missing data. */
export function exists(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false }) !== undefined
}

/** The numbers of the files of this kind, in ascending order. */
export function fileNumbers(directory: string, kind: 'table' | 'log'): number[] {
  const names = exists(directory) ? readdirSync(directory) : []
  const found = names.map((name) => new RegExp(`^(\\d+)\\.${kind}$`).exec(name)?.[1])
  return found.flatMap((number) => (number === undefined ? [] : [Number(number)])).sort((a, b) => a - b)
}

/** The latest table and the logs that follow it. */
function currentFiles(directory: string): {
  readonly table: number | undefined
  readonly tablePath: string | undefined
  readonly logs: number[]
} {
  const table = fileNumbers(directory, 'table').at(-1)
  return {
    table,
    tablePath: table === undefined ? undefined : join(directory, `${table}.table`),
    logs: fileNumbers(directory, 'log').filter((number) => number >= (table ?? 0)),
  }
}

/** The names of the files that a restart would read. */
export function currentFileNames(directory: string): string[] {
  const { table, logs } = currentFiles(directory)
  return [...(table === undefined ? [] : [`${table}.table`]), ...logs.map((number) => `${number}.log`)]
}

/** Reads a directory without changing it. @throws DamagedError if its table is damaged */
export function* readDirectory(directory: string, options: DiskReadOptions): Steps<DirectoryContents> {
  const { table, tablePath, logs } = currentFiles(directory)
  const state = tablePath === undefined ? undefined : yield* readTable(tablePath, options)
  const tableBytes = tablePath === undefined ? 0 : statSync(tablePath).size

  const replay = new LogReplay(state, options)
  const gaps = new GapDetector(table)
  let invalid: DirectoryContents['invalid']
  let overridingLog: number | undefined
  let logBytes = 0
  for (const logNumber of logs) {
    const path = join(directory, `${logNumber}.log`)
    gaps.startLog(logNumber)
    replay.startLog()
    // A table's log may repeat entries, but has a `position` record before them.
    let mustContinue = replay.isLogCommitted
    const reading = readRecords(path, options.reader, (record, offset) => {
      const start = record.kind === 'entries' ? record.entries[0]?.version.sequence : undefined
      if (mustContinue && start !== undefined && start <= replay.lastIndex) overridingLog ??= logNumber
      mustContinue &&= record.kind === 'meta' && record.copy === undefined
      gaps.add(record, offset, replay.lastIndex)
      replay.add(record, offset)
    })
    const found = yield* withRoots([replay], reading)
    logBytes += found?.offset ?? statSync(path).size
    invalid = found && { ...found, logNumber }
    if (invalid !== undefined) break
  }

  return { saved: replay.finish(), invalid, gap: gaps.gap, overridingLog, tableBytes, logBytes }
}

/** The version of a directory's last entry, usually found at the end of its last log. Keeps no values in memory. */
export function* readLastVersion(directory: string, reader: ValueReader): Steps<Version | undefined> {
  const { tablePath, logs } = currentFiles(directory)
  const paths = logs.map((number) => join(directory, `${number}.log`))
  const lastPath = paths.at(-1)
  let last = lastPath === undefined ? undefined : lastVersionIn(lastPath, reader)
  if (last !== undefined) return last

  if (tablePath !== undefined) {
    const steps = readRecords(tablePath, reader, (record) => {
      if (record.kind === 'position') last = record.lastIncluded
    })
    // The position is the first record.
    for (const _ of steps) if (last !== undefined) break
  }

  const base = (last as Version | undefined)?.sequence ?? 0
  for (const path of paths) {
    const invalid = yield* readRecords(path, reader, (record) => {
      const version = record.kind === 'entries' ? record.entries.at(-1)?.version : undefined
      if (version !== undefined && version.sequence > base) last = version
    })
    if (invalid !== undefined) break
  }
  return last
}

function* readTable(path: string, { reader, shareWith }: DiskReadOptions): Steps<TableState> {
  const entries = new TableEntries()
  let lastIncluded: Version | undefined
  let end: Extract<RecordContent, { kind: 'end' }> | undefined
  let header: TableState['header']
  let count = 0

  const reading = readRecords(path, reader, (record) => {
    if (record.kind === 'position') lastIncluded = record.lastIncluded
    if (record.kind === 'end') end = record
    if (record.kind === 'header')
      header = { configuration: record.configuration, lastPersistent: record.lastPersistent }
    if (record.kind !== 'values') return

    count += record.values.length
    for (const value of record.values) {
      // In a table from 1.x, a merged value follows an empty one with the same key, and replaces it.
      entries.add(value.orIdentical(shareWith?.get(value.key)))
    }
  })

  const invalid = yield* withRoots([entries], reading)
  if (invalid !== undefined) throw new DamagedError(`${path} is damaged at byte ${invalid.offset}: ${invalid.reason}`)
  if (lastIncluded === undefined || end?.size !== count) throw new DamagedError(`${path} is incomplete`)
  return { lastIncluded, entries, vector: end.vector, sessions: end.sessions, header }
}

/**
 * Replays the records of logs on top of a table. A log can be as large as its table, so committed entries are applied
 * while they are read, and only the end of the log stays in memory.
 */
class LogReplay {
  /** See {@link DiskReadOptions.isLogCommitted}. It ends with the first record of a copy. */
  isLogCommitted: boolean
  readonly #table: Table
  readonly #unapplied = new Log()
  /** The current log continues a table that was never completed, and that the earlier files cannot stand in for. */
  #isOrphaned = false
  #hasTable: boolean
  #meta: ReplicaMeta | undefined
  /** The last commit mark. It can precede the entry that it names. */
  #commitMark: Version | undefined
  #commitIndex = 0

  constructor(state: TableState | undefined, { reader, isLogCommitted = false }: DiskReadOptions) {
    this.#table = Table.detached(reader, state)
    this.#unapplied.reset(this.#table.lastApplied)
    this.isLogCommitted = isLogCommitted
    this.#hasTable = state !== undefined
  }

  get lastIndex(): number {
    return this.#unapplied.last.sequence
  }

  startLog(): void {
    this.#isOrphaned = false
  }

  add(record: RecordContent, offset: number): void {
    if (record.kind === 'meta') {
      const { kind, ...meta } = record
      this.#meta = meta
      this.isLogCommitted &&= meta.copy === undefined
    } else if (record.kind === 'position') {
      const mark = record.lastIncluded
      this.#commitMark = mark
      // The indexes of another history may fit by chance.
      if (offset === 0)
        this.#isOrphaned = !mark.equals(this.#unapplied.at(mark.sequence)) && !this.#table.vector.covers(mark)
    } else if (record.kind === 'entries' && !this.#isOrphaned) this.#append(record.entries)

    this.#applyCommitted()
  }

  finish(): Saved | undefined {
    const state = this.#hasTable ? this.#table.state() : undefined
    const entries = this.#unapplied.after(this.#unapplied.base.sequence, Number.POSITIVE_INFINITY)
    if (this.#meta === undefined && state === undefined && entries.length === 0) return undefined
    const hasCommitted = !this.isLogCommitted && this.#commitIndex > this.#unapplied.base.sequence
    return { meta: this.#meta ?? noMeta, state, entries, ...(hasCommitted && { commitIndex: this.#commitIndex }) }
  }

  #append(all: readonly LogEntry[]): void {
    const log = this.#unapplied
    const entries = all.filter(({ version }) => version.sequence > log.base.sequence)
    const start = entries[0]?.version.sequence
    // Entries after a gap cannot be applied. `GapDetector` decides whether the gap is damage.
    if (start === undefined || start > log.last.sequence + 1) return

    if (start <= log.last.sequence) log.truncate(start - 1)
    for (const entry of entries) log.append(entry)
  }

  #applyCommitted(): void {
    const log = this.#unapplied
    const mark = this.#commitMark
    if (this.isLogCommitted) this.#commitIndex = log.last.sequence
    else if (mark?.equals(log.at(mark.sequence))) this.#commitIndex = Math.max(this.#commitIndex, mark.sequence)

    for (let index = log.base.sequence + 1; index <= this.#commitIndex; index++) {
      if (log.last.sequence - index < KEPT_ENTRIES && log.bytes <= KEPT_BYTES) return
      this.#table.apply(log.entry(index) as LogEntry)
      this.#hasTable = true
      log.trim(index, KEEP_NOTHING)
    }
  }
}

const KEEP_NOTHING = { entries: 0, bytes: 0 }
