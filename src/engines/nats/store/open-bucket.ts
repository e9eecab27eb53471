import type { JetStreamClient, JetStreamManager } from '@nats-io/jetstream'
import type { NatsConnection } from '@nats-io/transport-node'
import { TsunagiError } from '../../../base/errors.ts'
import { loadOptional } from '../../../base/optional-package.ts'
import { StoreError } from '../../../store/engine/store-error.ts'

/** Bucket settings. Except for the name, they apply only when the bucket is created. */
export interface BucketOptions {
  readonly name: string
  /** The number of servers that replicate the bucket. */
  readonly replicas: number
  readonly storage: 'file' | 'memory'
}

/** An open JetStream KV bucket. */
export interface OpenBucket {
  readonly connection: NatsConnection
  readonly js: JetStreamClient
  readonly jsm: JetStreamManager
  /** The stream behind the bucket. */
  readonly stream: string
  /** The subject prefix of the bucket's keys. */
  readonly prefix: string
  /** The bucket's creation time and last revision, used to detect that it was replaced by a bucket of the same name. */
  readonly created: string
  readonly last: number
  /** The age at which the server deletes an entry, in nanoseconds; 0 means never. */
  readonly maxAge: number
  /** Set if the bucket already existed, and is less durable than the options ask for. */
  readonly warning: string | undefined
}

const FEATURE_NAME = 'A store on NATS'
/** The oldest supported server version. Earlier versions have a different API for creating consumers. */
const MIN_SERVER_VERSION = '2.9'
/** Earlier servers can accept two conditional writes for the same revision of a replicated bucket, and lose one. */
const MIN_REPLICATED_VERSION = '2.9.21'

/**
 * Opens a bucket, and creates it if it does not exist.
 *
 * @throws TsunagiError `ERR_PACKAGE_MISSING`, `ERR_UNSUPPORTED`; nats.js errors
 */
export async function openBucket(connection: NatsConnection, options: BucketOptions): Promise<OpenBucket> {
  const { jetstream, jetstreamManager } = await loadOptional('@nats-io/jetstream', FEATURE_NAME, () => {
    return import('@nats-io/jetstream')
  })
  const { Kvm } = await loadOptional('@nats-io/kv', FEATURE_NAME, () => import('@nats-io/kv'))
  const { name, replicas, storage } = options
  checkVersion(connection, replicas)

  // `storage` is cast because its enum type comes from a package that is loaded lazily.
  const bucket = await new Kvm(connection).create(name, { history: 1, replicas, storage: storage as never })
  const { streamInfo } = await bucket.status()
  const { config, created, state } = streamInfo
  // An existing bucket keeps the number of replicas that it was created with.
  checkVersion(connection, config.num_replicas)
  if (config.max_msgs_per_subject !== 1) {
    const text = `the bucket ${name} has a history of ${config.max_msgs_per_subject}: a store needs its own bucket, with a history of 1`
    throw new StoreError('ERR_STORE_REFUSED', text)
  }

  const isWeaker = config.num_replicas < replicas || (storage === 'file' && config.storage !== storage)
  const settings = `replicas ${config.num_replicas}, storage ${config.storage}`
  return {
    connection,
    js: jetstream(connection),
    jsm: await jetstreamManager(connection),
    stream: config.name,
    prefix: `$KV.${name}.`,
    created: String(created),
    last: state.last_seq,
    maxAge: config.max_age,
    warning: isWeaker ? `the existing bucket ${name} keeps its settings: ${settings}. Change them in NATS` : undefined,
  }
}

function checkVersion({ info }: NatsConnection, replicas: number): void {
  const version = info?.version ?? ''
  if (isOlder(version, MIN_SERVER_VERSION)) {
    const text = `a store needs nats-server ${MIN_SERVER_VERSION} or newer; this one is ${version}`
    throw new StoreError('ERR_NO_LOADER', text)
  }
  if (replicas > 1 && isOlder(version, MIN_REPLICATED_VERSION)) {
    const problem = `nats-server ${version} can lose acknowledged writes to a bucket with ${replicas} replicas`
    throw new TsunagiError('ERR_UNSUPPORTED', `${problem}: upgrade every server to ${MIN_REPLICATED_VERSION} or newer`)
  }
}

