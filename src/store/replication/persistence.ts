import type { Action, Meta } from './actions.ts'
import type { LogEntry } from './log.ts'
import type { Snapshot } from './snapshot.ts'

/**
 * Tracks how much of a replica is on disk, and emits the saves. A replica without a disk counts as saved immediately.
 */
export class Persistence {
  /** The log is on disk up to here; without a disk, in memory. */
  savedIndex = 0
  /** The disk has failed, and does not have everything again yet. */
  failed = false
  readonly #durable: boolean
  readonly #meta: () => Meta
  readonly #emit: (action: Action) => void
  readonly #saving: { readonly id: number; index: number }[] = []
  readonly #callbacks: { readonly id: number; readonly run: () => void }[] = []
  #lastId = 0
  /** The log is on disk, or on its way there, up to here. */
  #emittedIndex = 0
  /** The save after which the disk has everything again. Undefined if none has begun since it failed. */
  #renewal: number | undefined

  constructor(durable: boolean, meta: () => Meta, emit: (action: Action) => void) {
    this.#durable = durable
    this.#meta = meta
    this.#emit = emit
  }

  /** Whether anything has been handed to the disk since the replica started. */
  get hasSaved(): boolean {
    return this.#lastId > 0
  }

  /** The log up to this index was read from the disk. */
  restored(index: number): void {
    this.savedIndex = index
    this.#emittedIndex = index
  }

  /** A save, and all before it, are on disk. Returns whether more of the log is saved than before. */
  saved(id: number): boolean {
    if (this.#renewal !== undefined && id >= this.#renewal) {
      this.#renewal = undefined
      this.failed = false
    }
    let index = 0
    while ((this.#saving[0]?.id ?? Number.POSITIVE_INFINITY) <= id) {
      index = (this.#saving.shift() as { index: number }).index
    }
    if (index <= this.savedIndex) return false
    this.savedIndex = index
    return true
  }

  /** Runs the callbacks of {@link saveMeta} for saves up to this one. */
  runAfter(id: number): void {
    while ((this.#callbacks[0]?.id ?? Number.POSITIVE_INFINITY) <= id) this.#callbacks.shift()?.run()
  }

  fail(): void {
    this.failed = true
    this.#renewal = undefined
    this.#saving.length = 0
    this.#callbacks.length = 0
  }

  /** Saves the new log entries. Returns true if they count as saved immediately. */
  saveLog(last: number, after: (index: number) => readonly LogEntry[]): boolean {
    if (!this.#durable) {
      if (this.savedIndex === last) return false
      this.restored(last)
      return true
    }
    if (!this.#canSave || this.#emittedIndex === last) return false
    this.#save(undefined, undefined, after(this.#emittedIndex), last)
    return false
  }

  /** Saves the current meta data, and then runs `then`. */
  saveMeta(then: () => void): void {
    if (!this.#durable) return then()
    if (this.failed) return
    const id = this.#save(this.#meta(), undefined, [], this.#emittedIndex)
    this.#callbacks.push({ id, run: then })
  }

  /** A snapshot has replaced the table. `entries`: those that follow it. */
  replaced(takeSnapshot: () => Snapshot, entries: readonly LogEntry[], last: number): void {
    for (const save of this.#saving) save.index = 0
    this.savedIndex = 0
    if (!this.#durable) this.restored(last)
    else if (this.#canSave) this.#save(this.#meta(), takeSnapshot(), entries, last)
    else this.#emittedIndex = last
  }

  /** Saves everything anew, so that nothing older on the disk is needed. Ends a failure when it is on disk. */
  renew(takeSnapshot: () => Snapshot, entries: readonly LogEntry[], last: number): void {
    if (this.failed) this.#renewal = this.#lastId + 1
    this.replaced(takeSnapshot, entries, last)
  }

  /** The log was truncated after this index. */
  truncated(index: number): void {
    this.savedIndex = Math.min(this.savedIndex, index)
    this.#emittedIndex = Math.min(this.#emittedIndex, index)
    for (const save of this.#saving) save.index = Math.min(save.index, index)
  }

  get #canSave(): boolean {
    return !this.failed || this.#renewal !== undefined
  }

  #save(meta: Meta | undefined, state: Snapshot | undefined, entries: readonly LogEntry[], index: number): number {
    const id = ++this.#lastId
    this.#emit({ kind: 'save', id, meta, state, entries })
    this.#saving.push({ id, index })
    this.#emittedIndex = index
    return id
  }
}
