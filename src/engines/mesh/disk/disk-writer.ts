import type { Clock, Timer } from '../../../base/clock.ts'
import { StoreError } from '../../../store/engine/store-error.ts'
import type { Version } from '../../../store/engine/version.ts'
import type { Directories, OpenDirectory } from './directories.ts'
import type { Disk, Save } from './disk.ts'

/** Minimum delay before retrying after a failed write. */
const MIN_RETRY_DELAY_MS = 5000
/**
 * An attempt that fails late has put load on the disk, so the next delay is this multiple of the attempt's duration.
 */
const RETRY_BACKOFF_FACTOR = 10

/** Receives the results of a {@link DiskWriter}. */
export interface DiskObserver {
  /** Returns the full state that a new log starts from. */
  checkpoint(): Parameters<Disk['compact']>[0]
  /** Returns the version of the last applied entry. */
  lastApplied(): Version
  /** Called when this save and all earlier saves are on disk. */
  saved(id: number): void
  /** Nothing is written until {@link DiskObserver.retry} is called. */
  failed(cause: unknown): void
  /** Called when it is time to retry by saving the full state. */
  retry(): void
}

/**
 * Writes saves in order. Saves that arrive during a write are batched into the next write (group commit).
 *
 * Another process may take over the directory while this process is suspended, so a save is acknowledged only if the
 * lock is still held afterward. If the lock is lost, this process moves to another directory. A member cannot move,
 * because the other process now has its voting state.
 */
export class DiskWriter {
  readonly #directories: Directories
  #opened: Pick<OpenDirectory, 'lock' | 'disk'>
  #isLost = false
  readonly #clock: Clock
  readonly #observer: DiskObserver
  #saves: (Save & { readonly id: number })[] = []
  #writing: Promise<void> | undefined
  #failed = false
  #closing = false
  /** When the last retry after a failure started. */
  #retriedAt: number | undefined
  #retry: Timer | undefined

  constructor(
    directories: Directories,
    { lock, disk }: Pick<OpenDirectory, 'lock' | 'disk'>,
    clock: Clock,
    observer: DiskObserver,
  ) {
    this.#directories = directories
    // Keeping the caller's object would keep the table that was read, even after a snapshot has replaced it.
    this.#opened = { lock, disk }
    this.#clock = clock
    this.#observer = observer
  }

  add(save: Save & { readonly id: number }): void {
    if (this.#failed) save.state?.close()
    else this.#saves.push(save)
  }

  /** Starts writing the queued saves. */
  start(): void {
    if (this.#saves.length > 0) this.#writing ??= this.#write()
  }

  /** The directory that this process uses. */
  get directory(): string {
    return this.#opened.lock.directory
  }

  /** Marks the directory as about to be freed. */
  announceClose(): void {
    this.#opened.lock.setBusy(true)
  }

  /** Resolves once pending saves have been written or have failed, and the directory is unlocked. */
  async close(): Promise<void> {
    this.#closing = true
    this.announceClose()
    this.#retry?.cancel()

    // A finishing write can start another.
    while (this.#writing !== undefined) await this.#writing
    const { disk, lock } = this.#opened
    try {
      await disk.close()
    } finally {
      lock.release()
    }
  }

  async #write(): Promise<void> {
    let saves = this.#saves
    try {
      while (this.#saves.length > 0) {
        saves = this.#saves
        this.#saves = []
        const { disk, lock } = this.#opened
        await disk.write(saves, this.#observer.lastApplied())
        if (!(await lock.isHeld())) this.#lost()
        this.#retriedAt = undefined
        this.#observer.saved((saves.at(-1) as (typeof saves)[number]).id)

        if (disk.needsCompaction && this.#saves.length === 0 && !this.#closing) {
          await disk.compact(this.#observer.checkpoint(), (error) => {
            if (error !== undefined) this.#fail(error)
          })
        }
      }
    } catch (error) {
      for (const { state } of saves) state?.close()
      this.#fail(error)
    } finally {
      this.#writing = undefined
      if (!this.#failed) this.start()
    }
  }

  #lost(): never {
    this.#isLost = true
    const why = 'another process has taken over the directory while this one was suspended'
    throw new StoreError('ERR_STORE_LOCKED', this.#directories.canChange ? why : `${why}: restart this process`)
  }

  #fail(cause: unknown): void {
    if (this.#failed) return
    this.#failed = true
    for (const { state } of this.#saves) state?.close()
    this.#saves = []
    this.#observer.failed(cause)
    if (this.#closing || (this.#isLost && !this.#directories.canChange)) return

    const now = this.#clock.now()
    const delay = this.#isLost
      ? 0
      : Math.max(MIN_RETRY_DELAY_MS, RETRY_BACKOFF_FACTOR * (now - (this.#retriedAt ?? now)))
    this.#retry = this.#clock.after(delay, () => this.#tryAgain())
  }

  #tryAgain(): void {
    this.#failed = false
    this.#retriedAt = this.#clock.now()

    try {
      if (this.#isLost) {
        const { disk, lock } = this.#opened
        this.#opened = this.#directories.openEmpty()
        this.#isLost = false
        disk.close().catch(() => {})
        lock.release()
      }
    } catch (error) {
      return this.#fail(error)
    }

    this.#observer.retry()
  }
}
