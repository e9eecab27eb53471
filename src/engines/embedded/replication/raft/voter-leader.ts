import type { RaftTerm, Version } from '../../../../store/engine/version.ts'
import { compareTerms } from '../../../../store/engine/version.ts'
import { type LogEntry, sizeOf } from '../log/log.ts'
import { type Appended, NO_JOIN, type Request } from '../log/messages.ts'
import { FollowerProgress } from '../replica/followers.ts'
import { type IndexQuery, type LeaderContext, LogLeader, type TermInfo } from '../replica/log-leader.ts'
import type { TickScheduler } from '../replica/tick-scheduler.ts'
import { LeadershipCheck } from './leadership-check.ts'
import type { Members } from './members.ts'

/** The fraction of its lease that a leader relies on, allowing for 10% clock drift between nodes. */
const LEASE_SAFETY_FACTOR = 0.9
/** The fraction of the disk quota that uncommitted entries may take. Compaction cannot remove them. */
const UNCOMMITTED_QUOTA_SHARE = 1 / 8

/** The parts of a `VoterReplica` that its leader role uses. */
interface VoterLeaderContext extends LeaderContext {
  readonly ticks: TickScheduler
  readonly members: Members
  readonly loaders: readonly string[]
  readonly counts: boolean
  readonly connectedMembers: number
  enterTerm(term: RaftTerm): void
  commitTo(index: number): void
  rejectIfOutdated(peer: string, incarnation: number): boolean
}

/** The leader of a store with members. It commits and applies an entry once a majority of the members has stored it. */
export class VoterLeader extends LogLeader {
  declare protected readonly replica: VoterLeaderContext
  #leaseUntil: number
  /** The size of this term's entries that are not applied yet. */
  #uncommittedBytes = 0
  readonly #check: LeadershipCheck
  /** The round that each read waits for. */
  readonly #rounds = new WeakMap<IndexQuery, number>()

  /** @param electedAt when this node requested the votes */
  constructor(replica: VoterLeaderContext, facts: TermInfo, electedAt: number) {
    super(replica, facts)
    this.#check = new LeadershipCheck(replica.now)
    this.#leaseUntil = electedAt + replica.options.lease * LEASE_SAFETY_FACTOR
    this.heartbeatDue = replica.ticks.takeHeartbeat(replica.now, true)
    for (const peer of replica.peers.keys()) this.follow(peer)
  }

  /** When the leader must step down unless a majority renews its lease. A sole member never has to step down. */
  get leaseUntil(): number {
    return this.replica.members.quorum === 1 ? Number.POSITIVE_INFINITY : this.#leaseUntil
  }

  protected get grantsLeases(): boolean {
    return this.ready
  }

  /** The table has everything that earlier leaders have committed, because an entry of this term is applied. */
  get ready(): boolean {
    return compareTerms(this.replica.table.lastApplied, this.replica.leaderTerm) === 0
  }

  override get busy(): boolean {
    return super.busy || this.#check.isDue
  }

  override readIndexFor(node: string, query: IndexQuery): Version | undefined {
    const index = super.readIndexFor(node, query)
    return index !== undefined && this.#isConfirmed(node, query) ? index : undefined
  }

  /**
   * Whether a majority was still in this term after a read began, so that no later leader can have committed anything
   * before it. If not, asks the voters. A reader that is a voter confirms the term in its request, so with three members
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
    if (this.acceptsWrites) super.tick()
  }

  /** Starts replicating to a node, keeping any requests that are held for it on this connection. */
  follow(peer: string): void {
    const held = this.followers.get(peer)?.held
    this.followers.set(peer, new FollowerProgress(this.replica.log.last.sequence + 1, true, NO_JOIN, held))
  }

  /**
   * A follower that may accept writes and has the whole log, so it can take over immediately (Ongaro 2014, section
   * 3.10).
   */
  get successor(): string | undefined {
    const { commitIndex, loaders, log } = this.replica
    if (commitIndex !== log.last.sequence) return undefined
    return loaders.find((name) => {
      const follower = this.followers.get(name)
      return follower?.countsTowardQuorum === true && follower.matchIndex === log.last.sequence
    })
  }

  /** The follower that may accept writes and has stored the most, so it is the likeliest to win an election. */
  get bestCandidate(): string | undefined {
    const stored = (name: string): number => this.followers.get(name)?.matchIndex ?? 0
    const voters = this.replica.loaders.filter((name) => this.followers.get(name)?.countsTowardQuorum)
    return voters.sort((a, b) => stored(b) - stored(a))[0]
  }

  protected canAppend(request: Request): boolean {
    const window = UNCOMMITTED_QUOTA_SHARE * this.replica.quota.bytes
    return window <= 0 || this.#uncommittedBytes === 0 || this.#uncommittedBytes + sizeOf(request) <= window
  }

