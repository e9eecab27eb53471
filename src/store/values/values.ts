import type { Sendable, Term } from '../../erlang/term/index.ts'
import type { Counter, SubmitOptions } from '../engine/engine.ts'
import type { Version } from '../engine/version.ts'
import type { Compute, ComputeOptions } from './computations.ts'
import type { Key, KeyFilter } from './keys.ts'
import { type ChangeOrDelete, type ChangeValue, deleteKey } from './pending-update.ts'
import type { ReadOptions } from './read-options.ts'
import type { StoreEntry } from './store-core.ts'
import type { StoreWatch, WatchOptions } from './store-watch.ts'
import type {
  Changes,
  CounterOptions,
  DeleteOptions,
  ExpireOptions,
  IncrementOptions,
  PutOptions,
  UpdateOptions,
} from './write-options.ts'

/**
 * The values of a store, or of one of its namespaces.
 *
 * A node without a quorum serves local reads, and rejects writes with `ERR_NO_QUORUM`.
 * `docs/guarantees/stores.md` has the consistency of each operation.
 */
export interface Values {
  /**
   * Synchronously returns the local value, or undefined if there is none. The value is your own copy, and may be stale. To
   * distinguish a stored `undefined` from a missing value, use {@link Values.has}. Await `store.ready()` before any
   * synchronous read: until then, a miss throws `ERR_NOT_READY`.
   *
   * With `keep: 'used'`, this finds only values that are in this node's memory. {@link Values.get} fetches the rest.
   *
   * @throws OptionError for an invalid key; TsunagiError `ERR_UNSUPPORTED` with `keep: 'none'`, like all synchronous
   *   reads
   */
  peek<T extends Sendable = Term>(key: Key): T | undefined

  /** Whether the key has a value, even if that is `undefined`. @throws OptionError for an invalid key */
  has(key: Key): boolean

  /**
   * Returns the local value with its version and lifetime, or undefined if there is none. With `keep: 'used'`, it has
   * the same limitation as {@link Values.peek}.
   *
   * @throws OptionError for an invalid key
   */
  entry<T extends Sendable = Term>(key: Key): StoreEntry<T> | undefined

  /**
   * Iterates over the keys on this node, excluding nested namespaces. Changes during the iteration may be included.
   * Every key is visited, even with a `prefix`.
   *
   * @throws OptionError for a pattern such as `'cache:*'`
   * @example
   * await store.deleteMany(store.keys({ prefix: 'cache:' }))
   */
  keys(filter?: KeyFilter): IterableIterator<string>

  /** Like {@link Values.keys}, but with each key's entry. Skips the values that {@link Values.entry} does not find. */
  entries<T extends Sendable = Term>(filter?: KeyFilter): IterableIterator<[string, StoreEntry<T>]>

  /** The asynchronous version of {@link Values.entry}, which works with any `keep` setting. */
  getEntry<T extends Sendable = Term>(key: Key, options?: ReadOptions): Promise<StoreEntry<T> | undefined>

  /**
   * The asynchronous version of {@link Values.entries}, which works with any `keep` setting. It reads from a server in
   * pages, in no particular order.
   *
   * @example
   * for await (const [key, { value }] of store.scan({ prefix: 'cart:' })) console.log(key, value)
   */
  scan<T extends Sendable = Term>(filter?: KeyFilter): AsyncIterableIterator<[string, StoreEntry<T>]>

  /** Counts the keys that {@link Values.scan} finds. It visits each key, but does not transfer the values. */
  count(filter?: KeyFilter): Promise<number>

  /**
   * Waits until this node has every write that was acknowledged on any node before the call, and every `put`, `write`
   * and `delete` that was called on this node, awaited or not. Local reads such as `peek` and `keys` then reflect them.
   * This costs one round trip to the loader, which all callers in one event-loop turn share.
   *
   * @throws TsunagiError `ERR_TIMEOUT` if the loader does not reply in time, `ERR_CLOSED`; OptionError; the signal's
   *   reason
   */
  catchUp(options?: ReadOptions): Promise<true>

