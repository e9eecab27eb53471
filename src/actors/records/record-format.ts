// An actor has up to two keys in the store, besides its storage (`store/engine/actor-keys.ts`) and tasks (`api/task-format.ts`):
//
//   actor:Class:Id   [Format, Owner, Alarm, [] | [State, Links?],
//                     [[Caller, UsedAtSeconds, Last, [[Number, IsError, Outcome]]]], AlarmFailures, StorageId,
//                     [CreatedAt, Deletions, FirstVersion?], LastChanges, [Crashes, NotBefore], LastRequest].
//                    The last six are optional. `object-graph.ts` describes the links.
//   alarm:Class:Id   When the alarm is due, in milliseconds since 1970. Hosts watch these keys instead of every record.
import { randomBytes } from 'node:crypto'
import { TsunagiError } from '../../base/errors.ts'
import { asBuffer } from '../../base/layout.ts'
import { decodeValue, encodeValue } from '../../calls/protocol/wire.ts'
import type { EncodedTerm } from '../../erlang/term/encoder.ts'
import { exact } from '../../erlang/term/exact.ts'
import {
  ALARM_PREFIX,
  ChangeWeight,
  RECORD_FORMAT,
  RECORD_PREFIX,
  STORAGE_FORMAT,
} from '../../store/engine/actor-keys.ts'
import type { Delete, Entry, Put } from '../../store/engine/engine.ts'
import type { Version } from '../../store/engine/version.ts'
import { REPLY_TTL_MS, type StoredReplies } from './reply-cache.ts'
import { LinkedState } from './snapshot.ts'

/**
 * When a record first had data, in milliseconds since 1970, and how often the actor has been deleted since. A merge
 * uses it to tell an older actor from a new one with the same address, and a deleted actor from an empty one.
 * The second commit with data adds the version of the first, which tells whether another side has seen this actor.
 */
export type Origin = readonly [createdAt: number, deletions: number, firstVersion?: string]

/**
 * The versions of the last commits with at least the {@link ChangeWeight} `state`, `alarm` and `incidental`. A commit does
 * not know its own version, so it omits the items that refer to itself. A merge uses the list to tell a side that has
 * changed an actor from one that has only started it.
 */
export type LastChanges = readonly string[]

/** The list for a commit that replaces the record with the list `previous` and the given version. */
export function nextLastChanges(previous: LastChanges, version: Version | undefined, weight: number): LastChanges {
  if (version === undefined || weight === ChangeWeight.state) return []
  return Array.from({ length: ChangeWeight.state - weight }, (_, i) => previous[i] ?? version.toString())
}

/**
 * The version of the last commit in which a caller may have scheduled a task. Only tasks, alarms and hooks have changed
 * the actor since. It is absent if that may be the commit itself.
 */
export type LastRequest = string | undefined

/** How many hosts in a row were lost while the alarm was due, and when it may run again. */
export type AlarmCrashes = readonly [crashes: number, notBefore: number]

/** A record that was written before 0.6.0 has no origin. Its actor counts as the oldest. */
const UNKNOWN_ORIGIN: Origin = [0, 0]

type StoredRecord = readonly [
  format: number,
  owner: string | null,
  alarm: number | null,
  /** Empty while the actor has its initial state. A list, because a state can be `undefined`. */
  state: readonly unknown[],
  replies: readonly StoredReplies[],
  alarmFailures?: number,
  storageId?: string | undefined,
  origin?: Origin | undefined,
  lastChanges?: LastChanges,
  alarmCrashes?: AlarmCrashes | undefined,
  lastRequest?: LastRequest,
]

/** The contents of a record. `ActorRecord` describes the fields. */
export interface RecordFields {
  readonly owner: string | null
  readonly alarm: number | null
  readonly state: EncodedTerm | undefined
  readonly replies: readonly StoredReplies[]
  readonly alarmFailures: number
  readonly storageId: string | undefined
  readonly origin: Origin | undefined
  readonly lastChanges?: LastChanges
  readonly alarmCrashes?: AlarmCrashes | undefined
  readonly lastRequest?: LastRequest
}

