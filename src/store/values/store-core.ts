import type { Clock } from '../../base/clock.ts'
import { TsunagiError } from '../../base/errors.ts'
import { Callbacks } from '../../base/events.ts'
import type { Defined } from '../../base/options.ts'
import { PrefixIndex } from '../../base/prefix-index.ts'
import { wallClock, yieldToEventLoop } from '../../base/timers.ts'
import { takeTurn } from '../../base/turn.ts'
import type { WaitOptions } from '../../base/wait.ts'
import type { Sendable, Term, TermOptions } from '../../erlang/term/index.ts'
import { submitAbortable } from '../engine/aborted-writes.ts'
import type {
  Applied,
  Change,
  EngineFactory,
  EngineOptions,
  Entry,
  RemoteValues,
  StoreEngine,
  SubmitOptions,
} from '../engine/engine.ts'
import { PendingBytes } from '../engine/pending-bytes.ts'
import type { StoreError } from '../engine/store-error.ts'
import { defaultTimeout } from '../engine/timeout.ts'
import type { Version } from '../engine/version.ts'
import { DataGate } from './data-gate.ts'
import { PendingWrites } from './pending-writes.ts'
import { ReadBarrier } from './read-barrier.ts'

/** The result of `store.entry`. */
export interface StoreEntry<T extends Sendable = Term> {
  readonly value: T
  readonly version: Version
  /** When the value becomes stale, as a Unix timestamp in milliseconds on the loader's clock. Undefined means never. */
  readonly staleAt: number | undefined
  /** When the value expires, as a Unix timestamp in milliseconds on the loader's clock. Undefined means never. */
  readonly expiresAt: number | undefined
}

/** Converts an engine's entry to its public form. */
export function toStoreEntry<T extends Sendable>(entry: Entry): StoreEntry<T> {
  const { version, staleAt, expiresAt } = entry
  try {
    return { value: entry.value as T, version, staleAt, expiresAt }
  } catch (error) {
    return withUnreadableValue({ version, staleAt, expiresAt }, error)
  }
}

/** Returns one listener's view of a change. Each of its entries makes one copy of its value, when that is first read. */
export function toOwnChange(change: Change): Change {
  const { entry, previous } = change
  return { ...change, entry: entry && toOwnEntry(entry), previous: previous && toOwnEntry(previous) }
}

function toOwnEntry(entry: Entry): Entry {
  const { version, staleAt, expiresAt, owner } = entry
  let value: Term
  return {
    get value(): Term {
      value ??= entry.value
      return value
    },
    get bytes(): Uint8Array {
      return entry.bytes
    },
    get missingBytes(): number | undefined {
      return entry.missingBytes
    },
    version,
    staleAt,
    expiresAt,
    owner,
  }
}

/** Adds a `value` that throws when it is read, so that a key that cannot be decoded does not end a scan or a watch. */
export function withUnreadableValue<const Rest extends object>(
  rest: Rest,
  error: unknown,
): Rest & { readonly value: never } {
  return {
    ...rest,
    get value(): never {
      throw error
    },
  }
}

/** The events that a store emits, with their arguments. */
export interface StoreEvents {
  /** A value on this node has changed. Keys in a namespace are prefixed with the namespace's name and U+0000. */
  change: [change: Change]
  /** The loader has changed. `name` is undefined if there is no loader. */
  loader: [name: string | undefined]
  /**
   * The store cannot acknowledge writes, because its disk or its server failed. Values can still be read, unless the error is
   * `ERR_STORE_SPLIT`.
   */
  failed: [error: StoreError]
  /** The store can acknowledge writes again. */
  recovered: []
  /** A stale value could not be recomputed. It is served until it expires. */
  'refresh-failed': [key: string, error: unknown]
  close: []
}

/** An event yielded by `store.events()`. */
export type StoreEvent =
  | { readonly type: 'loader'; readonly name: string | undefined }
  | { readonly type: 'failed'; readonly error: StoreError }
  | { readonly type: 'recovered' }
  | { readonly type: 'refresh-failed'; readonly key: string; readonly error: unknown }
  | { readonly type: 'close' }

/** A store's counters on this node since it was opened. */
export interface StoreStats {
  /** `get` and `getEntry` calls that found a value, fresh or stale. */
  readonly hits: number
  /** `get` and `getEntry` calls that found no value. */
  readonly misses: number
  /** Hits that returned a stale value. */
  readonly stale: number
  /** Computations that ran on this node. */
  readonly computed: number
  /** Computations that failed. */
  readonly failed: number
  /** Values that were evicted to make room. See the `maxEntries` option. */
  readonly evicted: number
}

