import { compareTerms, type RaftTerm, type Version } from '../../../../store/engine/version.ts'
import { LeaderComparison } from '../log/comparison.ts'
import { type LogEntry, NO_VERSION } from '../log/log.ts'
import type { Appended, ClientMessage, CompareReply, SnapshotReceived } from '../log/messages.ts'
import { type AppendHead, type FollowerCopy, FollowerProgress, Followers } from '../replica/followers.ts'
import type { Election } from './election.ts'
import { lastPersistentIn } from './histories.ts'
import { LeadershipCheck } from './leadership-check.ts'
import type { ReplicaState } from './replica-state.ts'
import { Sequencer } from './sequencer.ts'
import { Succession } from './succession.ts'

/** The fraction of its lease that a leader relies on, allowing for 10% clock drift between nodes. */
const LEASE_SAFETY_FACTOR = 0.9

/** A read that waits for its index. Pass the same object to every call of {@link Leader.readIndexFor}. */
export interface IndexQuery {
  /** The reader's `Election.votingTerm` at some point after the read began. */
  readonly term?: RaftTerm | undefined
}

interface Context extends ReplicaState {
  readonly election: Election
}

/**
 * The leader role: replicates the log, and commits an entry once a quorum has stored it. Its {@link Sequencer} decides
 * what enters the log, and its {@link Succession} who votes and who leads next. A replica creates a new instance for each
 * term that it leads.
 */
export class Leader {
  /** False for a leader that only replicates until it can transfer its leadership to a node that may be the loader. */
  readonly acceptsWrites: boolean
  /** The index of the term's first entry. */
  readonly termStart: number
  readonly followers = new Followers()
  readonly sequencer: Sequencer
  readonly succession: Succession
  readonly #replica: Context
  /** Holds back all writes of a new store until it returns true. */
  #canStart: (() => boolean) | undefined
  #leaseUntil: number
  /** Earlier entries are committed only through this one: see {@link advanceCommit} and {@link votersChanged}. */
  #firstToCommit: number
  readonly #check: LeadershipCheck
  /** The round that each read waits for. */
  readonly #rounds = new WeakMap<IndexQuery, number>()
  /** Every follower gets a message at the end of this turn, even if there is nothing new. */
  #isHeartbeatDue: boolean