  protected override entryAppended(entry: LogEntry): void {
    this.#uncommittedBytes += sizeOf(entry)
  }

  override applied(entry: LogEntry): void {
    super.applied(entry)
    if (entry.version.sequence >= this.facts.termStart) this.#uncommittedBytes -= sizeOf(entry)
  }

  /** A member that only lags is not missing, because it will catch up. */
  protected explainMissingCopy(): string | undefined {
    const { connectedMembers, members, quota } = this.replica
    if (connectedMembers < members.names.length) return 'not all members are connected'
    return quota.failedMember && `not all members can store the write: the disk of ${quota.failedMember} is not working`
  }

  /**
   * A voter whose copy completes the majority applies the entry immediately. The leader needs its acknowledgment before
   * a client that read the value on that voter reads from the leader. Non-members are not asked.
   */
  protected awaitReplies(): void {
    this.awaitAllReplies()
  }

  replicate(): void {
    this.advanceCommit()
    for (const follower of this.followers.values()) follower.commitIfStored = this.#commitWith(follower)
    this.sendToFollowers(this.#check.stamp(this.replica.now), (follower) => this.#check.takeProbe(follower))
  }

  replyReceived(peer: string, reply: Appended): void {
    const { leaderTerm, log, members, options } = this.replica
    const follower = this.followers.get(peer)
    if (follower === undefined || compareTerms(reply.term, leaderTerm) !== 0) return
    if (this.replica.rejectIfOutdated(peer, reply.incarnation)) return

    members.learn([[peer, reply.incarnation]])
    // The follower voted for a candidate that lost, or all members have restarted without data. Either way, it can
    // follow only a leader with a later term.
    if (compareTerms(reply.currentTerm, leaderTerm) > 0) return this.replica.enterTerm(reply.currentTerm)

    follower.setCounts(reply.recovered && members.has(peer))
    if (reply.matchIndex === undefined) return follower.mismatched(reply.hint, reply.sentAt)

    this.#check.acknowledged(follower, reply.sentAt)
    follower.contacted(Math.min(reply.sentAt, this.replica.now))
    const hasStoredAll = follower.countsTowardQuorum && reply.matchIndex === reply.hint
    follower.matched(Math.min(reply.matchIndex, log.last.sequence), hasStoredAll)

    const contact = this.#quorumValue(
      (voter) => (voter.countsTowardQuorum ? voter.lastContact : Number.NEGATIVE_INFINITY),
      this.replica.now,
    )
    this.#leaseUntil = Math.max(this.#leaseUntil, contact + options.lease * LEASE_SAFETY_FACTOR)
    this.advanceCommit()
  }

  /** The highest value that a majority of the members has reached. `own` is this node's value. */
  #quorumValue(value: (voter: FollowerProgress) => number, own: number): number {
    const { members, options } = this.replica
    return members.quorumValue((voter) => {
      if (voter === options.self) return own
      const follower = this.followers.get(voter)
      return follower === undefined ? Number.NEGATIVE_INFINITY : value(follower)
    })
  }

  /** This node's own `matchIndex`. */
  get #ownMatch(): number {
    const { counts, persistence } = this.replica
    return counts ? persistence.savedIndex : 0
  }

  /**
   * The highest index that is committed as soon as this follower has stored it. With three members, a leader that has
   * saved entry 10 needs only one more copy, so each follower may apply that entry without waiting for the next append.
   * With five, that holds only once another follower has acknowledged the entry too.
   */
  #commitWith(follower: FollowerProgress): number | undefined {
    if (!follower.countsTowardQuorum) return undefined
    const reached = this.#quorumValue((voter) => {
      if (voter === follower) return Number.POSITIVE_INFINITY
      return voter.countsTowardQuorum ? voter.matchIndex : 0
    }, this.#ownMatch)
    return reached < this.facts.termStart ? undefined : Math.min(reached, this.replica.log.last.sequence)
  }

  advanceCommit(): void {
    const { allIndex, members, options } = this.replica
    const own = this.#ownMatch
    const reached = this.#quorumValue((voter) => (voter.countsTowardQuorum ? voter.matchIndex : 0), own)
    // Entries from earlier terms are committed only through an entry of the current term (Raft, section 5.4.2). Suppose
    // that this leader of term 4 has copied an entry of term 2 to a majority. A member whose log ends with an entry of
    // term 3 can still win the next election, and overwrite it. Once a majority has an entry of term 4, it no longer can.
    if (reached < this.facts.termStart) return

    this.replica.commitTo(reached)
    let all = own
    for (const voter of members.names) {
      if (voter === options.self) continue
      const follower = this.followers.get(voter)
      all = Math.min(all, follower?.countsTowardQuorum ? follower.matchIndex : 0)
    }

    this.replica.allIndex = Math.max(allIndex, Math.min(all, this.replica.commitIndex))
  }
}
