import type { RaftTerm, TermProgress, Version } from '../../../../store/engine/version.ts'
import type { Discarded, Increment, LogEntry, Operation, Origin, SessionState } from './log.ts'
import type { TablePart } from './snapshot.ts'

/*
 * The messages that replicas exchange. `mesh/pack-message.ts` encodes them positionally, without field names. An index
 * is a position in the log.
 */

/** A client's request to append an operation. */
export interface Request extends Origin {
  readonly operation: Operation | Increment
  /** The request number of the lease that this operation completes. */
  readonly lease?: number | undefined
  /** Append the write only while the ephemeral value with this fence exists. */
  readonly fence?: number | undefined
  /** Requests `all` durability. The leader rejects the request immediately if a node is missing. */
  readonly all: boolean
}

/** Describes a node. The first message in each direction, sent again when the description changes. */
export interface Hello {
  readonly kind: 'hello'
  /** The options that must be the same on all nodes, as JSON. */
  readonly setup: string
  /** The incarnation of the store on this node. */
  readonly client: string
  /** An encoded `Rank`, which is normally the time when the store was opened. Read it with `decodeHello`. */
  readonly openedAt: number
  /**
   * Whether the node's data may win an election or a merge. With members, the node has recovered; without members, it
   * has joined the store before, and is not standing aside.
   */
  readonly hasData: boolean
  readonly isLeader: boolean
  /** The highest term number that the node knows. */
  readonly highestTerm: number
  /** Asks the receiver to reply with its own hello. */
  readonly wantsReply: boolean
}

/** Raft's AppendEntries, which is also the leader's heartbeat. */
export interface Append {
  readonly kind: 'append'
  readonly term: RaftTerm
  /** The version of the entry that precedes `entries`. */
  readonly previous: Version
  readonly entries: readonly LogEntry[]
  readonly commitIndex: number
  /** The highest index that all nodes have stored. */
  readonly allIndex: number
  /** The send time on the leader's clock. The reply echoes it. */
  readonly sentAt: number
  /** False for a leader that only replicates until it can transfer its leadership to a node that may be the loader. */
  readonly acceptsWrites: boolean
  /** The index of the first entry of the term. */
  readonly termStart: number
  /** All members voted for this leader, which is enough for members that lost their state to recover. */
  readonly unanimous: boolean
  /** Entries up to this index are committed as soon as the receiver has stored them, which saves a round trip. */
  readonly commitIfStored?: number | undefined
  /** The receiver may delay its acknowledgment. */
  readonly canWait?: boolean | undefined
}

/** The reply to {@link Append}. */
export interface Appended {
  readonly kind: 'appended'
  readonly term: RaftTerm
  /** The highest index that the follower has stored. Undefined if its log does not contain `previous`. */
  readonly matchIndex: number | undefined
  /**
   * On a match, the highest index that the follower has received. On a mismatch, the index from which the leader should
   * retry.
   */
  readonly hint: number
  readonly currentTerm: RaftTerm
  readonly sentAt: number
  readonly recovered: boolean
  readonly incarnation: number
}

/** Raft's RequestVote. */
export interface VoteRequest {
  readonly kind: 'vote-request'
  readonly term: RaftTerm
  readonly last: Version
  /** Asks only whether the voter would vote for the candidate. */
  readonly preVote: boolean
  /** The term of the leader that has transferred its leadership to the candidate. */
  readonly transferredFrom: RaftTerm | undefined
}

export interface Vote {
  readonly kind: 'vote'
  readonly term: RaftTerm
  readonly preVote: boolean
  readonly granted: boolean
  readonly currentTerm: RaftTerm
  readonly recovered: boolean
  readonly incarnation: number
  /** The latest incarnation of each voter that the sender knows. */
  readonly incarnations: readonly (readonly [voter: string, incarnation: number])[]
}

/**
 * Announces a new incarnation. A voter that has lost its state learns from the replies how far it must catch up. For
 * stores without members, see `peerListMessages`.
 */
export interface Recover {
  readonly kind: 'recover'
  readonly incarnation: number
}

