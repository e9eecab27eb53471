import type { ReplicaAction, ReplicaMeta, ReplicaOptions } from '../log/actions.ts'
import type { Log, LogEntry } from '../log/log.ts'
import type { Snapshot } from '../log/snapshot.ts'
import type { Table } from '../log/table.ts'

/** The parts of a replica that are saved. */
interface SavedReplica {
  readonly options: Pick<ReplicaOptions, 'durable'>
  readonly log: Log
  readonly table: Table
  emit(action: ReplicaAction): void
}

type SaveAction = Extract<ReplicaAction, { kind: 'save' }>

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
  readonly #replica: SavedReplica
  readonly #durable: boolean
  readonly #meta: () => ReplicaMeta
  readonly #saving: { readonly id: number; index: number }[] = []
  readonly #callbacks: { readonly id: number; readonly run: () => void }[] = []
  #lastId = 0
  /** The highest log index that has been handed to the disk. */
  #emittedIndex = 0
  /** The ID of the save that ends a fault. Undefined until that save starts. */
  #rewriteId: number | undefined

  constructor(replica: SavedReplica, meta: () => ReplicaMeta) {
    this.#replica = replica
    this.#durable = replica.options.durable
    this.#meta = meta
  }

  get isWorking(): boolean {
    return this.disk === 'working'
  }

  /** The whole log was read from the disk. */
  restored(): void {
    this.savedIndex = this.#replica.log.last.sequence
    this.#emittedIndex = this.savedIndex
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
  saveLog(commits = false): boolean {
    const { log } = this.#replica
    if (!this.#durable) {
      if (this.savedIndex === log.last.sequence) return false
      this.restored()
      return true
    }
    if (this.#canSave && this.#emittedIndex !== log.last.sequence) {
      this.#save({
        meta: undefined,
        state: undefined,
        entries: log.after(this.#emittedIndex),
        ...(commits && { commits }),
      })
    }
    return false
  }

  /** Saves the current metadata, and then runs `then`. */
  saveMeta(then: () => void): void {
    if (!this.#durable) return then()
    if (!this.isWorking) return
    const id = this.#save({ meta: this.#meta(), state: undefined, entries: [] }, this.#emittedIndex)
    this.#callbacks.push({ id, run: then })
  }

  /** Saves the full state after a snapshot has replaced the table. */
  replaced(): void {
    for (const save of this.#saving) save.index = 0
    this.savedIndex = 0
    if (!this.#durable) this.restored()
    else if (this.#canSave) this.#save(this.checkpoint())
    else this.#emittedIndex = this.#replica.log.last.sequence
  }

  /** Rewrites the full state, so that no older file is needed. Clears a disk failure once the save completes. */
  renew(): void {
    if (this.isStopped) return
    if (!this.isWorking) this.#rewriteId = this.#lastId + 1
    this.replaced()
  }

  /** Like {@link renew}, but continues the log, which takes less space. The log must have all entries that the disk lacks. */
  resume(): void {
    if (this.isStopped) return
    const entries = this.#replica.log.after(this.savedIndex)
    this.#rewriteId = this.#save({ meta: this.#meta(), state: undefined, entries })
  }

  /** The size of the log entries that the disk lacks. Infinite if it needs the full state. */
  get backlogBytes(): number {
    const { log } = this.#replica
    return this.savedIndex > 0 && log.at(this.savedIndex) ? log.bytesAfter(this.savedIndex) : Number.POSITIVE_INFINITY
  }

  /** Returns the full state for a new log file, so that older files can be deleted. */
  checkpoint(): { readonly meta: ReplicaMeta; readonly state: Snapshot; readonly entries: readonly LogEntry[] } {
    const { log, table } = this.#replica
    return { meta: this.#meta(), state: table.snapshot(), entries: log.after(table.lastApplied.sequence) }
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

  /** @param index the last entry that the disk has after this save */
  #save(content: Omit<SaveAction, 'kind' | 'id'>, index = this.#replica.log.last.sequence): number {
    const id = ++this.#lastId
    this.#replica.emit({ kind: 'save', id, ...content })
    this.#saving.push({ id, index })
    this.#emittedIndex = index
    return id
  }
}
