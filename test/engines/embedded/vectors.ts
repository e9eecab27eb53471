import type { ReplicaMeta } from '../../../src/engines/embedded/replication/log/actions.ts'
import type { LogEntry, Operation, SessionState } from '../../../src/engines/embedded/replication/log/log.ts'
import type {
  Append,
  CompareStep,
  LeaseVerdict,
  RefusalCode,
  ReplicaMessage,
  Request,
} from '../../../src/engines/embedded/replication/log/messages.ts'
import { Snapshot } from '../../../src/engines/embedded/replication/log/snapshot.ts'
import { StoredEntry, type ValueReader } from '../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../src/store/engine/version.ts'

/** A title, the bytes that version 0.2.0 writes, and the decoded value. */
export type Vector<T> = readonly [title: string, hex: string, value: T]

export const reader: ValueReader = { read: () => ({ value: undefined, shared: true }) }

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
const last = { vector, sessions }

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
    { key: 'k', bytes, ...times, origin: older },
    { key: 'l', bytes: undefined, ...forever, origin: undefined },
  ],
  discarded: [
    { key: 'k', version, bytes },
    { key: 'm', version: older, bytes: undefined },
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
  ...{ acceptsWrites: true, termStart: 5, unanimous: false, commitIfStored: undefined, canWait: false },
}
const appendOf = (operation: Operation): Append => ({ ...heartbeat, entries: [entry(301, operation)] })
const submitOf = (...requests: Partial<Request>[]): ReplicaMessage => ({
  kind: 'submit',
  requests: requests.map((request) => ({
    ...{ ...client, lease: undefined, fence: undefined, all: false, operation: write },
    ...request,
  })),
})
const refusal = (code: RefusalCode): ReplicaMessage => ({ kind: 'refused', request: 7, code, message: 'no' })
const leaseAnswer = (answer: LeaseVerdict): ReplicaMessage => ({ kind: 'lease-answer', request: 7, answer })
const compare = (step: CompareStep): ReplicaMessage => ({ kind: 'compare', term, joinId: 4, id: 2, step })
const compareReply = (step: CompareStep): ReplicaMessage => ({ kind: 'compare-reply', id: 2, step })
const snapshot = { kind: 'snapshot', term, joinId: 4, id: 2, lastIncluded: version } as const
const values = [
  new StoredEntry(reader, 'k', version, bytes, times.staleAt, times.expiresAt),
  new StoredEntry(reader, 'merged', version, bytes, undefined, undefined, older),
]

