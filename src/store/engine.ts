import type { Clock } from '../base/clock.ts'
import type { Logger } from '../base/logger.ts'
import type { WaitOptions } from '../base/wait.ts'
import type { LocalNode } from '../kernel/local-node.ts'
import type { Term, TermOptions } from '../term/index.ts'
import type { StoreError } from './store-error.ts'
import type { Version } from './version.ts'

/** Which nodes must have a write before it is acknowledged: the loader, a majority, or all. See `docs/store.md`. */
export type Durability = 'local' | 'majority' | 'all'

/** What an engine supports. `node.store` throws `ERR_UNSUPPORTED` for an option that its engine does not support. */
export interface StoreCapabilities {
  /** The supported values of `durability`. */
  readonly durability: readonly Durability[]
  /** The option `loader`. */
  readonly loader: boolean
  /** The option `members`. */
  readonly members: boolean
  /** Batches are atomic: either all of their writes take effect, or none. */
  readonly atomicBatch: boolean
  /** The option `directory`. */
  readonly disk: boolean
  /** A `conflict` event for each value that is discarded after a partition. */
  readonly conflicts: boolean
  /** Distributed functions. */
  readonly functions: boolean
}

/** A value on this node. Immutable. */
export interface Entry {
  /**
   * The value, deeply frozen. Byte arrays and `Map`s cannot be frozen. A value that contains one is decoded again for
   * each reader, so that no reader can change it for the others.
   */
  readonly value: Term
  readonly version: Version
  /** When the value becomes stale, in milliseconds since 1970 by the loader's clock; undefined: never. */
  readonly staleAt: number | undefined
  /**
   * When the value expires, in milliseconds since 1970 by the loader's clock; undefined: never. The loader removes it
   * soon after.
   */
  readonly expiresAt: number | undefined
  /** The value in the External Term Format. Do not change it. */
  readonly bytes: Uint8Array
  /**
   * With `keep: 'used'`: the size of the value, if this node does not have it at the moment. Then `value` is undefined,
   * and `bytes` is empty.
   */
  readonly missingBytes?: number | undefined
}

/** How long a value lives. */
export interface Lifetime {
  /** Milliseconds until the value is stale, from when the loader orders the write. Default: it never is. */
  readonly ttl?: number | undefined
  /** Milliseconds for which a stale value is still served while it is computed again. Default 0. */
  readonly stale?: number | undefined
}

/** Writes a value. */
export interface Put extends Lifetime {
  readonly kind: 'put'
  readonly key: string
  readonly value: Term
  /**
   * Write only if the key has this version or, with `'absent'`, no value. Otherwise the write fails with `ERR_VERSION`.
   */
  readonly expected?: Version | 'absent' | undefined
  /** The value ends with this node's connection to the loader. It has no `stale` time. */
  readonly ephemeral?: boolean | undefined
  /**
   * The part of the `expected` entry that carries over exactly; an ephemeral entry also keeps its owner. `value`, `ttl`
   * and `stale` hold this node's view of that part, so an engine that ignores this field is only less precise.
   */
  readonly keep?: 'expiry' | 'value' | undefined
}

/** Deletes a value. */
export interface Delete {
  readonly kind: 'delete'
  readonly key: string
  /** Delete only if the key has this version. Otherwise the write fails with `ERR_VERSION`. */
  readonly expected?: Version | undefined
}

/**
 * Several writes in one step. Readers see all of them or none. If one key does not have its expected version, all
 * writes fail.
 */
export interface Batch {
  readonly kind: 'batch'
  readonly writes: readonly (Put | Delete)[]
}

/**
 * A change that an engine can make. Keys are non-empty strings of well-formed Unicode, at most 4,096 bytes in UTF-8.
 */
export type Command = Put | Delete | Batch

/** The result of a command. */
export interface Applied {
  /** The version of the command's writes. */
  readonly version: Version
  /** For each write, in order, whether it changed something. A delete changes nothing if there is no value. */
  readonly changed: readonly boolean[]
}

