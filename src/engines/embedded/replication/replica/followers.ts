import type { RaftTerm, Version } from '../../../../store/engine/version.ts'
import type { LeaderComparison } from '../log/comparison.ts'
import type { Log } from '../log/log.ts'
import type { Append, CompareReply, DifferencesPart, SnapshotPart } from '../log/messages.ts'
import type { Snapshot } from '../log/snapshot.ts'
import { HeldRequests } from './held-requests.ts'

/** Maximum size of the keys and values in one message. */
const MAX_MESSAGE_BYTES = 512 * 1024
/** Maximum number of unacknowledged bytes per follower. */
const WINDOW_BYTES = 8 * 1024 * 1024
/**
 * Snapshots are pipelined in small parts, so that no part blocks either side for long and the follower is never idle.
 */
const MAX_PART_BYTES = 64 * 1024
const MAX_PART_ENTRIES = 1024
const MAX_PARTS_IN_FLIGHT = 16
/** Parts sent in one turn of the event loop. */
const PARTS_PER_TURN = 4

interface SentEntries {
  readonly lastIndex: number
  readonly bytes: number
}

/** A snapshot for a follower. */
export interface FollowerCopy {
  readonly snapshot: Snapshot
  /** Finds the entries that the follower lacks. Without it, all entries are sent. */
  readonly comparison?: LeaderComparison | undefined
}

interface SnapshotTransfer {
  snapshot: Snapshot
  /** Undefined once the parts can be sent. */
  comparison: LeaderComparison | undefined
  kind: 'snapshot' | 'differences'
  nextPart: number
  acknowledgedPart: number
}

/** The fields shared by all appends that are sent in the same turn. */
export type AppendHead = Omit<Append, 'kind' | 'previous' | 'entries' | 'commitIfStored' | 'canWait'>

/**
 * The leader's view of one follower, with Raft's `nextIndex` and `matchIndex`.
 *
 * The leader first probes for the point where the follower's log matches its own. It then pipelines entries, up to a
 * window. If the follower needs entries that have been trimmed from the log, it gets a snapshot in parts, followed by
 * the later entries.
 */
export class FollowerProgress {
  /** The highest index that the follower has stored. */
  matchIndex = 0
  /**
   * Time of the last contact, on the leader's clock. It is when the leader sent the message that the follower
   * acknowledged, because the leader's lease is measured from that moment.
   */
  lastContact = Number.NEGATIVE_INFINITY
  /** Whether the follower has a vote. */
  isVoter = false
  /** Whether the follower's acknowledgments are backed by its storage. */
  isStoring = false
  /** Whether the follower's event loop is free enough for it to lead. */
  isResponsive = false
  /** When the leader began to replicate to the follower. */
  #followedAt = Number.NEGATIVE_INFINITY
  /** The highest index that may be sent. */
  sendLimit = Number.POSITIVE_INFINITY
  /** The follower has caught up once it has stored this index. */
  #catchUpIndex = 0
  /**
   * Whether the follower has replied to this leader. Requests that arrive before then may have been meant for an
   * earlier leader, in which case their predecessors are missing here. The follower resends all of them just before its
   * first reply.
   */
  hasReplied = false
  readonly held: HeldRequests
  /** For the next append: see {@link Append.commitIfStored}. */
  commitIfStored: number | undefined
  /** The index that the leader needs this follower to acknowledge. */
  #awaitedIndex = 0
  /** The index up to which the leader has requested an acknowledgment. */
  #ackRequestedIndex = 0
  /** The last commit index that was sent. */
  #sentCommit = -1
  /** The commit index that the follower will infer once it has stored everything sent so far. */
  #expectedCommit = -1
  #sentAll = -1
  /**
   * The highest indexes that may hold the follower's own writes, for `majority` and `all` durability. The follower is
   * waiting for these entries, so it is notified as soon as enough nodes have stored them.
   */
  readonly #requested: { commit: number; all: number }
  /** When the last message was sent, by the leader's clock. */
  #sentAt = Number.NEGATIVE_INFINITY
  #nextIndex: number
  /** The matching index is not known yet. */
  #isProbing = true
  /** The next probe has not been sent yet. */
  #probeDue = true
  /** The follower has applied entries that this leader's log never had. */
  #diverged = false
  #sent: SentEntries[] = []
  #sentBytes = 0
  #transfer: SnapshotTransfer | undefined
  /** When the last part of a snapshot was sent, by the leader's clock. */
  #transferredAt = Number.NEGATIVE_INFINITY