/**
 * The reply to {@link Recover}, and to a vote or acknowledgment from an outdated incarnation. A leader also sends it to
 * non-members, unrequested and with `incarnation` 0: see `Lineage`.
 */
export interface RecoverReply {
  readonly kind: 'recover-reply'
  /** Echoed from the request. */
  readonly incarnation: number
  /**
   * The requester's latest incarnation, as known to the sender. If this exceeds the requester's current incarnation,
   * the requester must pick a higher number.
   */
  readonly known: number
  readonly currentTerm: RaftTerm
  readonly recovered: boolean
  /** As in {@link Vote}. */
  readonly incarnations: readonly (readonly [voter: string, incarnation: number])[]
  /** Set only by the leader: its term and its last log index. */
  readonly leaderLast: Version | undefined
}

/**
 * A leader asks a follower which peers it is connected to. Stores without members have no other use for the recovery
 * messages, so 0.8.0 nodes can decode the request, and ignore it.
 */
export const peerListMessages = {
  request: { kind: 'recover', incarnation: 0 } as Recover,
  reply: (currentTerm: RaftTerm, peers: Iterable<string>): RecoverReply => ({
    kind: 'recover-reply',
    incarnation: 0,
    known: 0,
    currentTerm,
    recovered: true,
    incarnations: Array.from(peers, (peer) => [peer, 0]),
    leaderLast: undefined,
  }),
  read: ({ incarnations }: RecoverReply): string[] => incarnations.map(([peer]) => peer),
}

/**
 * Raft's TimeoutNow: the leader of this term transfers leadership to the receiver. Stores without members send the same
 * bytes for all three steps of a handover, and the receiver tells them apart by its own state: see `handover.ts`.
 */
export interface TimeoutNow {
  readonly kind: 'timeout-now'
  readonly term: RaftTerm
}

/** Raft's InstallSnapshot, in parts. */
export interface SnapshotPart extends TablePart {
  readonly kind: 'snapshot'
  readonly term: RaftTerm
  /** The {@link Join} that it answers; {@link NO_JOIN} in stores with members. */
  readonly joinId: number
}

/** A part of a snapshot that has only the entries which the comparison with the same `id` found the follower to lack. */
export interface DifferencesPart extends Omit<SnapshotPart, 'kind'> {
  readonly kind: 'differences'
}

/** Why a whole table is transferred. The wire format has the index in this list. */
export const FULL_TRANSFER_REASONS = [
  'empty',
  'different',
  'unrelated',
  'checksum',
  'interrupted',
  'unsupported',
] as const

export type FullTransferReason = (typeof FULL_TRANSFER_REASONS)[number]

/** A step of a `Comparison`. */
export type CompareStep =
  | {
      readonly kind: 'start'
      readonly vector: readonly TermProgress[]
      readonly seed: number
      readonly isForMerge: boolean
    }
  /** `clients` lists the clients of the sender's latest sessions. */
  | { readonly kind: 'accept'; readonly vector: readonly TermProgress[]; readonly clients: readonly string[] }
  /** How many of the sender's entries the leader's vector covers, and how many it does not. */
  | { readonly kind: 'counted'; readonly seen: number; readonly unseen: number }
  /** Asks for a sketch that can list `capacity` differences. */
  | { readonly kind: 'sketch-request'; readonly capacity: number }
  | { readonly kind: 'sketch'; readonly words: Int32Array }
  /** The first word of each fingerprint that only one side has. */
  | { readonly kind: 'select'; readonly prefixes: Int32Array }
  /** The checksum of the entries that are not among the sender's differences. */
  | { readonly kind: 'selected'; readonly checksum: number }
  /** Sent by the leader once per heartbeat, and echoed. */
  | { readonly kind: 'alive' }
  | { readonly kind: 'abandon'; readonly reason: FullTransferReason }

/** The leader's step in a comparison of tables, which precedes a snapshot or a {@link MergeRequest}. */
export interface Compare extends Pick<SnapshotPart, 'term' | 'joinId' | 'id'> {
  readonly kind: 'compare'
  readonly step: CompareStep
}

