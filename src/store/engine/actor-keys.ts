// The keys of the actors' store. `actors/records/record-format.ts` describes the records.
import { decode } from '../../erlang/term/index.ts'

/** Prefix of actors' records. The actor's address follows. */
export const RECORD_PREFIX = 'actor:'
/** Prefix of the keys that repeat the alarm of a record. The actor's address follows. */
export const ALARM_PREFIX = 'alarm:'
/** Prefix of the keys in actors' storage. */
export const STORAGE_PREFIX = '\0storage\0'
/** Within an actor's storage, the prefix of its connections. */
export const CONNECTION_SECTION = 'c'
/** Prefix of the markers for storage that must be cleaned up. The storage ID follows, and the value is the address. */
export const TRASH_PREFIX = 'actor-trash:'
/** Prefix of 1.x's markers for storage whose keys must move. The storage ID follows, and the value is the address. */
export const MERGE_PREFIX = 'actor-merge:'
/** The format of a record without storage. */
export const RECORD_FORMAT = 1
/** Prefix of the keys that tell hosts when an actor's next task is due. The actor's address follows. */
export const TASKS_PREFIX = 'tasks:'
/** The format of a record with storage. */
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
