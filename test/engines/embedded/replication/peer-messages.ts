// Builds what a `Driver` receives from the peers of its replica.
import type { LogEntry, Operation, Write } from '../../../../src/engines/embedded/replication/log/log.ts'
import type { Append, Appended, SnapshotPart } from '../../../../src/engines/embedded/replication/log/messages.ts'
import { encode } from '../../../../src/erlang/term/index.ts'
import { type RaftTerm, Version } from '../../../../src/store/engine/version.ts'

/** Parses the notation of the scenarios, such as `2b`. */
export function term(text: string): RaftTerm {
  return { epoch: Number.parseInt(text, 10), loader: text.replace(/^\d+|:.*/g, '') }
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

export function append(inTerm: string, previous: string, more: Partial<Append> = {}): Append {
  const head = { commitIndex: 2, allIndex: 0, sentAt: 0, acceptsWrites: true, unanimous: false }
  const termStart = inTerm === '1b' ? 1 : 4
  return { kind: 'append', term: term(inTerm), previous: at(previous), entries: [], termStart, ...head, ...more }
}

export function appended(matchIndex: number, sentAt: number, more: Partial<Appended> = {}): Appended {
  const sender = { term: term('2a'), currentTerm: term('2a'), recovered: true, incarnation: 1 }
  return { kind: 'appended', matchIndex, hint: matchIndex, sentAt, ...sender, ...more }
}

export function snapshot(inTerm: string, lastIncluded: string, more: Partial<SnapshotPart> = {}): SnapshotPart {
  const part = { id: 1, index: 0, lastIncluded: at(lastIncluded), entries: [], last: { vector: [], sessions: [] } }
  return { kind: 'snapshot', term: term(inTerm), joinId: 0, ...part, ...more }
}

export function put(key: string, more: Partial<Write> = {}): Operation {
  return { kind: 'write', writes: [{ key, bytes: encode(1), ttl: undefined, stale: 0, expected: undefined, ...more }] }
}
