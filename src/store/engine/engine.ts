import type { Clock } from '../../base/clock.ts'
import type { Logger } from '../../base/logger.ts'
import type { WaitOptions } from '../../base/wait.ts'
import type { Term, TermOptions } from '../../erlang/term/index.ts'
import type { LocalNode } from '../../node/local-node.ts'
import type { StoreError } from './store-error.ts'
import type { Version } from './version.ts'

/**
 * Which nodes must have a write before it is acknowledged: a majority of the voters, or all nodes. `'local'` means the
 * same as `'majority'`. See `docs/guarantees/stores.md`.
 */
export type Durability = 'local' | 'majority' | 'all'

/** An immutable entry in this node's copy of the store. */
export interface Entry {
  /** A copy of the value, which belongs to the reader. An engine's entry returns a new copy for each access. */
  readonly value: Term
  readonly version: Version
  /** When the value becomes stale, as a Unix timestamp in milliseconds on the loader's clock. Undefined means never. */
  readonly staleAt: number | undefined
  /**
   * When the value expires, as a Unix timestamp in milliseconds on the loader's clock. Undefined means never. The
   * loader removes the value shortly after it expires.
   */
  readonly expiresAt: number | undefined
  /** The value in the External Term Format. Must not be modified. */
  readonly bytes: Uint8Array
  /**
   * With `keep: 'used'`, the value's size in bytes if this node does not currently hold it. In that case `value` is
   * undefined and `bytes` is empty.
   */
  readonly missingBytes?: number | undefined
  /** Identifies the owner of an ephemeral value. Undefined for other values. */
  readonly owner?: number | string | undefined
}

/** How long a value lives. */
export interface Lifetime {
  /**
   * Time to live in milliseconds, measured from when the loader orders the write. After that, the value is stale. By
   * default, it never becomes stale.
   */
  readonly ttl?: number | undefined
  /** How long a stale value is still served while it is recomputed, in milliseconds. Default 0. */
  readonly stale?: number | undefined
}

/** Writes a value. */
export interface Put extends Lifetime {
  readonly kind: 'put'
  readonly key: string
  readonly value: Term
  /**
   * Compare-and-set: write only if the key has this version or, with `'absent'`, has no value. Otherwise the write
   * fails with `ERR_VERSION`.
   */
  readonly expected?: Version | 'absent' | undefined
  /**
   * The value is deleted when this node loses its connection to the loader. Ephemeral values have no `stale` period.
   */
  readonly ephemeral?: boolean | undefined
  /**
   * The part of the `expected` entry that carries over exactly; an ephemeral entry also keeps its owner. `value`, `ttl`
   * and `stale` hold this node's view of that part.
   */
  readonly keep?: 'expiry' | 'value' | undefined
  /** The `expected` entry is ephemeral, and keeps its owner even without `keep`. */
  readonly keepsOwner?: boolean | undefined
  /** Any node can make the value again, so a copy whose history has no other writes can be given up. */
  readonly isComputed?: boolean | undefined
}

/** Deletes a value. */
export interface Delete {
  readonly kind: 'delete'
  readonly key: string
  /** Delete only if the key has this version. Otherwise the write fails with `ERR_VERSION`. */
  readonly expected?: Version | undefined
}

/**
 * An atomic group of writes: readers see all of them or none. If any key does not have its expected version, the whole
 * batch fails.
 */
export interface Batch {
  readonly kind: 'batch'
  readonly writes: readonly (Put | Delete)[]
}

/** A command that an engine can execute. Keys are non-empty, well-formed strings of at most 4,096 bytes in UTF-8. */
export type Command = Put | Delete | Batch

/** The result of a command. */
export interface Applied {
  /** The version of the command's writes. */
  readonly version: Version
  /** For each write, in order, whether it changed something. A delete changes nothing if there is no value. */
  readonly changed: readonly boolean[]
}

/** Options of {@link StoreEngine.increment}. */
export interface EngineIncrementOptions extends Lifetime, SubmitOptions {
  /** A key without an expiry stays permanent, so `ttl` and `stale` apply only to a new key. Default false. */
  readonly keepsExpiry?: boolean
}

/** The result of an increment. */
export interface Counter {
  readonly value: number
  /** When the counter expires, as a Unix timestamp in milliseconds. Undefined means never. */
  readonly expiresAt: number | undefined
}