  /**
   * @param nextIndex the entry after the first one to probe
   * @param held requests already received on this connection, which the follower will not resend
   */
  constructor(nextIndex: number, held: HeldRequests = new HeldRequests()) {
    this.held = held
    this.#nextIndex = nextIndex
    // Any earlier entry may be a write that the follower submitted to the previous leader.
    this.#requested = { commit: nextIndex - 1, all: nextIndex - 1 }
  }

  /** Records that the follower is waiting for the entry at `index`. `all` means that it needs `all` durability. */
  requested(index: number, all: boolean): void {
    this.#requested.commit = Math.max(this.#requested.commit, index)
    if (all) this.#requested.all = Math.max(this.#requested.all, index)
  }

  /** The highest index that the follower may be waiting for. */
  get lastRequested(): number {
    return this.#requested.commit
  }

  get countsTowardQuorum(): boolean {
    return this.isVoter && this.isStoring
  }

  get hasCaughtUp(): boolean {
    return this.isStoring && this.matchIndex >= this.#catchUpIndex
  }

  followed(now: number, catchUpIndex: number): void {
    this.#followedAt = now
    this.#catchUpIndex = catchUpIndex
    this.awaitReply(catchUpIndex)
  }

  /** Records whether the follower stores entries. While it did not, it acknowledged entries that it had only in memory. */
  setStoring(isStoring: boolean): void {
    if (isStoring && !this.isStoring) this.matchIndex = 0
    this.isStoring = isStoring
  }

  /** Whether the follower has been in contact within a lease, or is too new to tell. */
  responds(now: number, leaseMs: number): boolean {
    return now - Math.max(this.#followedAt, this.lastContact) < leaseMs
  }

  contacted(now: number): void {
    this.lastContact = Math.max(this.lastContact, now)
  }

  /** Requests a prompt acknowledgment of `index`. Otherwise the follower acknowledges it with the next heartbeat. */
  awaitReply(index: number): void {
    if (index > this.matchIndex) this.#awaitedIndex = Math.max(this.#awaitedIndex, index)
  }

  /** The comparison that the snapshot is waiting for. */
  get comparison(): LeaderComparison | undefined {
    return this.#transfer?.comparison
  }

  /** Entries after this index must stay in the log for this follower. */
  get pinnedIndex(): number {
    return this.#transfer?.snapshot.lastIncluded.sequence ?? Number.POSITIVE_INFINITY
  }

  /** The highest index that has been sent to the follower. */
  get sentIndex(): number {
    return this.#nextIndex - 1
  }

  /** Sends a snapshot instead of entries. */
  #sendSnapshot({ snapshot, comparison }: FollowerCopy): void {
    this.close()
    this.#transfer = { snapshot, comparison, kind: 'snapshot', nextPart: 0, acknowledgedPart: -1 }
    this.requested(snapshot.lastIncluded.sequence, true)
    this.#resetWindow()
  }

  /** Stops sending a snapshot. */
  close(): void {
    this.#transfer?.snapshot.close()
    this.#transfer = undefined
  }

