import { captureContext, type RunInContext } from '../../base/async-context.ts'
import { TsunagiError } from '../../base/errors.ts'
import { Pending } from '../../base/pending.ts'
import type { Sendable, Term } from '../../erlang/term/index.ts'
import { abortedWriteError } from '../engine/aborted-writes.ts'
import type { Lifetime, SubmitOptions } from '../engine/engine.ts'
import { defaultTimeout } from '../engine/timeout.ts'
import { NO_VERSION } from '../engine/version.ts'
import type { StoreCore, StoreEntry } from './store-core.ts'

/** Returns the new value of a key. */
export type ChangeValue<T extends Sendable = Term> = (
  value: T | undefined,
  entry: StoreEntry<T> | undefined,
) => T | Promise<T>

/** Returns the new value of a key, {@link deleteKey} or {@link noChange}. TypeScript widens those two to `symbol`. */
export type ChangeOrDelete<T extends Sendable> = (
  value: T | undefined,
  entry: StoreEntry<T> | undefined,
) => NoInfer<T> | symbol | Promise<NoInfer<T> | symbol>

/**
 * Return this from the function of `store.update` to delete the key. `undefined` would be stored as a value.
 *
 * @example
 * await store.update<number>('viewers', (count = 0) => (count > 1 ? count - 1 : deleteKey))
 */
export const deleteKey: unique symbol = Symbol.for('tsunagi.deleteKey')
/**
 * Return this from the function of `store.update` to write nothing. The key keeps its value, version and expiry, and
 * watchers see no event. The update resolves to the current entry, whose `value` is undefined if the key is missing.
 *
 * @example
 * await store.update<string[]>('cart', (items = []) => (items.includes('tea') ? noChange : [...items, 'tea']))
 */
export const noChange: unique symbol = Symbol.for('tsunagi.noChange')
/** Returned by an internal `change` to write the existing value again with a new lifetime. */
export const KEEP_VALUE = Symbol('keep value')

export type Changed = Term | typeof deleteKey | typeof noChange | typeof KEEP_VALUE

/** A read-modify-write operation on one key. */
export interface UpdateRequest {
  /** The key as the caller gave it, for error messages. */
  readonly name: string
  readonly change: (value: Term, entry: StoreEntry | undefined) => Changed | Promise<Changed>
  readonly lifetime: Lifetime
  /** The caller has set `ttl`, so `lifetime` is not the store's default. */
  readonly hasOwnTtl: boolean
  /** An existing value keeps its expiry, so `lifetime` applies only to a new key. */
  readonly keepsExpiry?: boolean
  /** For an increment: the amount that `change` adds. */
  readonly by?: number | undefined
  /** The application wrote `change`, so its results are checked for common mistakes. */
  readonly checksResult?: boolean
}

/** What `change` saw when it returned {@link noChange}. */
interface Unchanged {
  /** Undefined if the key was missing. */
  readonly entry: StoreEntry | undefined
  /** The earlier update in the batch whose unwritten result `entry` is. Undefined if `entry` is the stored one. */
  readonly source: Update | undefined
}

/** Extra time for a write that is in flight at the timeout, so that the engine's more specific error wins. */
const GRACE_MS = 1000

/** An update is starving once it has been losing to other writes for this long. */
const STARVING_MS = 4000
/** The most that one lost attempt adds to that time, so that a failover or a pause does not count as starvation. */
const MAX_LOSS_MS = 1000

/** A queued {@link UpdateRequest} with its promise and its timeout. */
export class Update extends Pending<StoreEntry> {
  readonly change: UpdateRequest['change']
  readonly inCallerContext: RunInContext = captureContext()
  /** For an increment: the amount to add. */
  readonly by: number | undefined
  /** Whether the loader can apply this increment directly. Otherwise this node calls `change`. */
  isForLoader: boolean
  readonly lifetime: Lifetime
  readonly hasOwnTtl: boolean
  readonly keepsExpiry: boolean
  readonly checksResult: boolean
  readonly options: SubmitOptions
  /** Its `change` callback took so long that the other updates went ahead without it. */
  wasSlow = false
  isBeingWritten = false
  /** Lowered when the store refuses a batch with this update, until only the update at fault fails. */
  maxBatchSize = 1000
  /** What the last run of `change` threw. It counts only once the value that `change` saw is confirmed. */
  failure: { readonly cause: unknown } | undefined
  /** Set if the last run of `change` returned {@link noChange}. It needs the same confirmation as a failure. */
  unchanged: Unchanged | undefined
  /** This update's result, once its batch has been written. */
  written: StoreEntry | undefined
  /** Whether reads now reflect every write that was acknowledged before this update was requested. */
  isCaughtUp: boolean
  readonly #core: StoreCore
  readonly #name: string
  readonly #onSettled: () => void
  #hasGrace = false
  #lostAt: number | undefined
  #losingMs = 0
  /** The remaining timeout in milliseconds, measured from `#startedAt`. */
  #remainingMs: number
  #startedAt = 0