/** The timeout, durability and fencing token for a write. */
export interface SubmitOptions extends WaitOptions {
  /**
   * Timeout in milliseconds, after which the call rejects with `ERR_TIMEOUT`. Defaults to the store's `lease` plus
   * 5,000 (10,000 with the default `lease`).
   */
  readonly timeout?: number | undefined
  /** Defaults to the store's `durability`. */
  readonly durability?: Durability | undefined
  /**
   * A fencing token. The write succeeds only while the lock that issued it is still held, on any node. Otherwise it
   * rejects with `ERR_LOCK_LOST`. Inside a lock's function or a singleton, writes to the same store need no token.
   */
  readonly fence?: number
  /** @internal The tokens of the locks that enclose the caller. An engine checks each of them like `fence`. */
  readonly enclosingFences?: readonly number[] | undefined
}

/** A change to a value on this node. */
export interface Change {
  readonly key: string
  /** The new entry; undefined if the key no longer has a value. */
  readonly entry: Entry | undefined
  /** The entry before the change. */
  readonly previous: Entry | undefined
  /** The version of the change. Deletions also have a version. */
  readonly version: Version
  /** What caused the change. `resync` means that this node received another node's state, as after a long disconnection. */
  readonly cause: 'put' | 'delete' | 'expire' | 'resync'
  /** With cause `expire`, true if the value was evicted to make room before it expired. See the `maxEntries` option. */
  readonly evicted?: boolean | undefined
  /** The node that the change came from: the loader, or this node itself. */
  readonly source: string
}

/** Receives an engine's events. Its methods must not throw or submit commands synchronously. */
export interface EngineObserver {
  /** Called for each change, in order, after the new entry has become readable. */
  change?(change: Change): void
  /** The loader has changed. `name` is undefined if no loader is known. */
  loader?(name: string | undefined): void
  /** The engine cannot acknowledge writes. Called with undefined when it recovers. */
  failed?(error: StoreError | undefined): void
}

/** Options of {@link StoreEngine.lease}. */
export interface LeaseOptions extends WaitOptions {
  /** How long the lease may be held before it passes to the next caller, in milliseconds. Default 30,000. */
  readonly hold?: number | undefined
  /** Accept only a value newer than this version. Used to replace a stale value. By default, any value is accepted. */
  readonly newerThan?: Version | undefined
  /** Whether to wait if another caller holds the lease. If false, the outcome is `held`. Default true. */
  readonly wait?: boolean | undefined
  /** Defaults to the store's `durability`. */
  readonly durability?: Durability | undefined
}

/** The result of a request for a lease. */
export type LeaseOutcome =
  /** The key has a value, which may have been computed by another caller. */
  | { readonly kind: 'entry'; readonly entry: Entry }
  /** The caller must compute the value. */
  | { readonly kind: 'lease'; readonly lease: Lease }
  /** Another caller is computing the value. Returned only with `wait: false`. */
  | { readonly kind: 'held' }

/** Makes its holder responsible for computing a key's value. There is at most one lease per key and epoch. */
export interface Lease {
  readonly key: string
  /** Aborts with a StoreError when the lease is lost: it was held for too long, or the engine was closed. */
  readonly signal: AbortSignal
  /**
   * Writes the value and delivers it to all waiting callers. If the lease was lost and a different value has been
   * written since, resolves with that value instead. Resolves with the value even if it has already expired. If the key was
   * deleted under the lease, the engine should not write the value, and should return it with the version `0, '', 0`.
   *
   * @throws EncodeError, in which case the lease is still held
   * @throws StoreError `ERR_NO_LOADER`, `ERR_NO_QUORUM`, or `ERR_COMPUTE_TIMEOUT` if the lease has ended. If it ended
   *   early, as in a failover, the store requests another lease
   */
  complete(value: Term, options?: Lifetime & SubmitOptions): Promise<Entry>
  /**
   * Whether the key has been deleted since the lease was granted. If the computation has failed, the reads that
   * joined it late then compute the value again.
   */
  isInvalidated(options: WaitOptions): Promise<boolean>
  /** Rejects all waiting callers with `ERR_COMPUTE` and this message. Nothing is stored. */
  fail(message: string): void
  /** Passes the lease to the next waiting caller. */
  release(): void
}

