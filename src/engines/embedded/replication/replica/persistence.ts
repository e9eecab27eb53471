import type { ReplicaAction, ReplicaMeta } from '../log/actions.ts'
import type { LogEntry } from '../log/log.ts'
import type { Snapshot } from '../log/snapshot.ts'

/** How a disk has stopped working: an operation has returned an error, or has not returned at all. */
export type DiskFault = 'failed' | 'stalled'

/**
 * Emits a replica's saves and tracks how much is on disk. Without a disk, everything is treated as saved immediately.
 */
export class Persistence {
  /** The highest log index that is on disk, or in memory if there is no disk. */
  savedIndex = 0
  /**
   * A fault lasts until the disk has caught up again. Meanwhile, the replica still has its data, follows the log
   * and serves other nodes, but it does not vote or count as a copy, and no save is confirmed.
   */
  disk: 'working' | 'unused' | DiskFault = 'working'
  /** Nothing may be written: see {@link stop}. */
  isStopped = false
  readonly #durable: boolean
  readonly #meta: () => ReplicaMeta
  readonly #emit: (action: ReplicaAction) => void
  readonly #saving: { readonly id: number; index: number }[] = []
  readonly #callbacks: { readonly id: number; readonly run: () => void }[] = []
  #lastId = 0
  /** The highest log index that has been handed to the disk. */
  #emittedIndex = 0
  /** The ID of the save that ends a fault. Undefined until that save starts. */
  #rewriteId: number | undefined

  constructor(durable: boolean, meta: () => ReplicaMeta, emit: (action: ReplicaAction) => void) {
    this.#durable = durable
    this.#meta = meta
    this.#emit = emit
  }

  get isWorking(): boolean {
    return this.disk === 'working'
  }

  /** The log up to this index was read from the disk. */
  restored(index: number): void {
    this.savedIndex = index
    this.#emittedIndex = index
  }

  /** Records that this save and all earlier saves are on disk. Returns whether `savedIndex` advanced. */
  saved(id: number): boolean {
    if (this.#rewriteId !== undefined && id >= this.#rewriteId) {
      this.#rewriteId = undefined
      this.disk = 'working'
    }

    let index = 0
    while ((this.#saving[0]?.id ?? Number.POSITIVE_INFINITY) <= id) {
      index = (this.#saving.shift() as { index: number }).index
    }

    if (index <= this.savedIndex) return false
    this.savedIndex = index
    return true
  }

  /** Runs the {@link saveMeta} callbacks of all saves up to `id`. */
  runAfter(id: number): void {
    while ((this.#callbacks[0]?.id ?? Number.POSITIVE_INFINITY) <= id) this.#callbacks.shift()?.run()
  }

  /** Leaves the files as they are, and continues in memory. The disk is `unused` until {@link start} has caught it up. */
  stop(): void {
    if (!this.#durable) return
    this.#dropSaves('unused')
    this.isStopped = true
  }

  /** Ends a {@link stop}. Follow it with {@link renew} or {@link resume}. */
  start(): void {
    this.isStopped = false
  }

  /** Ends a {@link stop} for files that have just been read, and so need no catching up. */
  continue(): void {
    this.isStopped = false
    this.disk = 'working'
  }

  fail(fault: DiskFault): void {
    if (!this.isStopped) this.#dropSaves(fault)
  }

  #dropSaves(disk: 'unused' | DiskFault): void {
    this.disk = disk
    this.#rewriteId = undefined
    this.#saving.length = 0
    this.#callbacks.length = 0
  }

  /**
   * Saves the new log entries. Returns true if `savedIndex` advanced immediately because there is no disk.
   *
   * @param commits whether this node is a quorum by itself
   */
  saveLog(last: number, after: (index: number) => readonly LogEntry[], commits = false): boolean {
    if (!this.#durable) {
      if (this.savedIndex === last) return false
      this.restored(last)
      return true
    }
    if (!this.#canSave || this.#emittedIndex === last) return false
    this.#save(undefined, undefined, after(this.#emittedIndex), last, commits)
    return false
  }

  /** Saves the current metadata, and then runs `then`. */
  saveMeta(then: () => void): void {
    if (!this.#durable) return then()
    if (!this.isWorking) return
    const id = this.#save(this.#meta(), undefined, [], this.#emittedIndex)
    this.#callbacks.push({ id, run: then })
  }

  /** Saves the table after a snapshot has replaced it. `entries` are the log entries that follow the snapshot. */
  replaced(takeSnapshot: () => Snapshot, entries: readonly LogEntry[], last: number): void {
    for (const save of this.#saving) save.index = 0
    this.savedIndex = 0
    if (!this.#durable) this.restored(last)
    else if (this.#canSave) this.#save(this.#meta(), takeSnapshot(), entries, last)
    else this.#emittedIndex = last
  }

  /** Rewrites the full state, so that no older file is needed. Clears a disk failure once the save completes. */
  renew(takeSnapshot: () => Snapshot, entries: readonly LogEntry[], last: number): void {
    if (this.isStopped) return
    if (!this.isWorking) this.#rewriteId = this.#lastId + 1
    this.replaced(takeSnapshot, entries, last)
  }

  /** Like {@link renew}, but keeps the files. `entries` are all log entries after `savedIndex`. */
  resume(entries: readonly LogEntry[], last: number): void {
    if (!this.isStopped) this.#rewriteId = this.#save(this.#meta(), undefined, entries, last)
  }

  /** The log was truncated after this index. */
  truncated(index: number): void {
    this.savedIndex = Math.min(this.savedIndex, index)
    this.#emittedIndex = Math.min(this.#emittedIndex, index)
    for (const save of this.#saving) save.index = Math.min(save.index, index)
  }

  get #canSave(): boolean {
    return this.isWorking || this.#rewriteId !== undefined
  }

  #save(
    meta: ReplicaMeta | undefined,
    state: Snapshot | undefined,
    entries: readonly LogEntry[],
    index: number,
    commits = false,
  ): number {
    const id = ++this.#lastId
    this.#emit({ kind: 'save', id, meta, state, entries, ...(commits && { commits }) })
    this.#saving.push({ id, index })
    this.#emittedIndex = index
    return id
  }
}