/** The other node's step in the comparison. */
export interface CompareReply {
  readonly kind: 'compare-reply'
  readonly id: number
  readonly step: CompareStep
}

export interface SnapshotReceived {
  readonly kind: 'snapshot-received'
  readonly id: number
  readonly index: number
}

/** The `joinId` of a message that does not answer a {@link Join}. Joins are numbered from 1. */
export const NO_JOIN = 0

/** Asks to follow the receiver, in a store without members. */
export interface Join {
  readonly kind: 'join'
  /** Increases with each join, so that the sender can ignore responses to earlier joins. */
  readonly joinId: number
  readonly lastApplied: Version
  readonly vector: readonly TermProgress[]
}

/** Sent by a follower that switches to another leader, or by a leader that drops a follower. */
export interface Leave {
  readonly kind: 'leave'
}

/** The leader asks a joining node for its state, because that node has writes that the leader lacks. */
export interface MergeRequest {
  readonly kind: 'merge-request'
  /** The {@link Join} that this request answers. */
  readonly joinId: number
  /** The leader's version vector. The joining node omits the values that it covers. */
  readonly vector: readonly TermProgress[]
}

/**
 * The version vector that one side of an earlier partition had: see `MergeHistory`. On the wire, this is a
 * {@link MergeRequest} with {@link NO_JOIN}.
 */
export interface MergeHistoryVector {
  readonly kind: 'merge-history'
  readonly vector: readonly TermProgress[]
}

/**
 * One batch of a joining node's state. Every key is listed, unless a comparison has shown that the leader has the same
 * entry. Only values that the leader has not seen are included.
 */
export interface MergePart {
  readonly kind: 'merge-part'
  readonly joinId: number
  readonly index: number
  readonly entries: readonly MergeEntry[]
  /** Set only in the last part. */
  readonly last: { readonly vector: readonly TermProgress[]; readonly sessions: readonly SessionState[] } | undefined
}

export interface MergeEntry {
  readonly key: string
  readonly version: Version
  /** Undefined if the leader has already seen this version. */
  readonly bytes: Uint8Array | undefined
  readonly staleAt: number | undefined
  readonly expiresAt: number | undefined
  /** See `StoredEntry.origin`. */
  readonly origin: Version
}

export interface MergePartReceived {
  readonly kind: 'merge-part-received'
  readonly joinId: number
  readonly index: number
}

/** The values of a joining node that the merge discarded. */
export interface MergeDiscarded {
  readonly kind: 'merge-discarded'
  readonly joinId: number
  readonly discarded: readonly Pick<Discarded, 'key' | 'version'>[]
}

/** A client's requests, in order. */
export interface Submit {
  readonly kind: 'submit'
  readonly requests: readonly Request[]
}

/** The leader rejected a write or a lease request. */
export interface Refused {
  readonly kind: 'refused'
  readonly request: number
  readonly code: RefusalCode
  readonly message: string
}

export type RefusalCode =
  | 'ERR_NO_QUORUM'
  | 'ERR_STORE_REFUSED'
  | 'ERR_COMPUTE_TIMEOUT'
  | 'ERR_LIMIT'
  | 'ERR_STORE_DISK'
  | 'ERR_LOCK_LOST'

/** Asks for the value of a key, or for the lease to compute it. */
export interface LeaseRequest {
  readonly kind: 'lease-request'
  /** Also identifies the lease. A client never uses a number twice, even with different leaders. */
  readonly request: number
  readonly key: string
  /** How long the lease can be held, in milliseconds. */
  readonly hold: number
  readonly newerThan: Version | undefined
  /** Whether to wait if another request holds the lease. */
  readonly wait: boolean
}

export interface LeaseAnswer {
  readonly kind: 'lease-answer'
  readonly request: number
  readonly answer: LeaseVerdict
}

export type LeaseVerdict =
  | { readonly kind: 'granted'; readonly expected: Version | 'absent' }
  | { readonly kind: 'held' }
  /** The key has a value, written by the entry with this version. */
  | { readonly kind: 'value'; readonly version: Version }
  | { readonly kind: 'failed'; readonly message: string; readonly node: string }

