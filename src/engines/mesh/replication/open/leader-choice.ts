import type { Version } from '../../../../store/engine/version.ts'
import { toFencingToken } from '../../../../store/engine/version.ts'
import type { Hello } from '../log/messages.ts'

/** Higher than any time of opening, and than the rank of a leaving node. */
const MIN_STALE_RANK = 2 ** 48

/**
 * The `openedAt` that a leaving node announces, which steers the choice on nodes of earlier versions too. A follower
 * ranks last, so that a node that is staying takes over. A leader ranks first: it accepts no new connections, so it may
 * never meet a rival leader, and can hand its writes over only to a peer that prefers it. One that has a successor
 * needs that less. Its rank also tells leaving followers that the cluster will outlive them.
 */
export const LEAVING_RANKS = { leader: 0, leaderWithSuccessor: 1, follower: 2 ** 47 } as const

/**
 * The `openedAt` that a stale node announces: see `LeadershipGuard`. It ranks below every node that is up to date.
 * Among stale nodes, the most recent log ranks first, as in Raft. Nodes of earlier versions compare the same numbers, so
 * they choose the same leader.
 */
export function rankWhileStale(lastApplied: Version): number {
  return Math.max(MIN_STALE_RANK, Number.MAX_SAFE_INTEGER - toFencingToken(lastApplied))
}

/**
 * The `openedAt` of a node that is up to date, but whose disk is not working. It is the best stale rank, so nodes of all
 * versions prefer any up-to-date node with a working disk, but no stale or empty one.
 */
export const DISK_FAULT_RANK = MIN_STALE_RANK

/** Whether a node has announced that it may lack acknowledged writes, or cannot store them. */
export function hasStaleRank({ openedAt }: Pick<Hello, 'openedAt'>): boolean {
  return openedAt >= MIN_STALE_RANK
}

/** Whether a node has data, even if it denies that in order to rank lower. */
export function holdsData(hello: Pick<Hello, 'hasData' | 'openedAt'>): boolean {
  return hello.hasData || hasStaleRank(hello)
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
