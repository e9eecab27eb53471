import { OptionError } from '../../base/errors.ts'
import {
  duration,
  integer,
  MIN_TIMESTAMP_MS,
  oneOf,
  rejectUndefinedCondition,
  rejectUnknownOptions,
} from '../../base/options.ts'
import { WAIT_OPTIONS } from '../../base/wait.ts'
import type { Sendable, Term } from '../../erlang/term/index.ts'
import type { Lifetime, Put, SubmitOptions } from '../engine/engine.ts'
import { NO_EXPIRY_MS } from '../engine/stored-entry.ts'
import { Version } from '../engine/version.ts'
import type { Key } from './keys.ts'
import type { StoreCore } from './store-core.ts'

/** The lifetime that a write gives its value. */
export interface WriteLifetime extends Omit<Lifetime, 'ttl'> {
  /**
   * Milliseconds until the value is stale. Default: the store's `ttl`, or no expiry. A timestamp is refused, and so is
   * 0 without `stale`.
   *
   * With `'keep'`, an existing key keeps its expiry, as with Redis's `KEEPTTL`, and a new key gets the default.
   * `update` also keeps the expiry by default, unless the store has a `ttl`.
   */
  readonly ttl?: number | 'keep' | undefined
}

/** The changes that `store.write` applies atomically. `Value` is the type of the values to write. */
export interface Changes<Value extends Sendable = Term> {
  readonly put?: Iterable<readonly [key: Key, value: Value, lifetime?: WriteLifetime]> | undefined
  readonly delete?: Iterable<Key> | undefined
}

/** Options of `store.put`. */
export interface PutOptions extends WriteLifetime, SubmitOptions {
  /**
   * Compare-and-set: write only if the key has this version or, with `'absent'`, has no value. Otherwise the call
   * rejects with `ERR_VERSION`. An explicit `undefined` is refused: write `entry?.version ?? 'absent'`.
   */
  readonly expected?: Version | 'absent'
  /**
   * Ties the value to this node: the loader deletes it when this node disconnects or stops responding for `lease`
   * milliseconds. Default false.
   */
  readonly ephemeral?: boolean | undefined
}

/** Options of `store.delete`. */
export interface DeleteOptions extends SubmitOptions {
  /** Delete only if the key has this version. Otherwise it rejects with `ERR_VERSION`. `undefined` is refused. */
  readonly expected?: Version
}

/** Options of `store.update`, `store.putMany` and `store.write`. */
export interface UpdateOptions extends WriteLifetime, SubmitOptions {}

/** Options that control how a value is computed and stored. */
export interface ComputeOptions extends Lifetime, SubmitOptions {
  /**
   * Time limit for the computation in milliseconds, after which another caller takes over. Defaults to the store's
   * `computeTimeout`.
   */
  readonly computeTimeout?: number | undefined
}

/** Options of `store.expire`. */
export interface ExpireOptions extends Pick<Lifetime, 'stale'>, SubmitOptions {}

/** Options of `store.increment`. */
export interface IncrementOptions extends Lifetime, SubmitOptions {}

/** Makes `store.increment` resolve with `{ value, expiresAt }`, which saves a rate limiter a second round trip. */
export interface CounterOptions {
  readonly withExpiry: true
}

const SUBMIT_OPTIONS = ['durability', ...WAIT_OPTIONS] as const
export const WRITE_OPTIONS = ['fence', ...SUBMIT_OPTIONS] as const
const COMPUTE_OPTIONS = ['ttl', 'stale', 'computeTimeout', 'consistent', ...SUBMIT_OPTIONS] as const

/** The effect of dropping `expected` or `fence`. */
export const UNCONDITIONAL = 'make the write unconditional'

export const NO_OPTIONS: SubmitOptions = Object.freeze({})

