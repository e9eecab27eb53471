import { mkdirSync, readdirSync, rmSync, type StatsFs, statfsSync, statSync } from 'node:fs'
import { type FileHandle, open, readdir, rename, rm, stat, statfs } from 'node:fs/promises'
import { join } from 'node:path'
import type { Version } from '../../../store/engine/version.ts'
import type { ReplicaMeta } from '../replication/log/actions.ts'
import { type LogEntry, sizeOf } from '../replication/log/log.ts'
import type { Snapshot } from '../replication/log/snapshot.ts'
import type { Steps } from '../sliced-task.ts'
import { CopyFile } from './copy-file.ts'
import {
  currentFileNames,
  DATA_FILE,
  type DirectoryContents,
  type DiskReadOptions,
  fileNumbers,
  readDirectory,
} from './disk-reader.ts'
import { discardFiles, type Repaired, repairLog } from './disk-repair.ts'
import { CAN_WRITE_THROUGH, createLog, ignoring, syncDirectory, truncateFile, writeAll } from './durable-files.ts'
import { DamagedError, frameRecord, type RecordContent } from './records.ts'
import { StallDetector } from './stall-detector.ts'

/** The data of one `save` action. */
export interface Save {
  readonly meta: ReplicaMeta | undefined
  readonly state: Snapshot | undefined
  readonly entries: readonly LogEntry[]
  readonly commits?: boolean
}

const MAX_RECORD_VALUES = 2048
const TARGET_RECORD_BYTES = 4 * 1024 * 1024
/** The log is compacted once it exceeds both this size and the size of the table. */
const COMPACTION_THRESHOLD_BYTES = 64 * 1024 * 1024
/** Bytes of log between two commit marks. */
const COMMIT_MARK_INTERVAL_BYTES = 1024 * 1024
/** Free space that is not counted, because files take whole blocks. */
const SLACK_BYTES = 16 * 1024
/** Linux's `statfs` types for ext4, XFS, Btrfs, OverlayFS and tmpfs. */
const LOCAL_FILE_SYSTEMS = new Set([0xef53, 0x58465342, 0x9123683e, 0x794c7630, 0x01021994])

/** Housekeeping can wait while the process is out of file descriptors, because the open log still works. */
const ignoreDescriptorLimit = ignoring('EMFILE', 'ENFILE')

/**
 * A store's files: a snapshot of the table as of some log entry, and the log of later entries. Both consist of {@link
 * frameRecord | records}.
 *
 * Files are numbered. `5.table` is written under a temporary name and renamed once complete. `5.log` is opened when
 * that snapshot begins. The current state is therefore the highest-numbered table plus every log with the same or a
 * higher number, replayed in order. Older files are deleted once the table is flushed, even without `sync`. A crash
 * can truncate a log's last record, but that record was never acknowledged.
 *
 * A `position` record in a log is a commit mark: the entries up to that version will never be replaced, so a member can
 * apply them while it reads the log.
 *
 * A table's log also has a commit mark for that table, so that a missing table is noticed even if no entry follows it.
 * A snapshot that replaces the data writes the mark twice: at the very start of its log, and once the table is complete.
 * `GapDetector` tells an interrupted snapshot from a lost table by the second one.
 */
export class Disk {
  /** Watches every asynchronous operation. */
  readonly stalls = new StallDetector()
  readonly copy: CopyFile
  /** Identifies the volume. */
  readonly device: number
  /** The kernel has an open file's attributes in memory, so `fstat` returns at once even if the disk is stalled. */
  isLocal = false
  /** A file that another program has deleted or truncated. The directory lacks data until a new table is written. */
  lostFile: string | undefined
  readonly #directory: string
  readonly #sync: boolean
  /** Every write to a log flushes it. */
  readonly #writesThrough: boolean
  /** The highest file number in use. */
  #number: number
  /** The names of the table and the logs that hold the data. */
  #files = new Set<string>()
  #log: FileHandle | undefined
  #logBytes = 0
  /** Bytes in the earlier logs that follow the table. */
  #inheritedLogBytes = 0
  /** Bytes in files that a table has replaced since the last measurement, and that are not deleted yet. */
  #replacedBytes = 0
  #bytesSinceCommitMark = 0
  #marked: Version | undefined
  /** The last write to the log failed, so the log may end with a partial record. */
  #isTorn = false
  #tableBytes = 0
  /** The current log, or the table that it continues, is not complete yet. Nothing in that log was acknowledged. */
  #isIncomplete = false
  /** A crash or an error may have left files that a table has replaced. */
  #hasLeftovers = true
  /** Never rejects. */
  #compacting: Promise<void> | undefined
  /** The free and used bytes at the last measurement. */
  #measured = { free: Number.POSITIVE_INFINITY, used: 0 }

