import type { RaftTerm, Version } from '../../../../store/engine/version.ts'
import { compareTerms } from '../../../../store/engine/version.ts'
import type { LeaderLossReason, Refusal } from '../log/actions.ts'
import { isOpenTerm, type LogEntry } from '../log/log.ts'
import type { Append, Appended, ReplicaMessage } from '../log/messages.ts'
import type { PeerInfo } from '../log/rank.ts'
import { ANNOUNCEMENT, Lineage } from './lineage.ts'
import { type Election, Voter } from './voter.ts'
import { VoterLeader } from './voter-leader.ts'

/**
 * Replication for a store with members. A fixed membership allows quorums, so the design favors consistency: the
 * minority side of a partition rejects writes. The protocol is Raft (Ongaro and Ousterhout, 2014) with pre-vote and
 * leadership transfer.
 *
 * Invariants:
 *
 * - A term has at most one leader.
 * - An entry is applied, and so becomes readable, only after a majority of the members has stored it.
 * - A committed entry is in the log of every later leader, as long as a majority keeps its state.
 *
 * The protocol differs from Raft as follows.
 *
 * **Terms** include the candidate's name, and are ordered by number and then by name. Two candidates never share a
 * term, so a voter cannot vote twice in one term, and a vote is only a promise not to follow an earlier term.
 *
 * **Leases.** A voter does not vote for another candidate within `lease` of hearing from its leader. A leader steps
 * down if no majority has acknowledged it for 90% of `lease`, measured from when it sent the acknowledged message.
 * Safety does not depend on clocks: if they drift by more than 10%, only availability suffers. Reads do not rely on
 * the lease either: see `LeadershipCheck`.
 *
 * **Loaders.** Only the nodes in the `loader` option accept writes, but any voter can be elected, because those nodes
 * may lack committed entries. A leader that may not accept writes brings a `loader` node up to date, and then transfers
 * leadership to it.
 *
 * **Recovery.** A voter that restarts without a disk, or with a wiped disk, has forgotten its votes and
 * acknowledgments. It does not count toward a majority until it has recovered in one of two ways:
 *
 * 1. A majority of recovered voters replies with their current terms. The latest of these is the earliest term that the
 *    voter may follow. The leader of such a term also reports its last log index. Once the voter has stored the log up
 *    to that index, it has everything it could have acknowledged. A vote from its previous incarnation may still be in
 *    flight, so votes carry the latest known incarnation of every voter, and candidates ignore votes from older
 *    incarnations. Without that, this kind of recovery loses writes (Michael, Ports, Sharma, Szekeres: Recovering
 *    Shared Objects Without Stable Storage, DISC 2017). For example, of five members, `a` votes for `b` in term 5, and
 *    loses its state while the vote is delayed. It recovers through the other three in term 4, and helps two of them to
 *    commit a write. If the old vote still counted, `b` and the third could complete term 5 without that write.
 * 2. All members, recovered or not, elect a leader unanimously. Then no other state exists, and the leader has the
 *    longest log of any recovered voter. A new store bootstraps this way, because a voter without data cannot know
 *    whether the store is new. With disks, this happens once; without disks, whenever a majority has restarted.
 *
 * **Renumbering.** Incarnations come from the wall clock, which can go backward. A dead incarnation that reached only a
 * minority can therefore have a higher number than its recovered successor, whose votes and acknowledgments are ignored
 * once that number spreads. Whoever ignores them says so, and the voter picks a higher number. It uses that number only
 * after a majority knows it, so that its own successor is certain to learn of it.
 *
 * For example, of five members, `a` starts as incarnation 900, tells only `e`, and dies. It restarts as 500, and recovers
 * through `b`, `c` and `d`. When `e` returns and 900 spreads, the members take the live `a` for the outdated one. `a` then
 * announces a number above 900, and switches to it once two other members have stored it. Its log stays as it is.
 *
 * Non-members follow the leader in the same way, but neither vote nor count toward a majority. They can outlive
 * the data of all members: see {@link Lineage}.
 */
