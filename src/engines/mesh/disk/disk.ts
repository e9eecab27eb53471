import { mkdirSync, readdirSync, rmSync } from 'node:fs'
import { type FileHandle, open, rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { Version } from '../../../store/engine/version.ts'
import type { ReplicaMeta } from '../replication/actions.ts'
import { type LogEntry, sizeOf } from '../replication/log.ts'
import type { Snapshot } from '../replication/snapshot.ts'
import type { Steps } from '../sliced-task.ts'
import { withMergeOrigins, withOrigin } from './disk-origins.ts'
import { type DiskReadOptions, fileNumbers, readDirectory } from './disk-reader.ts'
import { discardFiles, type Repaired, repairLog } from './disk-repair.ts'
import { DamagedError, frameRecord, type RecordContent } from './records.ts'

/** The data of one `save` action. */
export interface Save {
  readonly meta: ReplicaMeta | undefined
  readonly state: Snapshot | undefined
  readonly entries: readonly LogEntry[]
}

const MAX_RECORD_VALUES = 2048
const TARGET_RECORD_BYTES = 4 * 1024 * 1024
/** The log is compacted once it exceeds both this size and the size of the table. */
const COMPACTION_THRESHOLD_BYTES = 64 * 1024 * 1024
/** Bytes of log between two commit marks. */
const COMMIT_MARK_INTERVAL_BYTES = 1024 * 1024

/**
 * A store's files: a snapshot of the table as of some log entry, and the log of later entries. Both consist of {@link
 * frameRecord | records}.
 *
 * Files are numbered. `5.table` is written under a temporary name and renamed once complete. `5.log` is opened when
 * that snapshot begins. The current state is therefore the highest-numbered table plus every log with the same or a
 * higher number, replayed in order. Older files are deleted when the table is complete. A crash can truncate a log's
 * last record, but that record was never acknowledged.
 *
 * A `position` record in a log is a commit mark: the entries up to that version will never be replaced, so a member can
 * apply them while it reads the log. Versions up to 0.3.0 ignore these records.
 *
 * A table's log also has a commit mark for that table, so that a missing table is noticed even if no entry follows it.
 * A snapshot that replaces the data writes the mark twice: at the very start of its log, and once the table is complete.
 * `GapDetector` tells an interrupted snapshot from a lost table by the second one.
 */
export class Disk {
  readonly #directory: string
  readonly #sync: boolean
  /** The highest file number in use. */
  #number: number
  #log: FileHandle | undefined
  #logBytes = 0
  /** Bytes in the logs that earlier runs have written since the table. */
  #inheritedLogBytes = 0
  #bytesSinceCommitMark = 0
  /** The last write to the log failed, so the log may end with a partial record. */
  #isTorn = false
  #tableBytes = 0
  /** The number of a table that is not complete yet. Nothing in the log that follows it was acknowledged. */
  #incomplete: number | undefined
  #compacting: Promise<void> | undefined

  private constructor(directory: string, sync: boolean, number: number) {
    this.#directory = directory
    this.#sync = sync
    this.#number = number
  }

  /** Opens and reads a directory, and repairs damaged files. `saved` is undefined if it has no usable data. */
  static *open(directory: string, sync: boolean, options: DiskReadOptions): Steps<Repaired & { readonly disk: Disk }> {
    mkdirSync(directory, { recursive: true })
    let highest = 0
    for (const name of readdirSync(directory)) {
      const number = /^(\d+)\.(table|log)(\.new)?$/.exec(name)
      if (number?.[3] !== undefined) rmSync(join(directory, name))
      if (number !== null) highest = Math.max(highest, Number(number[1]))
    }

    const disk = new Disk(directory, sync, highest)
    try {
      const contents = yield* readDirectory(directory, options)
      disk.#tableBytes = contents.tableBytes
      disk.#inheritedLogBytes = contents.logBytes
      return { disk, ...(yield* repairLog(directory, contents, sync)) }
    } catch (error) {
      if (!(error instanceof DamagedError)) throw error
      return { disk, ...discardFiles(directory, error) }
    }
  }

  /** Whether a directory has files of a store. */
  static hasData(directory: string): boolean {
    return fileNumbers(directory, 'log').length > 0 || fileNumbers(directory, 'table').length > 0
  }

  /** Skips a file number, because the previous lock holder may still create a file with it. */
  skipNumber(): void {
    this.#number++
  }

  /** The log has become so long that a new table should replace it. */
  get needsCompaction(): boolean {
    const logBytes = this.#inheritedLogBytes + this.#logBytes
    return this.#compacting === undefined && logBytes > Math.max(COMPACTION_THRESHOLD_BYTES, this.#tableBytes)
  }

  /**
   * Resolves when all saves are on disk. Calls must not overlap.
   *
   * @param committed the version of an entry that is known to be committed
   */
  async write(saves: readonly Save[], committed?: Version): Promise<void> {
    let records: Buffer[] = []
    for (const { meta, state, entries } of saves) {
      if (state !== undefined) {
        await this.#append(records)
        records = []
        await this.#compacting
        await this.#startLog()
        this.#incomplete = this.#number
        records.push(commitMark(state.lastIncluded))
      }

      if (meta !== undefined) records.push(frameRecord({ kind: 'meta', ...meta }))
      records.push(...entryRecords(entries))
      if (state === undefined) continue

      // Write these records before the table. Completing the table deletes the older logs, which hold the term and the
      // entries that this node has acknowledged.
      await this.#append(records)
      records = []
      await this.#writeTable(this.#number, state)
      this.#incomplete = undefined
      await this.#append([commitMark(state.lastIncluded)])
      await this.#deleteBefore(this.#number)
    }

    if (committed !== undefined && this.#bytesSinceCommitMark >= COMMIT_MARK_INTERVAL_BYTES) {
      records.push(commitMark(committed))
      this.#bytesSinceCommitMark = 0
    }
    await this.#append(records)
  }

  /**
   * Starts a new log, and writes a table in the background. Resolves when the new log can be written. `done` is called
   * when the table is complete, or with the error that prevented it.
   */
  async compact(
    checkpoint: { readonly meta: ReplicaMeta; readonly state: Snapshot; readonly entries: readonly LogEntry[] },
    done: (error?: unknown) => void,
  ): Promise<void> {
    const { meta, state, entries } = checkpoint
    try {
      await this.#startLog()
      await this.#append([
        frameRecord({ kind: 'meta', ...meta }),
        commitMark(state.lastIncluded),
        ...entryRecords(entries),
      ])
    } catch (error) {
      state.close()
      throw error
    }

    const number = this.#number
    this.#compacting = this.#writeTable(number, state)
      .then(() => this.#deleteBefore(number))
      .finally(() => {
        this.#compacting = undefined
      })

    this.#compacting.then(() => done(), done)
    this.#compacting.catch(() => {})
  }

  async close(): Promise<void> {
    await this.#compacting?.catch(() => {})
    await this.#log?.close()
    this.#log = undefined
  }

  async #append(records: readonly Buffer[]): Promise<void> {
    if (records.length === 0) return
    if (this.#log === undefined) await this.#startLog()
    const log = this.#log as FileHandle
    const bytes = Buffer.concat(records)
    this.#isTorn = true
    await writeAll(log, bytes)
    if (this.#sync) await log.datasync()
    this.#isTorn = false
    this.#logBytes += bytes.length
    this.#bytesSinceCommitMark += bytes.length
  }

  async #startLog(): Promise<void> {
    await this.#endLog()
    this.#number++
    this.#log = await open(this.#logPath, 'ax')
    this.#logBytes = 0
    if (this.#sync) await syncDirectory(this.#directory)
  }

  /** Closes the current log and removes any torn write, because only the last log may end with a partial record. */
  async #endLog(): Promise<void> {
    await this.#log?.close().catch(() => {})
    this.#log = undefined
    if (this.#incomplete !== undefined) await rm(this.#logPath, { force: true })
    else if (this.#isTorn) await truncateFile(this.#logPath, this.#logBytes)
    this.#incomplete = undefined
    this.#isTorn = false
  }

  get #logPath(): string {
    return join(this.#directory, `${this.#number}.log`)
  }

  async #writeTable(number: number, state: Snapshot): Promise<void> {
    const path = join(this.#directory, `${number}.table`)
    const file = await open(`${path}.new`, 'w')
    let written = 0
    try {
      const write = async (content: RecordContent): Promise<void> => {
        const bytes = frameRecord(content)
        written += bytes.length
        await writeAll(file, bytes)
      }
      const { lastIncluded, vector, sessions } = state
      await write({ kind: 'position', lastIncluded })

      let size = 0
      while (!state.done) {
        const values = state.next(MAX_RECORD_VALUES, TARGET_RECORD_BYTES).flatMap(withOrigin)
        size += values.length
        await write({ kind: 'values', values })
      }

      await write({ kind: 'end', size, vector, sessions })
      if (this.#sync) await file.datasync()
    } catch (error) {
      // Free the space, since the disk may be full.
      await rm(`${path}.new`, { force: true }).catch(() => {})
      throw error
    } finally {
      state.close()
      await file.close()
    }

    await rename(`${path}.new`, path)
    if (this.#sync) await syncDirectory(this.#directory)
    this.#tableBytes = written
    this.#inheritedLogBytes = 0
  }

  async #deleteBefore(number: number): Promise<void> {
    for (const name of readdirSync(this.#directory)) {
      const match = /^(\d+)\.(table|log)$/.exec(name)
      if (match !== null && Number(match[1]) < number) await rm(join(this.#directory, name), { force: true })
    }
  }
}

function commitMark(lastIncluded: Version): Buffer {
  return frameRecord({ kind: 'position', lastIncluded })
}

/** Splits entries into records that can each be read in one step, and stay far below the reader's size limit. */
function entryRecords(entries: readonly LogEntry[]): Buffer[] {
  const records: Buffer[] = []
  for (let start = 0, end = 0; start < entries.length; start = end) {
    for (let bytes = 0; end < entries.length && bytes < TARGET_RECORD_BYTES; end++)
      bytes += sizeOf(entries[end] as LogEntry)
    records.push(frameRecord({ kind: 'entries', entries: entries.slice(start, end).map(withMergeOrigins) }))
  }
  return records
}

async function writeAll(file: FileHandle, bytes: Buffer): Promise<void> {
  for (let at = 0; at < bytes.length; ) at += (await file.write(bytes, at)).bytesWritten
}

async function truncateFile(path: string, length: number): Promise<void> {
  const file = await open(path, 'r+')
  try {
    await file.truncate(length)
    await file.sync()
  } finally {
    await file.close()
  }
}

/** Makes new file names survive a crash. Windows cannot do this, and does not need it. */
async function syncDirectory(directory: string): Promise<void> {
  try {
    const handle = await open(directory, 'r')
    try {
      await handle.sync()
    } finally {
      await handle.close()
    }
  } catch (error) {
    if (process.platform !== 'win32') throw error
  }
}