  /**
   * Returns a key's value, without a network round trip if this node has it. A node that has just joined first waits
   * for its initial sync, and rejects with `ERR_TIMEOUT` if that does not finish. Without `compute`, a missing value resolves to undefined.
   *
   * With `compute`, this is a read-through cache with stampede protection: a missing value is computed once in the
   * whole cluster while all other callers wait for the result. If the computing node crashes or takes too long, another
   * caller takes over. A stale value is returned immediately and recomputed in the background. Without a
   * quorum, each node computes a missing value for its own callers, and does not store it.
   *
   * @throws any error from `compute` if it ran on this node, or otherwise StoreError `ERR_COMPUTE` with that error's
   *   message. Nothing is stored in either case
   * @throws StoreError `ERR_COMPUTE_TIMEOUT`, `ERR_NO_LOADER`, `ERR_NO_QUORUM`; EncodeError if the value cannot be
   *   encoded; TsunagiError `ERR_TIMEOUT` after `timeout` ms (default 60,000), `ERR_LIMIT`, `ERR_CLOSED`; the signal's reason
   * @example
   * const rates = await store.get('rates', () => fetchRates(), { ttl: 60_000 })
   * const session = await store.get(id, { consistent: true })
   */
  get<T extends Sendable = Term>(key: Key, options?: ReadOptions): Promise<T | undefined>
  get<T extends Sendable>(key: Key, compute: Compute<T>, options?: ComputeOptions & ReadOptions): Promise<T>

  /** Like {@link Values.get} for several keys. The values are in the order of the keys. */
  getMany<T extends Sendable = Term>(keys: Iterable<Key>, options?: ReadOptions): Promise<(T | undefined)[]>
  getMany<T extends Sendable>(
    keys: Iterable<Key>,
    compute: Compute<T>,
    options?: ComputeOptions & ReadOptions,
  ): Promise<T[]>

  /**
   * Writes a value. Resolves with its version when the write has the requested durability, and can be read on this
   * node.
   *
   * @throws EncodeError with the path to the field that cannot be encoded, in which case nothing is written
   * @throws StoreError `ERR_NO_LOADER`, `ERR_NO_QUORUM`, `ERR_VERSION`, `ERR_STORE_DISK`; OptionError
   * @throws TsunagiError `ERR_TIMEOUT` after `timeout` ms (default 10,000; the write may still take effect),
   *   `ERR_CLOSED`
   */
  put(key: Key, value: Sendable, options?: PutOptions): Promise<Version>

  /**
   * Writes several values atomically: readers see all of them or none. Throws the same errors as {@link Values.put}.
   *
   * @param entries key-value pairs. An optional third element, `{ ttl, stale }`, overrides those options for one entry
   */
  putMany(entries: NonNullable<Changes<Sendable>['put']>, options?: UpdateOptions): Promise<Version | undefined>

  /**
   * Writes and deletes several values atomically. Throws the same errors as {@link Values.put}.
   *
   * @param changes `put` lists entries, as for {@link Values.putMany}, and `delete` lists keys. No key may be in both
   * @example
   * await store.write({ put: [['done.17', result]], delete: ['waiting.17'] })
   */
  write(changes: Changes<Sendable>, options?: UpdateOptions): Promise<Version | undefined>

  /**
   * Sets a new time to live for an existing key, like Redis's `PEXPIRE`. `Infinity` removes the expiry, and a `ttl` of
   * zero or less deletes the key. The value is written again, so it gets a new version and watchers see a `put`.
   *
   * @param ttl milliseconds from now
   * @returns whether the key had a value
   * @throws the same errors as {@link Values.update}
   * @example
   * await store.expire(`cart:${user}`, 3_600_000)
   */
  expire(key: Key, ttl: number, options?: ExpireOptions): Promise<boolean>

  /**
   * Atomically deletes a key and returns its value, like Redis's `GETDEL`. If several nodes take the same key, one gets
   * the value and the others get undefined. Finds a value that was just written on another node, unlike `peek`.
   *
   * @throws the same errors as {@link Values.update}. After `ERR_TIMEOUT`, the value may have been deleted
   * @example
   * const user = await store.take(`reset-token:${token}`)
   */
  take<T extends Sendable = Term>(key: Key, options?: SubmitOptions): Promise<T | undefined>

  /** Deletes a value and returns whether it existed. Throws the same errors as {@link Values.put}. */
  delete(key: Key, options?: DeleteOptions): Promise<boolean>

