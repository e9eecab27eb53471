// How scenarios print messages and state. `replication/README.md` in the tests explains the notation.
import type { ReplicaAction } from '../../../../src/engines/embedded/replication/log/actions.ts'
import type { Increment, LogEntry, Operation } from '../../../../src/engines/embedded/replication/log/log.ts'
import type {
  Append,
  Appended,
  Hello,
  ReplicaMessage,
} from '../../../../src/engines/embedded/replication/log/messages.ts'
import { decodeHello } from '../../../../src/engines/embedded/replication/log/rank.ts'
import { isSizeKey, withoutSizeRecords } from '../../../../src/engines/embedded/replication/log/side-size.ts'
import type { TableConflict } from '../../../../src/engines/embedded/replication/log/table.ts'
import type { Replica } from '../../../../src/engines/embedded/replication/replica/replica.ts'
import { decode } from '../../../../src/erlang/term/index.ts'
import { compareTerms, type RaftTerm, type TermProgress } from '../../../../src/store/engine/version.ts'

type Word = string | false | undefined

function words(...parts: Word[]): string {
  return parts.filter(Boolean).join(' ')
}

function list(items: readonly string[]): string {
  return `[${items.join(', ')}]`
}

/** A store without members names its leader's process, such as `a#2`, which is printed as `a'`. */
function term({ epoch, loader }: RaftTerm): string {
  return epoch + loader.replace(/#(\d+)$/, (_, life) => "'".repeat(Number(life) - 1))
}

function position(version: Readonly<TermProgress>): string {
  return version.sequence === 0 ? '0' : `${term(version)}:${version.sequence}`
}

function vector(components: readonly TermProgress[]): string {
  return `seen=${list([...components].sort(compareTerms).map(position))}`
}

function value(bytes: Uint8Array): string {
  return String(decode(bytes)).trimEnd()
}

function assignment({ key, bytes }: { readonly key: string; readonly bytes: Uint8Array | undefined }): string {
  if (isSizeKey(key)) return `size=${key.split('\0').at(-1)}`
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
    case 'merge': {
      const { sessions, vector: seen, writes } = operation
      const isSizeRecord = writes.length > 0 && writes.every(({ key }) => isSizeKey(key))
      const rest = [sessions.length > 0 && 'sessions', seen.length > 0 && vector(seen)]
      return words(!isSizeRecord && 'merge', ...writes.map(assignment), ...rest)
    }
  }
}

function entries(log: readonly LogEntry[]): string {
  return list(log.map(({ operation, version }) => `${position(version)} ${describeOperation(operation)}`))
}

function hello(message: Hello): string {
  const { hasData, highestTerm, isLeader, isStandingAside, rank } = decodeHello(message)
  // A store with members has no ranks.
  const isRanked = message.setup.startsWith('[null') && rank.kind !== 'normal'
  const flags = [isLeader && 'leader', !hasData && 'empty', isStandingAside && 'standing-aside']
  const hasSuccessor = isRanked && rank.kind === 'leaving-leader' && rank.hasSuccessor
  return words(`epoch=${highestTerm}`, ...flags, isRanked && `rank=${rank.kind}`, hasSuccessor && 'has-successor')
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

function appended({ currentTerm, hint, matchIndex, recovered, term: own }: Appended): string {
  return words(
    `term=${term(own)}`,
    matchIndex === undefined ? `rejected hint=${hint}` : `match=${matchIndex}`,
    matchIndex !== undefined && hint !== matchIndex && `received=${hint}`,
    compareTerms(currentTerm, own) > 0 && `current=${term(currentTerm)}`,
    !recovered && 'uncounted',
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
      return [`term=${term(message.term)}`, message.granted ? 'granted' : 'denied', !message.recovered && 'uncounted']
    case 'recover':
      return [`incarnation=${message.incarnation}`]
    case 'recover-reply':
      return [
        `current=${term(message.currentTerm)}`,
        message.leaderLast && `leader-last=${position(message.leaderLast)}`,
        !message.recovered && 'uncounted',
      ]
    case 'timeout-now':
      return [`term=${term(message.term)}`]
    case 'snapshot':
    case 'differences':
      return [`last=${position(message.lastIncluded)}`, list(message.entries.map(assignment).sort())]
    case 'compare':
    case 'compare-reply':
      return [message.step.kind]
    case 'join':
      return [`last=${position(message.lastApplied)}`, vector(message.vector)]
    case 'merge-request':
    case 'merge-history':
      return [vector(message.vector)]
    case 'merge-part': {
      // The other entries carry sizes, deletions and the history of requests.
      const keys = message.entries.filter(({ key }) => isSizeKey(key) || !key.startsWith('\0'))
      return [list(keys.map((it) => (it.bytes === undefined && !isSizeKey(it.key) ? it.key : assignment(it))).sort())]
    }
    case 'merge-discarded':
      return [list(message.discarded.map(({ key }) => key))]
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

export function describeConflict({ discarded, kept, key }: TableConflict): string {
  const describe = (entry: TableConflict['kept']): string => (entry === undefined ? 'a deletion' : value(entry.bytes))
  return `reports a conflict on ${key}: kept ${describe(kept)}, discarded ${describe(discarded)}`
}

export function describeState({ commitIndex, leaderTerm, log, role, table }: Replica): string {
  const values = Array.from(withoutSizeRecords(table.entries()), ([, entry]) => assignment(entry)).sort()
  const progress = `term=${term(leaderTerm)} last=${position(log.last)} commit=${commitIndex}`
  return `${role === 'loader' ? 'leader' : role} ${progress} {${values.join(', ')}}`
}

export function describeLog({ log }: Replica): string {
  const kept = entries(log.after(log.base.sequence, Number.POSITIVE_INFINITY))
  return words(log.base.sequence > 0 && `up to ${position(log.base)} in the table, then`, kept)
}
