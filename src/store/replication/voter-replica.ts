import type { Version } from '../version.ts'
import type { Refusal } from './actions.ts'
import { compareTerms, type LogEntry, type RaftTerm } from './log.ts'
import type { Append, Appended, Hello, Message, SnapshotPart } from './messages.ts'
import { type Election, Voter } from './voter.ts'
import { VoterLeader } from './voter-leader.ts'

/**
 * A replica of a store with members. The protocol is Raft (Ongaro and Ousterhout, 2014) with pre-votes and leadership
 * transfer, and differs from it as follows.
 *
 * **Terms** contain the name of the candidate, and are ordered by number and name. Two candidates never have the same
 * term. So a vote only promises not to follow an earlier term, and a voter cannot vote twice in one term.
 *
 * **Leases.** A voter that was in contact with a leader does not vote for another one within `lease`. A leader steps
 * down if no majority has answered it for nine tenths of `lease`, counted from when it sent what they answered. Safety
 * does not depend on clocks: a write is acknowledged, and readable, when a majority has it. If clocks differ in speed
 * by more than a tenth, only availability suffers.
 *
 * **Loaders.** Only the nodes in the option `loader` accept writes, but any voter can be elected, because the others
 * may lack committed entries. A leader that may not accept writes brings one of the `loader` nodes up to date, and then
 * transfers its leadership to it.
 *
 * **Voters without their state** have no disk, or have lost its contents, and with it their votes and what they
 * acknowledged. They do not vote or count for majorities until they have recovered, in one of two ways:
 *
 * 1. A majority of recovered voters replies with its current terms. The latest of them is the earliest term that the
 *    voter may follow. The leader of such a term also replies with the end of its log at that time. When the voter has
 *    the log up to there, it has everything that it can ever have acknowledged. A vote of its earlier incarnation can
 *    still be on its way. So votes contain the latest known incarnation of each voter, and candidates do not count
 *    votes of earlier ones. Without that, this kind of recovery loses writes (Michael, Ports, Sharma, Szekeres:
 *    Recovering Shared Objects Without Stable Storage, DISC 2017).
 * 2. All members, recovered or not, have elected a leader. Then no other state exists, and the leader has the longest
 *    log of a recovered voter. A new store starts in this way: its first leader needs the votes of all members, because
 *    a voter without data cannot know whether the store is new. With disks, this happens once; without, each time a
 *    majority has restarted.
 *
 * Nodes that are not members follow the leader in the same way, but do not vote or count.
 */
export class VoterReplica extends Voter {
  // What the leader, or this node as the leader, says about its term:
  #termStart = 0
  #unanimous = false
  /** All entries are applied that were committed when the leader was last in contact. */
  #isUpToDate = false
  /** This log is the same as the leader's up to here. Undefined until the first match in this term. */
  #matchIndex: number | undefined
  /** This replica has applied entries that the leader never had. */
  #diverged = false
  /** The current term is on disk, so that replies may be sent in it. */
  #isTermSaved = true
  /** {@link Append.sentAt} of the last append. */
  #lastSentAt = 0
  /** From the last append. */
  #leaderCommit: Pick<Append, 'commitIndex' | 'commitIfStored'> = { commitIndex: 0 }

  get ready(): boolean {
    if (this.leading?.acceptsWrites) return this.leading.ready
    return this.leader !== undefined && this.#isUpToDate && !this.isRecovering
  }

  protected hearsLeader(since: number): boolean {
    return this.leaderSeenSince(since)
  }

  get missing(): string | undefined {
    if (this.ready) return undefined
    const absent = this.members.names.filter((name) => !this.isConnected(name))
    if (absent.length === 0) return undefined
    const recovered = this.members.names.filter((name) => this.peers.get(name)?.hasData).length
    const isNew = this.isRecovering && recovered < this.members.quorum
    const why = isNew ? 'a store without data starts when all its members are connected' : this.refusal()?.message
    return why && `it waits for ${absent.join(', ')}: ${why}`
  }

  get role(): 'loader' | 'follower' | 'recovering' | 'joining' {
    if (this.acceptsWrites) return 'loader'
    if (this.isRecovering) return 'recovering'
    return this.leader === undefined ? 'joining' : 'follower'
  }