  /**
   * Deletes several values atomically, with the same guarantees as {@link Values.putMany}. Returns how many of them
   * existed. Throws the same errors as {@link Values.put}.
   */
  deleteMany(keys: Iterable<Key>, options?: SubmitOptions): Promise<number>

  /**
   * Deletes every value, except for values in nested namespaces. A key that another node writes meanwhile is deleted
   * too, but this node's later writes apply after the deletion of their keys. Keys are deleted in batches, and `timeout`
   * applies to each batch. Throws the same errors as {@link Values.put}.
   *
   * @returns how many values were deleted
   */
  clear(options?: SubmitOptions): Promise<number>

  /**
   * Atomically replaces a value with the result of `change`. No update is lost, even if many nodes update the key
   * concurrently. `change` receives the current value, or undefined if there is none, and is called again if another
   * node writes the key first. The value is its own copy, so it can edit and return it. It can also return
   * {@link deleteKey} to delete the key, or `noChange` to write nothing, but not undefined.
   *
   * The key keeps its expiry, unless the call or the store has a `ttl`. This node's later writes to the key wait for the
   * update, and its concurrent updates are combined into a single write.
   *
   * If `change` throws or returns `noChange` on an outdated value, it is called again too. If the value cannot be
   * confirmed in time, the update rejects with `ERR_UPDATE_TIMEOUT`, and any exception is its `cause`.
   *
   * `timeout` covers the whole call. A `change` that is slower than other nodes' writes to its key can lose every attempt,
   * so do slow work before the update or under a lock.
   *
   * @returns the result of `change`, with its version. After `noChange`, the current entry. If the key is deleted or
   *   missing, `value` is undefined
   * @throws any error from `change`; the same errors as {@link Values.put}, except `ERR_VERSION`; TypeError if `change`
   *   returns undefined; TsunagiError `ERR_UPDATE_TIMEOUT` if the time ran out and nothing was written. Inside `change`,
   *   any write to the same key rejects with `ERR_UNSUPPORTED`
   * @example
   * await store.update<number>('visits', (count = 0) => count + 1)
   */
  update<T extends Term = Term>(key: Key, change: ChangeValue<T>, options?: UpdateOptions): Promise<StoreEntry<T>>
  update<T extends Sendable>(key: Key, change: ChangeValue<T>, options?: UpdateOptions): Promise<StoreEntry<T>>
  update<T extends Sendable = Term>(
    key: Key,
    change: ChangeOrDelete<T>,
    options?: UpdateOptions,
  ): Promise<StoreEntry<T | undefined>>

  /**
   * Atomically adds `by` to a key's value and returns the sum. A missing key is treated as 0. No increment is lost,
   * even if many nodes increment concurrently. This is faster than {@link Values.update}, because the loader does the
   * addition.
   *
   * `ttl` is measured from the first increment. Later increments do not extend it.
   *
   * @param by an integer, which may be negative
   * @throws TsunagiError `ERR_NOT_INTEGER` if the value is not an integer or the sum is beyond 2^53; the same errors as
   *   {@link Values.put}, except `ERR_VERSION`
   * @example
   * const requests = await store.increment(`requests.${user}`, 1, { ttl: 60_000 })
   */
  increment(key: Key, by: number, options: IncrementOptions & CounterOptions): Promise<Counter>
  increment(key: Key, by?: number, options?: IncrementOptions): Promise<number>

  /**
   * Watches one key, the keys with a prefix, or all keys. Returns an async iterator that yields the existing values and
   * then every change. A slow reader gets only the latest change to each key.
   *
   * @throws OptionError; TsunagiError `ERR_CLOSED`. The iterator throws `ERR_LIMIT` if too many changes were not read,
   *   and `ERR_STORE_SPLIT`
   */
  watch<T extends Sendable = Term>(...options: [] | [options: WatchOptions]): StoreWatch<T>
  watch<T extends Sendable = Term>(key: Key, options?: Omit<WatchOptions, 'prefix'>): StoreWatch<T>

  /**
   * Returns a view of the store with a separate key space: `store.namespace('users').put('1', …)` and `store.put('1',
   * …)` write two different values.
   */
  namespace(name: string): Values
}
