// The keys of the actors' store, which backups and merges must also understand. `docs/internals/formats.md` describes the values.
import { decode } from '../../erlang/term/index.ts'
import { Version } from './version.ts'

/** Prefix of actors' records. The actor's address follows. */
export const RECORD_PREFIX = 'actor:'
/** Prefix of the keys in actors' storage. */
export const STORAGE_PREFIX = '\0storage\0'
/** Prefix of the markers for storage that must be cleaned up. The storage ID follows, and the value is the address. */
export const TRASH_PREFIX = 'actor-trash:'
/** The format of a record with storage. 0.4.0 would drop the storage ID, so it must reject such a record. */
export const STORAGE_FORMAT = 2
/** The last code point. Storage keys cannot contain it, so appending it to a prefix gives the end of its range. */
export const LAST_CHARACTER = '\u{10ffff}'

/** The prefix of one actor's storage. An ID is random and never reused, so dropping it deletes all keys atomically. */
export function storagePrefix(storageId: string): string {
  return `${STORAGE_PREFIX}${storageId}\0`
}

/** The storage ID in a record, if it has one. */
export function storageIdOf(record: { readonly bytes: Uint8Array } | undefined): string | undefined {
  const term = record === undefined || record.bytes.length === 0 ? undefined : decode(record.bytes)
  return Array.isArray(term) && term[0] === STORAGE_FORMAT && typeof term[6] === 'string' ? term[6] : undefined
}

/**
 * Whether `record` belongs to an actor that was created after the actor in `other` had been deleted. A deleted record
 * expires, so the only lasting evidence is that the side with the newer actor has seen the older one.
 *
 * @param seen the version vector of the side that has `record`
 */
export function succeeds(record: Uint8Array, other: Uint8Array, seen: { covers(version: Version): boolean }): boolean {
  const [[createdAt], [otherCreatedAt, , firstVersion]] = [originOf(record), originOf(other)]
  const version = typeof firstVersion === 'string' ? Version.parse(firstVersion) : undefined
  return version !== undefined && Number(createdAt) > Number(otherCreatedAt) && seen.covers(version)
}

/** Empty unless the value is a record with an origin. Other stores may use the same keys for any value. */
function originOf(bytes: Uint8Array): readonly unknown[] {
  try {
    const term = decode(bytes)
    return Array.isArray(term) && Array.isArray(term[7]) ? term[7] : []
  } catch {
    return []
  }
}