  constructor(replica: Context, termStart: number, canStart: (() => boolean) | undefined) {
    const { log, now, options, peers, ticks } = replica
    this.#replica = replica
    this.acceptsWrites = options.loader?.includes(options.self) ?? true
    this.termStart = termStart
    this.#canStart = canStart
    this.#firstToCommit = termStart
    this.#leaseUntil = now + options.lease * LEASE_SAFETY_FACTOR
    this.#isHeartbeatDue = ticks.takeHeartbeat(now, true)
    this.#check = new LeadershipCheck(now)
    this.sequencer = new Sequencer(replica, this)
    this.succession = new Succession(replica, this.followers, this.#check, (it) => this.sequencer.appendOwn(it))

    for (const peer of peers.keys()) this.follow(peer)
    this.votersChanged()
    if (log.last.sequence < termStart) this.sequencer.appendOwn({ kind: 'none' })
  }

  /** @param node the sender, which is this node for its own requests */
  step(node: string, message: ClientMessage | Appended | CompareReply | SnapshotReceived): void {
    switch (message.kind) {
      case 'appended':
        return this.#replyReceived(node, message)
      case 'compare-reply':
        return this.followers.get(node)?.compareReplyReceived(message)
      case 'snapshot-received':
        return this.followers.get(node)?.partReceived(message.id, message.index)
      default:
        if (this.acceptsWrites) this.sequencer.receive(node, message)
    }
  }

  // Replicating and committing

  /** Sends new entries and commit indexes to the followers. Call it at the end of each turn. */
  replicate(): void {
    this.advanceCommit()
    const { allIndex, commitIndex, leaderTerm: term, log, now, options } = this.#replica
    const { acceptsWrites, sequencer, termStart } = this
    const { lag = 0 } = options
    const head: AppendHead = { term, commitIndex, allIndex, sentAt: this.#check.stamp(now), acceptsWrites, termStart }
    const needsAll = sequencer.takeWaitsForAll()

    // The follower with the most recent request goes first, because it is waiting for the result.
    for (const [peer, follower] of [...this.followers].sort(([, a], [, b]) => b.lastRequested - a.lastRequested)) {
      follower.commitIfStored = this.#commitWith(follower)
      // A learner would need a second message to hear of the commit.
      follower.sendLimit = follower.isVoter ? Number.POSITIVE_INFINITY : commitIndex
      // A voter whose copy completes the quorum applies the entry immediately. The leader needs its acknowledgment before
      // a client that read the value on that voter reads from the leader. Learners are asked only for `all` durability.
      if (needsAll ? this.#isNeededForAll(follower) : follower.isVoter) follower.awaitReply(log.last.sequence)

      const heartbeat = this.#check.takeProbe(follower) || this.#isHeartbeatDue
      const delayMs = heartbeat || lag === 0 ? 0 : follower.timeToWait(log, head, lag, sequencer.exactIndex)
      if (delayMs > 0) {
        this.#replica.wakeAfter(delayMs)
        continue
      }
      for (const message of follower.nextMessages(log, head, heartbeat, () => this.#snapshotFor(peer, follower))) {
        this.#replica.send(peer, message)
      }
    }

    this.#isHeartbeatDue = false
  }

  #replyReceived(peer: string, reply: Appended): void {
    const { leaderTerm, log, now, options, voters } = this.#replica
    const follower = this.followers.get(peer)
    if (follower === undefined || compareTerms(reply.term, leaderTerm) !== 0) return
    // The follower voted for a candidate that lost, so it can follow only a leader with a later term.
    if (compareTerms(reply.currentTerm, leaderTerm) > 0) return this.#replica.election.enterTerm(reply.currentTerm)

    const { hasCaughtUp } = follower
    follower.setStoring(reply.isStoring)
    follower.isResponsive = reply.isResponsive
    if (reply.matchIndex === undefined) return follower.mismatched(reply.hint, reply.sentAt)

    this.#check.acknowledged(follower, reply.sentAt)
    follower.contacted(Math.min(reply.sentAt, now))
    const hasStoredAll = follower.countsTowardQuorum && reply.matchIndex === reply.hint
    follower.matched(Math.min(reply.matchIndex, log.last.sequence), hasStoredAll)
    if (follower.hasCaughtUp !== hasCaughtUp || this.succession.awaitsReplies) this.succession.isReviewDue = true

    if (follower.countsTowardQuorum && !voters.isSole) {
      const contact = this.#quorumValue((voter) => voter.lastContact, now)
      this.#leaseUntil = Math.max(this.#leaseUntil, contact + options.lease * LEASE_SAFETY_FACTOR)
    }
    this.advanceCommit()
  }

  /** Recomputes the commit index after this node or a follower has stored more of the log. */
  advanceCommit(): void {
    const { allIndex, voters } = this.#replica
    const own = this.#ownMatch
    const reached = this.#quorumValue((voter) => voter.matchIndex, own)
    // Entries from earlier terms are committed only through an entry of the current term (Raft, section 5.4.2). Suppose
    // that this leader of term 4 has copied an entry of term 2 to a majority. A voter whose log ends with an entry of
    // term 3 can still win the next election, and overwrite it. Once a majority has an entry of term 4, it no longer can.
    if (reached < this.#firstToCommit) return

    this.#replica.commitTo(reached)
    let all = voters.configuration?.isFixed && !voters.areAllConnected ? 0 : own
    for (const follower of this.followers.values()) {
      if (!this.#isNeededForAll(follower)) continue
      all = Math.min(all, follower.isVoter && !follower.isStoring ? 0 : follower.matchIndex)
    }

    this.#replica.allIndex = Math.max(allIndex, Math.min(all, this.#replica.commitIndex))
  }

  applied(entry: LogEntry): void {
    this.sequencer.applied(entry)
    if (entry.operation.kind === 'configure') this.succession.isReviewDue = true
  }

  /**
   * The highest index that is committed as soon as this follower has stored it. With three voters, a leader that has
   * saved entry 10 needs only one more copy, so each follower may apply that entry without waiting for the next append.
   * With five, that holds only once another follower has acknowledged the entry too.
   */
  #commitWith(follower: FollowerProgress): number | undefined {
    if (!follower.countsTowardQuorum) return undefined
    const stored = (voter: FollowerProgress): number =>
      voter === follower ? Number.POSITIVE_INFINITY : voter.matchIndex
    const reached = this.#quorumValue(stored, this.#ownMatch)
    return reached < this.#firstToCommit ? undefined : Math.min(reached, this.#replica.log.last.sequence)
  }

  /** The highest value that a quorum has reached. `own` is this node's value. */
  #quorumValue(value: (voter: FollowerProgress) => number, own: number): number {
    const { options, voters } = this.#replica
    return voters.quorumValue((voter) => {
      if (voter === options.self) return own
      const follower = this.followers.get(voter)
      return follower?.countsTowardQuorum ? value(follower) : Number.NEGATIVE_INFINITY
    })
  }

  /** This node's own `matchIndex`. */
  get #ownMatch(): number {
    const { counts, persistence } = this.#replica
    return counts ? persistence.savedIndex : 0
  }

  /** With `members`, `all` durability means the members. Otherwise, it also means the learners that respond. */
  #isNeededForAll(follower: FollowerProgress): boolean {
    const { now, options, voters } = this.#replica
    return follower.isVoter || (!voters.configuration?.isFixed && follower.responds(now, options.lease))
  }

  /** Takes a snapshot for a follower that has diverged, or that needs entries which have been trimmed. */
  #snapshotFor(peer: string, { sentIndex }: FollowerProgress): FollowerCopy {
    const snapshot = this.#replica.table.snapshot()
    return { snapshot, comparison: LeaderComparison.start(this.#replica, snapshot.id, peer, sentIndex === 0) }
  }

  // Reads

  /**
   * The last entry of the log, if the log has every acknowledged write and everything that the node has requested.
   * Undefined otherwise, for example during a handover.
   */
  readIndexFor(node: string, query: IndexQuery): Version | undefined {
    return this.sequencer.isComplete(node) && this.#isConfirmed(node, query) ? this.#replica.log.last : undefined
  }

  /**
   * Whether a quorum was still in this term after a read began, so that no later leader can have committed anything
   * before it. If not, asks the voters. A reader that is a voter confirms the term in its request, so with three voters
   * its reads need no round.
   */
  #isConfirmed(node: string, query: IndexQuery): boolean {
    const { counts, leaderTerm } = this.#replica
    const isInTerm = query.term !== undefined && compareTerms(query.term, leaderTerm) === 0
    const reader = isInTerm ? this.followers.get(node) : undefined
    const confirmed = this.#quorumValue(
      (voter) => (voter === reader ? Number.POSITIVE_INFINITY : this.#check.confirmedBy(voter)),
      counts ? Number.POSITIVE_INFINITY : Number.NEGATIVE_INFINITY,
    )
    if (confirmed === Number.POSITIVE_INFINITY) return true

    const round = this.#rounds.get(query) ?? this.#check.begin()
    this.#rounds.set(query, round)
    return confirmed >= round
  }

  // The term

  /** The table has everything that earlier leaders have committed, because an entry of this term is applied. */
  get ready(): boolean {
    return compareTerms(this.#replica.table.lastApplied, this.#replica.leaderTerm) === 0
  }

  /** False while a new store holds back its writes. */
  get hasStarted(): boolean {
    return this.#canStart === undefined
  }

  /** When the leader must step down unless a quorum renews its lease. A sole voter never has to step down. */
  get leaseUntil(): number {
    return this.#leaseUntil
  }

  /** Whether work is left for the next turn. */
  get busy(): boolean {
    const { isReviewDue, isTransferring } = this.succession
    const canContinue = this.ready && isReviewDue && !isTransferring
    return this.followers.busy || (this.acceptsWrites && this.sequencer.busy) || this.#check.isDue || canContinue
  }

  /** Whether every voter has been in contact since `since`, and no value or lease expires before `until`. */
  isQuiet(since: number, until: number): boolean {
    const isSilent = (it: FollowerProgress): boolean => it.countsTowardQuorum && it.lastContact <= since
    return ![...this.followers.values()].some(isSilent) && this.sequencer.isQuiet(until)
  }

  tick(): void {
    if (this.#replica.ticks.takeHeartbeat(this.#replica.now)) this.#isHeartbeatDue = true
    this.succession.isReviewDue = true
    if (this.acceptsWrites) this.sequencer.tick()
  }

  /** Changes the voters or the leader if that is due. Call it before each flush. */
  advance(): void {
    if (!this.ready) return
    if (this.#canStart?.()) this.#canStart = undefined
    this.succession.advance()
  }

  /** Called when the configuration, the peers or the proofs have changed. */
  votersChanged(): void {
    const { commitIndex, log, now, options, voters } = this.#replica
    for (const [name, follower] of this.followers) follower.isVoter = voters.names.has(name)
    this.succession.votersChanged()

    // A sole voter's disk marks what it commits, but the entries that it saved before it became one have no such mark.
    const wasSole = this.#leaseUntil === Number.POSITIVE_INFINITY
    if (voters.isSole && !wasSole && lastPersistentIn(NO_VERSION, log.after(commitIndex)).sequence >= this.termStart) {
      this.sequencer.appendOwn({ kind: 'none' })
      this.#firstToCommit = log.last.sequence
    }

    const renewed = now + options.lease * LEASE_SAFETY_FACTOR
    this.#leaseUntil = voters.isSole ? Number.POSITIVE_INFINITY : Math.min(this.#leaseUntil, renewed)
    if (voters.hasQuorum) return

    // The other voters may soon elect a new leader. In a pair, the proof of an exit follows the disconnect shortly.
    const graceMs = voters.configuration?.sets.some((set) => set.length === 2) ? options.heartbeat : 0
    this.#leaseUntil = Math.min(this.#leaseUntil, now + graceMs)
  }

  /** Starts replicating to a node, keeping any requests that are held for it on this connection. */
  follow(peer: string): void {
    const held = this.followers.get(peer)?.held
    const { commitIndex, log, now, voters } = this.#replica
    const follower = new FollowerProgress(log.last.sequence + 1, held)
    follower.followed(now, Math.max(commitIndex, this.termStart))
    follower.isVoter = voters.names.has(peer)
    this.followers.set(peer, follower)
  }

  removeFollower(peer: string): void {
    this.sequencer.nodeDown(peer)
    this.followers.delete(peer)
  }

  end(): void {
    this.followers.clear()
    this.#replica.owners.stopLeading()
  }
}
