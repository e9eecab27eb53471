// Builds what a `Driver` receives from the peers of its replica.
import type { VoterInfo } from '../../../../src/engines/embedded/replication/log/configuration.ts'
import {
  type LogEntry,
  NO_VERSION,
  type Operation,
  type Write,
} from '../../../../src/engines/embedded/replication/log/log.ts'
import type {
  Append,
  Appended,
  Hello,
  SnapshotPart,
} from '../../../../src/engines/embedded/replication/log/messages.ts'
import { encode } from '../../../../src/erlang/term/index.ts'
import { type RaftTerm, termName, Version } from '../../../../src/store/engine/version.ts'

/** Parses the notation of the scenarios, such as `2b`. */
export function term(text: string): RaftTerm {
  return { epoch: Number.parseInt(text, 10), loader: termName(`${text.replace(/^\d+|:.*/g, '')}#1`, 0) }
}

/** Parses the notation of the scenarios, such as `2b:5`. */
export function at(text: string): Version {
  const { epoch, loader } = term(text)
  return new Version(epoch, loader, Number(text.split(':')[1]))
}

export function entries(...versions: string[]): LogEntry[] {
  return versions.map((it) => ({
    version: at(it),
    at: 0,
    client: '',
    request: 0,
    floor: 0,
    operation: { kind: 'none' },
  }))
}

export const STORE_ID = 'store'

/** The first process of a node, whose copy is named after it. */
export function voter(name: string, more: Partial<VoterInfo> = {}): VoterInfo {
  return { name, copy: name, client: `${name}#1`, incarnation: 0, machine: name, isDurable: true, ...more }
}

/** The hello of {@link voter}. */
export function hello(peer: string, more: Partial<Hello> = {}): Hello {
  return {
    kind: 'hello',
    ...{ loader: undefined, client: `${peer}#1`, isLeader: false, wantsReply: false },
    ...{ storeId: STORE_ID, replaces: [], ids: [peer], incarnation: 0, predecessors: [] },
    ...{ isEligible: true, isLeaving: false, isDurable: true, openedAt: 0 },
    profile: { machine: peer, user: peer, program: 'app' },
    ...{ committed: NO_VERSION, lastPersistent: NO_VERSION, history: undefined },
    ...more,
  }
}

export function append(inTerm: string, previous: string, more: Partial<Append> = {}): Append {
  const head = { commitIndex: 2, allIndex: 0, sentAt: 0, acceptsWrites: true }
  const termStart = inTerm === '1b' ? 1 : 4
  return { kind: 'append', term: term(inTerm), previous: at(previous), entries: [], termStart, ...head, ...more }
}

export function appended(matchIndex: number, sentAt: number, more: Partial<Appended> = {}): Appended {
  const sender = { term: term('2a'), currentTerm: term('2a'), isStoring: true, isResponsive: true }
  return { kind: 'appended', matchIndex, hint: matchIndex, sentAt, ...sender, ...more }
}

export function snapshot(inTerm: string, lastIncluded: string, more: Partial<SnapshotPart> = {}): SnapshotPart {
  const last = { vector: [at('1b:3'), at(lastIncluded)], sessions: [] }
  const part = { id: 1, index: 0, lastIncluded: at(lastIncluded), entries: [], last }
  return { kind: 'snapshot', term: term(inTerm), ...part, ...more }
}

export function put(key: string, more: Partial<Write> = {}): Operation {
  return { kind: 'write', writes: [{ key, bytes: encode(1), ttl: undefined, stale: 0, expected: undefined, ...more }] }
}
