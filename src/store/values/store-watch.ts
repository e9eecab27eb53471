import { TsunagiError } from '../../base/errors.ts'
import { addAbortCallback, type Deferred, removeAbortCallback } from '../../base/wait.ts'
import type { Sendable, Term } from '../../erlang/term/index.ts'
import type { Change, Entry, EntryPage } from '../engine/engine.ts'
import { keyWithin } from '../engine/namespace-keys.ts'
import type { Version } from '../engine/version.ts'
import { type StoreCore, withUnreadableValue } from './store-core.ts'

/** An event of a watch. */
export type WatchEvent<T extends Sendable = Term> =
  | {
      readonly type: 'put'
      /** The key, without its namespace. */
      readonly key: string
      readonly value: T
      readonly version: Version
      /** `'snapshot'`: the value existed when the watch started. */
      readonly cause: 'snapshot' | Change['cause']
    }
  /** All existing values have been returned. Changes follow. */
  | { readonly type: 'synced' }
  | { readonly type: 'delete'; readonly key: string; readonly version: Version; readonly cause: Change['cause'] }

/** Options of `store.watch`. */
export interface WatchOptions {
  /** Watch only keys with this prefix. Default: all keys. An explicit `undefined` is refused. */
  readonly prefix?: string
  /** Whether to start with the existing values. Default true. */
  readonly snapshot?: boolean | undefined
  /** Stops the iteration when aborted. */
  readonly signal?: AbortSignal | undefined
  /** The maximum number of keys with unread changes. Above it, the iterator throws `ERR_LIMIT`. Default 100,000. */
  readonly capacity?: number | undefined
}

/** A watch's options after validation, with defaults applied. */
export interface WatchScope {
  /** The prefix of the namespace. */
  readonly prefix: string
  /** The prefix that all watched keys have within the namespace. */
  readonly keyPrefix: string
  /** Whether `keyPrefix` is the only watched key. */
  readonly isOneKey: boolean
  readonly snapshot: boolean
  readonly capacity: number
  readonly signal: AbortSignal | undefined
}

/**
 * An async iterator that yields the existing values and then every change. Changes are coalesced per key: a slow reader
 * gets only the latest change to each key, so it always converges on the current values and at most one change per key
 * is buffered. Exiting the loop closes the watch.
 */
export interface StoreWatch<T extends Sendable = Term>
  extends AsyncIterableIterator<WatchEvent<T>, undefined>,
    AsyncDisposable {
  readonly closed: boolean

  return(): Promise<IteratorResult<WatchEvent<T>, undefined>>

  /** Closes the watch. Buffered changes can still be read. Idempotent. */
  close(): void

  [Symbol.asyncIterator](): this
}

export class StoreWatchImpl<T extends Sendable = Term> implements StoreWatch<T> {
  /** Gives an event its value. */
  readValue = (entry: Entry): Term => entry.value
  readonly #core: StoreCore
  readonly #scope: WatchScope
  #snapshot: Iterator<readonly [string, Entry]> | undefined
  /** With `keep: 'none'`: the rest of the snapshot, which is still on the server. */
  #pages: AsyncIterator<EntryPage> | undefined
  /** The latest unread change of each key, in the order in which the keys first changed. */
  readonly #changes = new Map<string, Change>()
  /** Kept while changes are waiting, because a new iterator would have to skip the slots of all delivered ones. */
  #unread: Iterator<Change, undefined> | undefined
  readonly #stopListening: () => void
  readonly #pendingReads: Deferred<IteratorResult<WatchEvent<T>, undefined>>['resolve'][] = []
  /** The next value or page is not on this node, and is being fetched. */
  #fetching: AbortController | undefined
  /** An event whose value has just been fetched. It is delivered before any other event. */
  #fetched: WatchEvent<T> | undefined
  #inSnapshot: boolean
  #closed = false
  #error: unknown

