import type { Clock } from '../../base/clock.ts'
import { TsunagiError } from '../../base/errors.ts'
import { pause, type WaitOptions, withTimeout } from '../../base/wait.ts'
import type { EngineFactory, EngineOptions, Entry, ReadyOptions, StoreEngine } from '../engine/engine.ts'
import { IMPORT_MARKER_KEY } from '../engine/service-keys.ts'
import { defaultTimeout } from '../engine/timeout.ts'

const IMPORT_CHECK_INTERVAL_MS = 250
/** The key of the lease with which a waiting write finds out whether it can succeed. User keys cannot start with U+0000. */
const PROBE_KEY = '\0probe'

/** What a {@link DataGate} needs from its store. */
interface GatedStore {
  readonly options: { readonly name: string; readonly engine: EngineFactory; readonly engineOptions: EngineOptions }
  readonly clock: Clock
  readonly closed: boolean
  closedError(): Error
  peek(key: string): Entry | undefined
}

/**
 * Decides whether a missing key proves anything. It does not until this node has first received the store's data, nor
 * while an import is incomplete, nor once its copy is split. An outage changes nothing: the local copy is then merely stale.
 *
 * Writes wait for the data too, because only the data tells whether an import is incomplete.
 */
export class DataGate {
  readonly #store: GatedStore
  readonly #engine: StoreEngine
  /** Starts the writes that wait for the data, in the order of their calls. */
  readonly #earlyWrites = new Set<() => void>()
  #hasData = false
  /** With `keep: 'none'`: whether the server had the marker of an import when it was last asked. */
  #serverHasMarker: boolean | undefined

  constructor(store: GatedStore, engine: StoreEngine) {
    this.#store = store
    this.#engine = engine
    // The data must count even if the engine has lost its loader again by the first read.
    engine.ready({ timeout: Number.POSITIVE_INFINITY }).then(
      () => this.markLoaded(),
      () => {},
    )
  }

  get isOpen(): boolean {
    if (this.#engine.remote !== undefined) return this.#serverHasMarker === false
    return this.#isLoaded && !this.isImporting && this.#engine.failure === undefined
  }

  get isImporting(): boolean {
    if (this.#engine.remote !== undefined) return this.#serverHasMarker === true
    return this.#store.peek(IMPORT_MARKER_KEY) !== undefined
  }

  /** Records that this node has caught up. */
  markLoaded(): void {
    this.#hasData = true
    if (this.#engine.remote === undefined) this.#startEarlyWrites()
  }

  /** Whether a write must go through {@link DataGate.write}, because it is too early to check it, or earlier ones wait. */
  get holdsWrites(): boolean {
    const isKnown = this.#engine.remote === undefined ? this.#isLoaded : this.#serverHasMarker !== undefined
    return !isKnown || this.#earlyWrites.size > 0
  }

  /**
   * Calls `submit` with the remaining time, once the store is known to have no incomplete import.
   *
   * @throws the same errors as {@link DataGate.wait} and as a write
   */
  write<Options extends WaitOptions, T>(options: Options, submit: (rest: Options) => Promise<T>): Promise<T> {
    const { clock } = this.#store
    const { timeout } = options
    const calledAt = clock.now()
    const remaining = (): Options =>
      timeout === undefined ? options : { ...options, timeout: Math.max(0, timeout - (clock.now() - calledAt)) }

    return new Promise((resolve, reject) => {
      const start = (): void => {
        try {
          this.rejectIfUnusable()
          submit(remaining()).then(resolve, reject)
        } catch (error) {
          reject(error)
        }
      }
      if (!this.holdsWrites) return start()

      this.#earlyWrites.add(start)
      this.#reachLoader(options)
        .then(() => this.wait(remaining()))
        .then(
          () => this.#startEarlyWrites(),
          (error: unknown) => this.#earlyWrites.delete(start) && reject(error),
        )
    })
  }

  /** For a synchronous read. @throws TsunagiError `ERR_NOT_READY`, `ERR_BACKUP`, `ERR_CLOSED`; StoreError `ERR_STORE_SPLIT` */
  check(method: string, alternative: string): void {
    if (this.isOpen) return
    this.rejectIfUnusable()
    if (this.#store.closed) throw this.#store.closedError()
    const problem = `store.${method}() was called before the store ${this.#store.options.name} had its data`
    throw new TsunagiError('ERR_NOT_READY', `${problem}. Await store.ready() first, or use ${alternative}()`)
  }

  /** @throws TsunagiError `ERR_BACKUP`; StoreError `ERR_STORE_SPLIT` */
  rejectIfUnusable(): void {
    const { failure } = this.#engine
    if (failure !== undefined) throw failure
    if (this.isImporting) throw this.#importError()
  }

  /** Waits for the data, but not for an import. @throws TsunagiError `ERR_BACKUP`; the same errors as `ready` */
  async wait(options: WaitOptions): Promise<void> {
    const engine = this.#engine
    if (engine.remote !== undefined) await this.checkImport(options)
    else {
      const { timeout, signal } = (await engine.opening?.(options)) ?? options
      if (!this.#isLoaded) await engine.ready(timeout === undefined ? { signal } : { timeout, signal })
      this.markLoaded()
    }
    this.rejectIfUnusable()
  }

  /** See `Store.ready`. An import may still be running, so it gets the rest of the time. */
  async ready(options: ReadyOptions): Promise<void> {
    const { clock, options: store } = this.#store
    const startedAt = clock.now()
    await this.#engine.ready(options)
    this.markLoaded()
    if (this.isOpen) return

    const timeout =
      options.timeout === undefined
        ? defaultTimeout(store.engineOptions)
        : Math.max(0, options.timeout - (clock.now() - startedAt))
    const timedOut = (): Error =>
      this.isImporting
        ? this.#importError()
        : new TsunagiError('ERR_TIMEOUT', `the store ${store.name} was not ready: its server did not reply`)
    await withTimeout({ clock, timeout, signal: options.signal }, timedOut, async (signal) => {
      while (await this.checkImport({ signal }).catch(() => true)) {
        if (this.#store.closed) throw this.#store.closedError()
        await pause(IMPORT_CHECK_INTERVAL_MS, clock, signal)
      }
    })
  }

  /** Like {@link DataGate.isImporting}, but asks the server if this node has no copy. */
  async checkImport(options: WaitOptions = {}): Promise<boolean> {
    const { remote } = this.#engine
    if (remote !== undefined) this.#serverHasMarker = (await remote.get(IMPORT_MARKER_KEY, options)) !== undefined
    return this.isImporting
  }

  #startEarlyWrites(): void {
    for (const start of this.#earlyWrites) {
      this.#earlyWrites.delete(start)
      start()
    }
  }

  /** Fails as a write would, for example without a quorum, but changes nothing. */
  async #reachLoader({ signal, timeout }: WaitOptions): Promise<void> {
    if (!this.#store.options.engine.isEmbedded) return
    const outcome = await this.#engine.lease(PROBE_KEY, {
      signal,
      ...(timeout !== undefined && { timeout }),
      wait: false,
    })
    if (outcome.kind === 'lease') outcome.lease.release()
  }

  get #isLoaded(): boolean {
    this.#hasData ||= this.#engine.hasData
    return this.#hasData && this.#engine.failure === undefined
  }

  #importError(): TsunagiError {
    const problem = `an import into the store ${this.#store.options.name} is incomplete, so keys are missing`
    return new TsunagiError('ERR_BACKUP', `${problem}. Wait for it or, if it was interrupted, run it again`)
  }
}
