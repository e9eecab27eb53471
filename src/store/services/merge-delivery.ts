import { getOrAdd } from '../../base/maps.ts'
import { isPromiseLike } from '../../base/promise-like.ts'
import type { Term } from '../../erlang/term/index.ts'
import { decodeChange, sealKeyFor, setAsidePrefix } from '../engine/set-aside.ts'
import type { CallProcessor } from './call-processor.ts'

/** The writes from the losing side of a partition, by key. An undefined value means that the key was deleted. */
export type MergeChanges = ReadonlyMap<string, Term | undefined>

/** Limits on the changes passed to a non-generator `merge` method in one call, and on the changes pending per write. */
const BATCH_KEYS = 5000
const BATCH_BYTES = 8 * 1024 * 1024
/** The number of store keys to scan before yielding. */
const SCAN_KEYS = 100

/**
 * A merge that makes no progress for this long is considered interrupted: the node with the remaining changes is gone.
 */
export const STALLED_MERGE_MS = 30_000

/** The dependencies of a {@link MergeDelivery}. */
export interface MergeHost {
  readonly service: string
  /** The instance's `merge` method, bound to it. */
  readonly merge: ((changes: MergeChanges) => unknown) | undefined
  /** All keys of the store. */
  storeKeys(): Iterable<string>
  readBytes(storeKey: string): Uint8Array | undefined
  decode(bytes: Uint8Array): Term
  /** Reports a dropped change. `storeKey` is the key under which it was set aside. */
  discarded(key: string, storeKey: string): void
  /** Reports that `count` changes were dropped because `merge` threw `error` or is missing. */
  failed(count: number, error: unknown): void
  /** Whether another step may run in this turn of the event loop. */
  takeTurn(): boolean
  later(run: () => void): void
  after(delayMs: number, run: () => void): void
}

/** Yields between steps. `stored` waits until all changes are committed, and a promise until it has settled. */
type Steps<Result = void> = Generator<'stored' | PromiseLike<unknown> | undefined, Result, undefined>

/** Changes that are passed to `merge` together. */
interface Batch {
  readonly changes: Map<string, Term | undefined>
  /** The store key under which each change is set aside, until the change is removed. */
  readonly storeKeys: Map<string, string>
}

/**
 * Passes the changes that merges have set aside to a service's instance, and removes them in the same write as the
 * instance's own changes. It works in short steps, and the instance answers calls in between.
 */
export class MergeDelivery {
  readonly #host: MergeHost
  readonly #processor: CallProcessor
  readonly #prefix: string
  #steps: Steps | undefined
  #isSearchDue = false
  /** While set, unsealed change sets are also delivered. */
  #isStalled = false
  #isWatching = false
  /** Changes have been set aside that the last search did not deliver. */
  #hasUndelivered = false
  /** Counts the changes that were set aside. */
  #additions = 0
  #hasEnded = false

  constructor(host: MergeHost, processor: CallProcessor) {
    this.#host = host
    this.#processor = processor
    this.#prefix = setAsidePrefix(host.service)
  }

  /** Whether there may be changes that the instance has not merged yet. */
  get isPending(): boolean {
    return this.#steps !== undefined || this.#hasUndelivered
  }