  override peerDown(peer: string, now: number): void {
    super.peerDown(peer, now)
    if (this.leading !== undefined) {
      this.leading.removeFollower(peer)
      // Without a majority it can do nothing, and the others may elect another leader soon.
      if (this.connectedMembers < this.members.quorum) this.stepDown()
      return
    }
    if (this.leaderTerm.loader === peer) {
      this.dropParts()
      this.#forgetLeader()
    }
    if (this.currentTerm.loader === peer) this.leaderLost()
  }

  tick(now: number): void {
    this.now = now
    this.timePassed()
    if (this.leading !== undefined) {
      this.leading.tick()
      if (!this.acceptsWrites) this.#transferLeadership()
    } else if (this.leader !== undefined && this.isLeaderSilent()) this.#forgetLeader()
    this.tickElection()
    this.tickRecovery()
  }

  override close(): void {
    this.#transferLeadership()
    super.close()
  }

  protected handle(peer: string, message: Message): void {
    // Only members may send the rest.
    if (!this.members.has(peer)) return
    switch (message.kind) {
      case 'append':
        return this.#appendReceived(peer, message)
      case 'snapshot':
        return this.#partReceived(peer, message)
      case 'vote-request':
        if (this.members.includesSelf) this.voteRequested(peer, message)
        return
      case 'vote':
        return this.voteReceived(peer, message)
      case 'recover':
        if (this.members.includesSelf) this.replyToRecover(peer, message.incarnation)
        return
      case 'recover-reply':
        return this.recoverReplyReceived(peer, message)
      case 'timeout-now':
        if (peer !== this.leaderTerm.loader || compareTerms(message.term, this.leaderTerm) !== 0) return
        if (this.counts) this.startElection(false, message.term)
    }
  }

  protected helloReceived(peer: string, _hello: Hello, known: Hello | undefined): void {
    if (known !== undefined) return
    this.leading?.follow(peer)
    this.requestRecoveryFrom(peer)
  }

  protected afterRecovery(): void {
    this.replies.isDue = true
    this.leading?.advanceCommit()
  }

  protected afterDiskFailure(): void {
    this.stepDown()
    this.savesLost()
    this.#isTermSaved = true
    this.replies.isDue = true
  }

  /** This node may have entered later terms since it began to save everything. */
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
    this.dropParts()
    const acceptsWrites = this.loaders.includes(this.options.self)
    const facts = { acceptsWrites, termStart: this.#termStart, unanimous }
    this.leading = new VoterLeader(this, facts, startedAt)
    if (!this.recovered) this.completeRecovery()
    this.leading.appendOwn({ kind: 'none' })
    this.setLeader(acceptsWrites ? this.options.self : undefined)
  }

  protected timePassed(): void {
    if (this.leading !== undefined && this.now >= this.leading.leaseUntil) this.stepDown()
  }

