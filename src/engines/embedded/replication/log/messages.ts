import type { RaftTerm, TermProgress, Version } from '../../../../store/engine/version.ts'
import { highestEpoch, type Increment, type LogEntry, type Operation, type Origin } from './log.ts'
import type { TablePart } from './snapshot.ts'

/*
 * The messages that replicas exchange. `pack-message.ts` encodes them positionally, without field names. An index
 * is a position in the log.
 */

/** A client's request to append an operation. */
export interface Request extends Origin {
  readonly operation: Operation | Increment
  /** The request number of the lease that this operation completes. */
  readonly lease?: number | undefined
  /** Append the write only while the ephemeral value with this fence exists. */
  readonly fence?: number | undefined
  /** Further fences, which are checked in the same way but do not exempt the write from backpressure. */
  readonly enclosingFences?: readonly number[] | undefined
  /** Requests `all` durability. The leader rejects the request immediately if a node is missing. */
  readonly all: boolean
  /** The request has been sent before, so a leader may have applied or refused it. */
  readonly isResent: boolean
}

/**
 * Describes a node and its copy of the store. It is the first message in each direction, and is sent again when anything
 * but the positions changes. `Copy` documents the fields that it has too.
 */
export interface Hello {
  readonly kind: 'hello'
  /** The `loader` option, which must be the same on all nodes. */
  readonly loader: readonly string[] | undefined
  /** See `ReplicaOptions.client`. */
  readonly client: string
  /** The node leads, and has committed an entry of its term. */
  readonly isLeader: boolean
  /** Asks the receiver to reply with its own hello. */
  readonly wantsReply: boolean
  readonly storeId: string | undefined
  readonly replaces: readonly string[]
  readonly ids: readonly string[]
  readonly incarnation: number
  readonly predecessors: readonly string[]
  readonly isEligible: boolean
  readonly isLeaving: boolean
  /** The copy is in a directory, or will be before it gets a vote. */
  readonly isDurable: boolean
  readonly profile: NodeProfile
  /** When the store was opened, in milliseconds since 1970. */
  readonly openedAt: number
  /** The last entry that the node knows to be committed. */
  readonly committed: Version
  readonly lastPersistent: Version
  /** It can be large, so it is sent only to a node with another history, and for data from 1.x. */
  readonly history: History | undefined
}

/** Where and what a node runs. Only equality matters. */
export interface NodeProfile {
  readonly machine: string
  /** Equal for the processes of one user on one system. */
  readonly user: string
  readonly program: string
}

/** What decides which of two histories yields. */
export interface History {
  /** The last committed index of every term. */
  readonly vector: readonly TermProgress[]
  /** When the oldest node on the sender's side opened the store. */
  readonly since: number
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
  /** False if the follower has the entries only in memory, although it has a directory. */
  readonly isStoring: boolean
  /** See `TickScheduler.isResponsive`. */
  readonly isResponsive: boolean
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
}

/** Raft's TimeoutNow: the leader of this term transfers leadership to the receiver. */
export interface TimeoutNow {
  readonly kind: 'timeout-now'
  readonly term: RaftTerm
}

/** Raft's InstallSnapshot, in parts. */
export interface SnapshotPart extends TablePart {
  readonly kind: 'snapshot'
  readonly term: RaftTerm
}

/** A part of a snapshot that has only the entries which the comparison with the same `id` found the follower to lack. */
export interface DifferencesPart extends Omit<SnapshotPart, 'kind'> {
  readonly kind: 'differences'
}

/** Why a whole table is transferred. The wire format has the index in this list. */
export const FULL_TRANSFER_REASONS = ['empty', 'different', 'unrelated', 'checksum', 'interrupted'] as const

export type FullTransferReason = (typeof FULL_TRANSFER_REASONS)[number]

/** A step of a `Comparison`. */
export type CompareStep =
  | {
      readonly kind: 'start'
      readonly vector: readonly TermProgress[]
      readonly seed: number
    }
  | { readonly kind: 'accept'; readonly vector: readonly TermProgress[] }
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

/** The leader's step in a comparison of tables, which precedes a snapshot. */
export interface Compare extends Pick<SnapshotPart, 'term' | 'id'> {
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

/** The wire format has the index in this list. */
export const REFUSAL_CODES = [
  'ERR_NO_QUORUM',
  'ERR_STORE_REFUSED',
  'ERR_COMPUTE_TIMEOUT',
  'ERR_LIMIT',
  'ERR_STORE_DISK',
  'ERR_LOCK_LOST',
] as const

export type RefusalCode = (typeof REFUSAL_CODES)[number]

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

/** A node with `keep: 'used'` asks another node for a value that it has dropped. */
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

/** What a client sends to the leader. */
export type ClientMessage = Submit | LeaseRequest | LeaseEnd | Used

export type ReplicaMessage =
  | Hello
  | Append
  | Appended
  | VoteRequest
  | Vote
  | TimeoutNow
  | SnapshotPart
  | DifferencesPart
  | Compare
  | CompareReply
  | SnapshotReceived
  | ClientMessage
  | Refused
  | LeaseAnswer
  | LeaseLost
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
    case 'append':
    case 'timeout-now':
    case 'compare':
      return message.term.epoch
    case 'appended':
    case 'vote':
      return Math.max(message.term.epoch, message.currentTerm.epoch)
    case 'vote-request':
      return Math.max(message.term.epoch, message.last.epoch)
    case 'snapshot':
    case 'differences':
      return Math.max(message.term.epoch, message.lastIncluded.epoch, highestEpoch(message.last?.vector))
    default:
      return 0
  }
}