  /** Delivers the changes that were set aside. For a small store, this completes synchronously. */
  start(): void {
    this.#isSearchDue = true
    if (this.#steps !== undefined) return
    this.#steps = this.#run()
    this.#resume()
  }

  /** Handles a write to a store key. */
  added(storeKey: string): void {
    if (!storeKey.startsWith(this.#prefix)) return
    this.#additions++
    this.#hasUndelivered = true
    if (storeKey === sealKeyFor(storeKey, this.#prefix)) this.#host.later(() => this.start())
    else this.#watchForStall()
  }

  end(): void {
    this.#hasEnded = true
  }

  readonly #resume = (): void => {
    const { draft } = this.#processor
    while (!this.#hasEnded && this.#steps !== undefined) {
      if (draft.count >= BATCH_KEYS || draft.size >= BATCH_BYTES) return this.#processor.whenStored(this.#resume)
      if (!this.#host.takeTurn()) return this.#host.later(this.#resume)

      const { done, value } = this.#steps.next()
      if (done) this.#steps = undefined
      else if (value === 'stored') return this.#processor.whenStored(this.#resume)
      else if (value !== undefined) return void value.then(this.#resume, this.#resume)
    }
  };

  *#run(): Steps {
    while (this.#isSearchDue) {
      this.#isSearchDue = false
      this.#hasUndelivered = false
      const changeSets = yield* this.#search()

      // An unsealed change set is still being written, unless a later set has already been sealed.
      const seals = [...changeSets.keys()].sort()
      const count = this.#isStalled ? seals.length : seals.findLastIndex((seal) => this.#host.readBytes(seal)) + 1
      this.#isStalled = false
      if (count < seals.length) {
        this.#hasUndelivered = true
        this.#watchForStall()
      }

      for (const seal of seals.slice(0, count)) {
        yield* this.#deliver(changeSets.get(seal) ?? [])
        this.#remove(seal)
        yield 'stored'
      }
    }
  }

  /** Returns the store keys of the changes, grouped by seal key. */
  *#search(): Steps<Map<string, string[]>> {
    const changeSets = new Map<string, string[]>()
    let visited = 0
    for (const key of this.#host.storeKeys()) {
      if (++visited % SCAN_KEYS === 0) yield
      if (!key.startsWith(this.#prefix)) continue
      const seal = sealKeyFor(key, this.#prefix)
      const keys = getOrAdd(changeSets, seal, () => [])
      if (key !== seal) keys.push(key)
    }
    return changeSets
  }

  *#deliver(storeKeys: readonly string[]): Steps {
    const { merge } = this.#host
    const takesAll = Object.prototype.toString.call(merge) === '[object GeneratorFunction]'
    const unread = storeKeys.values()
    const failure = { count: 0, error: undefined as unknown }
    const discard = (key: string, storeKey: string, error: unknown): void => {
      failure.count++
      failure.error ??= error
      this.#host.discarded(key, storeKey)
      this.#remove(storeKey)
    }

    for (;;) {
      const batch = yield* this.#read(unread, takesAll, discard)
      if (batch.changes.size === 0) break
      try {
        if (merge === undefined) throw new Error('its instance has no merge() method')
        yield* this.#merge(merge, batch)
      } catch (error) {
        for (const [key, storeKey] of batch.storeKeys) yield void discard(key, storeKey, error)
      }
    }
    if (failure.count > 0) this.#host.failed(failure.count, failure.error)
  }

  *#read(
    unread: Iterator<string>,
    takesAll: boolean,
    discard: (key: string, storeKey: string, error: unknown) => void,
  ): Steps<Batch> {
    const batch: Batch = { changes: new Map(), storeKeys: new Map() }
    for (let size = 0; takesAll || (batch.changes.size < BATCH_KEYS && size < BATCH_BYTES); yield) {
      const { done, value: storeKey } = unread.next()
      if (done) break
      const stored = this.#host.readBytes(storeKey)
      if (stored === undefined) continue

      size += stored.length
      const { key, bytes } = decodeChange(stored)
      try {
        batch.changes.set(key, bytes && this.#host.decode(bytes))
        batch.storeKeys.set(key, storeKey)
      } catch (error) {
        discard(key, storeKey, error)
      }
    }
    return batch
  }

  /** Calls `merge` and removes the batch from the store. If this throws, only unmerged changes remain in the batch. */
  *#merge(merge: NonNullable<MergeHost['merge']>, batch: Batch): Steps {
    const result = this.#processor.atomically(() => merge(batch.changes))
    if (isPromiseLike(result)) yield* settled(result)

    const steps = isIterator(result) ? result : [].values()
    for (;;) {
      const { done, value } = this.#processor.atomically(() => steps.next())
      if (done) break
      this.#removeMerged(batch, value ?? [])
      yield
    }

    // Do not yield before removing the first keys: the removal must commit together with the changes from `merge`.
    let removed = 0
    for (const key of batch.storeKeys.keys()) {
      this.#removeMerged(batch, [key])
      if (++removed % BATCH_KEYS === 0) yield
    }
  }

  #removeMerged({ storeKeys }: Batch, keys: Iterable<string>): void {
    for (const key of keys) {
      const storeKey = storeKeys.get(key)
      if (storeKey !== undefined) this.#remove(storeKey)
      storeKeys.delete(key)
    }
  }

  #remove(storeKey: string): void {
    this.#processor.draft.remove(storeKey)
    this.#processor.changed()
  }

  #watchForStall(): void {
    if (this.#isWatching) return
    this.#isWatching = true
    const additions = this.#additions
    this.#host.after(STALLED_MERGE_MS, () => {
      this.#isWatching = false
      if (this.#hasEnded) return
      if (additions !== this.#additions) return this.#watchForStall()
      this.#isStalled = true
      this.start()
    })
  }
}

function isIterator(value: unknown): value is Iterator<Iterable<string> | undefined, unknown> {
  return typeof (value as Partial<Iterator<unknown>> | null | undefined)?.next === 'function'
}

/** Awaits a promise and rethrows its error. `merge` should be synchronous, but an async `merge` must not lose data. */
function* settled(promise: PromiseLike<unknown>): Steps {
  const errors: unknown[] = []
  yield promise.then(undefined, (error) => errors.push(error))
  if (errors.length > 0) throw errors[0]
}