export class VoterReplica extends Voter {
  // Properties of the current leader's term
  #termStart = 0
  #unanimous = false
  /** Every entry that was committed as of the leader's last message has been applied. */
  #isUpToDate = false
  /** The commit index of the last append, even a rejected one. Infinite while no leader is in contact. */
  #readyIndex = Number.POSITIVE_INFINITY
  /** The leader's {@link PeerInfo.client}. */
  #leaderClient: string | undefined
  /** The highest index known to match the leader's log. Undefined until the first match in this term. */
  #matchIndex: number | undefined
  /** This replica has applied entries that the leader never had. */
  #diverged = false
  /** Whether the current term has been persisted. Appends are not acknowledged until it has. */
  #isTermSaved = true
  /** {@link Append.sentAt} of the last append. */
  #lastSentAt = 0
  /** The commit information from the last append. */
  #leaderCommit: Pick<Append, 'commitIndex' | 'commitIfStored'> = { commitIndex: 0 }

  readonly #lineage = new Lineage()
  /** The incarnations that this node has last announced as the leader, as a string. */
  #announced = ''

  get ready(): boolean {
    if (this.leading?.acceptsWrites) return this.leading.ready
    return (this.leader !== undefined && this.#isUpToDate && !this.isRecovering) || this.#isReadOnly
  }

  /** A sole member cannot lead without a disk. But it is its own majority, so whatever it has stored is committed. */
  get #isReadOnly(): boolean {
    if (this.persistence.isWorking || !this.recovered || this.members.quorum > 1) return false
    return !this.nodes.some((peer) => this.members.has(peer))
  }

  protected hasHeardFromLeader(since: number): boolean {
    return this.leaderSeenSince(since)
  }

  get missing(): string | undefined {
    if (this.ready) return undefined
    const absent = this.members.names.filter((name) => !this.isConnected(name))
    if (absent.length === 0) return undefined
    const recovered = this.members.names.filter((name) => this.peers.get(name)?.hasData).length
    const isNew = this.isRecovering && recovered < this.members.quorum
    const why = isNew ? 'a store without data starts when all its members are connected' : this.refusal()?.message
    return why && `waiting for ${absent.join(', ')}: ${why}`
  }

  get role(): 'loader' | 'follower' | 'recovering' | 'joining' {
    if (this.acceptsWrites) return 'loader'
    if (this.isRecovering) return 'recovering'
    return this.leader === undefined ? 'joining' : 'follower'
  }

  override peerDown(peer: string, now: number): void {
    super.peerDown(peer, now)
    this.#lineage.peerDown(peer)
    if (this.leading !== undefined) {
      this.leading.removeFollower(peer)
      // A leader without a majority cannot commit anything, and the other members may soon elect a new leader.
      if (this.connectedMembers < this.members.quorum) this.stepDown('quorum')
      return
    }

    if (this.leaderTerm.loader === peer) {
      this.receiver.drop()
      this.#forgetLeader('disconnected')
    }
    if (this.currentTerm.loader === peer) this.leaderLost()
  }

  tick(now: number): void {
    this.now = now
    this.checkDeadlines()
    if (this.leading !== undefined) {
      this.leading.tick()
      this.#announceChanges()
      if (!this.acceptsWrites) this.#transferLeadership()
    } else if (this.leader !== undefined && this.isLeaderSilent()) this.#forgetLeader('unresponsive')
    this.tickElection()
    this.tickRecovery()
  }

  override close(): void {
    this.#transferLeadership()
    super.close()
  }

