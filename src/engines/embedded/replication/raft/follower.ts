import { compareTerms, type RaftTerm, termLeader, type Version } from '../../../../store/engine/version.ts'
import type { LeaderLossReason } from '../log/actions.ts'
import type { Differences } from '../log/comparison.ts'
import { type LogEntry, VersionVector } from '../log/log.ts'
import type { Append, Appended, Compare, DifferencesPart, SnapshotPart } from '../log/messages.ts'
import type { TableState } from '../log/snapshot.ts'
import { AckScheduler } from '../replica/ack-scheduler.ts'
import { SnapshotReceiver } from '../replica/snapshot-receiver.ts'
import type { Election } from './election.ts'
import type { ReplicaState } from './replica-state.ts'

interface Context extends ReplicaState {
  readonly election: Election
  readonly handshake: { contradicted(leader: string): void }
}

/** The follower role, for voters and learners alike: Raft's AppendEntries and InstallSnapshot. */
export class Follower {
  /** The node that leads `Replica.leaderTerm`, even if it accepts no writes. Undefined while no leader is in contact. */
  leader: string | undefined
  /** Every entry that was committed as of the leader's last message has been applied. */
  isUpToDate = false
  /** The table belongs to a history that this node has given up, so only a full snapshot can continue it. */
  isAbandoned = false
  /** Decides when this node acknowledges the leader's appends. */
  readonly replies = new AckScheduler()
  readonly receiver: SnapshotReceiver
  readonly #replica: Context
  #termStart = 0
  /** The commit index of the last append, even a rejected one. Infinite while no leader is in contact. */
  #readyIndex = Number.POSITIVE_INFINITY
  /** The highest index known to match the leader's log. Undefined until the first match in this term. */
  #matchIndex: number | undefined
  /** {@link Append.sentAt} of the last append. */
  #lastSentAt = 0
  /** The commit information from the last append. */
  #leaderCommit: Pick<Append, 'commitIndex' | 'commitIfStored'> = { commitIndex: 0 }

  constructor(replica: Context) {
    this.#replica = replica
    this.receiver = new SnapshotReceiver(replica)
  }

  step(peer: string, message: Append | Compare | SnapshotPart | DifferencesPart): void {
    if (!this.#follow(peer, message.term)) return message.kind === 'append' ? this.#reject(peer, message) : undefined
    switch (message.kind) {
      case 'append':
        return this.#appendReceived(peer, message)
      case 'compare':
        return this.receiver.compareReceived(peer, message, this.isAbandoned)
      default:
        return this.#partReceived(peer, message)
    }
  }

  /** Returns whether the sender is accepted as the leader. Enters its term if that term is new. */
  #follow(peer: string, term: RaftTerm): boolean {
    const replica = this.#replica
    const { election } = replica
    if (compareTerms(term, election.currentTerm) < 0) return false
    if (compareTerms(term, replica.leaderTerm) !== 0) {
      if (termLeader(term) !== peer) return false
      replica.standDown('election')
      election.enterTerm(term, peer)
      replica.leaderTerm = term
      // The new leader has none of this node's requests, even if it runs on the same node as the last one.
      replica.setLoader(undefined, 'election')
      if (!this.#isTermSaved) election.saveTerm(() => this.replyOnceStored())
    } else if (peer !== election.termHolder) return false

    this.leader = peer
    election.leaderContacted()
    return true
  }

  // Entries

  #appendReceived(peer: string, append: Append): void {
    const replica = this.#replica
    const { log } = replica
    const { previous, entries } = append
    if (this.isAbandoned || this.#isContradictedBy(append)) {
      // Until the leader has committed an entry of its term, its history cannot be told from one that merely lags.
      if (append.commitIndex < append.termStart) return
      // A hint beyond the leader's probe makes the leader send a snapshot.
      return this.isAbandoned ? this.#reject(peer, append, previous.sequence + 1) : replica.handshake.contradicted(peer)
    }

    const leader = append.acceptsWrites ? peer : undefined
    if (leader !== replica.loader) replica.setLoader(leader)
    this.#termStart = append.termStart
    this.#lastSentAt = append.sentAt
    this.#readyIndex = append.commitIndex
    if (log.at(previous.sequence)?.equals(previous) !== true) return this.#reject(peer, append)

    const { bytes } = log
    this.appendAll(entries)
    this.#matchIndex = Math.max(this.#matchIndex ?? 0, previous.sequence + entries.length)
    this.replies.received(append.canWait, log.bytes - bytes, replica.counts)
    replica.allIndex = append.allIndex
    this.#leaderCommit = append
    this.#followCommit()
  }