/** The state of an engine. */
export interface EngineStatus {
  readonly role: 'loader' | 'follower' | 'recovering' | 'joining' | 'closed'
  /** The node that orders writes; undefined if none is known. */
  readonly loader: string | undefined
  readonly epoch: number
  /** The sequence number of the last write that was applied here. */
  readonly sequence: number
  /** The nodes that participate in the store, including this node. */
  readonly nodes: readonly string[]
  /**
   * The nodes whose majority a write needs, as far as this node knows. Nodes on one machine have the same `machine`, which
   * is an opaque ID. Undefined if a server holds the data.
   */
  readonly voters?: readonly { readonly node: string; readonly machine: string; readonly isConnected: boolean }[]
  /** The number of keys that have a value, including keys in namespaces. Always 0 with `keep: 'none'`. */
  readonly size: number
  /** The total size of all keys and values in bytes, or undefined if the engine does not track it. */
  readonly bytes?: number | undefined
  /** Why the store is not accepting writes. Undefined if it is accepting them, or just needs more time. */
  readonly missing?: string | undefined
  /** The error of the last `failed` event, until the store has recovered. */
  readonly failure?: StoreError | undefined
  /** Why writes that add data are rejected with `ERR_LIMIT`: a node is short of memory. Undefined if there is room. */
  readonly full?: string | undefined
  /** Connected nodes that have opened a store with this name but cannot share it, each with the reason. */
  readonly excluded?: readonly { readonly node: string; readonly reason: string }[] | undefined
  /**
   * The external server that holds the values. `address` has no credentials, and on a Redis Cluster ends with the
   * store's shard. `id` is a random ID stored with the values, and is undefined until the first connection.
   */
  readonly server?: { readonly address: string; readonly id: string | undefined } | undefined
}

/** The dependencies and settings that a store passes to its engine. */
export interface EngineContext {
  /** The name of the store. Nodes share the stores that have the same name. */
  readonly name: string
  readonly host: LocalNode
  readonly clock: Clock
  /** Returns the Unix time in milliseconds. Used for expiry. */
  readonly wallClock: () => number
  readonly logger: Logger
  /** How values are decoded. */
  readonly terms: TermOptions
  readonly options: EngineOptions
  readonly observer: EngineObserver
  /**
   * Called on the loader before it orders a write to a key that starts with {@link EngineContext.guarded}. Throw or
   * reject to refuse the write. `peer` is the node that sent the write over its connection, or this node.
   */
  readonly admit?: ((write: Put | Delete, peer: string) => Promise<void> | void) | undefined
  /** The prefix of the keys for which `admit` is called. */
  readonly guarded?: string | undefined
}

/** The store options that apply to the engine, validated and with defaults applied. */
export interface EngineOptions {
  /** The nodes that may order writes, in order of preference. Undefined allows any node. */
  readonly loader: readonly string[] | undefined
  /** The voting nodes, or undefined if the loader chooses them. */
  readonly members: readonly string[] | undefined
  readonly durability: Durability
  /** The data directory. If undefined, data is kept only in memory. */
  readonly directory: string | undefined
  /**
   * Whether to flush the log before a write is acknowledged. Otherwise the operating system writes it to the disk
   * later.
   */
  readonly sync: boolean
  /** The allowed replication delay in milliseconds (see `StoreOptions.lag`). An engine may ignore it. */
  readonly lag?: number | undefined
  /** The loader's heartbeat interval in milliseconds. */
  readonly heartbeat: number
  /** How long the loader keeps its role without a heartbeat, in milliseconds. */
  readonly lease: number
  /** Limits on the number of values and on the total size of keys and values. Undefined means unlimited. */
  readonly maxEntries?: number | undefined
  readonly maxBytes?: number | undefined
  /** Which values this node keeps in memory. Default `'all'`. */
  readonly keep?: 'all' | 'used' | 'none' | undefined
  /** Whether this node only learns the store, in memory. A guest never votes, and never founds a store. */
  readonly isGuest: boolean
  /** Set if `directory` is the default one. `siblings` lists this store's directories under other node names. */
  readonly defaultDirectory: { siblings(): string[] } | undefined
}

/** Options of `store.ready()`. */
export interface ReadyOptions extends WaitOptions {
  /**
   * Timeout in milliseconds, after which the call rejects with `ERR_TIMEOUT`. Defaults to the store's `lease` plus
   * 5,000 (10,000 with the default `lease`).
   */
  readonly timeout?: number | undefined
  /** The minimum number of other nodes that must have joined the store. Default 0. */
  readonly nodes?: number | undefined
}

/** One page of a scan. */
export type EntryPage = readonly (readonly [key: string, entry: Entry])[]