  protected handle(peer: string, message: ReplicaMessage): void {
    // Only members may send the remaining message types.
    if (!this.members.has(peer)) return
    switch (message.kind) {
      case 'append':
        return this.#appendReceived(peer, message)
      case 'compare':
        if (this.#follows(peer, message.term)) this.receiver.compareReceived(peer, message, this.hasDiverged)
        return
      case 'snapshot':
      case 'differences':
        if (this.#follows(peer, message.term)) this.receivePart(peer, message)
        return
      case 'vote-request':
        if (this.members.includesSelf) this.voteRequested(peer, message)
        return
      case 'vote':
        return this.voteReceived(peer, message)
      case 'recover':
        if (this.members.includesSelf) this.replyToRecover(peer, message.incarnation)
        return this.#announceChanges()
      case 'recover-reply':
        if (message.incarnation === ANNOUNCEMENT) return this.#lineage.announced(peer, message.incarnations)
        return this.recoverReplyReceived(peer, message)
      case 'timeout-now':
        if (peer !== this.leaderTerm.loader || compareTerms(message.term, this.leaderTerm) !== 0) return
        if (this.counts) this.startElection(false, message.term)
    }
  }

  protected helloReceived(peer: string, _info: PeerInfo, known: PeerInfo | undefined): void {
    if (known !== undefined) return
    this.#announceTo(peer)
    this.leading?.follow(peer)
    this.requestRecoveryFrom(peer)
  }

  protected afterRecovery(): void {
    this.replies.isDue = true
    this.leading?.advanceCommit()
  }

  protected afterDiskFailure(): void {
    // The connections stay open, so the voters would otherwise wait for this leader's lease to end.
    this.#transferLeadership(this.leading?.bestCandidate, 'disk')
    this.stepDown('disk')
    this.savesLost()
    // Until this node has followed or led, its whole log comes from the disk.
    if (this.#isReadOnly)
      this.commitTo(this.leaderTerm.epoch === 0 ? this.log.last.sequence : this.persistence.savedIndex)
    this.#isTermSaved = true
    this.replies.isDue = true
  }

  /** This node may have entered a later term while the full state was being rewritten. */
  protected afterDiskRecovery(): void {
    this.#saveTerm()
  }

  commitTo(index: number): void {
    if (index <= this.commitIndex) return
    this.commitIndex = index
    this.applyTo(index, this.leaderTerm.loader)
  }

  // Leader

  protected becomeLeader({ term, startedAt }: Election, unanimous: boolean): void {
    this.leaderTerm = term
    this.#unanimous = unanimous
    this.#termStart = this.log.last.sequence + 1
    this.allIndex = 0
    this.receiver.drop()

    const acceptsWrites = this.loaders.includes(this.options.self)
    const facts = { acceptsWrites, termStart: this.#termStart, unanimous }
    this.leading = new VoterLeader(this, facts, startedAt)
    this.#announced = ''
    this.#announceChanges()
    if (!this.recovered) this.completeRecovery()
    this.leading.appendOwn({ kind: 'none' })
    this.setLeader(acceptsWrites ? this.options.self : undefined, 'election')
  }

  get #incarnations(): [member: string, incarnation: number][] {
    const { incarnation, members, options } = this
    return members.names.map((name) => [name, name === options.self ? incarnation : members.incarnationOf(name)])
  }

  #announceChanges(): void {
    if (this.leading === undefined) return
    const current = String(this.#incarnations)
    if (current === this.#announced) return
    this.#announced = current
    for (const peer of this.peers.keys()) this.#announceTo(peer)
  }

  /** Sends a non-member the incarnations for its {@link Lineage}. */
  #announceTo(peer: string): void {
    if (this.leading === undefined || this.members.names.includes(peer)) return
    this.send(peer, {
      kind: 'recover-reply',
      incarnation: ANNOUNCEMENT,
      known: 0,
      currentTerm: this.currentTerm,
      recovered: this.counts,
      incarnations: this.#incarnations,
      leaderLast: undefined,
    })
  }

  protected checkDeadlines(): void {
    if (this.leading !== undefined && this.now >= this.leading.leaseUntil) this.stepDown('quorum')
  }

  #transferLeadership(successor = this.leading?.successor, reason: LeaderLossReason = 'handover'): void {
    if (successor === undefined) return
    this.send(successor, { kind: 'timeout-now', term: this.leaderTerm })
    this.stepDown(reason)
    this.delayElection()
  }

  /** How many members are connected, including this node. */
  get connectedMembers(): number {
    return this.members.names.filter((name) => this.isConnected(name)).length
  }

  protected refusal(): Refusal | undefined {
    const connected = this.connectedMembers
    // This node's disk has failed, and the other connected members are not a majority.
    if (!this.persistence.isWorking && connected <= this.members.quorum) return this.diskRefusal
    if (connected < this.members.quorum) {
      return { code: 'ERR_NO_QUORUM', message: `${connected} of ${this.members.names.length} members are connected` }
    }
    return this.loaderRefusal((name) => this.isConnected(name))
  }

  // Follower

  #forgetLeader(reason: LeaderLossReason): void {
    this.#readyIndex = Number.POSITIVE_INFINITY
    this.#isUpToDate = false
    if (this.leader !== undefined) this.setLeader(undefined, reason)
  }

  /** Whether to accept the sender as the leader. Enters its term if that term is new. */
  #follows(peer: string, term: RaftTerm): boolean {
    if (compareTerms(term, this.currentTerm) < 0 || term.loader !== peer) return false
    const isNewTerm = compareTerms(term, this.leaderTerm) !== 0
    const client = this.peers.get(peer)?.client
    if (!this.members.includesSelf) {
      if (!isNewTerm && client !== this.#leaderClient) return this.#refuseReusedTerm()
      this.#lineage.follow(peer, isNewTerm && this.log.last.sequence > 0)
    }

    if (isNewTerm) {
      this.enterTerm(term)
      this.#leaderClient = client
      this.#readyIndex = Number.POSITIVE_INFINITY
      this.leaderTerm = term
      this.#matchIndex = undefined
      this.#leaderCommit = { commitIndex: 0 }
      this.#diverged = false
      this.#isUpToDate = false
      this.#unanimous = false
      this.receiver.drop()
      this.setLeader(undefined, 'election')
      if (this.members.includesSelf && this.persistence.isWorking) this.#saveTerm()
    }

    this.leaderContacted()
    this.owners.logReceived(this.now)
    return true
  }

  /**
   * Only a member that has lost its data can lead a term a second time. Rejecting its appends makes it start a later
   * term, so that the versions and fencing tokens that this node sees keep increasing.
   */
  #refuseReusedTerm(): false {
    this.#lineage.isBroken = true
    this.enterTerm({ epoch: this.currentTerm.epoch + 1, loader: '' })
    return false
  }

