import type { RaftTerm, Version } from '../../../../store/engine/version.ts'
import { compareTerms } from '../../../../store/engine/version.ts'
import { type LogEntry, NO_VERSION, sizeOf } from '../log/log.ts'
import type { Appended, Request } from '../log/messages.ts'
import { FollowerProgress } from '../replica/followers.ts'
import { type IndexQuery, LogLeader, type TermInfo } from '../replica/log-leader.ts'
import { lastPersistentIn } from './histories.ts'
import { LeadershipCheck } from './leadership-check.ts'
import { Succession, type SuccessionContext } from './succession.ts'

/** The fraction of its lease that a leader relies on, allowing for 10% clock drift between nodes. */
const LEASE_SAFETY_FACTOR = 0.9
/** The fraction of the disk quota that uncommitted entries may take. Compaction cannot remove them. */
const UNCOMMITTED_QUOTA_SHARE = 1 / 8

/** The parts of a `VoterReplica` that its leader role uses. */
interface VoterLeaderContext extends SuccessionContext {
  readonly counts: boolean
  enterTerm(term: RaftTerm): void
  commitTo(index: number): void
}

/** A Raft leader. It commits and applies an entry once a quorum has stored it. */
export class VoterLeader extends LogLeader {
  declare protected readonly replica: VoterLeaderContext
  readonly succession: Succession
  /** Holds back all writes of a new store until it returns true. */
  canStart: (() => boolean) | undefined
  #leaseUntil: number
  /** Earlier entries are committed only through this one: see {@link advanceCommit} and {@link votersChanged}. */
  #firstToCommit: number
  readonly #check: LeadershipCheck
  /** The round that each read waits for. */
  readonly #rounds = new WeakMap<IndexQuery, number>()