  #transferLeadership(): void {
    const successor = this.leading?.successor
    if (successor === undefined) return
    this.send(successor, { kind: 'timeout-now', term: this.leaderTerm })
    this.stepDown()
    this.delayElection()
  }

  /** How many members are connected, including this node. */
  get connectedMembers(): number {
    return this.members.names.filter((name) => this.isConnected(name)).length
  }

  protected refusal(): Refusal | undefined {
    const connected = this.connectedMembers
    // The others are no majority without this node.
    if (this.persistence.failed && connected <= this.members.quorum) return this.diskRefusal
    if (connected < this.members.quorum) {
      return { code: 'ERR_NO_QUORUM', message: `${connected} of ${this.members.names.length} members are connected` }
    }
    return this.loaderRefusal((name) => this.isConnected(name))
  }

  // Follower

  #forgetLeader(): void {
    this.#isUpToDate = false
    if (this.leader !== undefined) this.setLeader(undefined)
  }

  /** Whether to follow the sender of a message. Enters its term if that is new. */
  #follows(peer: string, term: RaftTerm): boolean {
    if (compareTerms(term, this.currentTerm) < 0 || term.loader !== peer) return false
    if (compareTerms(term, this.leaderTerm) !== 0) {
      this.enterTerm(term)
      this.leaderTerm = term
      this.#matchIndex = undefined
      this.#leaderCommit = { commitIndex: 0 }
      this.#diverged = false
      this.#isUpToDate = false
      this.#unanimous = false
      this.dropParts()
      this.setLeader(undefined)
      if (this.members.includesSelf && !this.persistence.failed) this.#saveTerm()
    }
    this.leaderContacted()
    this.owners.logReceived(this.now)
    return true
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
    const { previous, entries, acceptsWrites } = append
    const leader = acceptsWrites ? peer : undefined
    if (leader !== this.leader) this.setLeader(leader)
    this.#termStart = append.termStart
    this.#unanimous = append.unanimous
    this.#lastSentAt = append.sentAt
    if (this.log.at(previous.sequence)?.equals(previous) !== true) {
      // All members have started again without data, so what is applied here belongs to another history.
      if (previous.sequence <= this.table.lastApplied.sequence && !this.recovered) this.#diverged = true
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

  /** Commits what the leader has committed, and what has a majority because this voter has stored it. */
  #followCommit(): void {
    const { commitIndex, commitIfStored = 0 } = this.#leaderCommit
    const match = this.#matchIndex ?? 0
    const canCount = this.counts && this.#isTermSaved
    const stored = canCount ? Math.min(this.persistence.savedIndex, match) : 0
    // As on the leader, entries of earlier terms are committed only by one of this term.
    const own = stored < this.#termStart ? 0 : Math.min(stored, commitIfStored)
    this.commitTo(Math.min(Math.max(commitIndex, own), match))
    const isOfTerm = compareTerms(this.table.lastApplied, this.leaderTerm) === 0
    if (isOfTerm && match >= commitIndex) this.#isUpToDate = true
  }

  #reject(peer: string, { term, sentAt, previous }: Append): void {
    const applied = this.table.lastApplied.sequence
    const hint = previous.sequence > this.log.last.sequence ? this.log.last.sequence : applied
    this.send(peer, { ...this.#replyOf(term, sentAt), matchIndex: undefined, hint })
  }

  #partReceived(peer: string, part: SnapshotPart): void {
    if (this.#follows(peer, part.term)) this.receivePart(peer, part)
  }

  protected isStale(lastIncluded: Version): boolean {
    return !this.#diverged && lastIncluded.sequence <= this.table.lastApplied.sequence
  }

  /** Entries that were acknowledged may be committed by now, and must stay: Raft, figure 13, step 6. */
  protected entriesToKeep(lastIncluded: Version): readonly LogEntry[] {
    if (this.log.at(lastIncluded.sequence)?.equals(lastIncluded) !== true) return []
    return this.log.after(lastIncluded.sequence, Number.POSITIVE_INFINITY)
  }

  protected override snapshotSkipped(lastIncluded: Version): void {
    this.#matchIndex = Math.max(this.#matchIndex ?? 0, lastIncluded.sequence)
    this.replies.isDue = true
  }

  protected snapshotInstalled(lastIncluded: Version): void {
    if (this.#diverged) {
      // These indexes belong to the other history.
      this.#diverged = false
      this.#leaderCommit = { commitIndex: 0 }
      this.#matchIndex = undefined
      this.commitIndex = 0
    }
    this.commitIndex = Math.max(this.commitIndex, lastIncluded.sequence)
    this.snapshotSkipped(lastIncluded)
  }

  #replyOf(term: RaftTerm, sentAt: number): Appended {
    const received = this.#matchIndex ?? 0
    // With a failed disk it still follows, but does not count.
    const stored = this.persistence.failed ? Number.POSITIVE_INFINITY : this.persistence.savedIndex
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

  /** Reports how much of the log is stored here, if that is due. */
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
      // It goes first, so that the leader can commit an entry before a client that has read it here asks the leader for
      // it.
      const reply = this.#replyOf(this.leaderTerm, this.#lastSentAt)
      this.replies.sent(reply.matchIndex === reply.hint)
      this.send(this.leaderTerm.loader, reply)
    }
    this.#followCommit()
  }
}
