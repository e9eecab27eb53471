// How scenarios print messages and state. `replication/README.md` in the tests explains the notation.
import type { ReplicaAction } from '../../../../src/engines/embedded/replication/log/actions.ts'
import type { Configuration, VoterInfo } from '../../../../src/engines/embedded/replication/log/configuration.ts'
import type { Increment, LogEntry, Operation } from '../../../../src/engines/embedded/replication/log/log.ts'
import type {
  Append,
  Appended,
  Hello,
  ReplicaMessage,
} from '../../../../src/engines/embedded/replication/log/messages.ts'
import { withoutSizeRecords } from '../../../../src/engines/embedded/replication/log/size-records.ts'
import type { Replica } from '../../../../src/engines/embedded/replication/raft/replica.ts'
import { decode } from '../../../../src/erlang/term/index.ts'
import { compareTerms, type RaftTerm, type TermProgress } from '../../../../src/store/engine/version.ts'

type Word = string | false | undefined

function words(...parts: Word[]): string {
  return parts.filter(Boolean).join(' ')
}

function list(items: readonly string[]): string {
  return `[${items.join(', ')}]`
}

/** A node's first process, `a#1`, is printed as `a`, and its second as `a'`. This also shortens the ids that contain one. */
function client(id: string): string {
  return id.replace(/#(\d+)/, (_, life) => "'".repeat(Number(life) - 1))
}

function term({ epoch, loader }: RaftTerm): string {
  return epoch + client(loader.replace(/\+\w+$/, ''))
}

function voter({ client: id, incarnation, name }: VoterInfo): string {
  return id === '' ? `${name}?` : client(id) + '*'.repeat(incarnation)
}

function voters({ sets }: Configuration): string {
  return `voters=${sets.map((set) => set.map(voter).sort().join(',')).join('->')}`
}

function position(version: Readonly<TermProgress>): string {
  return version.sequence === 0 ? '0' : `${term(version)}:${version.sequence}`
}

function vector(components: readonly TermProgress[]): string {
  return `history=${list([...components].sort(compareTerms).map(position))}`
}

function value(bytes: Uint8Array): string {
  return String(decode(bytes)).trimEnd()
}

function assignment({ key, bytes }: { readonly key: string; readonly bytes: Uint8Array | undefined }): string {
  return bytes === undefined ? `delete ${key}` : `${key}=${value(bytes)}`
}

export function describeOperation(operation: Operation | Increment): string {
  switch (operation.kind) {
    case 'none':
      return 'no-op'
    case 'increment':
      return `${operation.key}+=${operation.by}`
    case 'write':
      return words(...operation.writes.map(assignment)) || 'no-write'
    case 'expire':
      return words('expire', ...operation.expired.map(({ key }) => key))
    case 'configure':
      return voters(operation.configuration)
    case 'merge':
      return words('merge', ...operation.writes.map(assignment))
  }
}

function entries(log: readonly LogEntry[]): string {
  return list(log.map(({ operation, version }) => `${position(version)} ${describeOperation(operation)}`))
}

function hello({ history, ids, incarnation, isEligible, isLeader, isLeaving, replaces, storeId }: Hello): string {
  return words(
    storeId === undefined ? 'no-store' : `store=${client(storeId)}`,
    replaces.length > 0 && `replaces=${replaces.map(client)}`,
    `copy=${ids.map(client)}`,
    incarnation > 0 && `incarnation=${incarnation}`,
    isLeader && 'leader',
    !isEligible && 'ineligible',
    isLeaving && 'leaving',
    history && vector(history.vector),
  )
}

function append(message: Append): string {
  const { commitIndex, commitIfStored = 0, previous } = message
  const inferred = Math.min(commitIfStored, previous.sequence + message.entries.length)
  return words(
    `term=${term(message.term)} prev=${position(previous)} commit=${commitIndex}`,
    inferred > commitIndex && `commit-if-stored=${inferred}`,
    message.entries.length > 0 && entries(message.entries),
    !message.acceptsWrites && 'read-only',
    message.canWait && 'no-reply',
  )
}

function appended({ currentTerm, hint, isStoring, matchIndex, term: own }: Appended): string {
  return words(
    `term=${term(own)}`,
    matchIndex === undefined ? `rejected hint=${hint}` : `match=${matchIndex}`,
    matchIndex !== undefined && hint !== matchIndex && `received=${hint}`,
    compareTerms(currentTerm, own) > 0 && `current=${term(currentTerm)}`,
    !isStoring && 'uncounted',
  )
}

function fields(message: ReplicaMessage): Word[] {
  switch (message.kind) {
    case 'hello':
      return [hello(message)]
    case 'append':
      return [append(message)]
    case 'appended':
      return [appended(message)]
    case 'vote-request':
      return [
        `term=${term(message.term)} last=${position(message.last)}`,
        message.transferredFrom && `transferred-from=${term(message.transferredFrom)}`,
      ]
    case 'vote':
      return [`term=${term(message.term)}`, message.granted ? 'granted' : 'denied']
    case 'timeout-now':
      return [`term=${term(message.term)}`]
    case 'snapshot':
    case 'differences':
      return [`last=${position(message.lastIncluded)}`, list(message.entries.map(assignment).sort())]
    case 'compare':
    case 'compare-reply':
      return [message.step.kind]
    case 'submit':
      return [list(message.requests.map(({ operation, request }) => `#${request} ${describeOperation(operation)}`))]
    case 'refused':
      return [`#${message.request}`, message.code]
    default:
      return []
  }
}

export function describeMessage(message: ReplicaMessage): string {
  return words('preVote' in message && message.preVote ? `pre-${message.kind}` : message.kind, ...fields(message))
}

export function describeOutcome({ written }: Extract<ReplicaAction, { kind: 'settled' }>): string {
  return written === undefined ? 'is acknowledged' : `returns ${value(written)}`
}

export function describeState(replica: Replica): string {
  const { commitIndex, knownLeader, leaderTerm, lineage, log, options, table } = replica
  const values = Array.from(withoutSizeRecords(table.entries()), ([, entry]) => assignment(entry)).sort()
  const following = replica.voters.includesSelf ? 'follower' : 'learner'
  const role = knownLeader === undefined ? 'leaderless' : knownLeader === options.self ? 'leader' : following
  const progress = `term=${term(leaderTerm)} last=${position(log.last)} commit=${commitIndex}`
  return `${lineage.split === undefined ? role : 'stopped'} ${progress} {${values.join(', ')}}`
}

export function describeVoters({ voters: { configuration } }: Replica): string {
  return configuration === undefined ? 'no configuration' : voters(configuration)
}

export function describeLog({ log }: Replica): string {
  // Most logs start with the founder's configuration, and with the first step of the change that follows it.
  const skips = log.base.sequence === 0 && log.entry(3)?.operation.kind === 'configure'
  const all = entries(log.after(skips ? 2 : log.base.sequence, Number.POSITIVE_INFINITY))
  const kept = skips ? all.replace('[', '[..., ') : all
  return words(log.base.sequence > 0 && `up to ${position(log.base)} in the table, then`, kept)
}
