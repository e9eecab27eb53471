import type { Hello } from './messages.ts'

/** How suitable a replica without members is as the leader. The variants are listed from best to worst. */
export type Rank =
  /**
   * It accepts no new connections, so it may never meet a rival leader, and can hand its writes over only to a peer that
   * prefers it. One with a successor needs that less, and tells leaving followers that the cluster will outlive them.
   */
  | { readonly kind: 'leaving-leader'; readonly hasSuccessor: boolean }
  /** The oldest store ranks first. The time is in milliseconds since 1970. */
  | { readonly kind: 'normal'; readonly openedAt: number }
  /** A node that is staying should take over instead. */
  | { readonly kind: 'leaving-follower' }
  /** It is up to date, but its disk is not working. */
  | { readonly kind: 'disk-fault' }
  /** See `LeadershipGuard`. The most recent log ranks first, as in Raft. The position is a fencing token. */
  | { readonly kind: 'stale'; readonly position: number }

/** A decoded {@link Hello}. */
export interface PeerInfo extends Pick<Hello, 'client' | 'hasData' | 'isLeader' | 'highestTerm'> {
  /** Meaningless in a store with members. */
  readonly rank: Rank
  /** The node has data, but asks to rank like an empty node. That is the only way to rank lower in a `loader` list. */
  readonly isStandingAside: boolean
}

const LEAVING_LEADER = 0
const LEAVING_LEADER_WITH_SUCCESSOR = 1
const LEAVING_FOLLOWER = 2 ** 47
const DISK_FAULT = 2 ** 48

/** Returns {@link Hello.openedAt}. Nodes of all versions prefer the lowest number, so they choose the same leader. */
export function encodeRank(rank: Rank): number {
  switch (rank.kind) {
    case 'leaving-leader':
      return rank.hasSuccessor ? LEAVING_LEADER_WITH_SUCCESSOR : LEAVING_LEADER
    case 'normal':
      return rank.openedAt
    case 'leaving-follower':
      return LEAVING_FOLLOWER
    case 'disk-fault':
      return DISK_FAULT
    case 'stale':
      return Math.max(DISK_FAULT, Number.MAX_SAFE_INTEGER - rank.position)
  }
}

function decodeRank(code: number): Rank {
  if (code <= LEAVING_LEADER_WITH_SUCCESSOR) return { kind: 'leaving-leader', hasSuccessor: code !== LEAVING_LEADER }
  if (code < LEAVING_FOLLOWER) return { kind: 'normal', openedAt: code }
  if (code < DISK_FAULT) return { kind: 'leaving-follower' }
  return code === DISK_FAULT ? { kind: 'disk-fault' } : { kind: 'stale', position: Number.MAX_SAFE_INTEGER - code }
}

export function decodeHello({ client, openedAt, hasData, isLeader, highestTerm }: Hello): PeerInfo {
  const rank = decodeRank(openedAt)
  const isStandingAside = !hasData && isImpaired(rank)
  return { client, rank, hasData: hasData || isStandingAside, isStandingAside, isLeader, highestTerm }
}

/** Negative if the first rank is the better one. */
export function compareRanks(a: Rank, b: Rank): number {
  return encodeRank(a) - encodeRank(b)
}

/** Whether a node may lack acknowledged writes, or cannot store them. Only a node with data announces that. */
export function isImpaired({ kind }: Rank): boolean {
  return kind === 'stale' || kind === 'disk-fault'
}