/** How long to wait for a command, and for which durability. */
export interface SubmitOptions extends WaitOptions {
  /** Milliseconds until it rejects with `ERR_TIMEOUT`. Default: the store's `lease` and 5000 more, which is 10,000. */
  readonly timeout?: number
  /** Default: the store's. */
  readonly durability?: Durability | undefined
  /** Write only while the lock with this fence is held, by any node. Otherwise it rejects with `ERR_LOCK_LOST`. */
  readonly fence?: number | undefined
}

/** A value on this node has changed. */
export interface Change {
  readonly key: string
  /** The new entry; undefined if the key no longer has a value. */
  readonly entry: Entry | undefined
  /** The entry before the change. */
  readonly previous: Entry | undefined
  /** The version of the change. A deletion has one, too. */
  readonly version: Version
  /**
   * `merge`: a partition healed. `resync`: this node received the state of another one, for example after a long
   * absence.
   */
  readonly cause: 'put' | 'delete' | 'expire' | 'merge' | 'resync'
  /** With `expire`: the value had not expired, but had to make room for others. See the option `maxEntries`. */
  readonly evicted?: boolean | undefined
  /** The node that the change came from: the loader, or this node itself. */
  readonly source: string
}

/**
 * Both sides of a partition have written a key, and one value was discarded when the partition healed. Only without
 * `members`.
 */
export interface Conflict {
  /** Set if the key belongs to the state of this service, whose instance has not merged the change. */
  readonly service?: string | undefined
  readonly key: string
  /** The discarded entry; undefined if a deletion was discarded. */
  readonly discarded: Entry | undefined
  /** The entry that was kept, with a new version; undefined if the key is deleted. */
  readonly kept: Entry | undefined
}

/** Receives the events of an engine. Its methods must not throw, and must not submit a command before they return. */
export interface EngineObserver {
  /** Called for each change, in order, when the engine already returns the new entry. */
  change?(change: Change): void
  /** A value was discarded. Called on the node that merged, on its followers, and on the node that had the value. */
  conflict?(conflict: Conflict): void
  /** Another node is the loader; undefined: none is known. */
  loader?(name: string | undefined): void
  /** The engine cannot acknowledge writes; undefined: it can again. */
  failed?(error: StoreError | undefined): void
  /** Another program has written something under this key that is not a value. */
  dropped?(key: string): void
}

/** Options of {@link StoreEngine.lease}. */
export interface LeaseOptions extends WaitOptions {
  /** Milliseconds for which the lease can be held. After that, the next caller gets it. Default 30,000. */
  readonly hold?: number | undefined
  /** Accept only a value that is newer than this version: to replace a stale value. Default: accept any value. */
  readonly newerThan?: Version | undefined
  /** False: if another caller holds the lease, return `held` instead of waiting. Default true. */
  readonly wait?: boolean | undefined
  /** Default: the store's. */
  readonly durability?: Durability | undefined
}

/** The result of a request for a lease. */
export type LeaseOutcome =
  /** The key has a value, which may have been computed by another caller. */
  | { readonly kind: 'entry'; readonly entry: Entry }
  /** The caller must compute the value. */
  | { readonly kind: 'lease'; readonly lease: Lease }
  /** Another caller computes the value. Only with `wait: false`. */
  | { readonly kind: 'held' }

/** The right and the duty to compute the value of a key. There is at most one lease per key and epoch. */
export interface Lease {
  readonly key: string
  /** Aborts with a StoreError when the lease is lost: it was held for too long, or the engine was closed. */
  readonly signal: AbortSignal
  /**
   * Writes the value, which all waiting callers get. If the lease was lost, and another value was written in the
   * meantime, resolves with that one. Resolves with the value even if it has expired by then.
   *
   * @throws EncodeError; the lease is still held then
   * @throws StoreError `ERR_NO_LOADER`, `ERR_NO_QUORUM`, `ERR_COMPUTE_TIMEOUT`
   */
  complete(value: Term, options?: Lifetime & SubmitOptions): Promise<Entry>
  /** Rejects all waiting callers with `ERR_COMPUTE` and this message. Nothing is stored. */
  fail(message: string): void
  /** Passes the lease to the next waiting caller. */
  release(): void
}

