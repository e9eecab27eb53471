import { type ErrorCode, type ErrorInit, hasCode, TsunagiError } from '../../base/errors.ts'
import type { Version } from './version.ts'

/**
 * Codes of a {@link StoreError}.
 *
 * | code | meaning |
 * |---|---|
 * | `ERR_NO_LOADER` | no node that can order writes is connected |
 * | `ERR_NO_QUORUM` | too few voters are connected; a write that was already sent may still take effect |
 * | `ERR_VERSION` | the key does not have the expected version |
 * | `ERR_LOCK_LOST` | the lock is no longer held, because its holder was disconnected or frozen |
 * | `ERR_COMPUTE` | computing the value failed on another node; see the message and `node` |
 * | `ERR_COMPUTE_TIMEOUT` | computing the value took longer than `computeTimeout` |
 * | `ERR_STORE_DISK` | a disk is full, has failed or is stalled |
 * | `ERR_STORE_LOCKED` | another store, in this process or another, is using the `directory` |
 * | `ERR_STORE_SPLIT` | this node's copy has writes that the other nodes' store lacks, so it takes no part in that store |
 * | `ERR_STORE_REFUSED` | the loader rejected the write (for example, a function from an untrusted node), or the server denied it |
 */
export type StoreErrorCode = Extract<
  ErrorCode,
  | 'ERR_NO_LOADER'
  | 'ERR_NO_QUORUM'
  | 'ERR_VERSION'
  | 'ERR_LOCK_LOST'
  | 'ERR_COMPUTE'
  | 'ERR_COMPUTE_TIMEOUT'
  | 'ERR_STORE_DISK'
  | 'ERR_STORE_LOCKED'
  | 'ERR_STORE_SPLIT'
  | 'ERR_STORE_REFUSED'
>

/** Data of a {@link StoreError}. */
export interface StoreErrorInit extends ErrorInit {
  readonly key?: string | undefined
  readonly current?: Version | undefined
  readonly node?: string | undefined
}

/** A store write, read or computation failed. */
export class StoreError extends TsunagiError {
  declare readonly code: StoreErrorCode
  /** The affected key. Keys in a namespace are prefixed with the namespace's name and U+0000. */
  readonly key: string | undefined
  /** With `ERR_VERSION`, the key's current version, or undefined if it has no value. */
  readonly current: Version | undefined
  /** The node that caused the error, if it is known. */
  readonly node: string | undefined

  constructor(code: StoreErrorCode, message: string, init: StoreErrorInit = {}) {
    super(code, message, init)
    this.key = init.key
    this.current = init.current
    this.node = init.node
  }

  static {
    StoreError.prototype.name = 'StoreError'
  }
}

/** Whether a write failed because the key did not have the expected version. */
export function isConflict(error: unknown): boolean {
  return hasCode(error, 'ERR_VERSION')
}

/** Creates the error for a feature that an engine does not support. */
export function unsupported(engine: string, what: string): TsunagiError {
  return new TsunagiError('ERR_UNSUPPORTED', `the ${engine} engine does not support ${what}`)
}
