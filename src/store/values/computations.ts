import { withoutContext } from '../../base/async-context.ts'
import { errorMessageWithName, TsunagiError } from '../../base/errors.ts'
import { abortable, addAbortCallback, removeAbortCallback, withTimeout } from '../../base/wait.ts'
import type { Sendable, Term } from '../../erlang/term/index.ts'
import type { Entry, Lease } from '../engine/engine.ts'
import { NO_VERSION, type Version } from '../engine/version.ts'
import type { StoreCore } from './store-core.ts'
import { type ComputeOptions, resolveLifetime } from './write-options.ts'

/** The argument of a compute function. */
export interface ComputeContext {
  /** The key that was passed to `get`, without its namespace. */
  readonly key: string
  /**
   * Aborts when the value is no longer needed: `computeTimeout` has elapsed, every caller has given up, or the store is
   * closing.
   */
  readonly signal: AbortSignal
}

/** Computes a missing or stale value. If it throws, every caller waiting for the value gets an error. */
export type Compute<T extends Sendable = Term> = (context: ComputeContext) => T | Promise<T>

export type { ComputeOptions }

/** A pending computation of one key, shared by all callers on this node. */
class Computation {
  readonly key: string
  /** The key as the caller passed it, without its namespace. */
  readonly name: string
  /** The first caller's function and options are used for all callers. */
  readonly compute: Compute
  readonly options: ComputeOptions
  /** The version of the stale or expired value. Only a newer version completes the computation. */
  readonly newerThan: Version | undefined
  readonly abort = new AbortController()
  readonly entry: Promise<Entry>
  callers = 1
  /** Whether `compute` has been called. */
  hasStarted = false
  /** Set once the computed value is being written or the lease is lost. Other writes to the key are then ignored. */
  isDecided = false
  #resolve = (_entry: Entry | Promise<Entry>): void => {}

  constructor(key: string, name: string, compute: Compute, options: ComputeOptions, newerThan: Version | undefined) {
    this.key = key
    this.name = name
    this.compute = compute
    this.options = options
    this.newerThan = newerThan
    this.entry = new Promise((resolve) => {
      this.#resolve = resolve
    })
  }

  settleWith(entry: Promise<Entry>): void {
    // Resolving with `entry` directly would lock in its outcome, and a value written earlier could no longer win.
    entry.then(this.#resolve, () => this.#resolve(entry))
  }

  /** Handles a write to the key from any node. */
  written(entry: Entry): void {
    if (this.isDecided || (this.newerThan !== undefined && entry.version.compare(this.newerThan) <= 0)) return
    this.#resolve(entry)
  }
}

/** A caller's default `timeout`. Long enough for several consecutive attempts to compute the value. */
const DEFAULT_TIMEOUT_MS = 60_000

/**
 * Computes missing and stale values, with cache stampede protection. All callers for a key on one node share one
 * computation. Across the cluster, one node gets the lease to compute the value and the rest wait for its result.
 */
export class Computations {
  readonly #core: StoreCore
  readonly #refreshFailed: (key: string, error: unknown) => void
  readonly #running = new Map<string, Computation>()