function isOlder(version: string, minimum: string): boolean {
  return version.localeCompare(minimum, 'en', { numeric: true }) < 0
}

/** JetStream: "wrong last sequence". Only the first of these errors includes the current sequence. */
const WRONG_SEQUENCE_CODES: readonly unknown[] = [10071, 10164]
/** JetStream: "system temporarily unavailable", for example if its servers have no quorum. */
const UNAVAILABLE_CODE = 10008
/** JetStream errors during a leader election, a restart or an overload. The request had no effect. */
const TRANSIENT_CODES: readonly unknown[] = [
  UNAVAILABLE_CODE,
  10004, // incomplete results
  10009, // cluster can not handle request: not the leader
  10023, // insufficient resources: too many requests in flight
  10118, // stream is offline
  10119, // consumer is offline
  10158, // duplicate message id is in process: the first attempt of this write is still pending
  10163, // expected last sequence per subject temporarily unavailable
  10167, // too many requests
]
/** JetStream: "message size exceeds maximum allowed", because of the bucket's own limit. */
const TOO_LARGE_CODE = 10054

/** Whether a conditional write failed because the key has a different revision. */
export function isConflict(error: unknown): boolean {
  return WRONG_SEQUENCE_CODES.includes((error as { code?: unknown }).code)
}

/** Whether a request has timed out, so that it is unknown whether it took effect. */
export function isUnanswered(error: unknown): boolean {
  return (error as { name?: unknown }).name === 'TimeoutError'
}

/** Whether the error is transient, so that the request can be retried. */
export function isTemporary(error: unknown): boolean {
  return TRANSIENT_CODES.includes((error as { code?: unknown }).code) || isUnavailable(error) || isUnanswered(error)
}

/** Whether the server's permissions forbid the request. */
export function isForbidden(error: unknown): boolean {
  return (unwrapError(error) as { name?: unknown }).name === 'PermissionViolationError'
}

/** Whether no server is handling the request: the bucket was deleted, or its servers have no quorum. */
function isUnavailable(error: unknown): boolean {
  return ['JetStreamNotEnabled', 'NoResponders'].includes(String((unwrapError(error) as { name?: unknown }).name))
}

/** Translates a nats.js error. Errors are compared by name, because several copies of nats.js may be installed. */
export function bucketError(error: unknown): TsunagiError {
  if (error instanceof TsunagiError) return error
  const {
    name = '',
    message = String(error),
    code,
  } = (unwrapError(error) ?? {}) as { name?: string; message?: string; code?: unknown }

  const init = { cause: error }
  if (code === TOO_LARGE_CODE)
    return new TsunagiError('ERR_LIMIT', `the value is too large for the bucket: ${message}`, init)
  if (code === UNAVAILABLE_CODE) return new StoreError('ERR_NO_QUORUM', `JetStream has no quorum: ${message}`, init)

  switch (name) {
    case 'TimeoutError':
      return new TsunagiError('ERR_TIMEOUT', 'the NATS server did not respond', init)
    case 'JetStreamNotEnabled':
    case 'NoResponders':
      return new StoreError('ERR_NO_LOADER', 'the NATS server has no JetStream, or this account cannot use it', init)
    case 'ClosedConnectionError':
    case 'DrainingConnectionError':
      return new StoreError('ERR_NO_LOADER', 'the connection to NATS was closed', init)
    case 'PermissionViolationError':
      return new StoreError('ERR_STORE_REFUSED', `the NATS server denied permission: ${message}`, init)
    case 'JetStreamApiError':
      return new StoreError('ERR_STORE_REFUSED', `JetStream rejected the request: ${message}`, init)
    default:
      return new StoreError('ERR_NO_LOADER', `JetStream failed: ${message}`, init)
  }
}

/** Returns the underlying error, which nats.js wraps in a `RequestError` when a request fails. */
function unwrapError(error: unknown): unknown {
  const { name, cause } = (error ?? {}) as Partial<Error>
  return name === 'RequestError' && cause instanceof Error ? cause : error
}
