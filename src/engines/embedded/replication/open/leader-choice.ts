import { compareRanks, type PeerInfo } from '../log/rank.ts'

/** A potential leader, as its latest hello describes it. */
export interface Candidate extends PeerInfo {
  readonly name: string
}

/** Whether a node ranks above the empty ones. */
export function offersData({ hasData, isStandingAside }: PeerInfo): boolean {
  return hasData && !isStandingAside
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
  if (offersData(a) !== offersData(b)) return offersData(a)
  if (loader !== undefined) return loader.indexOf(a.name) < loader.indexOf(b.name)
  if (a.isLeader !== b.isLeader) return a.isLeader
  const order = compareRanks(a.rank, b.rank)
  return order === 0 ? a.name < b.name : order < 0
}