  /**
   * Records that the follower's log matches up to `index`.
   *
   * @param commits whether the follower counts toward a majority and has stored everything it received, so that it can
   *   infer commits
   */
  matched(index: number, commits = true): void {
    this.hasReplied = true
    if (this.#transfer !== undefined) return

    if (!commits) this.#expectedCommit = -1
    if (this.#isProbing) {
      this.#isProbing = false
      this.#nextIndex = index + 1
    }

    this.matchIndex = Math.max(this.matchIndex, index)
    let acknowledged = 0
    for (const { lastIndex, bytes } of this.#sent) {
      if (lastIndex > index) break
      this.#sentBytes -= bytes
      acknowledged++
    }

    if (acknowledged > 0) this.#sent.splice(0, acknowledged)
  }

  /**
   * Handles a rejected append. The follower's log may match at `hint`. A hint beyond the probe means that the follower
   * has applied conflicting entries and needs a snapshot.
   *
   * @param sentAt when the rejected message was sent. The rejection is stale if a snapshot has been completed since
   */
  mismatched(hint: number, sentAt: number): void {
    if (this.#transfer !== undefined || sentAt <= this.#transferredAt) return
    if (hint >= this.#nextIndex && this.#isProbing) this.#diverged = true
    this.#isProbing = true
    this.#probeDue = true
    this.#nextIndex = Math.max(1, Math.min(hint + 1, this.#nextIndex))
    this.#resetWindow()
  }

  compareReplyReceived({ id, step }: CompareReply): void {
    if (this.comparison?.id === id) this.comparison.receive(step)
  }

  partReceived(id: number, index: number): void {
    const transfer = this.#transfer
    if (transfer?.snapshot.id !== id || index >= transfer.nextPart) return
    transfer.acknowledgedPart = Math.max(transfer.acknowledgedPart, index)
  }

  /**
   * Returns how long the next message may be delayed to batch more entries, in milliseconds. Returns 0 if a node is
   * waiting for the message.
   *
   * @param lag see {@link ReplicaOptions.lag}
   * @param exactIndex the last entry that must reach every node without delay
   */
  timeToWait(log: Log, head: AppendHead, lag: number, exactIndex: number): number {
    const isExact = this.#nextIndex <= Math.min(exactIndex, log.last.sequence)
    if (isExact || this.#isProbing || this.#transfer !== undefined) return 0
    if (
      this.#awaitedIndex > this.#ackRequestedIndex ||
      this.#requested.commit >= this.#nextIndex ||
      this.#waitsForOwnWrite(head)
    )
      return 0

    const remainingMs = this.#sentAt + lag - head.sentAt
    // Timers can fire slightly early.
    return remainingMs < 1 ? 0 : remainingMs
  }

  /**
   * Yields the messages to send now.
   *
   * @param heartbeat whether to send a message even if there is nothing new
   * @param takeSnapshot called if the entries that the follower needs have been trimmed
   */
  *nextMessages(
    log: Log,
    head: AppendHead,
    heartbeat: boolean,
    takeSnapshot: () => FollowerCopy,
  ): Generator<Append | SnapshotPart | DifferencesPart, void, undefined> {
    if (this.#transfer === undefined && (this.#diverged || log.at(this.#nextIndex - 1) === undefined)) {
      this.#diverged = false
      this.#sendSnapshot(takeSnapshot())
    }

    if (this.#transfer !== undefined) {
      yield* this.#nextParts(this.#transfer, head.term)
      if (this.#transfer !== undefined) {
        if (heartbeat) yield this.#append(head, this.#transfer.snapshot.lastIncluded, [], true)
        return
      }
      this.#transferredAt = head.sentAt
    }

    let heartbeatDue = heartbeat
    const limit = Math.min(log.last.sequence, this.sendLimit)
    while (!this.#isProbing && this.#sentBytes < WINDOW_BYTES && this.#nextIndex <= limit) {
      const previous = log.at(this.#nextIndex - 1)
      if (previous === undefined) return

      const entries = log.after(previous.sequence, MAX_MESSAGE_BYTES, limit)
      this.#nextIndex += entries.length
      const bytes = log.bytesAfter(previous.sequence) - log.bytesAfter(this.sentIndex)
      this.#sent.push({ lastIndex: this.#nextIndex - 1, bytes })
      this.#sentBytes += bytes
      yield this.#append(head, previous, entries, heartbeatDue)
      // A voter replies to entries once it has stored them. On a slow disk, only an empty append renews the lease in time.
      heartbeatDue &&= this.isVoter
    }

    const mustReply = heartbeatDue || (this.#isProbing && this.#probeDue)
    const updateDue = !this.#isProbing && (this.#needsAckRequest || this.#waitsForCommit(head))
    const previous = log.at(this.#nextIndex - 1)
    if (!(mustReply || updateDue) || previous === undefined) return

    this.#probeDue = false
    yield this.#append(head, previous, [], mustReply)
  }

  *#nextParts(transfer: SnapshotTransfer, term: RaftTerm): Generator<SnapshotPart | DifferencesPart, void, undefined> {
    if (transfer.comparison !== undefined) {
      transfer.comparison.advance()
      const { result } = transfer.comparison
      if (result === undefined) return

      transfer.comparison = undefined
      if (typeof result !== 'string') {
        transfer.snapshot = transfer.snapshot.narrow(result)
        transfer.kind = 'differences'
      }
    }

    const { kind, snapshot } = transfer
    const { header, id, lastIncluded, vector, sessions } = snapshot
    const end = Math.min(transfer.acknowledgedPart + MAX_PARTS_IN_FLIGHT, transfer.nextPart + PARTS_PER_TURN - 1)
    while (transfer.nextPart <= end) {
      const entries = snapshot.next(MAX_PART_ENTRIES, MAX_PART_BYTES)
      const last = snapshot.done ? { vector, sessions, header } : undefined
      const index = transfer.nextPart++
      yield { kind, term, id, index, lastIncluded, entries, last }
      if (last === undefined) continue

      this.close()
      this.#isProbing = false
      this.#nextIndex = lastIncluded.sequence + 1
      return
    }
  }

  /** The awaited entries have been sent, but no acknowledgment has been requested yet. */
  get #needsAckRequest(): boolean {
    return Math.min(this.#awaitedIndex, this.#nextIndex - 1) > Math.max(this.#ackRequestedIndex, this.matchIndex)
  }

  /** Whether the follower has entries that it does not know to be committed. */
  #waitsForCommit(head: AppendHead): boolean {
    return this.#knownCommit < head.commitIndex || this.#waitsForOwnWrite(head)
  }

  /**
   * Whether one of the follower's own requests is waiting for a new commit index. That includes `commitIfStored`: once
   * the leader has saved the entry, the follower can commit it without a round trip after its own save.
   */
  #waitsForOwnWrite({ commitIndex, allIndex }: AppendHead): boolean {
    const { all, commit } = this.#requested
    const reachable = Math.max(commitIndex, Math.min(this.commitIfStored ?? 0, this.sentIndex))
    return this.#knownCommit < Math.min(reachable, commit) || this.#sentAll < Math.min(allIndex, all)
  }

  get #knownCommit(): number {
    return Math.max(this.#sentCommit, this.#expectedCommit)
  }

  #append(head: AppendHead, previous: Version, entries: Append['entries'], mustReply: boolean): Append {
    const { commitIfStored = 0 } = this
    const last = previous.sequence + entries.length
    this.#sentAt = head.sentAt
    this.#sentCommit = head.commitIndex
    this.#sentAll = head.allIndex
    this.#expectedCommit = Math.min(commitIfStored, last)
    const asks = mustReply || this.#awaitedIndex > this.#ackRequestedIndex
    if (asks) this.#ackRequestedIndex = last
    return { kind: 'append', ...head, previous, entries, commitIfStored, canWait: !asks }
  }

  #resetWindow(): void {
    this.#ackRequestedIndex = 0
    this.#sent = []
    this.#sentBytes = 0
  }
}

/** The followers of a leader, by name. */
export class Followers extends Map<string, FollowerProgress> {
  override set(peer: string, follower: FollowerProgress): this {
    this.get(peer)?.close()
    return super.set(peer, follower)
  }

  override delete(peer: string): boolean {
    this.get(peer)?.close()
    return super.delete(peer)
  }

  override clear(): void {
    for (const follower of this.values()) follower.close()
    super.clear()
  }

  /** Entries after this index must stay in the log. */
  get pinnedIndex(): number {
    let pinned = Number.POSITIVE_INFINITY
    for (const follower of this.values()) pinned = Math.min(pinned, follower.pinnedIndex)
    return pinned
  }

  /** Whether a comparison has work left for the next turn. */
  get busy(): boolean {
    for (const follower of this.values()) if (follower.comparison?.busy) return true
    return false
  }

  /** The highest index that has been sent to every follower. */
  get sentIndex(): number {
    let sent = Number.POSITIVE_INFINITY
    for (const follower of this.values()) sent = Math.min(sent, follower.sentIndex)
    return sent
  }
}
