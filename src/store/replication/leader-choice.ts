import type { Hello } from './messages.ts'

/**
 * The `openedAt` that a leaving node announces, which steers the choice on nodes of earlier versions too. A follower
 * ranks last, so that a node that is staying takes over. A leader ranks first: it accepts no new connections, so it may
 * never meet a rival leader, and can hand its writes over only to a peer that prefers it.
 */
export function rankWhileLeaving(isLeader: boolean): number {
  return isLeader ? 0 : 2 ** 47
}

/** A potential leader and its latest hello. */
export interface Candidate {
  readonly name: string
  readonly hello: Pick<Hello, 'hasData' | 'isLeader' | 'openedAt'>
}

/** Picks the leader. `loader` lists the eligible nodes in order of preference; undefined allows any node. */
export function pickLeader(
  candidates: Iterable<Candidate>,
  loader: readonly string[] | undefined,
): Candidate | undefined {
  let first: Candidate | undefined
  for (const candidate of candidates) {
    if (loader?.includes(candidate.name) === false) continue
    if (first === undefined || isPreferred(candidate, first, loader)) first = candidate
  }
  return first
}

function isPreferred(a: Candidate, b: Candidate, loader: readonly string[] | undefined): boolean {
  if (a.hello.hasData !== b.hello.hasData) return a.hello.hasData
  if (loader !== undefined) return loader.indexOf(a.name) < loader.indexOf(b.name)
  if (a.hello.isLeader !== b.hello.isLeader) return a.hello.isLeader
  return a.hello.openedAt === b.hello.openedAt ? a.name < b.name : a.hello.openedAt < b.hello.openedAt
}
