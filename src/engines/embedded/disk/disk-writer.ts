import { type Clock, every, type Timer } from '../../../base/clock.ts'
import { deferred } from '../../../base/wait.ts'
import { StoreError } from '../../../store/engine/store-error.ts'
import { storedSize } from '../replication/log/growth.ts'
import { isOpenTerm, type LogEntry } from '../replication/log/log.ts'
import type { Replica } from '../replication/raft/replica.ts'
import type { DiskFault } from '../replication/replica/persistence.ts'
import type { CopyDirectories, OpenDirectory } from './copy-directories.ts'
import type { DirectoryLock } from './directory-lock.ts'
import type { Save } from './disk.ts'
import { dataLimit, isTight, noSpaceError, planWrite, type Space, type Workload } from './disk-space.ts'
import { STALL_SECONDS } from './stall-detector.ts'

const TICK_MS = 1000
/** A batch that takes longer is slow. A write can wait for two batches, so timeouts start at 5 s per batch. */
export const SLOW_SECONDS = 4
/** Minimum delay before retrying after a failed write. */
const MIN_RETRY_DELAY_MS = 5000
/**
 * An attempt that fails late has put load on the disk, so the next delay is this multiple of the attempt's duration.
 */
const RETRY_BACKOFF_FACTOR = 10

const openWriters = new Set<DiskWriter>()

/** Receives the results of a {@link DiskWriter}. */
export interface DiskObserver {
  /** Called when this save and all earlier saves are on disk. */
  saved(id: number): void
  /** No pending save will be confirmed, and new ones are dropped until {@link DiskObserver.retry} is called. */
  failed(fault: DiskFault, cause: unknown): void
  /** Called once when the lock is gone, before anything is saved in another directory. */
  lockLost(): void
  /** Called when it is time to retry by saving the full state, or only the missing entries. */
  retry(isFull: boolean): void
  /** Called when {@link DiskWriter.space} is up to date. */
  measured(): void
  /** Called when another program has deleted or truncated a file. The writer then saves the full state. */
  lost(file: string): void
  /** Called while a batch takes so long that writes may time out, although the disk still works. */
  slow(): void
}

/**
 * Writes saves in order. Saves that arrive during a write are batched into the next write (group commit).
 *
 * When an operation fails or stalls, the writer drops all saves. It later asks for the full state, or for the missing
 * entries if only those fit. A stalled operation cannot be canceled, so the writer starts nothing else and keeps the
 * directory locked until it has returned. A write that finishes late therefore lands where it would have landed on time.
 * It is just never acknowledged.
 *
 * Another process may take over the directory while this process is suspended, so a save is acknowledged only if the
 * lock is still held afterward. If the lock is lost, this process moves to an empty directory, and becomes a new
 * copy there, because the other process now has its votes.
 */
export class DiskWriter {
  readonly #directories: Pick<CopyDirectories, 'openEmpty'>
  #opened: Pick<OpenDirectory, 'lock' | 'disk'>
  readonly #replica: Replica
  readonly #clock: Clock
  readonly #observer: DiskObserver
  readonly #timer: Timer
  #saves: (Save & { readonly id: number })[] = []
  /** The task that is using the disk. Only a compaction's table is written concurrently. */
  #task: Promise<void> | undefined
  /** When to retry after a fault. Undefined while saves are accepted. */
  #retryAt: number | undefined
  /** When the current retry started. */
  #retriedAt: number | undefined
  /** How long the current batch has taken. Undefined if there is none, or if it has a table, which can take any time. */
  #batchTicks: number | undefined
  #isMeasureDue = false
  /** The lock that another process has taken over, once that is known. */
  #lostLock: DirectoryLock | undefined
  /**
   * The highest capacity that was measured in each of the last two ticks. Another store's compaction takes space only
   * briefly, and must not lower the limit.
   */
  #capacityPeaks = { previous: 0, current: 0 }
  /** See {@link Workload.overhead}. */
  #overheadBytes = 0
  /** Ends the wait of {@link close}. Undefined until the writer closes. */
  #abandon: (() => void) | undefined

  constructor(
    directories: Pick<CopyDirectories, 'openEmpty'>,
    { lock, disk }: Pick<OpenDirectory, 'lock' | 'disk'>,
    replica: Replica,
    clock: Clock,
    observer: DiskObserver,
  ) {
    this.#directories = directories
    // Keeping the caller's object would keep the table that was read, even after a snapshot has replaced it.
    this.#opened = { lock, disk }
    this.#replica = replica
    this.#clock = clock
    this.#observer = observer
    this.#timer = every(TICK_MS, clock, () => this.#tick())
    openWriters.add(this)
  }

