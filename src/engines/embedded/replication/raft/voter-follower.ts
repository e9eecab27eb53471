import type { RaftTerm, Version } from '../../../../store/engine/version.ts'
import { compareTerms, termLeader } from '../../../../store/engine/version.ts'
import type { LeaderLossReason } from '../log/actions.ts'
import { type LogEntry, noTerm, VersionVector } from '../log/log.ts'
import type { Append, Appended, DifferencesPart, SnapshotPart } from '../log/messages.ts'
import { Voter } from './voter.ts'

/** Following a leader: Raft's AppendEntries and InstallSnapshot, as the base class of `VoterReplica`. */
export abstract class VoterFollower extends Voter {
  /** The node that leads {@link leaderTerm}, even if it accepts no writes. Undefined while no leader is in contact. */
  protected termLeader: string | undefined
  /** Every entry that was committed as of the leader's last message has been applied. */
  protected isUpToDate = false
  /** The table belongs to a history that this node has given up, so only a full snapshot can continue it. */
  protected isAbandoned = false
  #termStart = 0
  /** The commit index of the last append, even a rejected one. Infinite while no leader is in contact. */
  #readyIndex = Number.POSITIVE_INFINITY
  /** The highest index known to match the leader's log. Undefined until the first match in this term. */
  #matchIndex: number | undefined
  /** {@link Append.sentAt} of the last append. */
  #lastSentAt = 0
  /** The commit information from the last append. */
  #leaderCommit: Pick<Append, 'commitIndex' | 'commitIfStored'> = { commitIndex: 0 }

  /** Called if the leader lacks an entry that this node knows to be committed. */
  protected abstract contradicted(leader: string): void

  /** Whether this node's log is known to continue as the current leader's does. */
  protected get hasMatched(): boolean {
    return this.#matchIndex !== undefined
  }

  commitTo(index: number): void {
    if (index <= this.commitIndex) return
    const { configuration } = this.table
    this.commitIndex = index
    this.applyTo(index, this.termLeader ?? this.options.self)
    const latest = this.table.configuration
    if (latest !== configuration && latest !== undefined && latest === this.voters.configuration)
      this.copy.prune(latest)
  }

  protected forgetLeader(reason: LeaderLossReason): void {
    this.termLeader = undefined
    this.#readyIndex = Number.POSITIVE_INFINITY
    this.isUpToDate = false
    if (this.leader !== undefined) this.setLeader(undefined, reason)
  }

  /** Stops leading, campaigning and following, because the log or the ids that those relied on are about to change. */
  protected standDown(reason: LeaderLossReason): void {
    this.stepDown(reason)
    this.withdraw()
    this.forgetLeader(reason)
    this.receiver.drop()
    this.leaderTerm = noTerm
    this.#matchIndex = undefined
    this.#leaderCommit = { commitIndex: 0 }
  }

  /** Whether to accept the sender as the leader. Enters its term if that term is new. */
  protected follows(peer: string, term: RaftTerm): boolean {
    if (compareTerms(term, this.currentTerm) < 0) return false
    if (compareTerms(term, this.leaderTerm) !== 0) {
      if (termLeader(term) !== peer) return false
      this.standDown('election')
      this.enterTerm(term, peer)
      this.leaderTerm = term
      // The new leader has none of this node's requests, even if it runs on the same node as the last one.
      this.setLeader(undefined, 'election')
      if (!this.#isTermSaved) this.saveTerm(() => this.replyOnceStored())
    } else if (peer !== this.termHolder) return false

    this.termLeader = peer
    this.leaderContacted()
    return true
  }

  /** Appends are not acknowledged until their term is on disk, or a restart could follow an earlier leader. */
  get #isTermSaved(): boolean {
    return !this.counts || compareTerms(this.savedTerm, this.leaderTerm) >= 0
  }

  /** Acknowledges the log now, and again whenever more of it is on disk. */
  protected replyOnceStored(): void {
    this.replies.received(false, 0)
  }

  protected appendReceived(peer: string, append: Append): void {
    if (!this.follows(peer, append.term)) return this.#reject(peer, append)
    if (this.isAbandoned) return this.#requestSnapshot(peer, append)
    // Until such a leader has committed something, its history cannot be told from one that merely lags.
    if (this.#isContradictedBy(append))
      return append.commitIndex < append.termStart ? undefined : this.contradicted(peer)

    const { previous, entries, acceptsWrites } = append
    const leader = acceptsWrites ? peer : undefined
    if (leader !== this.leader) this.setLeader(leader)
    this.#termStart = append.termStart
    this.#lastSentAt = append.sentAt
    this.#readyIndex = append.commitIndex
    if (this.log.at(previous.sequence)?.equals(previous) !== true) return this.#reject(peer, append)

    const { bytes } = this.log
    this.appendAll(entries)
    this.#matchIndex = Math.max(this.#matchIndex ?? 0, previous.sequence + entries.length)
    this.replies.received(append.canWait, this.log.bytes - bytes)
    this.allIndex = append.allIndex
    this.#leaderCommit = append
    this.#followCommit()
  }

  /** Appends the entries that the log lacks, and removes any that conflict with them. They must follow a match. */
  protected appendAll(entries: readonly LogEntry[]): void {
    for (const entry of entries) {
      const { operation, version } = entry
      if (version.sequence <= this.table.lastApplied.sequence) continue
      const existing = this.log.at(version.sequence)
      if (existing?.equals(version)) continue

      if (existing !== undefined) {
        this.truncate(version.sequence - 1)
        this.findVoters()
      }
      this.log.append(entry)
      if (operation.kind === 'configure') this.updateVoters(operation.configuration)
    }
  }

  /**
   * Whether the leader lacks an entry that this node has applied. Raft rules that out, unless a directory was cloned or
   * restored from a backup.
   */
  #isContradictedBy({ previous, term, termStart }: Append): boolean {
    const { lastApplied } = this.table
    if (lastApplied.sequence >= termStart) return compareTerms(lastApplied, term) !== 0
    return lastApplied.sequence === previous.sequence && !lastApplied.equals(previous)
  }

