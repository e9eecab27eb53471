import { asBuffer } from '../../base/layout.ts'
import type { ValueReader } from '../../store/engine/stored-entry.ts'
import { entry, header, name, requested, sessions, stored, vector } from './disk/log-format.ts'
import { bytes, type Format, key, PackError, Packer, term, text, Unpacker, union, version } from './packer.ts'
import type { LogEntry } from './replication/log/log.ts'
import {
  type Append,
  type CompareStep,
  FULL_TRANSFER_REASONS,
  type Hello,
  type LeaseVerdict,
  REFUSAL_CODES,
  type ReplicaMessage,
  type Request,
  type SnapshotPart,
} from './replication/log/messages.ts'

const NO_BYTES = new Uint8Array()

// Flags of an append
const COMMIT_IF_STORED = 2
const CAN_WAIT = 4

/** Followers at the same index get the same array of entries, so it is encoded only once. */
const packedEntries = new WeakMap<readonly LogEntry[], Buffer>()

const logEntries: Format<readonly LogEntry[]> = (io, entries) => io.list(entries, entry)

function packEntries(entries: readonly LogEntry[]): Buffer {
  let bytes = packedEntries.get(entries)
  if (bytes === undefined) {
    const to = new Packer(entries.length > 16 ? 16_384 : 1024)
    logEntries(to, entries)
    bytes = to.finish()
    packedEntries.set(entries, bytes)
  }
  return bytes
}

/** Decodes log entries, and checks that their indexes are consecutive and follow `previous`. */
function unpackEntries(bytes: Uint8Array, reader: ValueReader, previous: number): readonly LogEntry[] {
  const entries = new Unpacker(bytes, reader).readAll(logEntries)
  let last = previous
  for (const { version } of entries) {
    if (version.sequence !== ++last) throw new PackError('the indexes of log entries are not consecutive')
  }
  return entries
}

/**
 * The last field is there only with the flag `COMMIT_IF_STORED`:
 *
 *     term  previous: version  entries: bytes  commitIndex  allIndex  sentAt: float  acceptsWrites  termStart
 *     flags: u8  commitIfStored
 */
const append: Format<Append> = (io, message) => {
  const term = io.term(message.term)
  const previous = io.version(message.previous)
  const { reader } = io
  // The entries are encoded separately, so that all followers can share the bytes.
  const packed = io.bytes(reader === undefined ? packEntries(message.entries) : NO_BYTES)
  const entries = reader === undefined ? message.entries : unpackEntries(packed, reader, previous.sequence)
  const commitIndex = io.integer(message.commitIndex)
  const allIndex = io.integer(message.allIndex)
  const sentAt = io.float(message.sentAt)
  const acceptsWrites = io.flag(message.acceptsWrites)
  const termStart = io.integer(message.termStart)
  const commits = message.commitIfStored === undefined ? 0 : COMMIT_IF_STORED | (message.canWait ? CAN_WAIT : 0)
  const flags = io.u8(commits)
  if ((flags & ~(COMMIT_IF_STORED | CAN_WAIT)) !== 0) throw new PackError('unknown flags')

  return {
    kind: 'append',
    term,
    previous,
    entries,
    commitIndex,
    allIndex,
    sentAt,
    acceptsWrites,
    termStart,
    commitIfStored: (flags & COMMIT_IF_STORED) === 0 ? undefined : io.integer(message.commitIfStored as number),
    canWait: (flags & CAN_WAIT) !== 0,
  }
}

/** The extra fields in the last part of a snapshot. */
const last: Format<NonNullable<SnapshotPart['last']>> = (io, given) => ({
  vector: vector(io, given.vector),
  sessions: sessions(io, given.sessions),
  header: io.maybe(given.header, header),
})

const snapshotPart: Format<Omit<SnapshotPart, 'kind'>> = (io, given) => ({
  term: io.term(given.term),
  id: io.integer(given.id),
  index: io.integer(given.index),
  lastIncluded: io.version(given.lastIncluded),
  entries: io.list(given.entries, stored),
  last: io.maybe(given.last, last),
})

/** A member of a list, as its index in one byte. */
function oneOf<T>(what: string, values: readonly T[]): Format<T> {
  return (io, given) => {
    const value = values[io.u8(values.indexOf(given))]
    if (value === undefined) throw new PackError(`an unknown ${what}`)
    return value
  }
}

/** 32-bit words, as little-endian `bytes`. */
const words: Format<Int32Array> = (io, given) => {
  if (io.reader === undefined) {
    const packed = Buffer.allocUnsafe(given.byteLength)
    for (let i = 0; i < given.length; i++) packed.writeInt32LE(given[i] as number, 4 * i)
    io.bytes(packed)
    return given
  }

  const packed = asBuffer(io.bytes(NO_BYTES))
  if (packed.length % 4 !== 0) throw new PackError('a word is incomplete')
  return new Int32Array(packed.length / 4).map((_, i) => packed.readInt32LE(4 * i))
}