  /** Appends the entries that the log lacks, and removes any that conflict with them. They must follow a match. */
  appendAll(entries: readonly LogEntry[]): void {
    const replica = this.#replica
    for (const entry of entries) {
      const { operation, version } = entry
      if (version.sequence <= replica.commitIndex) continue
      const existing = replica.log.at(version.sequence)
      if (existing?.equals(version)) continue

      if (existing !== undefined) this.truncate(version.sequence - 1)
      replica.log.append(entry)
      if (operation.kind === 'configure') replica.updateVoters(operation.configuration)
    }
  }

  /** Removes the log entries after an index. */
  truncate(index: number): void {
    this.#replica.log.truncate(index)
    this.#replica.persistence.truncated(index)
    this.#replica.findVoters()
  }

  /** Sends the leader an acknowledgment if one is due. Call it at the end of each turn. */
  acknowledge(): void {
    if (this.replies.isDue && this.#isTermSaved && this.#matchIndex !== undefined && this.leader !== undefined) {
      // Acknowledge before applying, so that the leader can commit an entry before a client that has read it here asks
      // the leader for it.
      const reply = this.#buildReply(this.#replica.leaderTerm, this.#lastSentAt)
      this.replies.sent(reply.matchIndex === reply.hint)
      this.#replica.send(this.leader, reply)
    }

    this.#followCommit()
  }

  /** Commits the entries that the leader has committed, and any for which this voter's copy completes a quorum. */
  #followCommit(): void {
    const { counts, leaderTerm, persistence, table, voters } = this.#replica
    const { commitIndex, commitIfStored = 0 } = this.#leaderCommit
    const match = this.#matchIndex ?? 0
    // The leader may have counted on a copy that this node has lost since.
    const completesQuorum = counts && this.#isTermSaved && voters.includesSelf
    const stored = completesQuorum ? Math.min(persistence.savedIndex, match) : 0
    // As on the leader, entries from earlier terms are committed only through an entry of the current term.
    const own = stored < this.#termStart ? 0 : Math.min(stored, commitIfStored)
    this.#replica.commitTo(Math.min(Math.max(commitIndex, own), match))
    const isOfTerm = compareTerms(table.lastApplied, leaderTerm) === 0
    if (isOfTerm && this.#matchIndex !== undefined && match >= this.#readyIndex) this.isUpToDate = true
  }

  /** Acknowledges the log now, and again whenever more of it is on disk. */
  replyOnceStored(): void {
    this.replies.received(false, 0)
  }