  private constructor(directory: string, sync: boolean, number: number) {
    this.device = statSync(directory).dev
    this.copy = new CopyFile(directory)
    this.#directory = directory
    this.#sync = sync
    this.#writesThrough = sync && CAN_WRITE_THROUGH
    this.#number = number
  }

  /**
   * Opens and reads a directory, and repairs damaged files. `saved` is undefined if it has no usable data.
   *
   * @param known the directory's contents, if they have been read since it was locked
   */
  static *open(
    directory: string,
    sync: boolean,
    options: DiskReadOptions,
    known?: DirectoryContents,
  ): Steps<Repaired & { readonly disk: Disk }> {
    mkdirSync(directory, { recursive: true })
    let highest = 0
    for (const name of readdirSync(directory)) {
      const number = DATA_FILE.exec(name)
      if (number?.[3] !== undefined) rmSync(join(directory, name))
      if (number !== null) highest = Math.max(highest, Number(number[1]))
    }

    const disk = new Disk(directory, sync, highest)
    try {
      const contents = known ?? (yield* readDirectory(directory, options))
      disk.#tableBytes = contents.tableBytes
      disk.#inheritedLogBytes = contents.logBytes
      disk.#measureSync()
      const repaired = yield* repairLog(directory, contents, sync)
      disk.#files = new Set(currentFileNames(directory))
      return { disk, ...repaired }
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
  get isLogLong(): boolean {
    return this.#inheritedLogBytes + this.#logBytes > Math.max(COMPACTION_THRESHOLD_BYTES, this.#tableBytes)
  }

  /** A table is being written. */
  get isCompacting(): boolean {
    return this.#compacting !== undefined || this.#isIncomplete
  }

  get tableBytes(): number {
    return this.#tableBytes
  }

  /** The size of the table and its logs. A table that is still being written counts as free space. */
  get usedBytes(): number {
    return this.#tableBytes + this.#inheritedLogBytes + this.#logBytes
  }

  /** The volume's free space, assuming that only this store has written since the last measurement. */
  get freeBytes(): number {
    return Math.max(0, this.#measured.free + this.#measured.used - this.usedBytes - this.#replacedBytes)
  }

  /** Whether this store has written so much that others on the volume may have used up the rest. */
  get isMeasureDue(): boolean {
    return Math.abs(this.usedBytes - this.#measured.used) > this.#measured.free / 32
  }

  /** Waits for a running compaction, and then measures the free space. */
  async measure(): Promise<void> {
    await this.#compacting
    if (this.#hasLeftovers) await this.#deleteReplaced().catch(ignoreDescriptorLimit)
    this.#setFree(await this.stalls.watch(statfs(this.#directory)).catch(() => undefined))
  }

  #measureSync(): void {
    try {
      this.#setFree(statfsSync(this.#directory))
    } catch {
      this.#setFree(undefined)
    }
  }

  /** A file system that does not report its size has no limit. */
  #setFree(stats: StatsFs | undefined): void {
    const free = stats?.blocks ? stats.bavail * stats.bsize - SLACK_BYTES : Number.POSITIVE_INFINITY
    this.#measured = { free, used: this.usedBytes }
    this.#replacedBytes = 0
    this.isLocal = LOCAL_FILE_SYSTEMS.has(stats?.type ?? 0)
  }

  /** Looks for a {@link lostFile}. Log cleanup jobs match `*.log`, and writing to a deleted file raises no error. */
  async checkFiles(checkLock: () => Promise<void>): Promise<void> {
    await this.#compacting
    const names = await this.stalls.watch(readdir(this.#directory)).catch(ignoreDescriptorLimit)
    if (names === undefined) return
    // A process that has taken over has copied the data to its own table. The next write notices the lost lock.
    if (names.some((name) => name.endsWith('.table') && Number.parseInt(name, 10) > this.#number)) return
    if (this.copy.isOutdated(names)) {
      await checkLock()
      await this.stalls.watch(this.copy.rewrite()).catch(ignoreDescriptorLimit)
    }
    this.lostFile ??= [...this.#files].find((name) => !names.includes(name))
    if (this.lostFile !== undefined || this.#log === undefined) return

    const { size } = await this.stalls.watch(stat(this.#logPath))
    if (size < this.#logBytes) this.lostFile = this.#logName
  }

  /** Removes what a failed write has left behind. The next write starts a new log. */
  async cleanUp(): Promise<void> {
    await this.#compacting
    await this.#endLog()
  }

  /**
   * Resolves when all saves are on disk. Calls must not overlap.
   *
   * @param committed the version of an entry that is known to be committed
   */
  async write(saves: readonly Save[], committed?: Version): Promise<void> {
    let records: Buffer[] = []
    let lastMeta: ReplicaMeta | undefined
    for (const { commits, meta, state, entries } of saves) {
      lastMeta = meta ?? lastMeta
      if (meta !== undefined) await this.stalls.watch(this.copy.beforeSave(meta, this.#log === undefined && this.#sync))
      if (state !== undefined) {
        await this.#append(records)
        records = []
        await this.#compacting
        await this.#startLog()
        this.#isIncomplete = true
        records.push(commitMark(state.lastIncluded))
      }

      if (meta !== undefined) records.push(frameRecord({ kind: 'meta', ...meta }))
      // A log that resumes after a fault may repeat entries. The mark tells the reader that they override nothing.
      const resumes = this.#log === undefined && this.usedBytes > 0 && meta !== undefined && entries.length > 0
      if (resumes && committed !== undefined) records.push(commitMark(committed))
      records.push(...entryRecords(entries))
      // Without the mark, a restart could not tell these entries from ones that a leader may replace.
      if (commits && entries.length > 0) records.push(commitMark((entries.at(-1) as LogEntry).version))
      if (state === undefined) continue

      // Write these records before the table. Completing the table deletes the older logs, which hold the term and the
      // entries that this node has acknowledged.
      await this.#append(records, true)
      records = []
      await this.#writeTable(state)
      await this.#append([commitMark(state.lastIncluded)])
      await this.#deleteReplaced()
    }

    // An heir must keep the marks of the log that it saves with its metadata. A mark before any entry would look like a gap.
    const mayInherit = lastMeta !== undefined && saves.some(({ entries }) => entries.length > 0)
    if (committed?.sequence && (mayInherit || this.#bytesSinceCommitMark >= COMMIT_MARK_INTERVAL_BYTES)) {
      records.push(commitMark(committed))
      this.#bytesSinceCommitMark = 0
    }
    await this.#append(records)
    this.#marked =
      saves.findLast(({ commits, entries }) => commits && entries.length > 0)?.entries.at(-1)?.version ?? this.#marked
    if (lastMeta !== undefined) await this.stalls.watch(this.copy.afterSave(lastMeta))
  }

  /** Records that the log is committed up to an entry that it has, unless that is recorded already. */
  async markCommitted(version: Version): Promise<void> {
    if (this.#log === undefined || version.equals(this.#marked)) return
    await this.#append([commitMark(version)])
    this.#marked = version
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
      await this.stalls.watch(this.copy.beforeSave(meta, false))
      await this.#startLog()
      const head = [frameRecord({ kind: 'meta', ...meta }), commitMark(state.lastIncluded)]
      await this.#append([...head, ...entryRecords(entries)], true)
    } catch (error) {
      state.close()
      throw error
    }

    this.#compacting = this.#writeTable(state)
      .then(() => this.#deleteReplaced())
      .then(() => done(), done)
      .finally(() => {
        this.#compacting = undefined
      })
  }

  /** Never rejects. */
  async close(): Promise<void> {
    await this.#compacting
    await this.#closeLog()
  }

  async #append(records: readonly Buffer[], flushes = this.#sync): Promise<void> {
    if (records.length === 0) return
    if (this.#log === undefined) await this.#startLog()
    const bytes = records.length === 1 ? (records[0] as Buffer) : Buffer.concat(records)
    this.#isTorn = true
    await this.#writeInSteps(this.#log as FileHandle, bytes, flushes)
    this.#isTorn = false
    this.#logBytes += bytes.length
    this.#bytesSinceCommitMark += bytes.length
  }

  #writeInSteps(file: FileHandle, bytes: Buffer, flushes: boolean): Promise<void> {
    const { stalls } = this
    const step = bytes.length > stalls.stepBytes ? bytes.subarray(0, stalls.stepBytes) : bytes
    const needsSync = flushes && !(this.#writesThrough && file === this.#log)
    const written = stalls.watch(writeAll(file, step, needsSync), flushes ? step.length : 0)
    return step === bytes ? written : written.then(() => this.#writeInSteps(file, bytes.subarray(step.length), flushes))
  }

  async #startLog(): Promise<void> {
    await this.#endLog()
    this.#number++
    this.#log = await this.stalls.watch(createLog(this.#logPath, this.#writesThrough))
    this.#files.add(this.#logName)
    this.#isIncomplete = true
    if (this.#sync) await this.stalls.watch(syncDirectory(this.#directory))
    this.#isIncomplete = false
  }

  /** Closes the current log and removes any torn write, because only the last log may end with a partial record. */
  async #endLog(): Promise<void> {
    await this.#closeLog()
    if (this.#isIncomplete) {
      this.#files.delete(this.#logName)
      await this.stalls.watch(rm(this.#logPath, { force: true }))
    } else {
      if (this.#isTorn) await this.stalls.watch(truncateFile(this.#logPath, this.#logBytes)).catch(ignoring('ENOENT'))
      this.#inheritedLogBytes += this.#logBytes
    }
    this.#logBytes = 0
    this.#isIncomplete = false
    this.#isTorn = false
  }

  async #closeLog(): Promise<void> {
    if (this.#log !== undefined) await this.stalls.watch(this.#log.close()).catch(() => {})
    this.#log = undefined
  }

  get #logName(): string {
    return `${this.#number}.log`
  }

  get #logPath(): string {
    return join(this.#directory, this.#logName)
  }

  /** Writes the table that the current log continues. */
  async #writeTable(state: Snapshot): Promise<void> {
    const { stalls } = this
    const path = join(this.#directory, `${this.#number}.table`)
    try {
      const file = await stalls.watch(open(`${path}.new`, 'w'))
      const written = await this.#writeValues(file, state).finally(() => stalls.watch(file.close()))
      await stalls.watch(rename(`${path}.new`, path))
      this.#replacedBytes += this.#tableBytes + this.#inheritedLogBytes
      this.#tableBytes = written
    } catch (error) {
      // Free the space, since the disk may be full.
      await stalls.watch(rm(`${path}.new`, { force: true })).catch(() => {})
      throw error
    } finally {
      state.close()
    }

    // A restart now reads this table, so its log must stay, whatever fails next.
    this.#isIncomplete = false
    this.#files = new Set([`${this.#number}.table`, this.#logName])
    this.lostFile = undefined
    this.#hasLeftovers = true
    this.#inheritedLogBytes = 0
    await stalls.watch(syncDirectory(this.#directory))
  }

  /** Returns the size of the file. */
  async #writeValues(file: FileHandle, state: Snapshot): Promise<number> {
    let [written, flushed] = [0, 0]
    const write = (content: RecordContent): Promise<void> => {
      const bytes = frameRecord(content)
      written += bytes.length
      if (content.kind === 'end' || written - flushed >= this.stalls.stepBytes) flushed = written
      return this.#writeInSteps(file, bytes, flushed === written)
    }
    const { header, lastIncluded, vector, sessions } = state
    await write({ kind: 'position', lastIncluded })

    let size = 0
    while (!state.done) {
      const values = state.next(MAX_RECORD_VALUES, TARGET_RECORD_BYTES)
      size += values.length
      await write({ kind: 'values', values })
    }

    if (header !== undefined) await write({ kind: 'header', ...header })
    await write({ kind: 'end', size, vector, sessions })
    return written
  }

  /** Deletes the files that precede the latest table. */
  async #deleteReplaced(): Promise<void> {
    const names = await this.stalls.watch(readdir(this.#directory))
    const numberOf = (name: string): number => Number(DATA_FILE.exec(name)?.[1])
    const latest = Math.max(...names.filter((name) => /^\d+\.table$/.test(name)).map(numberOf))
    const replaced = names.filter((name) => numberOf(name) < latest)
    // The process that wrote the table may have died before it flushed the table's name.
    if (replaced.length > 0) await this.stalls.watch(syncDirectory(this.#directory))
    for (const name of replaced) await this.stalls.watch(rm(join(this.#directory, name), { force: true }))
    this.#hasLeftovers = false
    this.#replacedBytes = 0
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
    records.push(frameRecord({ kind: 'entries', entries: entries.slice(start, end) }))
  }
  return records
}
