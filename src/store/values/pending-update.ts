import { captureContext, type RunInContext } from '../../base/async-context.ts'
import { TsunagiError } from '../../base/errors.ts'
import { Pending } from '../../base/pending.ts'
import { explainStall } from '../../base/process-stall.ts'
import type { Sendable, Term } from '../../erlang/term/index.ts'
import { abortedWriteError } from '../engine/aborted-writes.ts'
import type { Lifetime, SubmitOptions } from '../engine/engine.ts'
import { defaultTimeout } from '../engine/timeout.ts'
import { NO_VERSION, type Version } from '../engine/version.ts'
import type { Operation } from './key-order.ts'
import type { StoreCore, StoreEntry } from './store-core.ts'

/** Anything but `undefined`. */
type Defined<T> = T & (NonNullable<unknown> | null)

/** Returns the new value of a key. */
export type ChangeValue<T extends Sendable = Term> = (
  value: T | undefined,
  entry: StoreEntry<T> | undefined,
) => Defined<T> | Promise<Defined<T>>

/** Returns the new value of a key, {@link deleteKey} or {@link noChange}. TypeScript widens those two to `symbol`. */
export type ChangeOrDelete<T extends Sendable> = (
  value: T | undefined,
  entry: StoreEntry<T> | undefined,
) => Defined<NoInfer<T>> | symbol | Promise<Defined<NoInfer<T>> | symbol>

/**
 * Return this from the function of `store.update` to delete the key.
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
  /** The engine's key. */
  readonly key: string
  /** The key as the caller gave it, for error messages. */
  readonly name: string
  readonly change: (value: Term, entry: StoreEntry | undefined) => Changed | Promise<Changed>
  readonly lifetime: Lifetime
  /** The caller has set `ttl`, so neither `lifetime` nor `keepsExpiry` is a default. */
  readonly hasOwnTtl: boolean
  /** An existing value keeps its expiry, so `lifetime` applies only to a new key. */
  readonly keepsExpiry?: boolean
  /** For an increment: the amount that `change` adds. */
  readonly by?: number | undefined
  /** The application wrote `change`, in a call of `store.update`. */
  readonly isFromApplication?: boolean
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

/** A run of `change` that was still going when the updates before it had to be written. */
interface UnfinishedRun {
  readonly result: Promise<Changed>
  /** The earlier update whose result `change` was given. Undefined if it was given the stored value. */
  readonly source: Update | undefined
  /** Without a `source`, the version of that value. Undefined if the key had none. */
  readonly seen: Version | undefined
}

/** What an {@link Update} needs from its owner. */
export interface UpdateHost {
  readonly core: StoreCore
  /** Called when no operation of another kind is ahead of the update anymore. */
  start(update: Update): void
  settled(update: Update): void
}

/** A queued {@link UpdateRequest} with its promise and its timeout. */
export class Update extends Pending<StoreEntry> implements Operation {
  readonly kind = 'update'
  readonly key: string
  readonly keys: readonly string[]
  readonly name: string
  readonly change: UpdateRequest['change']
  readonly inCallerContext: RunInContext = captureContext()
  /** For an increment: the amount to add. */
  readonly by: number | undefined
  /** Whether the loader can apply this increment directly. Otherwise this node calls `change`. */
  isForLoader: boolean
  readonly lifetime: Lifetime
  readonly hasOwnTtl: boolean
  readonly keepsExpiry: boolean
  readonly isFromApplication: boolean
  readonly options: SubmitOptions
  unfinished: UnfinishedRun | undefined
  /** Called when the update settles, while its batch is waiting for `change`. */
  onSettled: (() => void) | undefined
  isBeingWritten = false
  /** How often another write has got to the key first. */
  losses = 0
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
  readonly #host: UpdateHost
  readonly #deadline: number

  constructor(
    host: UpdateHost,
    { key, name, change, lifetime, hasOwnTtl, keepsExpiry = false, by, isFromApplication = false }: UpdateRequest,
    options: SubmitOptions,
    resolve: (entry: StoreEntry) => void,
    reject: (error: unknown) => void,
  ) {
    super(resolve, reject)
    const { core } = host
    this.#core = core
    this.#host = host
    this.key = key
    this.keys = [key]
    this.name = name
    this.change = change
    this.by = by
    this.isForLoader = by !== undefined
    this.isCaughtUp = core.remote !== undefined
    this.lifetime = lifetime
    this.hasOwnTtl = hasOwnTtl
    this.keepsExpiry = keepsExpiry
    this.isFromApplication = isFromApplication
    this.options = options
    this.#deadline = core.clock.now() + this.#timeout
    this.abortOn(options.signal)
    this.expireAfter(this.#timeout, core.clock, () => this.#timedOut(), { keepAlive: true })
  }

  get #timeout(): number {
    return this.options.timeout ?? defaultTimeout(this.#core.options.engineOptions)
  }

  /** Milliseconds until the timeout. */
  get timeLeft(): number {
    return Math.max(0, this.#deadline - this.#core.clock.now())
  }

  /** The timeout has expired, but its timer has not run yet, as happens after a pause. */
  get isOverdue(): boolean {
    return this.#timeout > 0 && this.timeLeft === 0
  }

  start(): void {
    this.#host.start(this)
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
      options.fence === this.options.fence &&
      options.enclosingFences?.join() === this.options.enclosingFences?.join()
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
    let reason = outcome ? `: its function ${outcome} on a value that could not be confirmed as current` : ''
    const stall = explainStall(this.#timeout)
    if (stall !== undefined) reason = `: ${stall}`
    else if (this.onSettled !== undefined) reason = ': its function did not finish'
    else if (!outcome && this.losses > 0) reason = `: other writes to the key won ${this.losses} of its attempts`

    const code = this.isFromApplication && !this.isBeingWritten ? 'ERR_UPDATE_TIMEOUT' : 'ERR_TIMEOUT'
    const message = `${this.name} was not updated within ${Math.round(this.#timeout)} ms${reason}`
    this.reject(new TsunagiError(code, message, this.failure))
  }

  override giveUp(reason: unknown): void {
    this.reject(this.isBeingWritten ? abortedWriteError(reason) : reason)
  }

  protected override settled(): void {
    this.onSettled?.()
    this.#host.settled(this)
  }

  #timedOut(): void {
    if (!this.isBeingWritten) return this.rejectWithTimeout()
    this.expireAfter(GRACE_MS, this.#core.clock, () => this.rejectWithTimeout(), { keepAlive: true })
  }
}