/** The keys from `start` up to but excluding `end`, in the order of their UTF-8 bytes. */
export interface KeyRange {
  readonly start: string
  readonly end: string
  /** Whether to begin with the last key. */
  readonly reverse: boolean
  /** The maximum number of entries: a positive integer, or `Infinity`. */
  readonly limit: number
}

/** Options of {@link RemoteValues.watch}. */
export interface RemoteWatchOptions {
  /** Ends the subscription. */
  readonly signal: AbortSignal
  /** Called if changes were lost, because this node was disconnected for too long. */
  readonly onGap: (error: Error) => void
  /** Whether the snapshot needs only the key that equals the prefix. */
  readonly isOneKey?: boolean
}

/**
 * How a store with `keep: 'none'` reads from its server. In that mode, the engine's `read` and `entries` cover only the
 * keys of roles and functions, and the prefixes passed to {@link RemoteValues.mirror}.
 */
export interface RemoteValues {
  /** Reads a key's live entry, after this node's pending writes to the key. Throws the same errors as `submit`. */
  get(key: string, options?: WaitOptions): Promise<Entry | undefined>
  /** Like {@link StoreEngine.increment}, but also returns the expiry, which this node could not read locally. */
  increment(key: string, by: number, options: EngineIncrementOptions): Promise<Counter | undefined>
  /** Pages through the live entries with a prefix. Without `withValues`, they have `missingBytes` instead of a value. */
  scan(prefix: string, withValues: boolean): AsyncIterable<EntryPage>
  /**
   * Reads the first page of a range's live entries, with their values. It may be shorter than `limit`, and is empty only
   * if the range is. Only the first 1,024 bytes of a key determine its order.
   */
  range(range: KeyRange): Promise<EntryPage>
  /**
   * Starts reporting changes under a prefix to the observer, and returns a lazy scan of the existing entries. A page is
   * yielded only after the changes that it reflects have been reported.
   */
  watch(prefix: string, options: RemoteWatchOptions): AsyncIterator<EntryPage>
  /** Keeps a local copy of the entries with a prefix until the signal aborts. Resolves once the copy is loaded. */
  mirror(prefix: string, signal: AbortSignal): Promise<void>
}

/** The lease under which a server keeps this node's ephemeral values. */
export interface SessionLease {
  /** Turns false at least a quarter of a heartbeat before the server can expire the lease. */
  readonly isValid: boolean
  /** The server is down, which the engine logs once for all stores, together with the consequences. */
  readonly isOutageLogged?: boolean
  /** Lengthens the lease to at least `leaseMs` while `work` runs, so that it may block the event loop. */
  extendDuring(leaseMs: number, work: () => Promise<void>): Promise<void>
}

/** What only the embedded engine has, because its nodes hold the values. */
interface EmbeddedMembers {
  /** Synchronously finishes loading the data directory. Returns false if no load was in progress. */
  finishLoading(): boolean
  /** Like `read`, but never counts as a use for eviction. */
  peek(key: string): Entry | undefined
  /**
   * With `keep: 'used'`, fetches a key's value. Resolves when `read` returns either the complete entry or no entry.
   *
   * @throws StoreError `ERR_NO_QUORUM`; TsunagiError `ERR_TIMEOUT`, `ERR_CLOSED`; the signal's reason
   */
  fetch(key: string, options?: WaitOptions): Promise<void>
  /** The fencing token of the last write that this node has applied. */
  readonly lastFence: number
  /** Why this node's copy must not be read any longer. */
  readonly failure: StoreError | undefined
}

/** What only an engine on a server has. */
interface ServerMembers {
  /** The lease under which the server keeps this node's ephemeral values and roles. */
  readonly session: SessionLease
  /** Defined with `keep: 'none'`. */
  readonly remote: RemoteValues | undefined
  /** Estimates the Unix time in milliseconds on the clock that expires values. */
  wallClock(): number
  /** While enabled, other nodes' changes may arrive late, because nothing on this node is waiting for them. */
  batchChanges(isEnabled: boolean): void
}