/** A record without data expires, so that ids that were only read, or were deleted, leave nothing behind. */
export function hasData({ state, alarm, storageId }: Pick<RecordFields, 'state' | 'alarm' | 'storageId'>): boolean {
  return state !== undefined || alarm !== null || storageId !== undefined
}

export function newStorageId(): string {
  return randomBytes(9).toString('base64url')
}

/** A missing record is an empty one. @throws TsunagiError `ERR_UNSUPPORTED` for an unknown format */
export function parseRecord(address: string, entry: Pick<Entry, 'bytes'> | undefined): Required<RecordFields> {
  const [
    ,
    owner = null,
    alarm = null,
    stored = [],
    replies = [],
    alarmFailures = 0,
    storageId,
    known,
    lastChanges = [],
    alarmCrashes,
    lastRequest,
  ] = entry === undefined ? [] : parse(address, entry)
  const state = parseState(stored)
  const origin = known ?? (hasData({ state, alarm, storageId }) ? UNKNOWN_ORIGIN : undefined)
  return { owner, alarm, state, replies, alarmFailures, storageId, origin, lastChanges, alarmCrashes, lastRequest }
}

/** The write that replaces the record with version `expected`, or creates it. */
export function recordWrite(address: string, fields: RecordFields, expected: Version | undefined): Put {
  const { owner, alarm, state, replies, alarmFailures, storageId, origin } = fields
  const format = storageId === undefined ? RECORD_FORMAT : STORAGE_FORMAT
  const required = [format, owner, alarm, stateFields(state), replies] satisfies StoredRecord
  const isShort = format === RECORD_FORMAT && alarmFailures === 0 && origin === undefined
  const value = exact(isShort ? required : [...required, alarmFailures, storageId, origin, ...lastFields(fields)])
  const ttl = hasData(fields) ? undefined : REPLY_TTL_MS
  return { kind: 'put', key: RECORD_PREFIX + address, value, expected: expected ?? 'absent', ttl }
}

function parseState(stored: readonly unknown[]): EncodedTerm | undefined {
  if (stored.length === 0) return undefined
  const state = encodeValue(stored[0])
  return stored.length === 1 ? state : new LinkedState(state, encodeValue(stored[1]))
}

function stateFields(state: EncodedTerm | undefined): EncodedTerm[] {
  if (state === undefined) return []
  return state instanceof LinkedState ? [state, state.links] : [state]
}

/** The fields after the origin, up to the last one that has a value. */
function lastFields({ origin, lastChanges = [], alarmCrashes, lastRequest }: RecordFields): unknown[] {
  if (lastRequest !== undefined) return [lastChanges, alarmCrashes, lastRequest]
  if (alarmCrashes !== undefined) return [lastChanges, alarmCrashes]
  return lastChanges.length === 0 || origin === undefined ? [] : [lastChanges]
}

export function alarmWrite(address: string, alarm: number | null): Put | Delete {
  const key = ALARM_PREFIX + address
  return alarm === null ? { kind: 'delete', key } : { kind: 'put', key, value: alarm }
}

/** A stored value without the version byte of the External Term Format. */
export function valueBytes({ bytes }: Pick<Entry, 'bytes'>): Buffer {
  return asBuffer(bytes).subarray(1)
}

/** See `ActorRecord.owner`. */
export function ownerOf(record: Entry | undefined): string | null {
  return record === undefined ? null : (decodeValue(valueBytes(record)) as StoredRecord)[1]
}

/** The parts of a record that operators may see. */
export function summarizeRecord(address: string, entry: Entry) {
  const [, owner, alarm, , , alarmFailures = 0] = parse(address, entry)
  return { owner, alarm, alarmFailures }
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