/** The state of an engine. */
export interface EngineStatus {
  readonly role: 'loader' | 'follower' | 'recovering' | 'joining' | 'alone' | 'closed'
  /** The node that orders writes; undefined if none is known. */
  readonly loader: string | undefined
  readonly epoch: number
  /** The sequence number of the last write that was applied here. */
  readonly sequence: number
  /** The nodes that take part in the store, including this one. */
  readonly nodes: readonly string[]
  /** The number of keys that have a value, with those of namespaces. */
  readonly size: number
  /** The bytes of all keys and values; undefined if the engine does not count them. */
  readonly bytes?: number | undefined
  /** Why the store accepts no writes; undefined if it does, or only needs more time. */
  readonly missing?: string | undefined
  /** Why writes that add data are rejected with `ERR_LIMIT`: a node is short of memory. Undefined if there is room. */
  readonly full?: string | undefined
  /** Connected nodes that have a store of this name open and cannot share it, and why. */
  readonly excluded?: readonly { readonly node: string; readonly reason: string }[] | undefined
}

/** What a store gives to its engine. */
export interface EngineContext {
  /** The name of the store. Nodes share the stores that have the same name. */
  readonly name: string
  readonly host: LocalNode
  readonly clock: Clock
  /** Returns milliseconds since 1970, for lifetimes. */
  readonly wallClock: () => number
  readonly logger: Logger
  /** How values are decoded. */
  readonly terms: TermOptions
  readonly options: EngineOptions
  readonly observer: EngineObserver
  /**
   * Called on the loader before it orders a write of a key that begins with {@link EngineContext.guarded}. To refuse
   * the write, it throws or rejects. `peer`: the node that sent the write over its link, or this node.
   */
  readonly admit?: ((write: Put | Delete, peer: string) => Promise<void> | void) | undefined
  /** Whether to merge what a node has of guarded keys after a partition. Other keys are always merged. Default: yes. */
  readonly trusts?: ((peer: string) => boolean) | undefined
  /** The prefix of the keys for which `admit` and `trusts` are called. */
  readonly guarded?: string | undefined
}

/** The options of a store that concern its engine, checked and with defaults. */
export interface EngineOptions {
  /** The nodes that can order writes, the preferred one first; undefined: any. */
  readonly loader: readonly string[] | undefined
  /** The nodes that vote; undefined: there is no fixed list. */
  readonly members: readonly string[] | undefined
  readonly durability: Durability
  /** Where to keep the data; undefined: only in memory. */
  readonly directory: string | undefined
  /**
   * Whether to call `fdatasync` before a write is acknowledged. Otherwise the operating system writes it to the disk
   * later.
   */
  readonly sync: boolean
  /** Milliseconds by which other nodes may get writes later: see `StoreOptions.lag`. An engine can ignore it. */
  readonly lag?: number
  /** Milliseconds between two heartbeats of the loader. */
  readonly heartbeat: number
  /** Milliseconds without a heartbeat after which the loader loses its role. */
  readonly lease: number
  /** How many values the store can have, and how many bytes their keys and values; undefined: any number. */
  readonly maxEntries?: number | undefined
  readonly maxBytes?: number | undefined
  /** Which values this node keeps in memory. Default `'all'`. */
  readonly keep?: 'all' | 'used' | undefined
}

/** Options of {@link StoreEngine.ready}. */
export interface ReadyOptions extends WaitOptions {
  /** Milliseconds until it rejects with `ERR_TIMEOUT`. Default: the store's `lease` and 5000 more, which is 10,000. */
  readonly timeout?: number
  /** How many other nodes must take part in the store. Default 0. */
  readonly nodes?: number | undefined
}

