import { createHash } from 'node:crypto'
import { decode, encode, type Term } from '../../../erlang/term/index.ts'

/** A value in a record. */
export interface RecordValue {
  /** In the External Term Format. */
  readonly bytes: Uint8Array
  /** Unix time in milliseconds, by the clock of the node that wrote the value. */
  readonly staleAt: number | undefined
  readonly expiresAt: number | undefined
  /**
   * The revision that wrote the value, if a later revision only changed the lease. Undefined means the record's own
   * revision.
   */
  readonly revision: number | undefined
}

/** A lease held by the node that is computing the key's value. */
export interface RecordLease {
  readonly id: string
  readonly node: string
}

/** A failed computation. */
export interface RecordFailure extends RecordLease {
  readonly message: string
}

/**
 * One revision of a key in the bucket. It holds both the value and the lease, so that one conditional write can change
 * both atomically.
 */
export interface BucketRecord {
  readonly value: RecordValue | undefined
  readonly lease: RecordLease | undefined
  /** The last failed computation. It is kept for a while, so that slow nodes can read it. */
  readonly failure: RecordFailure | undefined
  /** The original key, if the bucket key is only its digest. */
  readonly key: string | undefined
}

const FORMAT_VERSION = 1

/** Encodes a record as a list in the External Term Format. */
export function encodeRecord({ value, lease, failure, key }: BucketRecord): Buffer {
  return encode([
    FORMAT_VERSION,
    key,
    value === undefined ? undefined : [value.bytes, value.staleAt, value.expiresAt, value.revision],
    lease === undefined ? undefined : [lease.id, lease.node],
    failure === undefined ? undefined : [failure.id, failure.node, failure.message],
  ])
}

/** Decodes a record. Returns undefined for invalid data, which other applications can write to the bucket. */
export function decodeRecord(bytes: Uint8Array): BucketRecord | undefined {
  let list: Term
  try {
    list = decode(bytes, { binaries: 'bytes' })
  } catch {
    return undefined
  }

  if (!Array.isArray(list) || list.length !== 5 || list[0] !== FORMAT_VERSION) return undefined
  const [, key, value, lease, failure] = list as readonly unknown[]
  const record = {
    key: readString(key),
    value: readValue(value),
    lease: readLease(lease),
    failure: readFailure(failure),
  }

  const given = [key, value, lease, failure]
  const read = [record.key, record.value, record.lease, record.failure]
  return given.every((part, i) => part === undefined || read[i] !== undefined) ? record : undefined
}

function readValue(given: unknown): RecordValue | undefined {
  if (!Array.isArray(given) || given.length !== 4) return undefined
  const [bytes, staleAt, expiresAt, revision] = given as unknown[]
  if (!(bytes instanceof Uint8Array) || !isTime(staleAt) || !isTime(expiresAt)) return undefined
  if (revision !== undefined && !(Number.isSafeInteger(revision) && (revision as number) > 0)) return undefined
  return { bytes, staleAt, expiresAt, revision: revision as number | undefined }
}

function readLease(given: unknown): RecordLease | undefined {
  if (!Array.isArray(given) || given.length !== 2) return undefined
  const [id, node] = given.map(readString)
  return id === undefined || node === undefined ? undefined : { id, node }
}

function readFailure(given: unknown): RecordFailure | undefined {
  if (!Array.isArray(given) || given.length !== 3) return undefined
  const [id, node, message] = given.map(readString)
  return id === undefined || node === undefined || message === undefined ? undefined : { id, node, message }
}

function readString(given: unknown): string | undefined {
  return given instanceof Uint8Array ? Buffer.from(given).toString() : undefined
}

function isTime(given: unknown): given is number | undefined {
  return given === undefined || (typeof given === 'number' && given >= 0)
}

/** Longer keys are replaced by their digest, because by default NATS rejects protocol lines over 4,096 bytes. */
const MAX_KEY_LENGTH = 512

/**
 * Converts a store key to a JetStream KV key, which allows only `[-/_=.a-zA-Z0-9]`. Letters, digits, `-` and `_` are
 * unchanged. Every other UTF-8 byte becomes `=` followed by two hex digits. If the result is too long, the KV key is
 * `==` followed by the SHA-256 of the store key.
 */
export function bucketKey(key: string): string {
  const text = key.replace(/[^\w-]/gu, (character) => {
    return Array.from(Buffer.from(character), (byte) => `=${byte.toString(16).padStart(2, '0')}`).join('')
  })
  return text.length <= MAX_KEY_LENGTH ? text : `==${createHash('sha256').update(key).digest('base64url')}`
}

/** Reverses {@link bucketKey}. Returns undefined for a digest, whose record holds the key, and for invalid input. */
export function storeKey(text: string): string | undefined {
  if (text === '' || !/^(?:[\w-]|=[0-9a-f]{2})+$/.test(text)) return undefined
  const key = Buffer.from(text.replaceAll('=', '%').replace(/%([0-9a-f]{2})|./g, toByte), 'latin1').toString()
  return bucketKey(key) === text ? key : undefined
}

function toByte(match: string, hexadecimal: string | undefined): string {
  return hexadecimal === undefined ? match : String.fromCharCode(Number.parseInt(hexadecimal, 16))
}
