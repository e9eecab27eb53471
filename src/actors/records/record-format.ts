// An actor has up to two keys in the store, besides its storage (`store/engine/actor-keys.ts`) and tasks (`api/task-format.ts`):
//
//   actor:Class:Id   [Format, Owner, Alarm, [] | [State, Links?, RemovedFields?],
//                     [[Caller, UsedAtSeconds, Last, [[Number, IsError, Outcome]]]], AlarmFailures, StorageId,
//                     [0, Deletions], [], [Crashes, NotBefore]].
//                    The last five are optional. `object-graph.ts` describes the links. `RemovedFields` names the initial
//                    state's top-level fields that the actor has removed, so that a start does not add them again.
//                    `Deletions` is positive if the actor has been deleted. For its merges, 1.x stored more in the two
//                    fields after the storage ID, and in a further one.
//   alarm:Class:Id   When the alarm is due, in milliseconds since 1970. Hosts watch these keys instead of every record.
//
// `Format` is 2 if the record has a `StorageId`, and otherwise 1. Hosts reject other formats. `Owner` is nil, or names the
// host's lock, `actor host OWNER` (see `host/host-lock.ts`). `[]` stands for the initial state. A record without a state,
// an alarm or storage expires after 10 minutes.
import { randomBytes } from 'node:crypto'
import { TsunagiError } from '../../base/errors.ts'
import { asBuffer } from '../../base/layout.ts'
import { decodeValue, encodeValue } from '../../calls/protocol/wire.ts'
import type { EncodedTerm } from '../../erlang/term/encoder.ts'
import { exact } from '../../erlang/term/exact.ts'
import { ALARM_PREFIX, RECORD_FORMAT, RECORD_PREFIX, STORAGE_FORMAT } from '../../store/engine/actor-keys.ts'
import type { Delete, Entry, Put } from '../../store/engine/engine.ts'
import type { Version } from '../../store/engine/version.ts'
import { REPLY_TTL_MS, type StoredReplies } from './reply-cache.ts'
import { AnnotatedState } from './snapshot.ts'

/** How many hosts in a row were lost while the alarm was due, and when it may run again. */
export type AlarmCrashes = readonly [crashes: number, notBefore: number]

type StoredRecord = readonly [
  format: number,
  owner: string | null,
  alarm: number | null,
  /** Empty while the actor has its initial state. A list, because a state can be `undefined`. */
  state: readonly unknown[],
  replies: readonly StoredReplies[],
  alarmFailures?: number,
  storageId?: string | undefined,
  history?: readonly [unused: unknown, deletions: number] | undefined,
  unused?: unknown,
  alarmCrashes?: AlarmCrashes | undefined,
]

/** The contents of a record, apart from its replies. `ActorRecord` describes the fields. */
export interface RecordFields {
  readonly owner: string | null
  readonly alarm: number | null
  readonly state: EncodedTerm | undefined
  readonly alarmFailures: number
  readonly storageId: string | undefined
  readonly wasDeleted?: boolean
  readonly alarmCrashes?: AlarmCrashes | undefined
}

/** A record without data expires, so that ids that were only read, or were deleted, leave nothing behind. */
export function hasData({ state, alarm, storageId }: Pick<RecordFields, 'state' | 'alarm' | 'storageId'>): boolean {
  return state !== undefined || alarm !== null || storageId !== undefined
}

export function newStorageId(): string {
  return randomBytes(9).toString('base64url')
}

/** A missing record is an empty one. @throws TsunagiError `ERR_UNSUPPORTED` for an unknown format */
export function parseRecord(
  address: string,
  entry: Pick<Entry, 'bytes'> | undefined,
): Required<RecordFields> & { readonly replies: readonly StoredReplies[] } {
  const fields: StoredRecord = entry === undefined ? [RECORD_FORMAT, null, null, [], []] : parse(address, entry)
  const [, owner, alarm, stored, replies, alarmFailures = 0, storageId, history, , alarmCrashes] = fields
  const wasDeleted = (history?.[1] ?? 0) > 0
  return { owner, alarm, state: parseState(stored), replies, alarmFailures, storageId, wasDeleted, alarmCrashes }
}

/** The write that replaces the record with version `expected`, or creates it. */
export function recordWrite(
  address: string,
  fields: RecordFields,
  replies: readonly StoredReplies[],
  expected?: Version,
): Put {
  const { owner, alarm, state, storageId } = fields
  const format = storageId === undefined ? RECORD_FORMAT : STORAGE_FORMAT
  const required = [format, owner, alarm, stateFields(state), replies] satisfies StoredRecord
  const value = exact([...required, ...optionalFields(fields)])
  const ttl = hasData(fields) ? undefined : REPLY_TTL_MS
  return { kind: 'put', key: RECORD_PREFIX + address, value, expected: expected ?? 'absent', ttl }
}

function parseState(stored: readonly unknown[]): EncodedTerm | undefined {
  if (stored.length === 0) return undefined
  const state = encodeValue(stored[0])
  if (stored.length === 1) return state
  return new AnnotatedState(state, encodeValue(stored[1]), stored.length > 2 ? encodeValue(stored[2]) : undefined)
}

function stateFields(state: EncodedTerm | undefined): EncodedTerm[] {
  if (state === undefined) return []
  if (!(state instanceof AnnotatedState)) return [state]
  return state.removed === undefined ? [state, state.links] : [state, state.links, state.removed]
}

/** The optional fields, up to the last one that has a value. */
function optionalFields({ alarmCrashes, alarmFailures, storageId, wasDeleted }: RecordFields): unknown[] {
  const history = wasDeleted ? [0, 1] : undefined
  if (alarmCrashes !== undefined) return [alarmFailures, storageId, history, [], alarmCrashes]
  if (history !== undefined) return [alarmFailures, storageId, history]
  if (storageId !== undefined) return [alarmFailures, storageId]
  return alarmFailures === 0 ? [] : [alarmFailures]
}

export function alarmWrite(address: string, alarm: number | null): Put | Delete {
  const key = ALARM_PREFIX + address
  return alarm === null ? { kind: 'delete', key } : { kind: 'put', key, value: alarm }
}

/** A stored value without the version byte of the External Term Format. */
export function valueBytes({ bytes }: Pick<Entry, 'bytes'>): Buffer {
  return asBuffer(bytes).subarray(1)
}

function parse(address: string, entry: Pick<Entry, 'bytes'>): StoredRecord {
  const term = decodeValue(valueBytes(entry))
  const [format, , , , , , storageId] = Array.isArray(term) ? term : []
  if (format === (storageId === undefined ? RECORD_FORMAT : STORAGE_FORMAT)) return term as unknown as StoredRecord
  throw new TsunagiError(
    'ERR_UNSUPPORTED',
    `the key ${RECORD_PREFIX}${address} is not in a format that this version reads`,
  )
}