/** Each message between stores. */
export const messages: readonly Vector<ReplicaMessage>[] = [
  [
    'hello',
    '000b5b6e756c6c2c6e756c6c5d0005614068233180d095ffbc3101000301',
    {
      ...{ kind: 'hello', setup: '[null,null]', client: 'a@h#1', openedAt: at, hasData: true, isLeader: false },
      ...{ highestTerm: 3, wantsReply: true },
    },
  ],
  ['append, a heartbeat', '01030003614068000301ac020100ac02ab0200000000004a9340010500', heartbeat],
  [
    'append, all flags',
    '01030003614068000301ac020100ac02ab0200000000004a9340010507ac02',
    { ...heartbeat, unanimous: true, commitIfStored: 300, canWait: true },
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
    '01030003614068000301ac027a01030003614068ad0280d095ffbc3100056240682331070603020002000362406814016b0103836101e1a499ffbc31c9ac99ffbc31016c00000002016b0301ac020383610100020314016d02031400020301ac02020314010206030702031402010000080301ac020001016b01020314090301ac020001016c00ac02ab0200000000004a9340010500',
    appendOf(merge),
  ],
  [
    'appended',
    '0203000361406800ae02ad0203010000000000004a93400108',
    {
      ...{ kind: 'appended', term, matchIndex: 301, hint: 301, currentTerm: term, sentAt: 1234.5 },
      ...{ recovered: true, incarnation: 8 },
    },
  ],
  [
    'appended, no match',
    '020300036140680000fa010400036240680000000000004a93400008',
    {
      ...{ kind: 'appended', term, matchIndex: undefined, hint: 250, currentTerm: { epoch: 4, loader: 'b@h' } },
      ...{ sentAt: 1234.5, recovered: false, incarnation: 8 },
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
  [
    'vote',
    '040300036140680001000301000108020107000362406808',
    {
      ...{ kind: 'vote', term, preVote: true, granted: false, currentTerm: term, recovered: true, incarnation: 8 },
      incarnations: [
        ['a@h', 7],
        ['b@h', 8],
      ],
    },
  ],
  ['recover', '0508', { kind: 'recover', incarnation: 8 }],
  [
    'recover-reply',
    '06080703000361406800010100036240680800',
    {
      ...{ kind: 'recover-reply', incarnation: 8, known: 7, currentTerm: term, recovered: true },
      ...{ incarnations: [['b@h', 8]], leaderLast: undefined },
    },
  ],
  [
    'recover-reply, from the leader',
    '060807030003614068000100010301ac02',
    {
      ...{ kind: 'recover-reply', incarnation: 8, known: 7, currentTerm: term, recovered: true },
      ...{ incarnations: [], leaderLast: version },
    },
  ],
  ['timeout-now', '0703000361406800', { kind: 'timeout-now', term }],
  [
    'snapshot',
    '08030003614068000402000301ac0202016b0301ac0203836101e1a499ffbc31c9ac99ffbc310002000362406814066d65726765640301ac0203836101000000',
    { ...snapshot, index: 0, entries: values, last: undefined },
  ],
  [
    'snapshot, the last part',
    '08030003614068000402010301ac020001020301ac0202000362406814010005624068233106030702021402010000080301ac020001016b01020214090301ac020001016c00',
    { ...snapshot, index: 1, entries: [], last },
  ],
  ['snapshot-received', '090201', { kind: 'snapshot-received', id: 2, index: 1 }],
  ['join', '0a040200036240681402030003614068ac02020114', { kind: 'join', joinId: 4, lastApplied: older, vector }],
  ['leave', '0b', { kind: 'leave' }],
  ['merge-request', '0c0402030003614068ac0202000362406814', { kind: 'merge-request', joinId: 4, vector }],
  ['merge-history', '0c0002030003614068ac0202000362406814', { kind: 'merge-history', vector }],
  [
    'merge-part',
    '0d040002016b030003614068ac020103836101e1a499ffbc31c9ac99ffbc310002000362406814016c0301ac0200000000',
    {
      ...{ kind: 'merge-part', joinId: 4, index: 0, last: undefined },
      entries: [
        { key: 'k', version, bytes, ...times, origin: version },
        { key: 'l', version, bytes: undefined, ...forever, origin: older },
      ],
    },
  ],
  [
    'merge-part, the last one',
    '0d0401000102030003614068ac0202000362406814010005624068233106030702021402010000080301ac020001016b01020214090301ac020001016c00',
    { kind: 'merge-part', joinId: 4, index: 1, entries: [], last },
  ],
  ['merge-part-received', '0e0401', { kind: 'merge-part-received', joinId: 4, index: 1 }],
  [
    'merge-discarded',
    '0f0401016b02000362406814',
    { kind: 'merge-discarded', joinId: 4, discarded: [{ key: 'k', version: older }] },
  ],
  ['submit, a write', '100100056240682331070600000101016b0103836101000000', submitOf({})],
  [
    'submit, writes with a lease and a fence',
    '100200056240682331070606010101016b010383610100000001080600028080808080200101016b0103836101000000',
    submitOf({ lease: 5, all: true }, { request: 8, fence: 2 ** 40 }),
  ],
  [
    'submit, increments',
    '1002000562406823310706000004016e00000000000008c0e1d40300010806000004016e000000000000f03f0000',
    submitOf(
      { operation: { kind: 'increment', key: 'n', by: -3, ttl: 60_000, stale: 0 } },
      { request: 8, operation: { kind: 'increment', key: 'n', by: 1, ttl: undefined, stale: 0 } },
    ),
  ],
  [
    'submit, an increment that keeps the expiry',
    '1001000562406823310706000404016e00000000000008c0e1d40300',
    submitOf({ operation: { kind: 'increment', key: 'n', by: -3, ttl: 60_000, stale: 0, keepsExpiry: true } }),
  ],
  ['refused, no quorum', '110700026e6f', refusal('ERR_NO_QUORUM')],
  ['refused, not allowed', '110701026e6f', refusal('ERR_STORE_REFUSED')],
  ['refused, the lease has ended', '110702026e6f', refusal('ERR_COMPUTE_TIMEOUT')],
  ['refused, a limit', '110703026e6f', refusal('ERR_LIMIT')],
  ['refused, the disk has failed', '110704026e6f', refusal('ERR_STORE_DISK')],
  ['refused, the fence is gone', '110705026e6f', refusal('ERR_LOCK_LOST')],
  [
    'lease-request',
    '1207016bb0ea010001',
    { kind: 'lease-request', request: 7, key: 'k', hold: 30_000, newerThan: undefined, wait: true },
  ],
  [
    'lease-request, for a newer value',
    '1207016bb0ea01010200036240681400',
    { kind: 'lease-request', request: 7, key: 'k', hold: 30_000, newerThan: older, wait: false },
  ],
  ['lease-answer, granted', '13070000', leaseAnswer({ kind: 'granted', expected: 'absent' })],
  [
    'lease-answer, granted to replace a value',
    '1307000102000362406814',
    leaseAnswer({ kind: 'granted', expected: older }),
  ],
  ['lease-answer, held by another request', '130701', leaseAnswer({ kind: 'held' })],
  ['lease-answer, there is a value', '130702030003614068ac02', leaseAnswer({ kind: 'value', version })],
  [
    'lease-answer, the holder has failed',
    '130703026e6f0003614068',
    leaseAnswer({ kind: 'failed', message: 'no', node: 'a@h' }),
  ],
  ['lease-end', '140700', { kind: 'lease-end', request: 7, failure: undefined }],
  ['lease-end, with a failure', '140701026e6f', { kind: 'lease-end', request: 7, failure: 'no' }],
  ['lease-lost', '1507', { kind: 'lease-lost', request: 7 }],
  ['bye', '16', { kind: 'bye' }],
  ['used', '1702016b016c', { kind: 'used', keys: ['k', 'l'] }],
  ['value-request', '18016b030003614068ac02', { kind: 'value-request', key: 'k', version }],
  ['value-answer', '19016b030003614068ac020103836101', { kind: 'value-answer', key: 'k', version, bytes }],
  [
    'value-answer, without a value',
    '19016b030003614068ac0200',
    { kind: 'value-answer', key: 'k', version, bytes: undefined },
  ],
  ['read-index', '1a07', { kind: 'read-index', id: 7 }],
  ['read-index-reply', '1b07030003614068ac02', { kind: 'read-index-reply', id: 7, index: version }],
  ['voter-read-index', '1c0703000361406800', { kind: 'voter-read-index', id: 7, term }],
  [
    'compare, start',
    '1d03000361406800040200020301ac02020003624068140901',
    compare({ kind: 'start', vector, seed: 9, isForMerge: true }),
  ],
  ['compare, sketch-request', '1d0300036140680004020310', compare({ kind: 'sketch-request', capacity: 16 })],
  ['compare, select', '1d030003614068000402050401000000', compare({ kind: 'select', prefixes: Int32Array.of(1) })],
  ['compare, alive', '1d03000361406800040207', compare({ kind: 'alive' })],
  [
    'compare-reply, accept',
    '1e020102030003614068ac0202000362406814010162',
    compareReply({ kind: 'accept', vector, clients: ['b'] }),
  ],
  ['compare-reply, counted', '1e02020501', compareReply({ kind: 'counted', seen: 5, unseen: 1 })],
  [
    'compare-reply, sketch',
    '1e02040802010000feffffff',
    compareReply({ kind: 'sketch', words: Int32Array.of(258, -2) }),
  ],
  ['compare-reply, selected', '1e0206ac02', compareReply({ kind: 'selected', checksum: 300 })],
  ['compare-reply, abandon', '1e020803', compareReply({ kind: 'abandon', reason: 'checksum' })],
  [
    'differences',
    '1f030003614068000402000301ac020000',
    { ...snapshot, kind: 'differences', index: 0, entries: [], last: undefined },
  ],
]

export const meta: ReplicaMeta = { currentTerm: term, incarnation: 8, incarnations: [['b@h', 7]], recovered: true }

/** A table with a value that a merge has moved to another version. */
export const table = (): Snapshot =>
  new Snapshot(1, new Map(values.map((value) => [value.key, value])), version, vector, sessions, () => {})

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