  constructor(core: StoreCore, scope: WatchScope) {
    this.#core = core
    this.#scope = scope
    this.#inSnapshot = scope.snapshot
    if (scope.snapshot) core.finishLoading()

    const prefix = scope.prefix + scope.keyPrefix
    const subscription = core.remote && new AbortController()
    if (subscription !== undefined) {
      const options = {
        signal: subscription.signal,
        isOneKey: scope.isOneKey,
        onGap: (error: Error) => this.#fail(error),
      }
      this.#pages = core.engine.remote?.watch(prefix, options)
    } else if (scope.snapshot && !core.gate.isOpen) void this.#awaitExistingData()
    else if (scope.snapshot) this.#takeSnapshot()

    const listener = (change: Change): void => this.#changed(change)
    const removeListener = scope.isOneKey ? core.onKeyChange(prefix, listener) : core.onChange(listener, prefix)
    const removeCloser = core.onClose(() => this.close())
    const removeSplitListener = core.splitListeners.add((error) => this.#fail(error))
    const onAbort = (): void => void this.return()
    addAbortCallback(scope.signal, onAbort)
    this.#stopListening = () => {
      subscription?.abort()
      removeListener()
      removeCloser()
      removeSplitListener()
      removeAbortCallback(scope.signal, onAbort)
    }

    if (scope.signal?.aborted === true) onAbort()
    else if (core.failure !== undefined) this.#fail(core.failure)
  }

  get closed(): boolean {
    return this.#closed
  }

