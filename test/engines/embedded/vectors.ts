import type { ReplicaMeta } from '../../../src/engines/embedded/replication/log/actions.ts'
import type { Configuration } from '../../../src/engines/embedded/replication/log/configuration.ts'
import type { LogEntry, Operation, SessionState } from '../../../src/engines/embedded/replication/log/log.ts'
import type {
  Append,
  CompareStep,
  Hello,
  LeaseVerdict,
  RefusalCode,
  ReplicaMessage,
  Request,
} from '../../../src/engines/embedded/replication/log/messages.ts'
import { Snapshot } from '../../../src/engines/embedded/replication/log/snapshot.ts'
import { StoredEntry, type ValueReader } from '../../../src/store/engine/stored-entry.ts'
import { NO_VERSION, Version } from '../../../src/store/engine/version.ts'

/** A title, the bytes, and the decoded value. */
export type Vector<T> = readonly [title: string, hex: string, value: T]

export const reader: ValueReader = { read: () => 1 }

const term = { epoch: 3, loader: 'a@h' }
const version = new Version(3, 'a@h', 300)
const older = new Version(2, 'b@h', 20)
/** The number 1 in the External Term Format. */
const bytes = Uint8Array.of(131, 97, 1)
const at = 1_700_000_000_000
const times = { staleAt: at + 60_000, expiresAt: at + 61_000 }
const forever = { staleAt: undefined, expiresAt: undefined }
const vector = [
  { epoch: 3, loader: 'a@h', sequence: 300 },
  { epoch: 2, loader: 'b@h', sequence: 20 },
]
const sessions: SessionState[] = [
  {
    client: 'b@h#1',
    floor: 6,
    outcomes: [
      [7, { version: older, changed: [true, false], refused: undefined }],
      [8, { version, changed: [], refused: { key: 'k', current: older } }],
      [9, { version, changed: [], refused: { key: 'l', current: undefined } }],
    ],
  },
]
const voter = { name: 'a@h', copy: 'a@h#1/1', client: 'a@h#1', incarnation: 2, machine: 'm', isDurable: true }
const absent = { name: 'b@h', copy: '', client: '', incarnation: 0, machine: '', isDurable: false }
const configuration: Configuration = { sets: [[voter]], isFixed: false }
const last = { vector, sessions, header: { configuration, lastPersistent: older } }

const put = { key: 'k', bytes, ttl: undefined, stale: 0, expected: undefined }
const write: Operation = { kind: 'write', writes: [put] }
const writes: Operation = {
  kind: 'write',
  writes: [
    { ...put, key: 'é', ttl: 60_000, stale: 1000, expected: 'absent' },
    { ...put, key: 'deleted', bytes: undefined, expected: version },
    { ...put, key: 'ephemeral', ttl: 2 ** 43, stale: 2 ** 50 + 5 },
  ],
}
const expire: Operation = { kind: 'expire', expired: [{ key: 'k', version }] }
const merge: Operation = {
  kind: 'merge',
  writes: [
    { key: 'k', bytes, ...times },
    { key: 'l', bytes: undefined, ...forever },
  ],
  vector,
  sessions,
}

const client = { client: 'b@h#1', request: 7, floor: 6 }

function entry(sequence: number, operation: Operation): LogEntry {
  const { epoch, loader } = term
  return { version: new Version(epoch, loader, sequence), at, ...client, operation }
}

const heartbeat: Append = {
  ...{ kind: 'append', term, previous: version, entries: [], commitIndex: 300, allIndex: 299, sentAt: 1234.5 },
  ...{ acceptsWrites: true, termStart: 5, commitIfStored: undefined, canWait: false },
}
const hello: Hello = {
  ...{ kind: 'hello', loader: undefined, client: 'a@h#1', isLeader: false, wantsReply: true, storeId: undefined },
  ...{ replaces: [], ids: ['a@h#1/1'], incarnation: 0, predecessors: [] },
  ...{ isEligible: false, isLeaving: false, isDurable: true, profile: { machine: 'm', user: 'u', program: 'app' } },
  ...{ openedAt: at, committed: NO_VERSION, lastPersistent: NO_VERSION, history: undefined },
}
const appendOf = (operation: Operation): Append => ({ ...heartbeat, entries: [entry(301, operation)] })
const submitOf = (...requests: Partial<Request>[]): ReplicaMessage => ({
  kind: 'submit',
  requests: requests.map((request) => ({
    ...{ ...client, lease: undefined, fence: undefined, all: false, isResent: false, operation: write },
    ...request,
  })),
})
const refusal = (code: RefusalCode): ReplicaMessage => ({ kind: 'refused', request: 7, code, message: 'no' })
const leaseAnswer = (answer: LeaseVerdict): ReplicaMessage => ({ kind: 'lease-answer', request: 7, answer })
const compare = (step: CompareStep): ReplicaMessage => ({ kind: 'compare', term, id: 2, step })
const compareReply = (step: CompareStep): ReplicaMessage => ({ kind: 'compare-reply', id: 2, step })
const snapshot = { kind: 'snapshot', term, id: 2, lastIncluded: version } as const
const values = [
  new StoredEntry(reader, 'k', version, bytes, times.staleAt, times.expiresAt),
  new StoredEntry(reader, 'merged', version, bytes, undefined, undefined),
]