  /** Appends are not acknowledged until their term is on disk, or a restart could follow an earlier leader. */
  get #isTermSaved(): boolean {
    return !this.#replica.counts || compareTerms(this.#replica.election.savedTerm, this.#replica.leaderTerm) >= 0
  }

  /**
   * Whether the leader lacks an entry that this node has applied. Raft rules that out, unless a directory was cloned or
   * restored from a backup.
   */
  #isContradictedBy({ previous, term, termStart }: Append): boolean {
    const { lastApplied } = this.#replica.table
    if (lastApplied.sequence >= termStart) return compareTerms(lastApplied, term) !== 0
    return lastApplied.sequence === previous.sequence && !lastApplied.equals(previous)
  }

  /** @param hint the index from which the leader should retry */
  #reject(peer: string, { term, sentAt, previous }: Append, hint?: number): void {
    const { commitIndex, log } = this.#replica
    hint ??= previous.sequence > log.last.sequence ? log.last.sequence : commitIndex
    this.#replica.send(peer, { ...this.#buildReply(term, sentAt), matchIndex: undefined, hint })
  }

  #buildReply(term: RaftTerm, sentAt: number): Appended {
    const received = this.#matchIndex ?? 0
    // A replica without a working disk keeps following, but does not count toward a quorum.
    const stored = this.#replica.counts ? this.#replica.persistence.savedIndex : Number.POSITIVE_INFINITY
    return {
      kind: 'appended',
      term,
      matchIndex: Math.min(stored, received),
      hint: received,
      currentTerm: this.#replica.election.currentTerm,
      sentAt,
      isStoring: this.#replica.counts,
      isResponsive: this.#replica.ticks.isResponsive,
    }
  }

  // Snapshots

  /** Adds a part of the leader's snapshot, and installs the snapshot when it is complete. */
  #partReceived(peer: string, part: SnapshotPart | DifferencesPart): void {
    const state = this.receiver.partReceived(peer, part)
    if (state === undefined) return

    const unshared = this.receiver.takeDifferences()
    if (!this.isAbandoned) {
      const { lastApplied, vector } = this.#replica.table
      const isStale = state.lastIncluded.sequence <= lastApplied.sequence
      const isRelated = isStale
        ? vector.mayCover(state.lastIncluded)
        : VersionVector.of(state.vector).mayCover(lastApplied)
      if (!isRelated) return this.#replica.handshake.contradicted(peer)
      if (isStale) return this.#snapshotReached(state.lastIncluded)
    }
    // The table has changed since the comparison. The leader finds out when its next append is rejected.
    if (part.kind === 'differences' && unshared === undefined) return
    this.install(state, peer, unshared)
  }

  /** Replaces the table. @param unshared this node's differences, if `state` has only the sender's */
  install(state: TableState, from: string, unshared?: Differences): void {
    const { log, options, persistence, requests, table } = this.#replica
    const { lastIncluded } = state
    // Entries that were acknowledged may be committed by now, and must stay: Raft, figure 13, step 6.
    const isMatch = !this.isAbandoned && lastIncluded.equals(log.at(lastIncluded.sequence))
    const kept = isMatch ? log.after(lastIncluded.sequence) : []

    table.source = from
    if (unshared === undefined) table.install(state, this.isAbandoned)
    else table.patch(state, unshared)
    log.reset(lastIncluded)
    for (const entry of kept) log.append(entry)
    persistence.replaced()
    requests.tableReplaced(lastIncluded, (request) => table.outcome(options.client, request))

    this.isAbandoned = false
    this.#replica.findVoters()
    this.#snapshotReached(lastIncluded)
  }

  #snapshotReached(lastIncluded: Version): void {
    if (this.leader === undefined) return
    this.#matchIndex = Math.max(this.#matchIndex ?? 0, lastIncluded.sequence)
    this.replyOnceStored()
  }

  // Losing the leader

  /** Whether this node's log is known to continue as the current leader's does. */
  get hasMatched(): boolean {
    return this.#matchIndex !== undefined
  }

  tick(): void {
    const { election } = this.#replica
    if (this.leader === undefined || !election.isLeaderSilent()) return
    this.forgetLeader('unresponsive')
    election.postpone(0)
  }

  peerDown(peer: string): void {
    if (peer !== this.leader) return
    this.receiver.drop()
    this.forgetLeader('disconnected')
  }

  forgetLeader(reason: LeaderLossReason): void {
    this.leader = undefined
    this.#readyIndex = Number.POSITIVE_INFINITY
    this.isUpToDate = false
    if (this.#replica.loader !== undefined) this.#replica.setLoader(undefined, reason)
  }

  /** Also forgets how far the log has matched the leader's. */
  stop(reason: LeaderLossReason): void {
    this.forgetLeader(reason)
    this.receiver.drop()
    this.#matchIndex = undefined
    this.#leaderCommit = { commitIndex: 0 }
  }
}