  next(): Promise<IteratorResult<WatchEvent<T>, undefined>> {
    const event = this.#take()
    if (event !== undefined) return Promise.resolve({ value: event, done: false })
    if (this.#error !== undefined) {
      const error = this.#error
      this.#error = undefined
      return Promise.reject(error)
    }
    if (this.#closed) return Promise.resolve({ value: undefined, done: true })
    return new Promise((resolve) => this.#pendingReads.push(resolve))
  }

  return(): Promise<IteratorResult<WatchEvent<T>, undefined>> {
    this.#inSnapshot = false
    this.#fetched = undefined
    this.#changes.clear()
    this.close()
    return Promise.resolve({ value: undefined, done: true })
  }

  close(): void {
    if (this.#closed) return
    this.#closed = true
    this.#stopListening()
    this.#fetching?.abort()
    for (const resolve of this.#pendingReads.splice(0)) resolve(this.next())
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return()
  }

  /** Returns the next event; undefined if none is waiting, or if its value must be fetched first. */
  #take(): WatchEvent<T> | undefined {
    if (this.#fetching !== undefined) return undefined
    if (this.#fetched !== undefined) {
      const event = this.#fetched
      this.#fetched = undefined
      return event
    }

    while (this.#inSnapshot) {
      const next = this.#snapshot?.next()
      if (next === undefined || next.done === true) {
        if (this.#pages !== undefined) return void this.#fetchPage(this.#pages)
        this.#inSnapshot = false
        this.#snapshot = undefined
        return { type: 'synced' }
      }
      const [key, entry] = next.value
      const name = this.#matchKey(key)
      if (name === undefined) continue

      // A pending change is at least as new as the snapshot's entry, so it takes the entry's place.
      const change = this.#changes.get(key)
      if (change?.entry !== undefined) {
        this.#changes.delete(key)
        return this.#toEvent(change)
      }
      if (change === undefined && !this.#core.isExpired(entry)) return this.#put(key, name, entry, 'snapshot')
    }

    if (this.#changes.size === 0) return undefined
    this.#unread ??= this.#changes.values()
    const change = this.#unread.next().value as Change
    this.#changes.delete(change.key)
    if (this.#changes.size === 0) this.#unread = undefined
    return this.#toEvent(change)
  }

  /** The table's own iterator would never end on a busy store, and would retain memory while the reader is idle. */
  #takeSnapshot(): void {
    const prefix = this.#scope.prefix + this.#scope.keyPrefix
    const entries: (readonly [string, Entry])[] = []
    if (this.#scope.isOneKey) {
      const entry = this.#core.peek(prefix)
      if (entry !== undefined) entries.push([prefix, entry])
    } else {
      for (const entry of this.#core.engine.entries()) if (entry[0].startsWith(prefix)) entries.push(entry)
    }
    this.#snapshot = entries.values()
  }

  #changed(change: Change): void {
    if (this.#matchKey(change.key) === undefined) return
    // A snapshot that has yet to be taken will include the change.
    if (this.#inSnapshot && this.#snapshot === undefined && this.#core.remote === undefined) return
    this.#changes.set(change.key, change)
    this.#deliver()

    if (this.#changes.size <= this.#scope.capacity) return
    const message = `more than ${this.#scope.capacity} keys have changed since the watch was last read`
    this.#fail(new TsunagiError('ERR_LIMIT', message))
  }

  #fail(error: unknown): void {
    if (this.#closed) return
    this.#error = error
    this.#inSnapshot = false
    this.#changes.clear()
    this.close()
  }

  /** Delivers the next events to pending `next()` calls. */
  #deliver(): void {
    while (this.#pendingReads.length > 0) {
      const event = this.#take()
      if (event === undefined) return
      this.#pendingReads.shift()?.({ value: event, done: false })
    }
  }

  #toEvent({ key, entry, version, cause }: Change): WatchEvent<T> | undefined {
    const name = this.#matchKey(key) as string
    return entry === undefined ? { type: 'delete', key: name, version, cause } : this.#put(key, name, entry, cause)
  }

  /** Returns undefined if the value must be fetched first. */
  #put(key: string, name: string, entry: Entry, cause: 'snapshot' | Change['cause']): WatchEvent<T> | undefined {
    if (entry.missingBytes !== undefined) return void this.#fetch(key, name, entry.version, cause)
    return this.#putEvent(name, entry, cause)
  }

  /**
   * Fetches a value for an event. If the key changes during the fetch, the event is dropped in favor of that change.
   */
  async #fetch(key: string, name: string, version: Version, cause: 'snapshot' | Change['cause']): Promise<void> {
    const fetching = new AbortController()
    this.#fetching = fetching
    try {
      await this.#core.engine.fetch?.(key, { timeout: Number.POSITIVE_INFINITY, signal: fetching.signal })
      const entry = this.#core.engine.read(key)
      if (entry?.version.equals(version)) this.#fetched = this.#putEvent(name, entry, cause)
      else if (this.#inSnapshot && entry !== undefined) {
        // The key exists, so it must precede `synced`.
        this.#changes.delete(key)
        return await this.#fetch(key, name, entry.version, 'put')
      }
    } catch {
      // The watch or the store was closed.
    }
    this.#fetching = undefined
    this.#deliver()
  }

  /** Delays the snapshot, which would otherwise be empty on a node that has just opened the store. */
  async #awaitExistingData(): Promise<void> {
    this.#fetching = new AbortController()
    try {
      await this.#core.gate.ready({ timeout: Number.POSITIVE_INFINITY, signal: this.#fetching.signal })
      this.#takeSnapshot()
    } catch (error) {
      this.#inSnapshot = false
      this.#fail(error)
    }
    this.#fetching = undefined
    this.#deliver()
  }

  async #fetchPage(pages: AsyncIterator<EntryPage>): Promise<void> {
    if (this.#closed) return
    this.#fetching = new AbortController()
    try {
      const page = await pages.next()
      if (page.done === true) this.#pages = undefined
      else this.#snapshot = page.value[Symbol.iterator]()
    } catch (error) {
      this.#fail(error)
    }
    this.#fetching = undefined
    this.#deliver()
  }

  #matchKey(key: string): string | undefined {
    const { isOneKey, keyPrefix, prefix } = this.#scope
    const name = keyWithin(prefix, key)
    return (isOneKey ? name === keyPrefix : name?.startsWith(keyPrefix)) ? name : undefined
  }

  #putEvent(key: string, entry: Entry, cause: 'snapshot' | Change['cause']): WatchEvent<T> {
    const { version } = entry
    try {
      return { type: 'put', key, value: this.readValue(entry) as T, version, cause }
    } catch (error) {
      return withUnreadableValue({ type: 'put', key, version, cause }, error)
    }
  }
}