const reason = oneOf('reason', FULL_TRANSFER_REASONS)

const compareStep = union<CompareStep>('step', {
  start: (io, given) => ({
    kind: 'start',
    vector: vector(io, given.vector),
    seed: io.integer(given.seed),
  }),
  accept: (io, given) => ({ kind: 'accept', vector: vector(io, given.vector) }),
  counted: (io, { seen, unseen }) => ({ kind: 'counted', seen: io.integer(seen), unseen: io.integer(unseen) }),
  'sketch-request': (io, { capacity }) => ({ kind: 'sketch-request', capacity: io.integer(capacity) }),
  sketch: (io, given) => ({ kind: 'sketch', words: words(io, given.words) }),
  select: (io, { prefixes }) => ({ kind: 'select', prefixes: words(io, prefixes) }),
  selected: (io, { checksum }) => ({ kind: 'selected', checksum: io.integer(checksum) }),
  alive: () => ({ kind: 'alive' }),
  abandon: (io, given) => ({ kind: 'abandon', reason: reason(io, given.reason) }),
})

// Flags of a request
const ALL = 1
const FENCE = 2
const KEEPS_EXPIRY = 4
const ENCLOSING = 8
const RESENT = 16

const fencingToken: Format<number> = (io, token) => io.integer(token)

/**
 * `client: name  request  floor  lease: optional  flags: u8  fence, with the flag FENCE
 * enclosingFences: list, with the flag ENCLOSING  operation`
 */
const request: Format<Request> = (io, given) => {
  const client = io.name(given.client)
  const request = io.integer(given.request)
  const floor = io.integer(given.floor)
  const lease = io.optional(given.lease)
  const keeps = io.reader === undefined && keepsExpiry(given) ? KEEPS_EXPIRY : 0
  const fenced = (given.fence === undefined ? 0 : FENCE) | (given.enclosingFences === undefined ? 0 : ENCLOSING)
  const flags = io.u8((given.all ? ALL : 0) | (given.isResent ? RESENT : 0) | fenced | keeps)
  if (flags > (ALL | FENCE | KEEPS_EXPIRY | ENCLOSING | RESENT)) throw new PackError('unknown flags')

  const fence = (flags & FENCE) === 0 ? undefined : io.integer(given.fence as number)
  const enclosingFences =
    (flags & ENCLOSING) === 0 ? undefined : io.list(given.enclosingFences as number[], fencingToken)
  let operation = io.part(given.operation as Parameters<typeof requested>[1], requested)
  if ((flags & KEEPS_EXPIRY) !== 0) {
    if (operation.kind !== 'increment') throw new PackError('unknown flags')
    operation = { ...operation, keepsExpiry: true }
  }
  // Only the leader itself makes other operations.
  if ((operation.kind !== 'write' && operation.kind !== 'increment') || client === '') {
    throw new PackError('a request is not a write of a client')
  }
  const [all, isResent] = [(flags & ALL) !== 0, (flags & RESENT) !== 0]
  return { client, request, floor, lease, fence, enclosingFences, all, isResent, operation }
}

/** Whether a request has the flag `KEEPS_EXPIRY`. */
function keepsExpiry({ operation }: Request): boolean {
  return operation.kind === 'increment' && operation.keepsExpiry === true
}

const code = oneOf('code', REFUSAL_CODES)

const verdict = union<LeaseVerdict>('answer', {
  granted: (io, { expected }) => ({
    kind: 'granted',
    expected: io.maybe(expected === 'absent' ? undefined : expected, version) ?? 'absent',
  }),
  held: () => ({ kind: 'held' }),
  value: (io, { version }) => ({ kind: 'value', version: io.version(version) }),
  failed: (io, { message, node }) => ({ kind: 'failed', message: io.text(message), node: io.name(node) }),
})

/** Nobody could cast the vote of a node that was promoted without an id. */
const copyIds: Format<readonly string[]> = (io, given) => {
  const ids = io.list(given, name)
  if (!ids[0]) throw new PackError('a node has no copy id')
  return ids
}

