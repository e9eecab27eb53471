import { isPromiseLike } from '../../base/promise-like.ts'
import { deferred } from '../../base/wait.ts'
import type { Term } from '../../erlang/term/index.ts'
import type { Entry, Lifetime, Put } from '../engine/engine.ts'
import { lifetimeAfter } from '../engine/increment.ts'
import { readSnapshot, snapshotSize, takeSnapshot } from '../engine/value-snapshot.ts'
import { NO_VERSION } from '../engine/version.ts'
import { isSameVersion } from './conditional-writes.ts'
import { type Changed, deleteKey, KEEP_VALUE, noChange, type Update } from './pending-update.ts'
import { type StoreCore, type StoreEntry, toStoreEntry } from './store-core.ts'
import type { UpdateFunctions } from './update-functions.ts'

/** A batch holds every update's result until it is written, so this limits their total size. */
const MAX_BATCH_BYTES = 16 * 2 ** 20
/** How long a batch waits for async functions before it writes the results that it has. */
const MAX_BATCH_WAIT_MS = 50

const NEVER_EXPIRES = { staleAt: undefined, expiresAt: undefined }

/** The state of a key after an update, before it is written. */
export interface Result {
  readonly update: Update
  /** A snapshot of the value to write. */
  readonly value: Term
  readonly isDeletion: boolean
  readonly lifetime: Lifetime
  readonly keep: Put['keep']
}

/** Computes one write from consecutive updates of a key. Each function gets its own copy of the previous result. */
export class UpdateBatch {
  readonly results: Result[] = []
  readonly #core: StoreCore
  readonly #functions: UpdateFunctions
  /** The stored entry, unless it had expired when the batch began. */
  readonly #live: Entry | undefined
  readonly #declined: Set<Update>
  #bytes = 0
  #waitsUntil: number | undefined

  /** @param declined receives the updates whose function threw or returned `noChange` */
  constructor(core: StoreCore, functions: UpdateFunctions, current: Entry | undefined, declined: Set<Update>) {
    this.#core = core
    this.#functions = functions
    this.#live = current === undefined || core.isExpired(current) ? undefined : current
    this.#declined = declined
  }

  /** Calls the functions in order. Returns the updates that are left for the next batch. */
  async run(updates: readonly Update[]): Promise<Update[]> {
    let next = 0
    for (; next < updates.length && !this.#isFull; next++) {
      const update = updates[next] as Update
      if (update.isSettled) continue
      try {
        const entry = this.#read()
        let changed = this.#call(update, entry)
        if (isPromiseLike(changed)) {
          if (!(await this.#settles(update, changed)) || this.#hasExpired) break
          changed = await changed
        }
        this.#add(update, changed, entry)
      } catch (error) {
        update.failure = { cause: error }
        this.#declined.add(update)
      }
    }

    // A caller that has given up was told that nothing is written, so whatever builds on its result must run again.
    const abandoned = this.results.findIndex(({ update }) => update.isSettled)
    if (abandoned >= 0) {
      next = updates.indexOf((this.results[abandoned] as Result).update)
      this.results.length = abandoned
    }
    const rest = updates.slice(next)
    for (const update of rest) this.#declined.delete(update)
    return rest.filter(({ isSettled }) => !isSettled)
  }

  /** Whether no update is waiting for this batch to be written yet. */
  get #isEmpty(): boolean {
    return this.results.length === 0 && this.#declined.size === 0
  }

  get #isFull(): boolean {
    if (this.#isEmpty) return false
    const hasWaited = this.#waitsUntil !== undefined && this.#core.clock.now() >= this.#waitsUntil
    return hasWaited || this.#bytes > MAX_BATCH_BYTES || this.#hasLostBytes
  }

  /** With `keep: 'used'`, the stored value may be dropped from memory while a function awaits. */
  get #hasLostBytes(): boolean {
    return this.#live?.missingBytes !== undefined
  }

