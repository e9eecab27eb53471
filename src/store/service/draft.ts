import { TsunagiError } from '../../base/errors.ts'
import type { Term } from '../../term/index.ts'
import { type Transaction, TransactionContext } from './transaction.ts'

/** The most bytes of changes in one write: the engine's limit, less some room for internal keys. */
const MAX_WRITE_BYTES = 63 * 1024 * 1024
/** Approximate encoding overhead of one change. */
const CHANGE_OVERHEAD_BYTES = 8

/** Where the values of a service are stored. */
export interface StoredValues {
  read(key: string): Term | undefined
  /** Like the iterator of a `Map`, this tolerates changes during the iteration. It may omit internal keys. */
  entries(): Iterable<readonly [key: string, value: Term]>
}

/** New values by key. Undefined: the key is deleted. */
export type DraftChanges = ReadonlyMap<string, Term | undefined>

/** What a key was before a transaction changed it. */
interface UndoRecord {
  readonly transaction: Transaction
  /** The record of the change that this one has overwritten, if that can be rolled back, too. */
  readonly previous: UndoRecord | undefined
  /** False: the key had its stored value. */
  wasChanged: boolean
  value: Term | undefined
  readonly size: number
}

/**
 * Stored values with the changes that are not stored yet.
 *
 * A change is visible to all calls immediately, so concurrent `async` handlers never overwrite each other with stale
 * values. The cost is that a call can read a change in the few microtasks between a handler's `throw` and the rejection
 * of its promise. Such readers are rolled back, too. No reply has been sent by then: replies wait for the next write.
 */
export class Draft {
  readonly #stored: StoredValues
  #context = new TransactionContext(true)
  /** What was changed since the last write began. */
  #changed = new Map<string, Term | undefined>()
  #sizes = new Map<string, number>()
  #size = 0
  /** What is being written. */
  #writing: DraftChanges = new Map()
  /** The last change of each key that can still be rolled back. */
  readonly #undo = new Map<string, UndoRecord>()
  /** The transactions that are running, or that can be rolled back because of what they have read. */
  readonly #open = new Set<Transaction>()

  constructor(stored: StoredValues) {
    this.#stored = stored
  }

  /** The number of keys that have changed since the last write began. */
  get count(): number {
    return this.#changed.size
  }

  /** About how many bytes these changes have. */
  get size(): number {
    return this.#size
  }

  /** The transaction that the running code belongs to. */
  get transaction(): Transaction | undefined {
    return this.#context.current
  }

  /** From now on, changes that a handler makes after an `await` are not rolled back. */
  ignoreAsyncCode(): void {
    this.#context.suspend()
    this.#context = new TransactionContext(false)
  }

