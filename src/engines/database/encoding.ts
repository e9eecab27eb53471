import type { TermOptions } from '../../erlang/term/index.ts'
import { VERSION } from '../../erlang/term/tags.ts'
import type { Delete, Lifetime, Put } from '../../store/engine/engine.ts'
import { encodeValue, NO_EXPIRY_MS, StoredEntry, type ValueReader } from '../../store/engine/stored-entry.ts'
import { Version } from '../../store/engine/version.ts'
import { Op, type Row, type WriteStep } from './driver.ts'

/** Keeps timestamps within the safe integers. It is longer than 250 years. */
const MAX_LIFETIME_MS = NO_EXPIRY_MS

export const BEGIN: WriteStep = { op: Op.begin, key: '' }

export function toVersion(sequence: number): Version {
  return new Version(0, '', sequence)
}

/**
 * Integers are stored as decimal text, so that the server can increment them. Its increment would drop the owner of an
 * ephemeral key, so such a key always holds an encoded term.
 */
function toStoredValue({ value, ephemeral, keepsOwner }: Put, terms: TermOptions): Buffer {
  const isInteger = !ephemeral && !keepsOwner && Number.isSafeInteger(value) && !Object.is(value, -0)
  return isInteger ? Buffer.from(String(value), 'latin1') : encodeValue(value, terms, false)
}

/** Returns undefined if the row has no live value. */
export function toEntry(reader: ValueReader, { key, version, value, staleAt, expiresAt, owner }: Row) {
  if (value === undefined) return undefined
  const bytes = typeof value === 'number' || value[0] === VERSION ? value : encodeValue(Number(`${value}`), {}, false)
  if (owner === undefined) return new StoredEntry(reader, key, toVersion(version), bytes, staleAt, expiresAt)

  const end = staleAt ?? NO_EXPIRY_MS
  return new StoredEntry(reader, key, toVersion(version), bytes, end, end + owner)
}

/** Rounds a lifetime to what the server stores. */
export function toStoredLifetime({ ttl, stale = 0 }: Lifetime): { ttl: number | undefined; stale: number } {
  const round = (ms: number): number => Math.min(Math.ceil(ms), MAX_LIFETIME_MS)
  return { ttl: ttl === undefined || ttl === Number.POSITIVE_INFINITY ? undefined : round(ttl), stale: round(stale) }
}

export function checkStep(key: string, expected: Version | 'absent'): WriteStep {
  if (expected === 'absent') return { op: Op.check, key, number: 0 }
  // No key has version -1, which stands in for the versions of other engines.
  const { epoch, loader, sequence } = expected
  const isOwn = epoch === 0 && loader === '' && Number.isSafeInteger(sequence) && sequence > 0
  return { op: Op.check, key, number: isOwn ? sequence : -1 }
}

/** @throws EncodeError */
export function writeStep(write: Put | Delete, terms: TermOptions): WriteStep {
  const { key } = write
  if (write.kind === 'delete') return { op: Op.delete, key }

  const keep = write.expected === undefined ? undefined : (write.keep ?? (write.keepsOwner ? 'expiry' : undefined))
  const op = keep === undefined ? Op.put : keep === 'expiry' ? Op.keepExpiry : Op.keepValue
  const { ttl, stale } = toStoredLifetime(write)
  return { op, key, value: toStoredValue(write, terms), ttl, stale, isEphemeral: write.ephemeral === true }
}