  get #hasExpired(): boolean {
    return this.#live !== undefined && this.#core.isExpired(this.#live)
  }

  /** Returns a new copy of the entry as the updates so far have left it. */
  #read(): StoreEntry | undefined {
    const last = this.results.at(-1)
    if (last === undefined) return this.#live && toStoreEntry<Term>(this.#live)
    if (last.isDeletion) return undefined
    const version = this.#live?.version ?? NO_VERSION
    return { value: readSnapshot(last.value), version, ...toTimestamps(this.#core, last.lifetime) }
  }

  #call(update: Update, entry: StoreEntry | undefined): Changed | Promise<Changed> {
    const { unfinished } = update
    update.unfinished = undefined
    if (unfinished !== undefined && this.results.length === 0) {
      const { result, seen, source } = unfinished
      const given = source === undefined ? seen : (source.written?.version ?? NO_VERSION)
      if (isSameVersion(given, this.#live?.version)) return result
    }

    update.failure = undefined
    update.unchanged = undefined
    update.written = undefined
    return this.#functions.call(update, entry)
  }

  /**
   * Waits for an async function. Returns false if its update has settled first, or if earlier updates cannot wait any
   * longer. The next batch then continues with the same run, provided that the key has the value that the run was given.
   */
  async #settles(update: Update, result: Promise<Changed>): Promise<boolean> {
    const core = this.#core
    const { clock } = core
    this.#waitsUntil ??= clock.now() + MAX_BATCH_WAIT_MS
    const waitMs = Math.max(0, this.#waitsUntil - clock.now())

    const { promise, resolve } = deferred<boolean>()
    const stop = (): void => resolve(false)
    const done = (): void => resolve(true)
    result.then(done, done)
    const timer = this.#isEmpty ? undefined : clock.after(waitMs, stop, { keepAlive: true })
    const removeCloser = core.onClose(stop)
    update.onSettled = stop
    if (update.isSettled || core.closed) stop()

    const hasSettled = await promise
    timer?.cancel()
    removeCloser()
    update.onSettled = undefined
    if (!hasSettled) update.unfinished = { result, source: this.results.at(-1)?.update, seen: this.#live?.version }
    return hasSettled
  }

  /** @param entry what the function was called with @throws EncodeError; TypeError if it has returned nothing */
  #add(update: Update, changed: Changed, entry: StoreEntry | undefined): void {
    const last = this.results.at(-1)
    if (changed === noChange) {
      this.#bytes += last === undefined ? (this.#live?.bytes.length ?? 0) : snapshotSize(last.value)
      // The function may have edited its copy.
      update.unchanged = { entry: this.#hasLostBytes ? entry : this.#read(), source: last?.update }
      this.#declined.add(update)
      return
    }
    if (changed === undefined) {
      const advice = "Return the new value, or noChange or deleteKey from 'tsunagi/store'"
      throw new TypeError(`the function of the update of ${update.name} returned undefined. ${advice}`)
    }

    const result = this.#toResult(update, changed, entry, last)
    this.results.push(result)
    this.#bytes += snapshotSize(result.value)
  }

  #toResult(
    update: Update,
    changed: Exclude<Changed, typeof noChange>,
    entry: StoreEntry | undefined,
    previous: Result | undefined,
  ): Result {
    const { by, keepsExpiry, lifetime } = update
    const { terms } = this.#core.options
    if (changed === deleteKey) return { update, value: undefined, isDeletion: true, lifetime: {}, keep: undefined }
    if (changed === KEEP_VALUE) {
      if (previous !== undefined) return { ...previous, update, lifetime }
      return { update, value: takeSnapshot(entry?.value, terms), isDeletion: false, lifetime, keep: 'value' }
    }

    const value = takeSnapshot(changed, terms)
    if (entry === undefined || (by === undefined && !keepsExpiry)) {
      return { update, value, isDeletion: false, lifetime, keep: undefined }
    }

    // An increment gives its lifetime to a value that has none, whereas keeping the expiry leaves such a value alone.
    const remaining = lifetimeAfter(entry, keepsExpiry ? {} : lifetime, this.#core.wallClock())
    const keep = previous === undefined ? 'expiry' : previous.keep
    return { update, value, isDeletion: false, lifetime: remaining, keep: keepsExpiry ? keep : undefined }
  }
}

/** The timestamps that a lifetime would have if it began now. */
export function toTimestamps(core: StoreCore, { ttl, stale = 0 }: Lifetime): Pick<Entry, 'staleAt' | 'expiresAt'> {
  if (ttl === undefined) return NEVER_EXPIRES
  const staleAt = core.wallClock() + ttl
  return { staleAt, expiresAt: staleAt + stale }
}
