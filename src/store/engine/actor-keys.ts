// The keys of the actors' store, which backups and merges must also understand. `docs/internals/formats.md` describes the values.
import { decode, encode } from '../../erlang/term/index.ts'
import { Version } from './version.ts'

/** Prefix of actors' records. The actor's address follows. */
export const RECORD_PREFIX = 'actor:'
/** Prefix of the keys that repeat the alarm of a record. The actor's address follows. */
export const ALARM_PREFIX = 'alarm:'
/** Prefix of the keys in actors' storage. */
export const STORAGE_PREFIX = '\0storage\0'
/** Within an actor's storage, the prefix of its connections. */
export const CONNECTION_SECTION = 'c'
/** Within an actor's storage, the prefixes of its tasks and their two queues: see `actors/api/task-format.ts`. */
export const TASK_SECTIONS = ['t', 'f', 'b'] as const
/** Prefix of the markers for storage that must be cleaned up. The storage ID follows, and the value is the address. */
export const TRASH_PREFIX = 'actor-trash:'
/** Prefix of the markers for storage whose keys must move. The storage ID follows, and the value is the address. */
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

/** The ID of the storage that a key belongs to, if any. */
export function storageIdOfKey(key: string): string | undefined {
  if (!key.startsWith(STORAGE_PREFIX)) return undefined
  return key.slice(STORAGE_PREFIX.length, key.indexOf('\0', STORAGE_PREFIX.length))
}

export function isConnectionKey(key: string): boolean {
  return sectionOf(key) === CONNECTION_SECTION
}

/** Whether a key is an actor's task, or a position in a queue of tasks. */
export function isTaskKey(key: string): boolean {
  const section = sectionOf(key)
  return TASK_SECTIONS.some((it) => it === section)
}

function sectionOf(key: string): string | undefined {
  return key.startsWith(STORAGE_PREFIX) ? key[key.indexOf('\0', STORAGE_PREFIX.length) + 1] : undefined
}

/** Appends a `LastChange` of -1 to a stored connection, so that its host closes it. Its data is not encoded again. */
export function markOutdated(connection: Uint8Array): Uint8Array {
  const fields = decodeList(connection)
  if (typeof fields[0] !== 'string') return connection

  const marked = Buffer.concat([connection.subarray(0, -1), encode(-1).subarray(1), connection.subarray(-1)])
  marked.writeUInt32BE(fields.length + 1, 2)
  return marked
}

/** How much a commit has changed an actor. A merge prefers the side with the weightier change. */
export const ChangeWeight = {
  /** A claim, a release, a stored reply, or the `onClose` of a lost socket, which may be open on the other side. */
  none: 0,
  /** A write to the storage, whose keys merge individually, or what tasks and hooks do without being asked. */
  incidental: 1,
  alarm: 2,
  /** A change of the state, or a deletion. */
  state: 3,
} as const

/** What a merge needs to know about a record. `actors/records/record-format.ts` describes the fields. */
export interface RecordSummary {
  readonly hasData: boolean
  readonly hasState: boolean
  readonly alarm: number | undefined
  readonly storageId: string | undefined
  /** Undefined if the actor has never had data, and 0 if a host before 0.6.0 wrote the record. */
  readonly createdAt: number | undefined
  readonly deletions: number
  readonly firstVersion: Version | undefined
  /** See `LastChanges` in `actors/records/record-format.ts`. */
  readonly lastChanges: readonly (Version | undefined)[]
  /** See `LastRequest` in `actors/records/record-format.ts`. */
  readonly lastRequest: Version | undefined
}

/** Undefined unless the value is a record. Other stores may use the same keys for any value. */
export function summarize(bytes: Uint8Array | undefined): RecordSummary | undefined {
  const [format, owner, time, state, replies, , id, origin, changes, , request] = decodeList(bytes)
  const storageId = typeof id === 'string' ? id : undefined
  if (format !== (storageId === undefined ? RECORD_FORMAT : STORAGE_FORMAT)) return undefined
  if ((owner !== null && typeof owner !== 'string') || (time !== null && typeof time !== 'number')) return undefined
  if (!Array.isArray(state) || state.length > 2 || !Array.isArray(replies)) return undefined

  const hasData = state.length > 0 || time !== null || storageId !== undefined
  const [createdAt, deletions, first]: readonly unknown[] = Array.isArray(origin) ? origin : hasData ? [0] : []
  return {
    hasData,
    hasState: state.length > 0,
    alarm: time ?? undefined,
    storageId,
    createdAt: typeof createdAt === 'number' ? createdAt : undefined,
    deletions: typeof deletions === 'number' ? deletions : 0,
    firstVersion: typeof first === 'string' ? Version.parse(first) : undefined,
    lastChanges: Array.isArray(changes) ? changes.map((it) => Version.parse(String(it))) : [],
    lastRequest: typeof request === 'string' ? Version.parse(request) : undefined,
  }
}

/**
 * A record that ends before its list of last changes, so that a merge treats it as a change. The fields are not encoded
 * again, because a state may not survive that. Any other value is returned as it is.
 */
export function withoutLastChanges(bytes: Uint8Array): Uint8Array {
  const fields = decodeList(bytes)
  if (!summarize(bytes)?.lastChanges.length) return bytes

  // A list is a tag, a 32-bit length, the items and an end marker.
  const size = fields.slice(8).reduce((sum: number, field) => sum + encode(field as string[]).length - 1, 0)
  const shortened = Buffer.concat([bytes.subarray(0, -size - 1), bytes.subarray(-1)])
  shortened.writeUInt32BE(8, 2)
  return summarize(shortened) === undefined ? bytes : shortened
}

function decodeList(bytes: Uint8Array | undefined): readonly unknown[] {
  try {
    const value = bytes && decode(bytes)
    return Array.isArray(value) ? value : []
  } catch {
    return []
  }
}