  add(save: Save & { readonly id: number }): void {
    if (this.#retryAt === undefined) this.#saves.push(save)
    else save.state?.close()
  }

  /** Starts writing the queued saves. */
  start(): void {
    if (this.#saves.length > 0) this.#task ??= this.#run(this.#write())
  }

  /** The directory that this process uses. */
  get directory(): string {
    return this.#opened.lock.directory
  }

  /** See `Disk.lostFile`. */
  get hasLostFile(): boolean {
    return this.#opened.disk.lostFile !== undefined
  }

  get space(): Space {
    const { freeBytes, usedBytes } = this.#opened.disk
    return { free: freeBytes, used: usedBytes, data: this.#replica.table.storedBytes }
  }

  /** Returns the {@link dataLimit}. Call it right after a measurement. */
  updateLimit(): number {
    const { space } = this
    const others = this.#neighbors.map((writer) => writer.space)
    const capacity = others.reduce((sum, { used }) => sum + used, space.free + space.used)
    const peaks = this.#capacityPeaks
    peaks.current = Math.max(peaks.current, capacity)
    const otherData = others.reduce((sum, { data }) => sum + data, 0)
    return dataLimit(space, Math.max(peaks.previous, peaks.current), otherData)
  }

  /** The writers of this process's other stores on the same volume. */
  get #neighbors(): DiskWriter[] {
    const { device } = this.#opened.disk
    return [...openWriters].filter((other) => other !== this && other.#opened.disk.device === device)
  }

  /**
   * Gives up the directory if another process has taken it over. A network file system can block, so it is asked only
   * if the lock may have expired.
   */
  checkLock(): void {
    const { disk, lock } = this.#opened
    if (lock === this.#lostLock || this.#abandon !== undefined || !(disk.isLocal || lock.isOverdue)) return
    try {
      if (!lock.isHeldSync()) throw this.#loseLock()
    } catch (error) {
      if (lock === this.#lostLock || this.#retryAt === undefined) this.#fail('failed', error)
    }
  }

  /**
   * Resolves once pending saves have been written or have failed, and the directory is unlocked. On a stalled disk, it
   * resolves without waiting for that.
   *
   * @returns whether everything was written
   */
  async close(): Promise<boolean> {
    openWriters.delete(this)
    const abandoned = deferred()
    this.#abandon = abandoned.resolve
    // Processes that start from now on wait for this directory.
    void this.#opened.lock.setBusy(true)
    await Promise.race([this.#release(), abandoned.promise])
    this.#timer.cancel()
    return this.#retryAt === undefined
  }

  async #release(): Promise<void> {
    // A finishing write can start another.
    while (this.#task !== undefined) await this.#task
    const hasData = !this.#replica.persistence.isStopped
    if (hasData) await this.#run(this.#checkFiles())
    if (hasData && this.hasLostFile) {
      this.#retryAt = undefined
      this.add({ id: 0, ...this.#replica.persistence.checkpoint() })
      await this.#run(this.#write())
    }
    const { disk, lock } = this.#opened
    await this.#markCommitted().catch(() => {})
    await disk.close()
    // Releasing the lock is synchronous, so this write first shows that the disk responds.
    await disk.stalls.watch(lock.setBusy(true))
    lock.release()
  }

  #tick(): void {
    // No operation can return while a fake clock jumps.
    if ((this.#clock.fake?.jumpLeftMs() ?? 0) >= TICK_MS) return
    if (this.#opened.disk.stalls.tick()) {
      const message = `the disk is stalled: an operation has been pending for more than ${STALL_SECONDS} s`
      this.#fail('stalled', Object.assign(new Error(message), { code: 'ETIMEDOUT' }))
      return this.#abandon?.()
    }
    if (this.#batchTicks !== undefined && ++this.#batchTicks > SLOW_SECONDS) this.#observer.slow()

    if (this.#abandon !== undefined) return
    // The files of a copy that has stopped saving must stay as they are.
    if (this.#replica.persistence.isStopped && this.#retryAt === undefined) return
    this.#isMeasureDue = true
    if (this.#capacityPeaks.current > 0 && !this.#neighbors.some((other) => other.#opened.disk.isCompacting)) {
      this.#capacityPeaks = { previous: this.#capacityPeaks.current, current: 0 }
    }
    this.#task ??= this.#run(this.#retryAt === undefined ? this.#write() : this.#recover())
  }

  async #run(task: Promise<unknown>): Promise<void> {
    try {
      await task
    } catch (error) {
      this.#fail('failed', error)
    }
    this.#task = undefined
    this.#batchTicks = undefined
    this.start()
  }

  /** Writes one batch. An empty batch only measures the free space, and compacts if that has shrunk. */
  async #write(): Promise<void> {
    const { disk } = this.#opened
    let load = this.#workload()
    if (!load.hasTable) this.#batchTicks = 0
    if (isTight(load) || load.hasTable || ((this.#isMeasureDue || disk.isMeasureDue) && !disk.isCompacting)) {
      if (this.#isMeasureDue && (await this.#checkFiles())) await this.#markCommitted()
      this.#isMeasureDue = false
      await disk.measure()
      if (this.#retryAt !== undefined) return
      this.#observer.measured()
      load = this.#workload()
      if (load.hasTable) this.#batchTicks = undefined
    }

    // Saves that precede a stop are still written, but the table may belong to another history by now.
    const plan = this.#replica.persistence.isStopped ? 'append' : planWrite(load)
    if (plan === 'refuse') throw noSpaceError(load)
    const compacts = plan === 'compact' && !disk.isCompacting && this.#abandon === undefined
    // The checkpoint is taken together with the batch, so it includes these saves and precedes all later ones.
    const saves = this.#saves.splice(0)
    const checkpoint = compacts || plan === 'rewrite' ? this.#replica.persistence.checkpoint() : undefined
    const id = saves.at(-1)?.id
    const tableWritten = (): void => {
      this.#overheadBytes = Math.max(0, disk.tableBytes - load.data)
    }

    try {
      // A new table or `copy` file would override the files of a process that has taken over.
      if (checkpoint !== undefined || load.hasTable || saves.some(({ meta }) => meta)) await this.#checkLock()
      else if (id === undefined) return
      await disk.write(checkpoint === undefined || compacts ? saves : [checkpoint], this.#replica.table.lastApplied)
      await this.#checkLock()
    } catch (error) {
      checkpoint?.state.close()
      throw error
    } finally {
      for (const { state } of saves) state?.close()
    }

    if (this.#retryAt !== undefined) return checkpoint?.state.close()
    this.#retriedAt = undefined
    if (id !== undefined) this.#observer.saved(id)
    if (plan === 'rewrite') tableWritten()
    else if (checkpoint !== undefined) {
      await disk.compact(checkpoint, (error) => (error === undefined ? tableWritten() : this.#fail('failed', error)))
    }
  }

  /** Returns whether the files still hold everything that was written to them. */
  async #checkFiles(): Promise<boolean> {
    const { disk } = this.#opened
    if (disk.lostFile !== undefined) return false
    await disk.checkFiles(() => this.#checkLock())
    if (disk.lostFile === undefined) return true

    this.#observer.lost(disk.lostFile)
    return false
  }

  /** Lets a copy that restarts without a quorum serve what it had applied. */
  async #markCommitted(): Promise<void> {
    if (this.#retryAt !== undefined || this.#replica.persistence.isStopped) return
    const { log, persistence, table } = this.#replica
    const version = log.at(Math.min(table.lastApplied.sequence, persistence.savedIndex))
    if (version?.sequence && !isOpenTerm(version)) await this.#opened.disk.markCommitted(version)
  }

  #workload(): Workload {
    const { log, quota, table } = this.#replica
    const { data, free, used } = this.space
    return {
      data,
      free,
      used,
      batch: this.#saves.reduce((sum, { entries }) => sum + totalSize(entries), 0),
      unapplied: log.bytesAfter(table.lastApplied.sequence),
      overhead: this.#overheadBytes,
      hasTable: this.#saves.some(({ state }) => state !== undefined),
      isLogLong: this.#opened.disk.isLogLong,
      hasLostFile: this.hasLostFile,
      isDispensable: quota.bytes >= data,
    }
  }

  async #checkLock(): Promise<void> {
    const { disk, lock } = this.#opened
    if (disk.isLocal ? lock.isHeldSync() : await disk.stalls.watch(lock.isHeld())) return
    throw this.#loseLock()
  }

  #loseLock(): StoreError {
    const { lock } = this.#opened
    if (lock !== this.#lostLock) {
      this.#lostLock = lock
      this.#observer.lockLost()
    }
    const why = 'another process has taken over the directory while this one was suspended, or has deleted its lock'
    return new StoreError('ERR_STORE_LOCKED', why)
  }

  #fail(fault: DiskFault, cause: unknown): void {
    this.#batchTicks = undefined
    const now = this.#clock.now()
    const backoffMs = Math.max(MIN_RETRY_DELAY_MS, RETRY_BACKOFF_FACTOR * (now - (this.#retriedAt ?? now)))
    this.#retryAt ??= fault === 'stalled' ? now : now + backoffMs
    for (const { state } of this.#saves.splice(0)) state?.close()
    this.#observer.failed(fault, cause)
  }

  /** Cleans up after a fault, and retries when that is due. */
  async #recover(): Promise<void> {
    const { disk, lock } = this.#opened
    if (lock === this.#lostLock || !(await disk.stalls.watch(lock.isHeld()))) {
      this.#loseLock()
      await disk.close()
      const { lock: newLock, disk: newDisk } = this.#directories.openEmpty()
      this.#opened = { lock: newLock, disk: newDisk }
      void newLock.setBusy(false)
      lock.release()
    } else {
      await disk.cleanUp()
      await this.#checkFiles()
      if (this.#clock.now() < (this.#retryAt as number)) return
      await disk.measure()
    }
    if (this.#abandon !== undefined) return

    const load = this.#workload()
    const isFull = disk !== this.#opened.disk || planWrite({ ...load, hasTable: true }) !== 'refuse'
    if (!isFull && this.#replica.persistence.backlogBytes >= load.free) throw noSpaceError(load)
    this.#retryAt = undefined
    this.#retriedAt = this.#clock.now()
    this.#observer.retry(isFull)
  }
}

function totalSize(entries: readonly LogEntry[]): number {
  return entries.reduce((sum, entry) => sum + storedSize(entry), 0)
}