/** Each message between stores. */
export const messages: readonly Vector<ReplicaMessage>[] = [
  [
    'hello, from an empty node',
    '0000000561406823310001000001000761406823312f31000000000100016d000175000361707080d095ffbc310000000000060000',
    hello,
  ],
  [
    'hello, with a history',
    '0001020003614068000362406800056140682331010001000761406823312f3201000762406823312f3202000761406823312f31000762406823312f3102010005624068233101010100016d000175000361707080d095ffbc310301ac0202021401020301ac02020214ffcf95ffbc31',
    {
      ...hello,
      ...{ loader: ['a@h', 'b@h'], isLeader: true, wantsReply: false, storeId: 'a@h#1/2', replaces: ['b@h#1/2'] },
      ...{ ids: ['a@h#1/1', 'b@h#1/1'], incarnation: 2, predecessors: ['b@h#1'], isEligible: true, isLeaving: true },
      ...{ committed: version, lastPersistent: older, history: { vector, since: at - 1 } },
    },
  ],
  ['append, a heartbeat', '01030003614068000301ac020100ac02ab0200000000004a9340010500', heartbeat],
  [
    'append, all flags',
    '01030003614068000301ac020100ac02ab0200000000004a9340010506ac02',
    { ...heartbeat, commitIfStored: 300, canWait: true },
  ],
  [
    'append, the first entry of a term',
    '01030003614068000301ac021901030003614068ad0280d095ffbc3100056240682331070600ac02ab0200000000004a9340010500',
    appendOf({ kind: 'none' }),
  ],
  [
    'append, a write',
    '01030003614068000301ac022401030003614068ad0280d095ffbc310005624068233107060101016b0103836101000000ac02ab0200000000004a9340010500',
    appendOf(write),
  ],
  [
    'append, writes with conditions and lifetimes',
    '01030003614068000301ac025701030003614068ad0280d095ffbc31000562406823310706010302c3a90103836101e1d403e807010764656c65746564000000020301ac0209657068656d6572616c010383610181808080808002858080808080800200ac02ab0200000000004a9340010500',
    appendOf(writes),
  ],
  [
    'append, expired values',
    '01030003614068000301ac022001030003614068ad0280d095ffbc310005624068233107060201016b0301ac02ac02ab0200000000004a9340010500',
    appendOf(expire),
  ],
  [
    'append, a merge',
    '01030003614068000301ac026201030003614068ad0280d095ffbc310005624068233107060302016b0103836101e1a499ffbc31c9ac99ffbc31016c00000000020301ac0202000362406814010206030702031402010000080301ac020001016b01020314090301ac020001016c00ac02ab0200000000004a9340010500',
    appendOf(merge),
  ],
  [
    'append, a computed value',
    '01030003614068000301ac022401030003614068ad0280d095ffbc310005624068233107060501016b0103836101000000ac02ab0200000000004a9340010500',
    appendOf({ kind: 'write', writes: [put], isComputed: true }),
  ],
  [
    'append, a configuration',
    '01030003614068000301ac023201030003614068ad0280d095ffbc3100056240682331070604010101000761406823312f31000561406823310200016d0100ac02ab0200000000004a9340010500',
    appendOf({ kind: 'configure', configuration }),
  ],
  [
    'append, a change to members',
    '01030003614068000301ac024401030003614068ad0280d095ffbc3100056240682331070604020101000761406823312f31000561406823310200016d0102010304020501000362406800000700070001ac02ab0200000000004a9340010500',
    appendOf({ kind: 'configure', configuration: { sets: [[voter], [voter, absent]], isFixed: true } }),
  ],
  [
    'appended',
    '0203000361406800ae02ad0203010000000000004a93400100',
    {
      ...{ kind: 'appended', term, matchIndex: 301, hint: 301, currentTerm: term, sentAt: 1234.5 },
      ...{ isStoring: true, isResponsive: false },
    },
  ],
  [
    'appended, no match',
    '020300036140680000fa010400036240680000000000004a93400001',
    {
      ...{ kind: 'appended', term, matchIndex: undefined, hint: 250, currentTerm: { epoch: 4, loader: 'b@h' } },
      ...{ sentAt: 1234.5, isStoring: false, isResponsive: true },
    },
  ],
  [
    'vote-request',
    '0303000361406800020003624068140100',
    { kind: 'vote-request', term, last: older, preVote: true, transferredFrom: undefined },
  ],
  [
    'vote-request, after a transfer',
    '0303000361406800020003624068140001020200',
    { kind: 'vote-request', term, last: older, preVote: false, transferredFrom: { epoch: 2, loader: 'b@h' } },
  ],
  ['vote', '04030003614068000100030100', { kind: 'vote', term, preVote: true, granted: false, currentTerm: term }],
  ['timeout-now', '0503000361406800', { kind: 'timeout-now', term }],
  [
    'snapshot',
    '060300036140680002000301ac0202016b0301ac0203836101e1a499ffbc31c9ac99ffbc31066d65726765640301ac0203836101000000',
    { ...snapshot, index: 0, entries: values, last: undefined },
  ],
  [
    'snapshot, the last part',
    '060300036140680002010301ac020001020301ac0202000362406814010005624068233106030702021402010000080301ac020001016b01020214090301ac020001016c0001010101000761406823312f31000561406823310200016d0100020214',
    { ...snapshot, index: 1, entries: [], last },
  ],
  [
    'snapshot, without a configuration',
    '060300036140680002010301ac020001000000',
    { ...snapshot, index: 1, entries: [], last: { vector: [], sessions: [], header: undefined } },
  ],
  ['snapshot-received', '070201', { kind: 'snapshot-received', id: 2, index: 1 }],
  ['submit, a write', '080100056240682331070600000101016b0103836101000000', submitOf({})],
  ['submit, a resent write', '080100056240682331070600100101016b0103836101000000', submitOf({ isResent: true })],
  [
    'submit, writes with a lease and a fence',
    '080200056240682331070606010101016b010383610100000001080600028080808080200101016b0103836101000000',
    submitOf({ lease: 5, all: true }, { request: 8, fence: 2 ** 40 }),
  ],
  [
    'submit, increments',
    '0802000562406823310706000004016e00000000000008c0e1d40300010806000004016e000000000000f03f0000',
    submitOf(
      { operation: { kind: 'increment', key: 'n', by: -3, ttl: 60_000, stale: 0 } },
      { request: 8, operation: { kind: 'increment', key: 'n', by: 1, ttl: undefined, stale: 0 } },
    ),
  ],
  [
    'submit, an increment that keeps the expiry',
    '0801000562406823310706000404016e00000000000008c0e1d40300',
    submitOf({ operation: { kind: 'increment', key: 'n', by: -3, ttl: 60_000, stale: 0, keepsExpiry: true } }),
  ],
  ['refused, no quorum', '090700026e6f', refusal('ERR_NO_QUORUM')],
  ['refused, not allowed', '090701026e6f', refusal('ERR_STORE_REFUSED')],
  ['refused, the lease has ended', '090702026e6f', refusal('ERR_COMPUTE_TIMEOUT')],
  ['refused, a limit', '090703026e6f', refusal('ERR_LIMIT')],
  ['refused, the disk has failed', '090704026e6f', refusal('ERR_STORE_DISK')],
  ['refused, the fence is gone', '090705026e6f', refusal('ERR_LOCK_LOST')],
  [
    'lease-request',
    '0a07016bb0ea010001',
    { kind: 'lease-request', request: 7, key: 'k', hold: 30_000, newerThan: undefined, wait: true },
  ],
  [
    'lease-request, for a newer value',
    '0a07016bb0ea01010200036240681400',
    { kind: 'lease-request', request: 7, key: 'k', hold: 30_000, newerThan: older, wait: false },
  ],
  ['lease-answer, granted', '0b070000', leaseAnswer({ kind: 'granted', expected: 'absent' })],
  [
    'lease-answer, granted to replace a value',
    '0b07000102000362406814',
    leaseAnswer({ kind: 'granted', expected: older }),
  ],
  ['lease-answer, held by another request', '0b0701', leaseAnswer({ kind: 'held' })],
  ['lease-answer, there is a value', '0b0702030003614068ac02', leaseAnswer({ kind: 'value', version })],
  [
    'lease-answer, the holder has failed',
    '0b0703026e6f0003614068',
    leaseAnswer({ kind: 'failed', message: 'no', node: 'a@h' }),
  ],
  ['lease-end', '0c0700', { kind: 'lease-end', request: 7, failure: undefined }],
  ['lease-end, with a failure', '0c0701026e6f', { kind: 'lease-end', request: 7, failure: 'no' }],
  ['lease-lost', '0d07', { kind: 'lease-lost', request: 7 }],
  ['bye', '0e', { kind: 'bye' }],
  ['used', '0f02016b016c', { kind: 'used', keys: ['k', 'l'] }],
  ['value-request', '10016b030003614068ac02', { kind: 'value-request', key: 'k', version }],
  ['value-answer', '11016b030003614068ac020103836101', { kind: 'value-answer', key: 'k', version, bytes }],
  [
    'value-answer, without a value',
    '11016b030003614068ac0200',
    { kind: 'value-answer', key: 'k', version, bytes: undefined },
  ],
  ['read-index', '1207', { kind: 'read-index', id: 7 }],
  ['read-index-reply', '1307030003614068ac02', { kind: 'read-index-reply', id: 7, index: version }],
  ['voter-read-index', '140703000361406800', { kind: 'voter-read-index', id: 7, term }],
  ['compare, start', '15030003614068000200020301ac020200036240681409', compare({ kind: 'start', vector, seed: 9 })],
  ['compare, sketch-request', '1503000361406800020310', compare({ kind: 'sketch-request', capacity: 16 })],
  ['compare, select', '150300036140680002050401000000', compare({ kind: 'select', prefixes: Int32Array.of(1) })],
  ['compare, alive', '15030003614068000207', compare({ kind: 'alive' })],
  ['compare-reply, accept', '16020102030003614068ac0202000362406814', compareReply({ kind: 'accept', vector })],
  ['compare-reply, counted', '1602020501', compareReply({ kind: 'counted', seen: 5, unseen: 1 })],
  [
    'compare-reply, sketch',
    '1602040802010000feffffff',
    compareReply({ kind: 'sketch', words: Int32Array.of(258, -2) }),
  ],
  ['compare-reply, selected', '160206ac02', compareReply({ kind: 'selected', checksum: 300 })],
  ['compare-reply, abandon', '16020803', compareReply({ kind: 'abandon', reason: 'checksum' })],
  [
    'differences',
    '170300036140680002000301ac020000',
    { ...snapshot, kind: 'differences', index: 0, entries: [], last: undefined },
  ],
]