  #saveTerm(): void {
    const term = this.leaderTerm
    this.#isTermSaved = false
    this.persistence.saveMeta(() => {
      if (compareTerms(this.leaderTerm, term) !== 0) return
      this.#isTermSaved = true
      this.replies.isDue = true
    })
  }

  #appendReceived(peer: string, append: Append): void {
    if (!this.#follows(peer, append.term)) return this.#reject(peer, append)
    if (this.#lineage.isBroken) return this.#requestSnapshot(peer, append)
    if (this.#isContradictedBy(append)) {
      if (!this.#diverged) this.emit({ kind: 'rewound', leader: peer })
      this.#diverged = true
      return this.#requestSnapshot(peer, append)
    }

    const { previous, entries, acceptsWrites } = append
    const leader = acceptsWrites ? peer : undefined
    if (leader !== this.leader) this.setLeader(leader)
    this.#termStart = append.termStart
    this.#unanimous = append.unanimous
    this.#lastSentAt = append.sentAt
    this.#readyIndex = append.commitIndex
    if (this.log.at(previous.sequence)?.equals(previous) !== true) {
      // The entries applied here belong to a different history if all members have restarted without data, or if this
      // member has applied them while it ran without `members`.
      const isUnvouched = !this.recovered || isOpenTerm(this.log.last)
      if (previous.sequence <= this.table.lastApplied.sequence && isUnvouched) this.#diverged = true
      return this.#reject(peer, append)
    }

    const { bytes } = this.log
    for (const entry of entries) {
      const { sequence } = entry.version
      if (sequence <= this.table.lastApplied.sequence) continue
      const existing = this.log.at(sequence)
      if (existing?.equals(entry.version)) continue
      if (existing !== undefined) this.truncate(sequence - 1)
      this.log.append(entry)
    }

    this.#matchIndex = Math.max(this.#matchIndex ?? 0, previous.sequence + entries.length)
    this.replies.received(append.canWait, this.log.bytes - bytes)
    this.allIndex = append.allIndex
    this.#leaderCommit = append
    this.#followCommit()
  }

  /**
   * Whether the leader lacks an entry that this voter has applied. Raft rules that out, unless the members were restored
   * from archives of different ages, and a majority with the older ones has elected the leader.
   */
  #isContradictedBy({ previous, term, termStart }: Append): boolean {
    const { lastApplied } = this.table
    if (!this.recovered || isOpenTerm(lastApplied) || lastApplied.sequence === 0) return false
    if (lastApplied.sequence >= termStart) return compareTerms(lastApplied, term) !== 0
    return lastApplied.sequence === previous.sequence && !lastApplied.equals(previous)
  }

  /** Commits the entries that the leader has committed, and any for which this voter's copy completes a majority. */
  #followCommit(): void {
    const { commitIndex, commitIfStored = 0 } = this.#leaderCommit
    const match = this.#matchIndex ?? 0
    const canCount = this.counts && this.#isTermSaved
    const stored = canCount ? Math.min(this.persistence.savedIndex, match) : 0
    // As on the leader, entries from earlier terms are committed only through an entry of the current term.
    const own = stored < this.#termStart ? 0 : Math.min(stored, commitIfStored)
    this.commitTo(Math.min(Math.max(commitIndex, own), match))
    const isOfTerm = compareTerms(this.table.lastApplied, this.leaderTerm) === 0
    if (isOfTerm && this.#matchIndex !== undefined && match >= this.#readyIndex) this.#isUpToDate = true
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

  protected override get hasDiverged(): boolean {
    return this.#diverged || this.#lineage.isBroken
  }

  protected isStale(lastIncluded: Version): boolean {
    return !this.hasDiverged && lastIncluded.sequence <= this.table.lastApplied.sequence
  }

  /** Entries that were acknowledged may be committed by now, and must stay: Raft, figure 13, step 6. */
  protected entriesToKeep(lastIncluded: Version): readonly LogEntry[] {
    if (this.#lineage.isBroken || this.log.at(lastIncluded.sequence)?.equals(lastIncluded) !== true) return []
    return this.log.after(lastIncluded.sequence, Number.POSITIVE_INFINITY)
  }

  protected override snapshotSkipped(lastIncluded: Version): void {
    this.#matchIndex = Math.max(this.#matchIndex ?? 0, lastIncluded.sequence)
    this.replies.isDue = true
  }

  protected snapshotInstalled(lastIncluded: Version): void {
    if (this.hasDiverged) {
      // The recorded indexes belong to the discarded history.
      this.#lineage.isBroken = false
      this.#diverged = false
      this.#leaderCommit = { commitIndex: 0 }
      this.#matchIndex = undefined
      this.commitIndex = 0
    }
    this.commitIndex = Math.max(this.commitIndex, lastIncluded.sequence)
    this.snapshotSkipped(lastIncluded)
  }

  #buildReply(term: RaftTerm, sentAt: number): Appended {
    const received = this.#matchIndex ?? 0
    // A replica with a failed disk keeps following, but does not count toward a majority.
    const stored = this.persistence.isWorking ? this.persistence.savedIndex : Number.POSITIVE_INFINITY
    return {
      kind: 'appended',
      term,
      matchIndex: Math.min(stored, received),
      hint: received,
      currentTerm: this.currentTerm,
      sentAt,
      recovered: this.counts,
      incarnation: this.incarnation,
    }
  }

  /** Sends the leader an acknowledgment if one is due. */
  protected replyToLeader(): void {
    if (!this.recovered) {
      this.checkRecovery({
        term: this.leaderTerm,
        termStart: this.#termStart,
        storedIndex: Math.min(this.persistence.savedIndex, this.#matchIndex ?? 0),
        unanimous: this.#unanimous && compareTerms(this.votedTerm, this.leaderTerm) === 0,
      })
    }

    const canReply = this.#isTermSaved && this.#matchIndex !== undefined && this.peers.has(this.leaderTerm.loader)
    if (this.replies.isDue && canReply) {
      // Acknowledge before applying, so that the leader can commit an entry before a client that has read it here asks
      // the leader for it.
      const reply = this.#buildReply(this.leaderTerm, this.#lastSentAt)
      this.replies.sent(reply.matchIndex === reply.hint)
      this.send(this.leaderTerm.loader, reply)
    }

    this.#followCommit()
  }
}