/** Holds a store's values on this node and synchronizes them with other nodes. */
export interface StoreEngine extends Partial<EmbeddedMembers>, Partial<ServerMembers> {
  /** Tells this store from others of the same name. All its nodes have the same ID, until a recovery or a wipe. */
  readonly id?: string | undefined
  /** Resolves when the values are up to date and can be written. Rejects with `ERR_TIMEOUT`, `ERR_CLOSED`. */
  ready(options?: ReadyOptions): Promise<void>
  /**
   * Defined while the engine is waiting for its data and therefore appears empty. Resolves once the data is loaded,
   * with a copy of the options whose `timeout` is the time remaining. `submit`, `increment` and `lease` wait
   * automatically.
   *
   * @throws StoreError `ERR_STORE_LOCKED`; the signal's reason
   */
  readonly opening: (<T extends WaitOptions>(options: T) => Promise<T>) | undefined
  /** Whether the table has the existing data, which may be known before `ready` resolves. */
  readonly hasData: boolean
  /** Returns a key's local entry in a single lookup. The entry may be expired but not yet removed. */
  read(key: string): Entry | undefined
  /** All keys with their entries, in no particular order. It may include changes that are made during the iteration. */
  entries(): Iterable<readonly [string, Entry]>
  /**
   * Resolves when `read` reflects every write that was acknowledged on any node, or submitted on this one, before the
   * call, without relying on a lease. Once the signal has aborted, the result is ignored. The store retries any error
   * but `ERR_STORE_REFUSED` and `ERR_STORE_SPLIT`.
   */
  catchUp(signal: AbortSignal): Promise<void>
  /** The number of keys that have a value, including keys in namespaces. */
  readonly size: number
  /**
   * Executes a command. Resolves when it has the requested durability, and has been applied on this node.
   *
   * @throws EncodeError with the path to the invalid field, in which case nothing is sent
   * @throws StoreError `ERR_NO_LOADER`, `ERR_NO_QUORUM`, `ERR_VERSION`, `ERR_LOCK_LOST`, `ERR_STORE_DISK`,
   *   `ERR_STORE_REFUSED`
   * @throws TsunagiError `ERR_TIMEOUT` (the command may still take effect), `ERR_CLOSED`, `ERR_LIMIT`
   */
  submit(command: Command, options?: SubmitOptions): Promise<Applied>
  /**
   * Adds `by` to a key's value and returns the sum. A missing key is treated as 0. `ttl` and `stale` apply only if the
   * key has no expiry yet.
   *
   * Returns undefined and leaves the value unchanged if the engine cannot increment right now, if the key is ephemeral,
   * or if the value or the sum is not a safe integer. The store then falls back to `submit`.
   *
   * @throws the same errors as `submit`
   */
  increment(key: string, by: number, options: EngineIncrementOptions): Promise<number | undefined>
  /**
   * Returns a value, or the lease to compute it.
   *
   * @throws StoreError `ERR_COMPUTE`, `ERR_NO_LOADER`; TsunagiError as for `submit`
   */
  lease(key: string, options?: LeaseOptions): Promise<LeaseOutcome>
  /**
   * Treats the leases in a namespace as if their keys had been deleted. Resolves with the cutoff up to which `clear`
   * deletes values, once this node has applied it: no earlier lease can store a higher version, and this node's later
   * writes get one. Throws the same errors as `submit`.
   *
   * @param namespace the prefix of the keys, whose remainder contains no U+0000
   */
  invalidateLeases(namespace: string, options: SubmitOptions): Promise<Version>
  /** Makes all later fencing tokens higher than `floor`. Throws the same errors as `submit`. */
  raiseFence(floor: number): Promise<void>
  /** Whether the observer has been notified of all changes of the table. */
  readonly isCurrent: boolean
  status(): EngineStatus
  /** Frees all resources. A loader first hands its role over. Idempotent. */
  close(): Promise<void>
}

/** Creates the engine of a store. `mesh()`, `postgres()` and `redis()` return one. */
export interface EngineFactory {
  /** For logs and `inspect`, such as `mesh`. */
  readonly name: string
  /**
   * Whether the nodes hold the values, rather than a server. Only the embedded engine supports `loader`, `members`,
   * `directory`, `maxEntries`, `maxBytes` and `keep: 'used'`. Only a server supports `keep: 'none'`.
   */
  readonly isEmbedded: boolean
  /** @internal Where a server engine keeps its data, without credentials. Peers compare it before a store is open. */
  readonly location?: string
  /** @internal @throws OptionError, TsunagiError `ERR_UNSUPPORTED`, `ERR_NAME_TAKEN` */
  open(context: EngineContext): StoreEngine
  /** @internal Whether another factory creates an equivalent engine. By default, factories are compared by identity. */
  same?(other: EngineFactory): boolean
}