const hello: Format<Hello> = (io, given) => ({
  kind: 'hello',
  loader: io.maybe(given.loader, (io, names) => io.list(names, name)),
  client: io.name(given.client),
  isLeader: io.flag(given.isLeader),
  wantsReply: io.flag(given.wantsReply),
  storeId: io.maybe(given.storeId, name),
  replaces: io.list(given.replaces, name),
  ids: copyIds(io, given.ids),
  incarnation: io.integer(given.incarnation),
  predecessors: io.list(given.predecessors, name),
  isEligible: io.flag(given.isEligible),
  isLeaving: io.flag(given.isLeaving),
  isDurable: io.flag(given.isDurable),
  profile: io.part(given.profile, (io, { machine, user, program }) => ({
    machine: io.name(machine),
    user: io.name(user),
    program: io.name(program),
  })),
  openedAt: io.integer(given.openedAt),
  committed: io.version(given.committed),
  lastPersistent: io.version(given.lastPersistent),
  history: io.maybe(given.history, (io, history) => ({
    vector: vector(io, history.vector),
    since: io.integer(history.since),
  })),
})

/** The wire format of each message type. */
const message = union<ReplicaMessage>('message', {
  hello,
  append,
  appended: (io, given) => ({
    kind: 'appended',
    term: io.term(given.term),
    matchIndex: io.optional(given.matchIndex),
    hint: io.integer(given.hint),
    currentTerm: io.term(given.currentTerm),
    sentAt: io.float(given.sentAt),
    isStoring: io.flag(given.isStoring),
    isResponsive: io.flag(given.isResponsive),
  }),
  'vote-request': (io, given) => ({
    kind: 'vote-request',
    term: io.term(given.term),
    last: io.version(given.last),
    preVote: io.flag(given.preVote),
    transferredFrom: io.maybe(given.transferredFrom, term),
  }),
  vote: (io, given) => ({
    kind: 'vote',
    term: io.term(given.term),
    preVote: io.flag(given.preVote),
    granted: io.flag(given.granted),
    currentTerm: io.term(given.currentTerm),
  }),
  'timeout-now': (io, { term }) => ({ kind: 'timeout-now', term: io.term(term) }),
  snapshot: (io, given) => ({ kind: 'snapshot', ...snapshotPart(io, given) }),
  'snapshot-received': (io, { id, index }) => ({
    kind: 'snapshot-received',
    id: io.integer(id),
    index: io.integer(index),
  }),
  submit: (io, { requests }) => ({ kind: 'submit', requests: io.list(requests, request) }),
  refused: (io, given) => ({
    kind: 'refused',
    request: io.integer(given.request),
    code: code(io, given.code),
    message: io.text(given.message),
  }),
  'lease-request': (io, given) => ({
    kind: 'lease-request',
    request: io.integer(given.request),
    key: io.key(given.key),
    hold: io.integer(given.hold),
    newerThan: io.maybe(given.newerThan, version),
    wait: io.flag(given.wait),
  }),
  'lease-answer': (io, { request, answer }) => ({
    kind: 'lease-answer',
    request: io.integer(request),
    answer: io.part(answer, verdict),
  }),
  'lease-end': (io, { request, failure }) => ({
    kind: 'lease-end',
    request: io.integer(request),
    failure: io.maybe(failure, text),
  }),
  'lease-lost': (io, { request }) => ({ kind: 'lease-lost', request: io.integer(request) }),
  bye: () => ({ kind: 'bye' }),
  used: (io, { keys }) => ({ kind: 'used', keys: io.list(keys, key) }),
  'value-request': (io, { key, version }) => ({
    kind: 'value-request',
    key: io.key(key),
    version: io.version(version),
  }),
  'value-answer': (io, given) => ({
    kind: 'value-answer',
    key: io.key(given.key),
    version: io.version(given.version),
    bytes: io.maybe(given.bytes, bytes),
  }),
  'read-index': (io, { id }) => ({ kind: 'read-index', id: io.integer(id) }),
  'read-index-reply': (io, { id, index }) => ({
    kind: 'read-index-reply',
    id: io.integer(id),
    index: io.version(index),
  }),
  'voter-read-index': (io, { id, term }) => ({ kind: 'voter-read-index', id: io.integer(id), term: io.term(term) }),
  compare: (io, given) => ({
    kind: 'compare',
    term: io.term(given.term),
    id: io.integer(given.id),
    step: io.part(given.step, compareStep),
  }),
  'compare-reply': (io, { id, step }) => ({
    kind: 'compare-reply',
    id: io.integer(id),
    step: io.part(step, compareStep),
  }),
  differences: (io, given) => ({ kind: 'differences', ...snapshotPart(io, given) }),
})

/** @param to the packer to use. The returned bytes are valid until it is reused */
export function packMessage(given: ReplicaMessage, to = new Packer()): Buffer {
  to.reset()
  message(to, given)
  return to.finish()
}

/** @throws PackError for invalid bytes */
export function unpackMessage(bytes: Uint8Array, reader: ValueReader): ReplicaMessage {
  return new Unpacker(bytes, reader).readAll(message)
}
