import { StoredEntry } from '../../../store/engine/stored-entry.ts'
import type { TermProgress, Version } from '../../../store/engine/version.ts'
import { bytes, type Format, flag, type Kinds, PackError, union, version } from '../packer.ts'
import type { Configuration, TableHeader, VoterInfo } from '../replication/log/configuration.ts'
import type {
  Increment,
  LogEntry,
  MergedWrite,
  Operation,
  Outcome,
  SessionState,
  Write,
} from '../replication/log/log.ts'

// The encoding of log entries and table contents, shared by messages and files

const progress: Format<TermProgress> = (io, { epoch, loader, sequence }) => ({
  epoch: io.epoch(epoch),
  loader: io.name(loader),
  sequence: io.integer(sequence),
})

export const vector: Format<readonly TermProgress[]> = (io, terms) => io.list(terms, progress)

/** A key and its version. */
export const keyVersion: Format<{ readonly key: string; readonly version: Version }> = (io, { key, version }) => ({
  key: io.key(key),
  version: io.version(version),
})

const refusal: Format<NonNullable<Outcome['refused']>> = (io, { key, current }) => ({
  key: io.key(key),
  current: io.maybe(current, version),
})

const outcome: Format<Outcome> = (io, { version, changed, refused }) => ({
  version: io.version(version),
  changed: io.list(changed, flag),
  refused: io.maybe(refused, refusal),
})

const session: Format<SessionState> = (io, { client, floor, outcomes }) => ({
  client: io.name(client),
  floor: io.integer(floor),
  outcomes: io.list(outcomes, (io, given) => [io.integer(given[0]), io.part(given[1], outcome)]),
})

export const sessions: Format<readonly SessionState[]> = (io, all) => io.list(all, session)

export const name: Format<string> = (io, value) => io.name(value)

const voter: Format<VoterInfo> = (io, given) => ({
  name: io.name(given.name),
  copy: io.name(given.copy),
  client: io.name(given.client),
  incarnation: io.integer(given.incarnation),
  machine: io.name(given.machine),
  isDurable: io.flag(given.isDurable),
})

const configuration: Format<Configuration> = (io, given) => {
  const sets = io.list(given.sets, (io, set) => io.list(set, voter))
  if (sets.length === 0 || sets.length > 2) throw new PackError('a configuration has neither one nor two sets')
  if (sets.some((set) => set.length === 0)) throw new PackError('a set of voters is empty')
  return { sets, isFixed: io.flag(given.isFixed) }
}

export const header: Format<TableHeader> = (io, given) => ({
  configuration: io.part(given.configuration, configuration),
  lastPersistent: io.version(given.lastPersistent),
})

export const incarnations: Format<readonly (readonly [voter: string, incarnation: number])[]> = (io, all) =>
  io.list(all, (io, given) => [io.name(given[0]), io.integer(given[1])])

// Kinds of expected versions
const ANY = 0
const ABSENT = 1
const EXACT = 2

const expectation: Format<Write['expected']> = (io, expected) => {
  const kind = io.u8(expected === undefined ? ANY : expected === 'absent' ? ABSENT : EXACT)
  if (kind > EXACT) throw new PackError('an unknown condition')
  return kind === ANY ? undefined : kind === ABSENT ? 'absent' : io.version(expected as Version)
}

const write: Format<Write> = (io, { key, bytes: value, ttl, stale, expected }) => ({
  key: io.key(key),
  bytes: io.maybe(value, bytes),
  ttl: io.optional(ttl),
  stale: io.integer(stale),
  expected: expectation(io, expected),
})

const mergedWrite: Format<MergedWrite> = (io, { key, bytes: value, staleAt, expiresAt }) => ({
  key: io.key(key),
  bytes: io.maybe(value, bytes),
  staleAt: io.optional(staleAt),
  expiresAt: io.optional(expiresAt),
})

/** A value that lost a merge. It is read, and dropped. */
const discarded: Format<Pick<StoredEntry, 'key' | 'version' | 'bytes'>> = (io, given) => ({
  key: io.key(given.key),
  version: io.version(given.version),
  bytes: io.bytes(given.bytes),
})

type Configure = Extract<Operation, { readonly kind: 'configure' }>

const operations: Kinds<Exclude<Operation, Configure>> = {
  none: () => ({ kind: 'none' }),
  write: (io, { writes }) => ({ kind: 'write', writes: io.list(writes, write) }),
  expire: (io, { expired }) => ({ kind: 'expire', expired: io.list(expired, keyVersion) }),
  merge(io, given) {
    const writes = io.list(given.writes, mergedWrite)
    io.list([], discarded)
    return { kind: 'merge', writes, vector: vector(io, given.vector), sessions: sessions(io, given.sessions) }
  },
}

/** A write with `isComputed` has a separate tag. */
const tagged = union<Operation | { readonly kind: 'computed'; readonly writes: readonly Write[] }>('operation', {
  ...operations,
  configure: (io, given) => ({ kind: 'configure', configuration: io.part(given.configuration, configuration) }),
  computed: (io, { writes }) => ({ kind: 'computed', writes: io.list(writes, write) }),
})

const operation: Format<Operation> = (io, given) => {
  const isComputed = given.kind === 'write' && given.isComputed
  const found = tagged(io, isComputed ? { kind: 'computed', writes: given.writes } : given)
  return found.kind === 'computed' ? { kind: 'write', writes: found.writes, isComputed: true } : found
}

export const entry: Format<LogEntry> = (io, given) => ({
  version: io.version(given.version),
  at: io.integer(given.at),
  client: io.name(given.client),
  request: io.integer(given.request),
  floor: io.integer(given.floor),
  operation: io.part(given.operation, operation),
})

/** The operation of a request. */
export const requested = union<Exclude<Operation, Configure> | Increment>('operation', {
  ...operations,
  increment(io, { key, by, ttl, stale }) {
    const increment = { key: io.key(key), by: io.float(by), ttl: io.optional(ttl), stale: io.integer(stale) }
    if (!Number.isSafeInteger(increment.by)) throw new PackError('an increment is not an integer')
    return { kind: 'increment', ...increment }
  },
})

const lifetime: Format<StoredEntry['lifetime']> = (io, { staleAt, expiresAt }) => ({
  staleAt: io.optional(staleAt),
  expiresAt: io.optional(expiresAt),
})

/** A table entry. */
export const stored: Format<StoredEntry> = (io, value) => {
  const key = io.key(value.key)
  const version = io.version(value.version)
  const view = io.bytes(value.bytes)
  const { staleAt, expiresAt } = io.part(value.lifetime, lifetime)
  const { reader } = io
  if (reader === undefined) return value
  const bytes = reader.skips?.(key, view.length) ? view.length : view
  return new StoredEntry(reader, key, version, bytes, staleAt, expiresAt)
}