  /** @param refreshFailed called when a background refresh of a stale value fails */
  constructor(core: StoreCore, refreshFailed: (key: string, error: unknown) => void) {
    this.#core = core
    this.#refreshFailed = refreshFailed
    core.onChange(({ key, entry }) => {
      if (entry !== undefined) this.#running.get(key)?.written(entry)
    })
    core.onClose(() => {
      for (const computation of this.#running.values()) computation.abort.abort(core.closedError())
    })
  }

  /**
   * Returns the value for a missing key, computed on this node or another node.
   *
   * @param name the key as the caller passed it
   * @throws any error from `compute`, if it ran on this node; StoreError; TsunagiError `ERR_TIMEOUT`, `ERR_CLOSED`
   */
  async value(key: string, name: string, compute: Compute, options: ComputeOptions): Promise<Entry> {
    const computation = this.#join(key, name, compute, options)
    const isLate = computation.hasStarted
    const refreshed = computation.callers > 1 ? computation.newerThan : undefined
    const { timeout = DEFAULT_TIMEOUT_MS, signal } = options
    const { clock } = this.#core
    const deadline = clock.now() + timeout
    try {
      const entry = await withTimeout(
        { clock, timeout, signal },
        `the value of ${name} was not computed`,
        computation.entry,
      )
      // A refresh that finds another node's lease ends with the stale value, which this caller knows to be gone. A result
      // without a version was not stored because its key was deleted, and this call may have followed that deletion.
      const isOutdated = entry.version.equals(refreshed) || (isLate && entry.version.equals(NO_VERSION))
      if (!isOutdated) return entry
      this.#remove(computation)
    } finally {
      this.#leave(computation)
    }
    return this.value(key, name, compute, { ...options, timeout: Math.max(0, deadline - clock.now()) })
  }

  /** Recomputes a stale value in the background, unless a computation is already running. */
  refresh(key: string, name: string, compute: Compute, stale: Entry, options: ComputeOptions): void {
    if (this.#running.has(key)) return
    const computation = this.#join(key, name, compute, options, stale)
    computation.entry
      .catch((error: unknown) => {
        if (!this.#core.closed) this.#refreshFailed(key, error)
      })
      .finally(() => this.#leave(computation))
  }

  #join(key: string, name: string, compute: Compute, options: ComputeOptions, stale?: Entry): Computation {
    const running = this.#running.get(key)
    if (running !== undefined) {
      running.callers++
      return running
    }

    // The engine may still hold an expired value that the loader has not removed yet.
    const previous = stale ?? this.#core.engine.read(key)
    const computation = new Computation(key, name, compute, options, previous?.version)
    this.#running.set(key, computation)
    computation.settleWith(this.#obtain(computation, stale))

    // Later callers start a new computation.
    computation.entry.catch(() => {}).finally(() => this.#remove(computation))
    return computation
  }

  #leave(computation: Computation): void {
    computation.callers--
    if (computation.callers > 0) return
    this.#remove(computation)
    computation.abort.abort(new TsunagiError('ERR_TIMEOUT', 'no caller is waiting for the value anymore'))
  }

  #remove(computation: Computation): void {
    if (this.#running.get(computation.key) === computation) this.#running.delete(computation.key)
  }

  /** Requests the lease, and computes the value if this node gets it. */
  async #obtain(computation: Computation, stale: Entry | undefined): Promise<Entry> {
    const { engine, options: defaults } = this.#core
    const { key, newerThan, options } = computation
    const outcome = await engine.lease(key, {
      signal: computation.abort.signal,
      timeout: Number.POSITIVE_INFINITY,
      hold: options.computeTimeout ?? defaults.computeTimeout,
      durability: options.durability,
      wait: stale === undefined,
      newerThan,
    })

    if (outcome.kind === 'entry') return outcome.entry
    if (outcome.kind === 'held') return stale as Entry
    return await this.#compute(outcome.lease, computation)
  }

  async #compute(lease: Lease, computation: Computation): Promise<Entry> {
    const { counts } = this.#core
    const { compute, name: key, options } = computation

    const callers = computation.abort.signal
    const ended = new AbortController()
    const end = (): void => {
      if (lease.signal.aborted) computation.isDecided = true
      withoutContext(() => ended.abort(callers.aborted ? callers.reason : lease.signal.reason))
    }
    for (const signal of [lease.signal, callers]) addAbortCallback(signal, end)
    if (lease.signal.aborted || callers.aborted) end()

    counts.computed++
    computation.hasStarted = true
    try {
      const value = await abortable(async (signal) => compute({ key, signal }), ended.signal)
      computation.isDecided = true
      const { durability } = options
      const { ttl, stale } = resolveLifetime(this.#core, options)
      return await lease.complete(value, { ttl, stale, durability, signal: callers, timeout: Number.POSITIVE_INFINITY })
    } catch (error) {
      // Cancellation by the local callers is not a failure: callers on other nodes may still want the value.
      if (callers.aborted) lease.release()
      else {
        counts.failed++
        if (!lease.signal.aborted) lease.fail(errorMessageWithName(error))
      }
      throw error
    } finally {
      for (const signal of [lease.signal, callers]) removeAbortCallback(signal, end)
    }
  }
}