/**
 * Releases a lease or cancels the wait for it. With `failure`, all waiting requests fail; otherwise the next waiter
 * gets the lease.
 */
export interface LeaseEnd {
  readonly kind: 'lease-end'
  readonly request: number
  readonly failure: string | undefined
}

/** The lease has timed out. */
export interface LeaseLost {
  readonly kind: 'lease-lost'
  readonly request: number
}

/** The keys recently read on the sender, for LRU eviction. Sent only in stores with size limits. */
export interface Used {
  readonly kind: 'used'
  readonly keys: readonly string[]
}

/** A node with `keep: 'used'` asks a member for a value that it has dropped. */
export interface ValueRequest {
  readonly kind: 'value-request'
  readonly key: string
  readonly version: Version
}

/** The reply to {@link ValueRequest}. */
export interface ValueAnswer {
  readonly kind: 'value-answer'
  readonly key: string
  readonly version: Version
  /** Undefined if the sender does not have this version of the key, or cannot send it right now. */
  readonly bytes: Uint8Array | undefined
}

/** Asks the leader how far the sender must apply the log before a consistent read. */
export interface ReadIndexRequest {
  readonly kind: 'read-index'
  /** Increases with each request of the sender. */
  readonly id: number
}

/** A voter's {@link ReadIndexRequest}, which also counts toward the majority that confirms the leader. */
export interface VoterReadIndexRequest {
  readonly kind: 'voter-read-index'
  readonly id: number
  /** The sender's current term. */
  readonly term: RaftTerm
}

/** The reply to a {@link ReadIndexRequest}, and to all earlier ones. */
export interface ReadIndexReply {
  readonly kind: 'read-index-reply'
  readonly id: number
  readonly index: Version
}

/** The sender is closing its store. */
export interface Bye {
  readonly kind: 'bye'
}

export type ReplicaMessage =
  | Hello
  | Append
  | Appended
  | VoteRequest
  | Vote
  | Recover
  | RecoverReply
  | TimeoutNow
  | SnapshotPart
  | DifferencesPart
  | Compare
  | CompareReply
  | SnapshotReceived
  | Join
  | Leave
  | MergeRequest
  | MergeHistoryVector
  | MergePart
  | MergePartReceived
  | MergeDiscarded
  | Submit
  | Refused
  | LeaseRequest
  | LeaseAnswer
  | LeaseEnd
  | LeaseLost
  | Used
  | ValueRequest
  | ValueAnswer
  | ReadIndexRequest
  | VoterReadIndexRequest
  | ReadIndexReply
  | Bye

/**
 * The maximum amount by which a term number in a message may exceed the highest known term. Each new leader adds only
 * one, so a correct node never gets this far ahead, and a faulty node cannot exhaust the range.
 */
export const MAX_TERM_JUMP = 2 ** 26

/** Returns the highest term number in a message that the receiver might adopt. */
export function highestTermIn(message: ReplicaMessage): number {
  switch (message.kind) {
    case 'hello':
      return message.highestTerm
    case 'append':
    case 'timeout-now':
    case 'compare':
      return message.term.epoch
    case 'appended':
    case 'vote':
      return Math.max(message.term.epoch, message.currentTerm.epoch)
    case 'vote-request':
      return Math.max(message.term.epoch, message.last.epoch)
    case 'recover-reply':
      return Math.max(message.currentTerm.epoch, message.leaderLast?.epoch ?? 0)
    case 'snapshot':
    case 'differences':
      return Math.max(message.term.epoch, message.lastIncluded.epoch, highestEpoch(message.last?.vector))
    case 'join':
      return Math.max(message.lastApplied.epoch, highestEpoch(message.vector))
    case 'merge-part':
      return highestEpoch(message.last?.vector)
    default:
      return 0
  }
}

function highestEpoch(terms: readonly RaftTerm[] = []): number {
  let highest = 0
  for (const { epoch } of terms) highest = Math.max(highest, epoch)
  return highest
}