/** Keeps the values of a store on this node, and synchronizes them with other nodes. */
export interface StoreEngine {
  /** Resolves when the values are up to date and can be written. Rejects with `ERR_TIMEOUT`, `ERR_CLOSED`. */
  ready(options?: ReadyOptions): Promise<void>
  /**
   * Set while the engine waits for its data, so that it seems to be empty. Resolves when it has read them, with what is
   * left of the timeout in these options. `submit`, `increment` and `lease` wait by themselves.
   *
   * @throws StoreError `ERR_STORE_LOCKED`; the signal's reason
   */
  readonly opening?: (<T extends WaitOptions>(options: T) => Promise<T>) | undefined
  /** Reads the rest of a directory now, for a caller that cannot wait. Returns false if none was being read. */
  finishLoading?(): boolean
  /** Returns the entry of a key on this node, by one lookup. It may have expired, if it has not been removed yet. */
  read(key: string): Entry | undefined
  /** All keys with their entries, in no particular order. It may include changes that are made during the iteration. */
  entries(): Iterable<readonly [string, Entry]>
  /**
   * With `keep: 'used'`: resolves when `read` returns the entry of a key with its value, or none.
   *
   * @throws StoreError `ERR_NO_QUORUM`; TsunagiError `ERR_TIMEOUT`, `ERR_CLOSED`; the signal's reason
   */
  fetch?(key: string, options?: WaitOptions): Promise<void>
  /**
   * Resolves when `read` reflects every write that was acknowledged on any node, or submitted on this one, before the
   * call. Once the signal has aborted, the result is ignored. Without this method, consistent reads are local reads.
   */
  catchUp?(signal: AbortSignal): Promise<void>
  /** The number of keys that have a value, with those of namespaces. */
  readonly size: number
  /**
   * Executes a command. Resolves when it has the requested durability, and has been applied on this node.
   *
   * @throws EncodeError with the path in the value; nothing is sent then
   * @throws StoreError `ERR_NO_LOADER`, `ERR_NO_QUORUM`, `ERR_VERSION`, `ERR_LOCK_LOST`, `ERR_STORE_DISK`,
   *   `ERR_STORE_REFUSED`
   * @throws TsunagiError `ERR_TIMEOUT`, when the command can still take effect; `ERR_CLOSED`, `ERR_LIMIT`
   */
  submit(command: Command, options?: SubmitOptions): Promise<Applied>
  /**
   * Adds to the number of a key, which counts as 0 if it has no value. Returns the sum. `ttl` and `stale` apply only if
   * the key has no time of expiry yet. Returns undefined if the engine cannot do this now, or if the value or the sum
   * is not a safe integer. The number is unchanged then, and the store uses `submit`. So does it with an engine that
   * does not have this method.
   *
   * @throws as `submit`
   */
  increment?(key: string, by: number, options: Lifetime & SubmitOptions): Promise<number | undefined>
  /**
   * Returns a value, or the lease to compute it.
   *
   * @throws StoreError `ERR_COMPUTE`, `ERR_NO_LOADER`; TsunagiError as for `submit`
   */
  lease(key: string, options?: LeaseOptions): Promise<LeaseOutcome>
  /** Whether the observer has been notified of all changes of the table. Default true. */
  readonly isCurrent?: boolean
  status(): EngineStatus
  /** Frees all resources. A loader first hands its role over. Idempotent. */
  close(): Promise<void>
}

/** Creates the engine of a store. `mesh()` and `nats()` return one. */
export interface EngineFactory {
  /** For logs and `inspect`, such as `mesh`. */
  readonly name: string
  readonly capabilities: StoreCapabilities
  /** It has ephemeral values, and writes with a fence: what locks, leaders and singletons need. Default false. */
  readonly ephemeral?: boolean
  /** It has the options `maxEntries` and `maxBytes`. Default false. */
  readonly limits?: boolean
  /** It has the option `keep`, and engines with the method `fetch`. Default false. */
  readonly keep?: boolean
  /** @throws OptionError, TsunagiError `ERR_UNSUPPORTED`, `ERR_NAME_TAKEN` */
  open(context: EngineContext): StoreEngine
  /** Whether another factory creates the same engine. Default: whether it is the same object. */
  same?(other: EngineFactory): boolean
}