  /** Commits the entries that the leader has committed, and any for which this voter's copy completes a quorum. */
  #followCommit(): void {
    const { commitIndex, commitIfStored = 0 } = this.#leaderCommit
    const match = this.#matchIndex ?? 0
    // The leader may have counted on a copy that this node has lost since.
    const completesQuorum = this.counts && this.#isTermSaved && this.voters.includesSelf
    const stored = completesQuorum ? Math.min(this.persistence.savedIndex, match) : 0
    // As on the leader, entries from earlier terms are committed only through an entry of the current term.
    const own = stored < this.#termStart ? 0 : Math.min(stored, commitIfStored)
    this.commitTo(Math.min(Math.max(commitIndex, own), match))
    const isOfTerm = compareTerms(this.table.lastApplied, this.leaderTerm) === 0
    if (isOfTerm && this.#matchIndex !== undefined && match >= this.#readyIndex) this.isUpToDate = true
  }

  /** A hint beyond the leader's probe makes the leader send a snapshot. */
  #requestSnapshot(peer: string, { commitIndex, previous, sentAt, term, termStart }: Append): void {
    // Until the leader has committed an entry of its term, its table may lack entries that this node has applied.
    if (commitIndex < termStart) return
    this.send(peer, { ...this.#buildReply(term, sentAt), matchIndex: undefined, hint: previous.sequence + 1 })
  }

  #reject(peer: string, { term, sentAt, previous }: Append): void {
    const applied = this.table.lastApplied.sequence
    const hint = previous.sequence > this.log.last.sequence ? this.log.last.sequence : applied
    this.send(peer, { ...this.#buildReply(term, sentAt), matchIndex: undefined, hint })
  }

  protected get hasDiverged(): boolean {
    return this.isAbandoned
  }

  /** Adds a part of the leader's snapshot, and installs the snapshot when it is complete. */
  protected receivePart(peer: string, part: SnapshotPart | DifferencesPart): void {
    const state = this.receiver.partReceived(peer, part)
    if (state === undefined) return

    const unshared = this.receiver.takeDifferences()
    if (!this.isAbandoned) {
      const { lastApplied, vector } = this.table
      const isStale = state.lastIncluded.sequence <= lastApplied.sequence
      const isRelated = isStale
        ? vector.mayCover(state.lastIncluded)
        : VersionVector.of(state.vector).mayCover(lastApplied)
      if (!isRelated) return this.contradicted(peer)
      if (isStale) return this.#snapshotReached(state.lastIncluded)
    }
    // The table has changed since the comparison. The leader finds out when its next append is rejected.
    if (part.kind === 'differences' && unshared === undefined) return
    this.install(state, unshared, peer)
  }

  /** Entries that were acknowledged may be committed by now, and must stay: Raft, figure 13, step 6. */
  protected entriesToKeep(lastIncluded: Version): readonly LogEntry[] {
    if (this.isAbandoned || this.log.at(lastIncluded.sequence)?.equals(lastIncluded) !== true) return []
    return this.log.after(lastIncluded.sequence, Number.POSITIVE_INFINITY)
  }

  #snapshotReached(lastIncluded: Version): void {
    if (this.termLeader === undefined) return
    this.#matchIndex = Math.max(this.#matchIndex ?? 0, lastIncluded.sequence)
    this.replyOnceStored()
  }

  protected snapshotInstalled(lastIncluded: Version): void {
    this.isAbandoned = false
    this.commitIndex = lastIncluded.sequence
    this.findVoters()
    this.#snapshotReached(lastIncluded)
  }

  #buildReply(term: RaftTerm, sentAt: number): Appended {
    const received = this.#matchIndex ?? 0
    // A replica without a working disk keeps following, but does not count toward a quorum.
    const stored = this.counts ? this.persistence.savedIndex : Number.POSITIVE_INFINITY
    return {
      kind: 'appended',
      term,
      matchIndex: Math.min(stored, received),
      hint: received,
      currentTerm: this.currentTerm,
      sentAt,
      isStoring: this.counts,
      isResponsive: this.ticks.isResponsive,
    }
  }

  /** Sends the leader an acknowledgment if one is due. */
  protected replyToLeader(): void {
    if (this.replies.isDue && this.#isTermSaved && this.#matchIndex !== undefined && this.termLeader !== undefined) {
      // Acknowledge before applying, so that the leader can commit an entry before a client that has read it here asks
      // the leader for it.
      const reply = this.#buildReply(this.leaderTerm, this.#lastSentAt)
      this.replies.sent(reply.matchIndex === reply.hint)
      this.send(this.termLeader, reply)
    }

    this.#followCommit()
  }
}
