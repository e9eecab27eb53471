import type { Durability } from '../../../../store/engine/engine.ts'
import type { ValueReader } from '../../../../store/engine/stored-entry.ts'
import type { RaftTerm } from '../../../../store/engine/version.ts'
import type { CacheLimits } from './eviction.ts'
import type { LogBounds, LogEntry, Outcome } from './log.ts'
import type { LeaseVerdict, NodeProfile, RefusalCode, ReplicaMessage } from './messages.ts'
import type { Snapshot, TableState } from './snapshot.ts'
import type { TableEvent } from './table.ts'

/** The persistent state of a replica, apart from its log and table. */
export interface ReplicaMeta {
  readonly currentTerm: RaftTerm
  /** Undefined in files from 1.x. */
  readonly copy?: SavedCopy | undefined
  /** Only in files from 1.x: the directory has every entry that it has acknowledged. */
  readonly recovered?: boolean | undefined
}

/** The identity of a directory's data: see `Copy`. */
export interface SavedCopy {
  readonly storeId: string | undefined
  readonly replaces: readonly string[]
  /** Empty if the directory may have lost something that it has acknowledged. */
  readonly ids: readonly string[]
  /** The process that saved it. */
  readonly client: string
}

/** The state that a replica loads from disk at startup. */
export interface Saved {
  readonly meta: ReplicaMeta
  readonly state: TableState | undefined
  /** The log entries that follow `state`. */
  readonly entries: readonly LogEntry[]
  /** The entries up to this index are known to be committed. */
  readonly commitIndex?: number
  /** The member that has used the directory under 1.x. */
  readonly member?: string | undefined
}

/**
 * A side effect that the engine performs for a replica. Saves, and messages to the same node, must be kept in order.
 */
export type ReplicaAction =
  | { readonly kind: 'send'; readonly to: string; readonly message: ReplicaMessage }
  /**
   * The engine calls `saved(id)` once the data is on disk. Entries overwrite the log from their first index onward; a
   * state replaces everything.
   */
  | {
      readonly kind: 'save'
      readonly id: number
      readonly meta: ReplicaMeta | undefined
      readonly state: Snapshot | undefined
      readonly entries: readonly LogEntry[]
      /** The entries are committed as soon as they are on this disk, which must remember that. */
      readonly commits?: boolean
    }
  | {
      readonly kind: 'settled'
      readonly request: number
      readonly outcome: Outcome
      /** The value written by an increment. Undefined if this node learned the outcome from a snapshot. */
      readonly written: Uint8Array | undefined
    }
  | ({ readonly kind: 'refused'; readonly request: number } & Refusal)
  | { readonly kind: 'lease'; readonly request: number; readonly verdict: LeaseVerdict }
  | { readonly kind: 'lease-lost'; readonly request: number }
  /** A table change, for the engine's `ChangeQueue`. */
  | TableEvent
  | LeaderChange
  /** Requests an extra `tick` after `delay` milliseconds. */
  | { readonly kind: 'wake'; readonly delay: number }
  /** This copy has met another history, and has given up its own without losing a persistent write. */
  | { readonly kind: 'yielded'; readonly leader: string }
  /** See `Lineage.split`. */
  | { readonly kind: 'split'; readonly reason: string }
  /** This node has founded a store. */
  | { readonly kind: 'founded' }
  /** The peer cannot join the store, because its options differ or its messages are invalid. */
  | { readonly kind: 'incompatible'; readonly peer: string; readonly reason: string }

/** The reason a request was rejected. */
export interface Refusal {
  readonly code: RefusalCode | 'ERR_NO_LOADER' | 'ERR_STORE_SPLIT'
  readonly message: string
}

/** Options of a replica. Times are in milliseconds. */
export interface ReplicaOptions {
  /** The name of the node. */
  readonly self: string
  /** Unique ID of this incarnation of the store on this node. */
  readonly client: string
  /**
   * The public `loader` option: the nodes that may accept writes as leader, in order of preference. Undefined allows
   * any node.
   */
  readonly loader: readonly string[] | undefined
  /** The public `members` option. Without it, the leader chooses the voters. */
  readonly members: readonly string[] | undefined
  readonly profile: NodeProfile
  /** When the store was opened, in milliseconds since 1970. */
  readonly openedAt: number
  /** A guest never votes, and never founds a store. */
  readonly isGuest: boolean
  readonly heartbeat: number
  readonly lease: number
  /** Returns wall-clock time minus monotonic time, in milliseconds. Changes when the wall clock is adjusted. */
  readonly wallOffset: () => number
  /**
   * The public `lag` option: how long the leader may batch entries for followers that are not waiting for them, in
   * milliseconds. With 0, entries are sent at the end of every event loop turn.
   */
  readonly lag?: number | undefined
  /** Whether the replica has a disk. If so, it acknowledges only persisted entries. */
  readonly durable: boolean
  readonly bounds: LogBounds
  readonly limits: PeerLimits
  readonly reader: ValueReader
  /** Undefined if the store has no size limits. */
  readonly cache?: CacheLimits | undefined
  /** Maximum number of entries per step of a comparison. Simulations set it because their stores are small. */
  readonly comparedPerTurn?: number | undefined
  /** The size from which a table is compared before it is transferred. A smaller one is not worth the round trips. */
  readonly minComparedBytes: number
}

/** Per-node limits that the leader enforces. */
export interface PeerLimits {
  /** Maximum number of writes that are appended but not yet applied. */
  readonly requests: number
  /** Maximum total size of those writes, in bytes. */
  readonly requestBytes: number
  /** Maximum number of leases that the node holds or waits for. */
  readonly leases: number
}

/** Options for a request submitted by this node. */
export interface RequestOptions {
  readonly durability: Durability
  /** The request number of the lease that this write completes. */
  readonly lease?: number | undefined
  /** See {@link Request.fence}. */
  readonly fence?: number | undefined
  readonly enclosingFences?: readonly number[] | undefined
}

/** Why a leader no longer leads, and how the log says it. */
export const LOSS_REASONS = {
  left: 'left gracefully',
  disconnected: 'left or disconnected',
  unresponsive: 'stopped responding',
  disk: 'could not write to its disk',
  handover: 'handed over its role',
  resigned: 'stepped down',
  quorum: 'lost contact with a quorum',
  election: 'was superseded in an election',
}

export type LeaderLossReason = keyof typeof LOSS_REASONS

export interface LeaderChange {
  readonly kind: 'leader'
  /** Undefined if no leader is known. */
  readonly name: string | undefined
  /** The previous leader, and why it no longer leads this replica. Undefined for the first leader. */
  readonly lost: { readonly name: string; readonly reason: LeaderLossReason } | undefined
}