export const meta: ReplicaMeta = { currentTerm: term, recovered: true }

/** A table with a value that a merge has moved to another version. */
export const table = (): Snapshot =>
  new Snapshot(
    1,
    { entries: new Map(values.map((value) => [value.key, value])), lastIncluded: version, vector, sessions },
    () => {},
  )

/** The entries after the table. */
export const entries: readonly LogEntry[] = [{ kind: 'none' } as const, write, writes, expire, merge].map(
  (operation, i) => entry(301 + i, operation),
)

/** The files of a store with this table and these entries. */
export const files: readonly (readonly [name: string, hex: string])[] = [
  [
    '1.table',
    '09000000b753a1429c8ffcbb03030003614068ac023e0000001e69e8949c6060630403016b030003614068ac0203836101e1a499ffbc31c9ac99ffbc31066d657267656402000362406814000000066d65726765640301ac020383610100003b00000082ae14a39fbb4248050302030003614068ac0202000362406814010005624068233106030702021402010000080301ac020001016b01020214090301ac020001016c00',
  ],
  [
    '1.log',
    '100000008e3169be88ee50a901030003614068080100036240680701fb000000a2b3a5a95215239b0205030003614068ad0280d095ffbc31000562406823310706000301ae0280d095ffbc310207060101016b01038361010000000301af0280d095ffbc31020706010302c3a90103836101e1d403e807010764656c65746564000000020301ac0209657068656d6572616c0103836101818080808080028580808080808002000301b00280d095ffbc310207060201016b0301ac020301b10280d095ffbc310207060302016b0103836101e1a499ffbc31c9ac99ffbc31016c00000002016b0301ac0203836101016b0200036240681400020301ac02020314010206030702031402010000080301ac020001016b01020314090301ac020001016c00',
  ],
]
