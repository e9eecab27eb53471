// An engine often resolves several writes at once, and their callers must resume in that order. So every kind of write
// resolves exactly two microtasks after the engine's promise. One more `await` on any path would let later writes
// overtake it, which `write-order.test.ts` detects.
//
// A suspended function keeps its arguments on the heap, so the methods that take values are not `async`.

import { describe, OptionError, TsunagiError } from '../../base/errors.ts'
import {
  boolean,
  duration,
  fn,
  instance,
  integer,
  rejectArgument,
  rejectSecondArgument,
  rejectUndefinedCondition,
  rejectUnknownOptions,
} from '../../base/options.ts'
import { isAtom, type Sendable, type Term } from '../../erlang/term/index.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import type { Applied, Command, Counter, Delete, Entry, Put, SubmitOptions } from '../engine/engine.ts'
import { safeSum } from '../engine/increment.ts'
import { encodeForWrite, snapshotSize } from '../engine/value-snapshot.ts'
import type { Version } from '../engine/version.ts'
import { encodeWrites } from '../engine/write-size.ts'
import { countChanged } from './clear.ts'
import type { Computations, Compute, ComputeOptions } from './computations.ts'
import { rejectExpiredVersion } from './conditional-writes.ts'
import { type Key, type KeyFilter, keyText, namespacePrefix, resolvePrefix, scanKeys, scanNamespace } from './keys.ts'
import { enclosingFences, holdRolesUntil } from './lock-scope.ts'
import { Lookups } from './lookups.ts'
import { type ChangeOrDelete, type ChangeValue, deleteKey, KEEP_VALUE, type UpdateRequest } from './pending-update.ts'
import { UPDATE_WEIGHT } from './pending-writes.ts'
import {
  catchUpForRead,
  checkReadOptions,
  READ_OPTIONS,
  type ReadOptions,
  rejectGetArgument,
  rejectLocalReadArgument,
} from './read-options.ts'
import { type StoreCore, type StoreEntry, toStoreEntry } from './store-core.ts'
import { type StoreWatch, StoreWatchImpl, type WatchOptions } from './store-watch.ts'
import type { Updates } from './updates.ts'
import type { Values } from './values.ts'
import {
  type Changes,
  type CounterOptions,
  checkComputeOptions,
  checkVersion,
  type DeleteOptions,
  type ExpireOptions,
  type IncrementOptions,
  NO_OPTIONS,
  type PutOptions,
  resolveEphemeral,
  resolveLifetime,
  resolveSubmitOptions,
  UNCONDITIONAL,
  type UpdateOptions,
  WRITE_OPTIONS,
  type WriteLifetime,
} from './write-options.ts'

const UPDATE_OPTIONS = ['ttl', 'stale', ...WRITE_OPTIONS] as const
const PUT_OPTIONS = ['expected', 'ephemeral', ...UPDATE_OPTIONS] as const

type ListedEntry = NonNullable<Changes<Sendable>['put']> extends Iterable<infer Entry> ? Entry : never

export class ValuesImpl implements Values {
  readonly #core: StoreCore
  readonly #computations: Computations
  readonly #lookups: Lookups
  readonly #updates: Updates
  readonly #prefix: string

  constructor(core: StoreCore, computations: Computations, updates: Updates, prefix: string) {
    this.#core = core
    this.#computations = computations
    this.#lookups = new Lookups(core, computations, prefix)
    this.#updates = updates
    this.#prefix = prefix
  }

  peek<T extends Sendable = Term>(key: Key, ignored?: unknown, list?: unknown): T | undefined {
    if (ignored !== undefined) rejectLocalReadArgument(ignored, list, 'peek', 'get')
    return this.#readLocally(key, 'peek', 'get')?.value as T | undefined
  }

  has(key: Key, ignored?: unknown, list?: unknown): boolean {
    if (ignored !== undefined) rejectLocalReadArgument(ignored, list, 'has', 'getEntry')
    return this.#readLocally(key, 'has', 'getEntry') !== undefined
  }

  entry<T extends Sendable = Term>(key: Key, ignored?: unknown, list?: unknown): StoreEntry<T> | undefined {
    if (ignored !== undefined) rejectLocalReadArgument(ignored, list, 'entry', 'getEntry')
    const entry = this.#readLocally(key, 'entry', 'getEntry')
    return entry === undefined || entry.missingBytes !== undefined ? undefined : toStoreEntry<T>(entry)
  }