/** The validated options that a {@link StoreCore} needs. See `StoreOptions`. */
export interface CoreOptions {
  readonly name: string
  readonly engine: EngineFactory
  readonly engineOptions: EngineOptions
  readonly terms: Defined<TermOptions>
  readonly ttl: number | undefined
  readonly stale: number
  readonly computeTimeout: number
  readonly access: 'write' | 'read' | 'none'
}

/** The state that a store shares with its namespaces, computations, updates and watches. */
export class StoreCore {
  readonly options: CoreOptions
  readonly clock: Clock
  /** Returns the Unix time in milliseconds, on the server's clock if the engine has one. */
  readonly wallClock: () => number
  readonly counts: { -readonly [K in keyof StoreStats]: number } = {
    hits: 0,
    misses: 0,
    stale: 0,
    computed: 0,
    failed: 0,
    evicted: 0,
  }
  readonly pendingWrites = new PendingWrites()
  /** Counts a put from its call. The engine counts every kind of write, but only once it has reached the engine. */
  readonly pendingBytes = new PendingBytes()
  readonly #listeners = new PrefixIndex<(change: Change) => void>()
  readonly #closers = new Set<() => void>()
  /** Called when this node's copy turns out to be split, for the reads that are still in progress. */
  readonly splitListeners = new Callbacks<[error: StoreError]>()
  #engine: StoreEngine | undefined
  #barrier: ReadBarrier | undefined
  #gate: DataGate | undefined
  #closed = false

  constructor(options: CoreOptions, clock: Clock) {
    this.options = options
    this.clock = clock
    this.wallClock = () => this.#engine?.wallClock?.() ?? wallClock()
  }

  get closed(): boolean {
    return this.#closed
  }