/** Validates a lifetime and applies the store's defaults. For `ttl: 'keep'`, returns the lifetime of a new key. */
export function resolveLifetime(core: StoreCore, given: WriteLifetime): Lifetime {
  if (given.ttl === 'keep') {
    if (given.stale !== undefined) throw new OptionError('stale', given.stale, "no `stale` with `ttl: 'keep'`")
    return resolveLifetime(core, {})
  }

  const { ttl = core.options.ttl, stale = core.options.stale } = given
  checkStale(stale, ttl)
  if (ttl !== undefined) checkTtl(ttl, stale)
  // A longer lifetime would overflow a timestamp, or be mistaken for the owner of an ephemeral value.
  return ttl === undefined || ttl > NO_EXPIRY_MS ? {} : { ttl, stale: Math.min(stale, NO_EXPIRY_MS) }
}

/** Validates a `ttl`, and refuses the two values that never mean what they say. @throws OptionError */
export function checkTtl(given: unknown, stale: number): number {
  const ttl = duration(given, 'ttl')
  if (ttl === 0 && stale === 0) {
    const fix = 'Use Infinity for no expiry, or delete the key'
    throw new OptionError('ttl', ttl, '', `ttl: 0 would remove the value immediately. ${fix}`)
  }
  rejectTimestamp(ttl, 'ttl')
  return ttl
}

/** Validates `stale`. It can be of any length after the longest `ttl`, which is how adapters express a century. @throws OptionError */
export function checkStale(given: unknown, ttl: number | undefined): void {
  const stale = duration(given, 'stale')
  if (ttl !== MIN_TIMESTAMP_MS - 1) rejectTimestamp(stale, 'stale')
}

function rejectTimestamp(ms: number, option: string): void {
  // Larger numbers, such as `Number.MAX_SAFE_INTEGER`, are meant as "never".
  if (ms < MIN_TIMESTAMP_MS || ms > NO_EXPIRY_MS) return
  const fix = 'Pass a duration, such as deadline - Date.now(), or Infinity for no expiry'
  throw new OptionError(option, ms, '', `${option}: ${ms} ms is over 31 years, and looks like a timestamp. ${fix}`)
}

/** The store's default lifetime does not apply to ephemeral values. */
export function resolveEphemeral({ ttl, stale }: WriteLifetime): Pick<Put, 'ttl' | 'ephemeral'> {
  if (stale !== undefined) throw new OptionError('stale', stale, 'no `stale` for an ephemeral value')
  return { ttl: ttl === undefined ? undefined : checkTtl(ttl, 0), ephemeral: true }
}

/** Validates and returns the options that the engine needs for a write. */
export function resolveSubmitOptions(options: SubmitOptions): SubmitOptions {
  const { durability, fence, timeout, signal } = options
  rejectUndefinedCondition(options, 'fence', UNCONDITIONAL, 'Write only while there is a fencing token')
  // Most writes set none of these.
  if ((durability ?? fence ?? timeout ?? signal) === undefined) return NO_OPTIONS

  const resolved: { -readonly [K in keyof SubmitOptions]: SubmitOptions[K] } = {}
  if (durability !== undefined) resolved.durability = checkDurability(durability, 'durability')
  if (fence !== undefined) {
    resolved.fence = integer(1, Number.MAX_SAFE_INTEGER, 'the fence of a lock:')(fence, 'fence')
  }
  // This is a hot path, so it avoids `withoutUndefined`, which allocates an array per property.
  if (timeout !== undefined) resolved.timeout = timeout
  if (signal !== undefined) resolved.signal = signal
  return resolved
}

export function checkComputeOptions(core: StoreCore, options: ComputeOptions): void {
  rejectUnknownOptions(options, COMPUTE_OPTIONS)
  for (const name of ['ttl', 'computeTimeout'] as const) {
    if (options[name] !== undefined) duration(options[name], name)
  }
  resolveLifetime(core, options)
  if (options.durability !== undefined) checkDurability(options.durability, 'durability')
}

export function checkVersion(version: unknown): void {
  if (!(version instanceof Version)) {
    throw new OptionError('expected', version, "the version of an entry or, for put, 'absent'")
  }
}

export const checkDurability = oneOf('local', 'majority', 'all')