  keys(filter: KeyFilter = {}): IterableIterator<string> {
    this.#core.checkLocalRead('keys', 'scan')
    return scanKeys(this.#core, 'keys', this.#prefix, filter, (key) => key)
  }

  entries<T extends Sendable = Term>(filter: KeyFilter = {}): IterableIterator<[string, StoreEntry<T>]> {
    this.#core.checkLocalRead('entries', 'scan')
    return scanKeys<[string, StoreEntry<T>]>(this.#core, 'entries', this.#prefix, filter, (key, entry) =>
      entry.missingBytes === undefined ? [key, toStoreEntry<T>(entry)] : undefined,
    )
  }

  async getEntry<T extends Sendable = Term>(key: Key, options: ReadOptions = {}): Promise<StoreEntry<T> | undefined> {
    rejectUnknownOptions(options, READ_OPTIONS)
    const text = this.#engineKey(key)
    const rest = checkReadOptions(options) ? await this.#catchUpOn(text, options) : options
    const entry = await this.#core.read(text, rest)
    this.#core.counts[entry === undefined ? 'misses' : 'hits']++
    return entry && toStoreEntry<T>(entry)
  }

  async *scan<T extends Sendable = Term>(filter: KeyFilter = {}): AsyncIterableIterator<[string, StoreEntry<T>]> {
    for await (const [key, entry] of scanNamespace(this.#core, this.#prefix, filter, true)) {
      yield [key, toStoreEntry<T>(entry)]
    }
  }

  async count(filter: KeyFilter = {}): Promise<number> {
    let count = 0
    for await (const _ of scanNamespace(this.#core, this.#prefix, filter, false)) count++
    return count
  }

  async catchUp(options: ReadOptions = {}): Promise<true> {
    rejectUnknownOptions(options, READ_OPTIONS)
    checkReadOptions(options)
    const held = this.#updates.writes.beforeRead(undefined, options)
    return await this.#core.catchUp(held === undefined ? options : await held)
  }

  get<T extends Sendable>(
    key: Key,
    compute?: Compute<T> | ReadOptions,
    options: ComputeOptions & ReadOptions = NO_OPTIONS,
  ): Promise<T | undefined> {
    try {
      if (typeof compute !== 'function' && compute !== undefined) {
        if (!isPlainObject(compute)) rejectGetArgument(compute)
        if (options !== NO_OPTIONS) rejectArgument(options, 'store.get()', 'Pass all options in one object')
        rejectUnknownOptions(compute, READ_OPTIONS)
        return this.#get(key, undefined, compute) as Promise<T | undefined>
      }
      // A mistake must not depend on whether the key is there.
      if (options !== NO_OPTIONS) checkComputeOptions(this.#core, options)
      return this.#get(key, compute as Compute | undefined, options) as Promise<T | undefined>
    } catch (error) {
      return Promise.reject(error)
    }
  }

  async getMany<T extends Sendable>(
    keys: Iterable<Key>,
    compute?: Compute<T> | ReadOptions,
    options?: ComputeOptions & ReadOptions,
  ): Promise<(T | undefined)[]> {
    return Promise.all(Array.from(checkList(keys, 'keys'), (key) => this.get(key, compute as Compute<T>, options)))
  }

  put(key: Key, value: Sendable, options: PutOptions = {}): Promise<Version> {
    try {
      rejectUnknownOptions(options, PUT_OPTIONS)
      const { expected, ephemeral } = options
      rejectUndefinedCondition(options, 'expected', UNCONDITIONAL, "Write `entry?.version ?? 'absent'`")
      if (expected !== undefined && expected !== 'absent') checkVersion(expected)

      const submitOptions = this.#submitOptions(options)
      const lifetime = boolean(ephemeral ?? false, 'ephemeral')
        ? resolveEphemeral(options)
        : resolveLifetime(this.#core, options)
      const write: Put = { kind: 'put', key: this.#engineKey(key), value: this.#encode(value), ...lifetime, expected }
      rejectExpiredVersion(this.#core, write)
      return this.#whilePending(sizeOf(write), () => {
        if (options.ttl !== 'keep') return this.#submit(write, submitOptions)
        if (expected === undefined) return this.#modify(key, () => write.value, options)
        return this.#submitKeepingExpiry([{ ...write, keep: 'expiry' }], submitOptions)
      })
    } catch (error) {
      return Promise.reject(error)
    }
  }

  putMany(entries: NonNullable<Changes<Sendable>['put']>, options?: UpdateOptions): Promise<Version | undefined> {
    return entries ? this.write({ put: entries }, options) : Promise.reject(notAList(entries, 'entries'))
  }

  write(changes: Changes<Sendable>, options: UpdateOptions = {}): Promise<Version | undefined> {
    try {
      rejectUnknownOptions(changes, ['put', 'delete'])
      rejectUnknownOptions(options, UPDATE_OPTIONS)
      resolveLifetime(this.#core, options)

      const toPut = (entry: ListedEntry): Put => {
        if (!Array.isArray(entry as unknown)) throw new OptionError('entries', entry, 'a [key, value] pair')
        const [key, value, own] = entry
        if (own === undefined) return this.#put(key, value, options)
        rejectUnknownOptions(
          instance(own, 'entries', '{ ttl, stale } after a value', () => true),
          ['ttl', 'stale'],
        )
        const stale = own.ttl === 'keep' ? own.stale : (own.stale ?? options.stale)
        return this.#put(key, value, { ttl: own.ttl ?? options.ttl, stale })
      }
      const puts = encodeWrites(checkList(changes.put ?? [], 'entries'), toPut, sizeOf)
      const deletions = this.#deletions(changes.delete ?? [])
      rejectOverlap(puts, deletions)
      const writes = [...puts, ...deletions]
      if (writes.length === 0) return Promise.resolve(undefined)

      const submitOptions = this.#submitOptions(options)
      const bytes = puts.reduce((sum, put) => sum + sizeOf(put), 0)
      return this.#whilePending(bytes, () =>
        puts.some(({ keep }) => keep !== undefined)
          ? this.#submitKeepingExpiry(writes, submitOptions)
          : this.#submit({ kind: 'batch', writes }, submitOptions),
      )
    } catch (error) {
      return Promise.reject(error)
    }
  }

  async expire(key: Key, ttl: number, options: ExpireOptions = {}): Promise<boolean> {
    if (typeof ttl !== 'number' || Number.isNaN(ttl)) throw new OptionError('ttl', ttl, 'milliseconds')
    rejectUnknownOptions(options, ['stale', ...WRITE_OPTIONS])

    let exists = false
    const change: UpdateRequest['change'] = (_value, entry) => {
      exists = entry !== undefined
      return exists && ttl > 0 ? KEEP_VALUE : deleteKey
    }
    await this.#modify(key, change, ttl > 0 ? { ...options, ttl } : options)
    return exists
  }

  async take<T extends Sendable = Term>(key: Key, options: SubmitOptions = {}): Promise<T | undefined> {
    rejectUnknownOptions(options, WRITE_OPTIONS)

    let taken: Term
    const change: UpdateRequest['change'] = (value) => {
      taken = value
      return deleteKey
    }
    await this.#modify(key, change, options)
    return taken as T | undefined
  }

  async delete(key: Key, options: DeleteOptions = {}): Promise<boolean> {
    if (typeof options === 'string') rejectArgument(options, 'store.delete()', 'For several keys, use deleteMany()')
    rejectUnknownOptions(options, ['expected', ...WRITE_OPTIONS])
    const { expected } = options
    rejectUndefinedCondition(options, 'expected', UNCONDITIONAL, 'Delete only if there is an entry')
    if (expected !== undefined) checkVersion(expected)
    const write: Delete = { kind: 'delete', key: this.#engineKey(key), expected }
    rejectExpiredVersion(this.#core, write)
    return (await this.#submit(write, this.#submitOptions(options))).changed[0] === true
  }

  async deleteMany(keys: Iterable<Key>, options: SubmitOptions = {}): Promise<number> {
    rejectUnknownOptions(options, WRITE_OPTIONS)
    const writes = this.#deletions(keys)
    if (writes.length === 0) return 0
    return countChanged(await this.#submit({ kind: 'batch', writes }, this.#submitOptions(options)))
  }

  async clear(options: SubmitOptions = {}): Promise<number> {
    rejectUnknownOptions(options, WRITE_OPTIONS)
    return await holdRolesUntil(this.#core, this.#updates.clears.run(this.#prefix, this.#submitOptions(options)))
  }

  async update<T extends Sendable>(
    key: Key,
    change: ChangeOrDelete<T>,
    options: UpdateOptions = {},
  ): Promise<StoreEntry<T>> {
    fn(change, 'change')
    rejectUnknownOptions(options, UPDATE_OPTIONS)
    return (await this.#modify(key, change as unknown as ChangeValue, options, {
      isFromApplication: true,
    })) as StoreEntry<T>
  }

  increment(key: Key, by: number, options: IncrementOptions & CounterOptions): Promise<Counter>
  increment(key: Key, by?: number, options?: IncrementOptions): Promise<number>
  async increment(
    key: Key,
    by = 1,
    options: IncrementOptions & Partial<CounterOptions> = {},
  ): Promise<number | Counter> {
    if (!Number.isSafeInteger(by)) throw new OptionError('by', by, 'an integer')
    rejectUnknownOptions(options, ['ttl', 'stale', 'withExpiry', ...WRITE_OPTIONS])
    const withExpiry = boolean(options.withExpiry ?? false, 'withExpiry')
    if (options.ttl !== undefined) duration(options.ttl, 'ttl')

    const name = keyText('', key)
    const add = (value: Term = 0): number => {
      const sum = safeSum(value, by)
      if (sum !== undefined) return sum
      throw new TsunagiError('ERR_NOT_INTEGER', `${name} is ${describe(value)}, and cannot be incremented by ${by}`)
    }
    // An increment's own lifetime applies to a permanent key too, but the store's default is only for new keys.
    const usesDefault = this.#core.options.ttl !== undefined && (options.ttl ?? options.stale) === undefined
    const { value, expiresAt } = await this.#modify(key, add, usesDefault ? { ...options, ttl: 'keep' } : options, {
      by,
    })
    return withExpiry ? { value: value as number, expiresAt } : (value as number)
  }

  watch<T extends Sendable = Term>(
    ...given: [first?: Key | WatchOptions, second?: WatchOptions | undefined]
  ): StoreWatch<T> {
    const [first = {}, second] = given
    if (given.length > 0 && given[0] === undefined) {
      throw new OptionError(
        'key',
        undefined,
        '',
        'key: undefined would watch every key. Call watch() if that is intended',
      )
    }
    if (!isKey(first)) rejectArgument(second, 'store.watch()', 'Pass all options in the first argument')

    const [key, options] = isKey(first) ? [first, second ?? {}] : [undefined, first]
    rejectUnknownOptions(
      options,
      key === undefined ? ['prefix', 'snapshot', 'signal', 'capacity'] : ['snapshot', 'signal', 'capacity'],
    )
    const { snapshot = true, capacity = 100_000, signal } = options
    const prefix = resolvePrefix(options)

    const only = key === undefined ? undefined : keyText('', key)
    return new StoreWatchImpl<T>(this.#core, {
      prefix: this.#prefix,
      keyPrefix: only ?? prefix,
      isOneKey: only !== undefined,
      snapshot: boolean(snapshot, 'snapshot'),
      capacity: integer(1, 2 ** 31)(capacity, 'capacity'),
      signal,
    })
  }

  namespace(name: string, ...rest: unknown[]): Values {
    const fix = 'To nest namespaces, write namespace(a).namespace(b). Pass options such as `ttl` to each write'
    rejectSecondArgument(rest, 'store.namespace()', fix)
    return new ValuesImpl(this.#core, this.#computations, this.#updates, namespacePrefix(this.#prefix, name))
  }

  #encode(value: Sendable): Term {
    return encodeForWrite(value as Term, this.#core.options.terms)
  }

  /** Counts a write's values until it settles, and resolves to its version. @throws TsunagiError `ERR_LIMIT` */
  #whilePending(bytes: number, submit: () => Promise<Version | { readonly version: Version }>): Promise<Version> {
    return this.#core.pendingBytes.track(bytes, submit).then(versionOf)
  }

  #submit(command: Command, options: SubmitOptions): Promise<Applied> {
    const { clears } = this.#updates
    if (clears.isRunning)
      for (const { key } of command.kind === 'batch' ? command.writes : [command]) clears.precede(key)
    return holdRolesUntil(this.#core, this.#updates.writes.submit(command, options))
  }

  #submitKeepingExpiry(writes: readonly (Put | Delete)[], options: SubmitOptions): Promise<Version> {
    for (const { key } of writes) this.#updates.clears.precede(key)
    return holdRolesUntil(this.#core, this.#updates.writes.submitKeepingExpiry(writes, options))
  }

  /** Every write passes through here. None may run during an import, which could overwrite it. */
  #submitOptions(options: SubmitOptions): SubmitOptions {
    this.#core.gate.rejectIfUnusable()
    const resolved = resolveSubmitOptions(options)
    const fences = enclosingFences(this.#core)
    return fences === undefined ? resolved : { ...resolved, enclosingFences: fences }
  }

  #deletions(keys: Iterable<Key>): Delete[] {
    return Array.from(checkList(keys, 'keys'), (key) => ({ kind: 'delete', key: this.#engineKey(key) }))
  }

  /** Implements the synchronous `method`. @param alternative its asynchronous counterpart */
  #readLocally(key: Key, method: string, alternative: string): Entry | undefined {
    this.#core.checkLocalRead(method, alternative)
    const entry = this.#core.liveNow(this.#engineKey(key))
    if (entry === undefined) this.#core.gate.check(method, alternative)
    return entry
  }

  #engineKey(key: Key): string {
    return keyText(this.#prefix, key)
  }

  #catchUpOn<T extends ReadOptions>(key: string, options: T): Promise<T> {
    const held = this.#updates.writes.beforeRead(key, options)
    return held?.then((rest) => catchUpForRead(this.#core, rest)) ?? catchUpForRead(this.#core, options)
  }

  #get(key: Key, compute: Compute | undefined, options: ComputeOptions & ReadOptions): Promise<Term> {
    const text = this.#engineKey(key)
    if (!checkReadOptions(options)) return this.#lookups.get(text, compute, options)
    return this.#getConsistent(text, compute, options)
  }

  async #getConsistent(key: string, compute: Compute | undefined, options: ComputeOptions): Promise<Term> {
    return this.#lookups.get(key, compute, await this.#catchUpOn(key, options))
  }

  /** Queues a read-modify-write operation behind earlier operations on the same key. */
  #modify(
    key: Key,
    change: UpdateRequest['change'],
    options: UpdateOptions,
    details?: Pick<UpdateRequest, 'by' | 'isFromApplication'>,
  ): Promise<StoreEntry> {
    const lifetime = resolveLifetime(this.#core, options)
    const isFromApplication = details?.isFromApplication === true
    const request = {
      key: this.#engineKey(key),
      name: keyText('', key),
      change,
      lifetime,
      hasOwnTtl: options.ttl !== undefined,
      keepsExpiry: options.ttl === 'keep' || (isFromApplication && (options.ttl ?? lifetime.ttl) === undefined),
      by: details?.by,
      isFromApplication,
    }
    const submitOptions = this.#submitOptions(options)
    this.#updates.clears.precede(request.key)
    const written = this.#core.pendingWrites.track(() => this.#updates.add(request, submitOptions), UPDATE_WEIGHT)
    return holdRolesUntil(this.#core, written)
  }

  #put(key: Key, value: Sendable, lifetime: WriteLifetime): Put {
    const write: Put = {
      kind: 'put',
      key: this.#engineKey(key),
      value: this.#encode(value),
      ...resolveLifetime(this.#core, lifetime),
    }
    return lifetime.ttl === 'keep' ? { ...write, keep: 'expiry' } : write
  }
}

/** `Array.from` would split a string, and take a plain object or an async iterator for an empty list. */
function checkList<T>(given: Iterable<T>, option: string): Iterable<T> {
  if (typeof given === 'object' && given !== null && Symbol.iterator in given) return given
  throw notAList(given, option)
}

function notAList(given: unknown, option: string): OptionError {
  return new OptionError(option, given, `a list of ${option}`)
}

function sizeOf({ value }: Put): number {
  return snapshotSize(value)
}

function versionOf(written: Version | { readonly version: Version }): Version {
  return 'version' in written ? written.version : written
}

function rejectOverlap(puts: readonly Put[], deletions: readonly Delete[]): void {
  if (deletions.length === 0) return
  const written = new Set(puts.map(({ key }) => key))
  if (!deletions.some(({ key }) => written.has(key))) return
  const message = 'store.write() got the same key in `put` and `delete`. List it once: a put replaces the old value'
  throw new OptionError('changes', undefined, '', message)
}

function isKey(first: unknown): first is Key {
  return typeof first !== 'object' || Array.isArray(first) || isAtom(first)
}