  /** @throws TsunagiError `ERR_CLOSED` */
  get engine(): StoreEngine {
    if (this.#closed || this.#engine === undefined) throw this.closedError()
    return this.#engine
  }

  /** Read-only access to the engine, which still works while the node is closing. @throws TsunagiError `ERR_CLOSED` */
  get table(): Pick<StoreEngine, 'read' | 'entries'> {
    if (this.#engine === undefined) throw this.closedError()
    return this.#engine
  }

  /** See {@link StoreEngine.opening}. */
  get opening(): StoreEngine['opening'] {
    return this.#engine?.opening
  }

  /** See {@link StoreEngine.failure}. */
  get failure(): StoreError | undefined {
    return this.#engine?.failure
  }

  /** Defined with `keep: 'none'`. */
  get remote(): RemoteValues | undefined {
    return this.#engine?.remote
  }

  /** Like {@link StoreCore.table}, it still works while the node is closing. @throws TsunagiError `ERR_CLOSED` */
  get gate(): DataGate {
    if (this.#gate === undefined) throw this.closedError()
    return this.#gate
  }

  attach(engine: StoreEngine): void {
    this.#engine = engine
    this.#gate = new DataGate(this, engine)
  }

  /** Like {@link StoreEngine.submit}, for a write with a caller's signal. @throws TsunagiError `ERR_LIMIT` */
  submit(command: Parameters<StoreEngine['submit']>[0], options: SubmitOptions | undefined): Promise<Applied> {
    return this.pendingWrites.track(() => submitAbortable(options?.signal, () => this.engine.submit(command, options)))
  }

  /** See `Values.catchUp`. @throws TsunagiError `ERR_TIMEOUT`, `ERR_CLOSED`; the signal's reason */
  async catchUp({ timeout, signal }: WaitOptions = {}): Promise<true> {
    const { engine, options } = this
    if (engine.remote !== undefined) return true

    this.#barrier ??= new ReadBarrier(engine, this.clock)
    await this.#barrier.wait(timeout ?? defaultTimeout(options.engineOptions), signal)
    if (this.#closed) throw this.closedError()
    // A miss is now certain, so it must not wait for the initial sync, beyond the caller's timeout.
    this.gate.markLoaded()
    return true
  }

  /** The entry of a key, unless it has expired. A split copy has none, so that its gate rejects every read. */
  live(key: string): Entry | undefined {
    const entry = this.failure === undefined ? this.#engine?.read(key) : undefined
    return entry === undefined || this.isExpired(entry) ? undefined : entry
  }

  /** Like {@link StoreCore.live}, for synchronous reads, which cannot wait until a directory has been loaded. */
  liveNow(key: string): Entry | undefined {
    return this.live(key) ?? (this.finishLoading() ? this.live(key) : undefined)
  }

  /** Returns a key's local entry, which may have expired, without changing what is evicted next. */
  peek(key: string): Entry | undefined {
    const engine = this.#engine
    return engine?.peek === undefined ? engine?.read(key) : engine.peek(key)
  }

  /**
   * Reads a key's live entry with its value, from the server or another node if necessary.
   *
   * @throws the same errors as {@link DataGate.wait}, instead of reporting a miss that may be false
   */
  async read(key: string, options: WaitOptions = {}): Promise<Entry | undefined> {
    if (!this.gate.isOpen && this.live(key) === undefined) await this.gate.wait(options)
    return this.readUnchecked(key, options)
  }

  /** Like {@link StoreCore.read}, for a store that may be incomplete. */
  async readUnchecked(key: string, options?: WaitOptions): Promise<Entry | undefined> {
    // Throws if the store is closed.
    void this.table
    if (this.remote !== undefined) return this.remote.get(key, options)

    while (this.live(key)?.missingBytes !== undefined) await this.engine.fetch?.(key, options)
    return this.live(key)
  }

  /**
   * Iterates over the live entries whose engine keys have a prefix, from the server or other nodes if necessary.
   *
   * @param withValues if false, an entry may have `missingBytes` instead of a value
   */
  async *scan(prefix: string, withValues = true): AsyncGenerator<readonly [string, Entry], void, undefined> {
    if (!this.gate.isOpen) await this.gate.wait({})
    yield* this.scanUnchecked(prefix, withValues)
  }

  /** Like {@link StoreCore.scan}, for a store that may be incomplete. */
  async *scanUnchecked(prefix: string, withValues: boolean): AsyncGenerator<readonly [string, Entry], void, undefined> {
    if (this.remote !== undefined) {
      for await (const page of this.remote.scan(prefix, withValues)) yield* page
      return
    }

    for (const [key, local] of this.table.entries()) {
      if (!takeTurn()) await yieldToEventLoop()
      if (!key.startsWith(prefix) || this.isExpired(local)) continue
      const entry = withValues && local.missingBytes !== undefined ? await this.readUnchecked(key) : local
      if (entry !== undefined) yield [key, entry]
    }
    if (this.failure !== undefined) throw this.failure
  }

  /** @throws TsunagiError `ERR_UNSUPPORTED` with `keep: 'none'` */
  checkLocalRead(method: string, alternative: string): void {
    if (this.remote === undefined) return
    const reason = `the store ${this.options.name} has keep: 'none', so its values are only on the server`
    throw new TsunagiError('ERR_UNSUPPORTED', `${method}() is synchronous, but ${reason}: use ${alternative}()`)
  }

  /** See {@link StoreEngine.finishLoading}. */
  finishLoading(): boolean {
    return this.#engine?.finishLoading?.() === true
  }

  /** Whether an entry has expired, even if the loader has not removed it yet. */
  isExpired({ expiresAt }: Entry): boolean {
    return expiresAt !== undefined && this.wallClock() >= expiresAt
  }

  isStale({ staleAt }: Entry): boolean {
    return staleAt !== undefined && this.wallClock() >= staleAt
  }

  /** Calls the key's listeners in the order in which they were added. They must not throw. */
  changed(change: Change): void {
    for (const listener of this.#listeners.matching(change.key)) listener(change)
  }

  /** Calls `listener` for every change to a key that starts with `prefix`. Returns a function that removes it. */
  onChange(listener: (change: Change) => void, prefix = ''): () => void {
    return this.#listeners.addPrefix(prefix, listener)
  }

  /** Calls `listener` for every change to one key. Returns a function that removes it. */
  onKeyChange(key: string, listener: (change: Change) => void): () => void {
    return this.#listeners.addKey(key, listener)
  }

  /** Calls `closer` when the store closes. Returns a function that removes it. */
  onClose(closer: () => void): () => void {
    this.#closers.add(closer)
    return () => this.#closers.delete(closer)
  }

  /** Releases the values. Nothing can be read afterward. */
  forget(): void {
    this.#engine = undefined
    this.#gate = undefined
  }

  /** Stops everything that uses the store. Its values remain readable. */
  close(): void {
    this.#closed = true
    for (const closer of [...this.#closers]) closer()
    this.#closers.clear()
    this.#listeners.clear()
  }

  closedError(): TsunagiError {
    return new TsunagiError('ERR_CLOSED', `the store ${this.options.name} is closed`)
  }
}
