// The changes that the losing side of a partition made to a service's state, stored until an instance merges them.
//
//   key of a change:  SET_ASIDE_PREFIX service U+0000 change-set U+0000 name
//   key of the seal:  SET_ASIDE_PREFIX service U+0000 change-set U+0000
//   value:            a binary: key length (2 bytes), key, encoded value (empty for a deletion)
//
// A change set holds the changes of one losing state. Its seal is written last, and shows that it is complete. `name`
// is the changed key, or its hash if the key is long.
//
// These are ordinary keys, not part of the service's state. They therefore survive further partitions, whichever side
// wins.

import { createHash } from 'node:crypto'
import { asBuffer } from '../../base/layout.ts'
import { BIT_BINARY, VERSION } from '../../erlang/term/tags.ts'
import { SET_ASIDE_PREFIX } from './service-keys.ts'
import { ownerId } from './stored-entry.ts'
import type { Version } from './version.ts'

const MAX_NAME_LENGTH = 256
/** Version, tag, length and bit count: the header with which a store encodes a `Uint8Array`. */
export const TERM_HEADER_BYTES = 7
const HEADER_BYTES = TERM_HEADER_BYTES + 2

/** A write of a key within a service's state. */
export interface StateChange {
  readonly key: string
  /** The encoded value; undefined for a deletion. */
  readonly bytes: Uint8Array | undefined
}

/** A key and value of the store. */
export interface SetAsideEntry {
  readonly key: string
  readonly bytes: Uint8Array
}

/** The prefix of all change sets of a service. */
export function setAsidePrefix(service: string): string {
  return `${SET_ASIDE_PREFIX}${service}\0`
}

/**
 * The key of a change set's seal, which is also the prefix of its changes. It depends only on the losing state's last
 * write, so a merge that is repeated writes the same keys. Later writes sort later.
 */
export function sealKey(service: string, { epoch, sequence, loader }: Version): string {
  const sortable = (number: number): string => number.toString(36).padStart(11, '0')
  return `${setAsidePrefix(service)}${sortable(epoch)}${sortable(sequence)}${ownerId(loader).toString(36)}\0`
}

/** The key of the seal that belongs to a key which starts with {@link setAsidePrefix}. */
export function sealKeyFor(key: string, prefix: string): string {
  return key.slice(0, key.indexOf('\0', prefix.length) + 1)
}

/** The entries of a change set, in the order in which they must be written. Yields nothing without changes. */
export function* changeSetEntries(seal: string, changes: Iterable<StateChange>): Generator<SetAsideEntry, void> {
  let isEmpty = true
  for (const change of changes) {
    const { key } = change
    const name = key.length <= MAX_NAME_LENGTH ? key : `\0${createHash('sha256').update(key).digest('base64')}`
    isEmpty = false
    yield { key: seal + name, bytes: encodeChange(change) }
  }
  if (!isEmpty) yield { key: seal, bytes: encodeChange({ key: '', bytes: undefined }) }
}

function encodeChange({ key, bytes }: StateChange): Uint8Array {
  const keyBytes = Buffer.byteLength(key)
  const encoded = Buffer.allocUnsafe(HEADER_BYTES + keyBytes + (bytes?.length ?? 0))
  encoded[0] = VERSION
  encoded[1] = BIT_BINARY
  encoded.writeUInt32BE(encoded.length - TERM_HEADER_BYTES, 2)
  encoded[6] = 8
  encoded.writeUInt16BE(keyBytes, TERM_HEADER_BYTES)
  encoded.write(key, HEADER_BYTES)
  if (bytes !== undefined) encoded.set(bytes, HEADER_BYTES + keyBytes)
  return encoded
}

/** Reads the value of a change. */
export function decodeChange(stored: Uint8Array): StateChange {
  const buffer = asBuffer(stored)
  const keyEnd = HEADER_BYTES + (buffer.length < HEADER_BYTES ? 0 : buffer.readUInt16BE(TERM_HEADER_BYTES))
  const bytes = keyEnd < buffer.length ? buffer.subarray(keyEnd) : undefined
  return { key: buffer.toString('utf8', HEADER_BYTES, keyEnd), bytes }
}