  read(key: string): Term | undefined {
    if (this.#undo.size > 0) this.#trackRead(key)
    return this.#changed.has(key) ? this.#changed.get(key) : this.#readUnchanged(key)
  }

  /**
   * @param valueSize the size of the encoded value
   * @throws TsunagiError `ERR_LIMIT` if the change does not fit into the next write
   */
  set(key: string, value: Term | undefined, valueSize = 0): void {
    const transaction = this.#context.current
    // The handler of a call that was rolled back for what it has read is still running. The call will be repeated.
    if (transaction?.outcome === 'rolled-back') return

    const size = key.length + valueSize + CHANGE_OVERHEAD_BYTES
    const growth = size - (this.#sizes.get(key) ?? 0)
    if (this.#size + growth > MAX_WRITE_BYTES) throw this.#overflow(transaction, growth)

    if (transaction === undefined) this.#undo.delete(key)
    else this.#record(transaction, key, growth)
    this.#put(key, value, size)
  }

  /** Deletes an internal key in the next write. This cannot fail, and is never rolled back. */
  remove(key: string): void {
    this.#put(key, undefined, key.length + CHANGE_OVERHEAD_BYTES)
  }

  /** Copies only the keys that are not stored yet, so a large state can be read in slices. */
  *entries(): Generator<readonly [key: string, value: Term | undefined], void, undefined> {
    const unstored = new Set([...this.#changed.keys(), ...this.#writing.keys()])
    for (const key of unstored) yield [key, this.read(key)]

    for (const entry of this.#stored.entries()) {
      const [key] = entry
      if (!unstored.has(key)) yield this.#changed.has(key) || this.#writing.has(key) ? [key, this.read(key)] : entry
    }
  }

  // Transactions

  /** Runs code, and attributes its changes to a transaction until {@link Draft.finish} or a rollback. */
  run<T>(transaction: Transaction, code: () => T): T {
    if (transaction.outcome === 'open') this.#open.add(transaction)
    return this.#context.run(transaction, code)
  }

  /** A transaction has succeeded. */
  finish(transaction: Transaction): void {
    transaction.isRunning = false
    if (transaction.outcome === 'rolled-back') this.#open.delete(transaction)
    else if (!transaction.isDependent) this.#finalize(transaction)
  }

  /**
   * Undoes the changes of a transaction, and of those that have read them. A key that another call has overwritten
   * keeps that call's value. Returns the other transactions that were rolled back.
   */
  rollBack(failed: Transaction): Transaction[] {
    failed.isRunning = false
    const affected = new Set([failed])
    for (const transaction of affected) {
      transaction.outcome = 'rolled-back'
      if (!transaction.isRunning) this.#open.delete(transaction)
      for (const reader of transaction.readers ?? []) {
        if (reader.outcome === 'final' || reader.isInvalid || reader === failed) continue
        reader.isInvalid = true
        affected.add(reader)
      }
    }

    for (const { keys } of affected) for (const key of keys) this.#restore(key)
    affected.delete(failed)
    return [...affected]
  }

  // Writes

  /**
   * Returns what has to be written, which makes the calls final that have completed. `written` must be called before
   * it is called again.
   */
  take(): Map<string, Term | undefined> {
    for (const transaction of this.#open) {
      transaction.readers = undefined
      transaction.isDependent = false
      if (!transaction.isRunning) this.#finalize(transaction)
    }
    if (this.#open.size === 0) this.#context.suspend()

    // The changes of running handlers are about to be stored. Undoing them later takes another write.
    for (const [key, last] of this.#undo) {
      for (let record: UndoRecord | undefined = last; record !== undefined; record = record.previous) {
        if (!record.wasChanged) record.value = this.#readUnchanged(key)
        record.wasChanged = true
      }
    }

    const changes = this.#changed
    this.#writing = changes
    this.#changed = new Map()
    this.#sizes = new Map()
    this.#size = 0
    return changes
  }

  /** What was taken is stored. */
  written(): void {
    this.#writing = new Map()
  }

  /** The instance has stopped. */
  close(): void {
    this.#context.suspend()
  }

  #readUnchanged(key: string): Term | undefined {
    return this.#writing.has(key) ? this.#writing.get(key) : this.#stored.read(key)
  }

  #put(key: string, value: Term | undefined, size: number): void {
    this.#size += size - (this.#sizes.get(key) ?? 0)
    this.#sizes.set(key, size)
    this.#changed.set(key, value)
  }

  #trackRead(key: string): void {
    const writer = this.#undo.get(key)?.transaction
    if (writer?.outcome !== 'open') return
    const reader = this.#context.current
    if (reader === undefined || reader === writer) return

    writer.readers ??= new Set()
    writer.readers.add(reader)
    reader.isDependent = true
  }

  #record(transaction: Transaction, key: string, growth: number): void {
    transaction.size += growth
    const previous = this.#undo.get(key)
    if (previous?.transaction === transaction) return

    const size = this.#sizes.get(key)
    const value = this.#changed.get(key)
    this.#undo.set(key, { transaction, previous, wasChanged: size !== undefined, value, size: size ?? 0 })
    transaction.keys.push(key)
  }

  #restore(key: string): void {
    let record = this.#undo.get(key)
    for (; record?.transaction.outcome === 'rolled-back'; record = record.previous) {
      this.#put(key, record.value, record.size)
      if (record.wasChanged) continue
      this.#changed.delete(key)
      this.#sizes.delete(key)
    }

    if (record?.transaction.outcome === 'open') this.#undo.set(key, record)
    else this.#undo.delete(key)
  }

  #finalize(transaction: Transaction): void {
    transaction.outcome = 'final'
    transaction.readers = undefined
    this.#open.delete(transaction)
    for (const key of transaction.keys) if (this.#undo.get(key)?.transaction === transaction) this.#undo.delete(key)
  }

  #overflow(transaction: Transaction | undefined, growth: number): TsunagiError {
    if (transaction !== undefined) transaction.wasCrowdedOut = transaction.size + growth <= MAX_WRITE_BYTES
    const limit = `a service can store at most ${MAX_WRITE_BYTES} bytes in one write, including the reply`
    return new TsunagiError('ERR_LIMIT', `${limit}, but ${this.#size + growth} are needed: use several calls`)
  }
}