  constructor(replica: VoterLeaderContext, facts: TermInfo) {
    super(replica, facts)
    this.#check = new LeadershipCheck(replica.now)
    this.succession = new Succession(replica, this.followers, this.#check, (operation) => this.appendOwn(operation))
    this.#leaseUntil = replica.now + replica.options.lease * LEASE_SAFETY_FACTOR
    this.#firstToCommit = facts.termStart
    this.heartbeatDue = replica.ticks.takeHeartbeat(replica.now, true)
    for (const peer of replica.peers.keys()) this.follow(peer)
    this.votersChanged()
  }

  /** When the leader must step down unless a quorum renews its lease. A sole voter never has to step down. */
  get leaseUntil(): number {
    return this.#leaseUntil
  }

  /** Called when the configuration, the peers or the proofs have changed. */
  votersChanged(): void {
    const { commitIndex, log, now, options, voters } = this.replica
    for (const [name, follower] of this.followers) follower.isVoter = voters.names.has(name)
    this.succession.votersChanged()

    // A sole voter's disk marks what it commits, but the entries that it saved before it became one have no such mark.
    const wasSole = this.#leaseUntil === Number.POSITIVE_INFINITY
    if (
      voters.isSole &&
      !wasSole &&
      lastPersistentIn(NO_VERSION, log.after(commitIndex, Number.POSITIVE_INFINITY)).sequence >= this.facts.termStart
    ) {
      this.appendOwn({ kind: 'none' })
      this.#firstToCommit = log.last.sequence
    }

    const renewed = now + options.lease * LEASE_SAFETY_FACTOR
    this.#leaseUntil = voters.isSole ? Number.POSITIVE_INFINITY : Math.min(this.#leaseUntil, renewed)
    if (voters.isQuorum(() => true)) return

    // The other voters may soon elect a new leader. In a pair, the proof of an exit follows the disconnect shortly.
    const graceMs = voters.configuration?.sets.some((set) => set.length === 2) ? options.heartbeat : 0
    this.#leaseUntil = Math.min(this.#leaseUntil, now + graceMs)
  }

  protected get grantsLeases(): boolean {
    return this.ready
  }

  /** The table has everything that earlier leaders have committed, because an entry of this term is applied. */
  get ready(): boolean {
    return compareTerms(this.replica.table.lastApplied, this.replica.leaderTerm) === 0
  }

  override get busy(): boolean {
    const { isReviewDue, isTransferring } = this.succession
    const canContinue = this.ready && isReviewDue && !isTransferring
    return super.busy || this.#check.isDue || canContinue
  }

  override readIndexFor(node: string, query: IndexQuery): Version | undefined {
    const index = super.readIndexFor(node, query)
    return index !== undefined && this.#isConfirmed(node, query) ? index : undefined
  }

  /**
   * Whether a quorum was still in this term after a read began, so that no later leader can have committed anything
   * before it. If not, asks the voters. A reader that is a voter confirms the term in its request, so with three voters
   * its reads need no round.
   */
  #isConfirmed(node: string, query: IndexQuery): boolean {
    const { counts, leaderTerm } = this.replica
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

  protected hasHeardFromAll(since: number): boolean {
    return [...this.followers.values()].every(
      ({ countsTowardQuorum: counts, lastContact }) => !counts || lastContact > since,
    )
  }

  override tick(): void {
    if (this.replica.ticks.takeHeartbeat(this.replica.now)) this.heartbeatDue = true
    this.succession.isReviewDue = true
    if (this.acceptsWrites) super.tick()
  }

  /** Starts replicating to a node, keeping any requests that are held for it on this connection. */
  follow(peer: string): void {
    const held = this.followers.get(peer)?.held
    const { commitIndex, log, now, voters } = this.replica
    const follower = new FollowerProgress(log.last.sequence + 1, held)
    follower.followed(now, Math.max(commitIndex, this.facts.termStart))
    follower.isVoter = voters.names.has(peer)
    this.followers.set(peer, follower)
  }

  /** Changes the voters or the leader if that is due. Call it before each flush. */
  advance(): void {
    if (!this.ready) return
    if (this.canStart?.()) this.canStart = undefined
    this.succession.advance()
  }

  protected canAppend(request: Request): boolean {
    if (this.canStart !== undefined || this.succession.isTransferring) return false
    const { commitIndex, log, quota } = this.replica
    const window = UNCOMMITTED_QUOTA_SHARE * quota.bytes
    if (window <= 0 || window === Number.POSITIVE_INFINITY) return true
    // The entries of earlier terms, and the first of this one, are committed without any room.
    const uncommitted = log.bytesAfter(Math.max(commitIndex, this.facts.termStart))
    return uncommitted === 0 || uncommitted + sizeOf(request) <= window
  }

  override applied(entry: LogEntry): void {
    super.applied(entry)
    if (entry.operation.kind === 'configure') this.succession.isReviewDue = true
  }

  /** A member that only lags is not missing, because it will catch up. Other voters are replaced if they are missing. */
  protected explainMissingCopy(): string | undefined {
    const { peers, quota, voters } = this.replica
    if (!voters.configuration?.isFixed) return undefined
    // A connected member with a new copy is about to be promoted.
    const isAbsent = !voters.areAllConnected && voters.missing.some((name) => !peers.has(name))
    if (isAbsent) return 'not all members are connected'
    return quota.failedMember && `not all members can store the write: the disk of ${quota.failedMember} is not working`
  }

  /**
   * A voter whose copy completes the quorum applies the entry immediately. The leader needs its acknowledgment before
   * a client that read the value on that voter reads from the leader. Learners are not asked.
   */
  protected awaitReplies(): void {
    const { last } = this.replica.log
    for (const follower of this.followers.values()) if (follower.isVoter) follower.awaitReply(last.sequence)
  }

  protected awaitEveryCopy(): void {
    const { last } = this.replica.log
    for (const follower of this.followers.values())
      if (this.#isNeededForAll(follower)) follower.awaitReply(last.sequence)
  }

  /** With `members`, `all` durability means the members. Otherwise, it also means the learners that respond. */
  #isNeededForAll({ followedAt, isVoter, lastContact }: FollowerProgress): boolean {
    const { now, options, voters } = this.replica
    return isVoter || (!voters.configuration?.isFixed && now - Math.max(followedAt, lastContact) < options.lease)
  }

  replicate(): void {
    this.advanceCommit()
    for (const follower of this.followers.values()) {
      follower.commitIfStored = this.#commitWith(follower)
      // A learner would need a second message to hear of the commit.
      follower.sendLimit = follower.isVoter ? Number.POSITIVE_INFINITY : this.replica.commitIndex
    }
    this.sendToFollowers(this.#check.stamp(this.replica.now), (follower) => this.#check.takeProbe(follower))
  }

  replyReceived(peer: string, reply: Appended): void {
    const { leaderTerm, log, now, options, voters } = this.replica
    const follower = this.followers.get(peer)
    if (follower === undefined || compareTerms(reply.term, leaderTerm) !== 0) return
    // The follower voted for a candidate that lost, so it can follow only a leader with a later term.
    if (compareTerms(reply.currentTerm, leaderTerm) > 0) return this.replica.enterTerm(reply.currentTerm)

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

  /** The highest value that a quorum has reached. `own` is this node's value. */
  #quorumValue(value: (voter: FollowerProgress) => number, own: number): number {
    const { options, voters } = this.replica
    return voters.quorumValue((voter) => {
      if (voter === options.self) return own
      const follower = this.followers.get(voter)
      return follower?.countsTowardQuorum ? value(follower) : Number.NEGATIVE_INFINITY
    })
  }

  /** This node's own `matchIndex`. */
  get #ownMatch(): number {
    const { counts, persistence } = this.replica
    return counts ? persistence.savedIndex : 0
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
    return reached < this.#firstToCommit ? undefined : Math.min(reached, this.replica.log.last.sequence)
  }

  advanceCommit(): void {
    const { allIndex, voters } = this.replica
    const own = this.#ownMatch
    const reached = this.#quorumValue((voter) => voter.matchIndex, own)
    // Entries from earlier terms are committed only through an entry of the current term (Raft, section 5.4.2). Suppose
    // that this leader of term 4 has copied an entry of term 2 to a majority. A voter whose log ends with an entry of
    // term 3 can still win the next election, and overwrite it. Once a majority has an entry of term 4, it no longer can.
    if (reached < this.#firstToCommit) return

    this.replica.commitTo(reached)
    let all = voters.configuration?.isFixed && !voters.areAllConnected ? 0 : own
    for (const follower of this.followers.values()) {
      if (!this.#isNeededForAll(follower)) continue
      all = Math.min(all, follower.isVoter && !follower.isStoring ? 0 : follower.matchIndex)
    }

    this.replica.allIndex = Math.max(allIndex, Math.min(all, this.replica.commitIndex))
  }
}