  constructor(
    core: StoreCore,
    { name, change, lifetime, hasOwnTtl, keepsExpiry = false, by, checksResult = false }: UpdateRequest,
    options: SubmitOptions,
    [resolve, reject, onSettled]: [(entry: StoreEntry) => void, (error: unknown) => void, () => void],
  ) {
    super(resolve, reject)
    this.#core = core
    this.#name = name
    this.change = change
    this.by = by
    this.isForLoader = by !== undefined
    this.isCaughtUp = core.remote !== undefined
    this.lifetime = lifetime
    this.hasOwnTtl = hasOwnTtl
    this.keepsExpiry = keepsExpiry
    this.checksResult = checksResult
    this.options = options
    this.#onSettled = onSettled
    this.#remainingMs = this.#timeout
    this.abortOn(options.signal)
    this.startTimeout()
  }

  get #timeout(): number {
    return this.options.timeout ?? defaultTimeout(this.#core.options.engineOptions)
  }

  /** Milliseconds until the timeout. */
  get timeLeft(): number {
    return Math.max(0, this.#remainingMs - (this.#core.clock.now() - this.#startedAt))
  }

  startTimeout(): void {
    this.#startedAt = this.#core.clock.now()
    this.expireAfter(this.#remainingMs, this.#core.clock, () => this.#timedOut(), { keepAlive: true })
  }

  /** Stops the timeout while `change` runs. */
  pauseTimeout(): void {
    this.#remainingMs = this.timeLeft
    this.stopTimer()
  }

  /** Records that another write to the key has won, so that `change` must run again. Returns whether it is starving. */
  recordLoss(): boolean {
    const now = this.#core.clock.now()
    this.#losingMs += Math.min(now - (this.#lostAt ?? now), MAX_LOSS_MS)
    this.#lostAt = now
    return this.#losingMs >= STARVING_MS
  }

  /** Whether both updates can be written together. */
  hasSameOptions({ by = 0, isForLoader, keepsExpiry, lifetime, options }: Update): boolean {
    return (
      isForLoader === this.isForLoader &&
      // If all increments have the same sign and the final sum is a safe integer, so is every intermediate sum.
      by < 0 === (this.by ?? 0) < 0 &&
      keepsExpiry === this.keepsExpiry &&
      lifetime.ttl === this.lifetime.ttl &&
      lifetime.stale === this.lifetime.stale &&
      options.durability === this.options.durability &&
      options.timeout === this.options.timeout &&
      options.fence === this.options.fence
    )
  }

  /** Settles an update whose `change` threw or returned {@link noChange}, now that the value it saw is confirmed. */
  confirm(): void {
    if (this.unchanged === undefined) return this.reject(this.failure?.cause)
    const { entry, source } = this.unchanged
    const missing = { version: NO_VERSION, staleAt: undefined, expiresAt: undefined }
    this.resolve({ ...(source?.written ?? entry ?? missing), value: entry?.value })
  }

  rejectWithTimeout(): void {
    const outcome = this.failure ? 'threw' : this.unchanged && 'returned noChange'
    const reason = outcome ? `: its function ${outcome} on a value that could not be confirmed as current` : ''
    this.reject(
      new TsunagiError(
        'ERR_TIMEOUT',
        `${this.#name} was not updated within ${Math.round(this.#timeout)} ms${reason}`,
        this.failure,
      ),
    )
  }

  override giveUp(reason: unknown): void {
    this.reject(this.isBeingWritten ? abortedWriteError(reason) : reason)
  }

  protected override settled(): void {
    this.#onSettled()
  }

  #timedOut(): void {
    if (this.isBeingWritten && !this.#hasGrace) {
      this.#hasGrace = true
      this.#remainingMs = GRACE_MS
      return this.startTimeout()
    }
    this.rejectWithTimeout()
  }
}
