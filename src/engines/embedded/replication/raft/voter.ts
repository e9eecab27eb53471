import { isDeepStrictEqual } from 'node:util'
import type { RaftTerm } from '../../../../store/engine/version.ts'
import { compareTerms, Version } from '../../../../store/engine/version.ts'
import type { LeaderLossReason, ReplicaMeta, ReplicaOptions, Saved } from '../log/actions.ts'
import { laterTerm, noTerm } from '../log/log.ts'
import type { Hello, RecoverReply, Vote, VoteRequest } from '../log/messages.ts'
import { Replica } from '../replica/replica.ts'
import { readSetup } from '../replica/setup.ts'
import { Members } from './members.ts'
import { Recovery, type RecoveryProgress } from './recovery.ts'
import type { VoterLeader } from './voter-leader.ts'

const INCARNATION_MODULUS = 2 ** 30

/** Options of a replica with members. */
export interface VoterOptions extends ReplicaOptions {
  readonly members: readonly string[]
}

/**
 * Elections and recovery from state loss, as a base class of `VoterReplica`. Non-members also use it to find the
 * leader, but do not vote.
 */
export abstract class Voter extends Replica {
  protected leading: VoterLeader | undefined
  readonly members: Members
  /** The members that may accept writes as leader, in order of preference. */
  readonly loaders: readonly string[]
  /** Raft's currentTerm: the latest term that this node knows. Leaders of earlier terms are rejected. */
  protected currentTerm: RaftTerm = noTerm
  /** The last term in which this incarnation voted. */
  protected votedTerm: RaftTerm = noTerm
  /** The members whose election timeouts are shorter than this node's. */
  readonly #precedingCandidates: readonly string[]
  /** The election in which this node is a candidate. */
  #election: Election | undefined
  #electionAt: number | undefined
  #leaderSeenAt = Number.NEGATIVE_INFINITY
  /** See {@link ReplicaMeta.incarnation}. */
  #incarnation: number
  #recovered = false
  /**
   * This voter started with a log that may lack acknowledged entries, such as the valid beginning of a damaged file.
   * Its vote does not count towards a majority. But if a majority is in this state, only a unanimous election is
   * possible, and that must choose the longest log, which may be this one.
   */
  #hasPartialLog = false
  /** Recovery is complete, and that fact is being saved. */
  #isSavingRecovery = false
  #recovery: Recovery
  #recoveryRequestedAt = Number.NEGATIVE_INFINITY
  /** The incarnation that this recovered voter is announcing, and the members that know it. */
  #renumbering: { readonly incarnation: number; readonly knownBy: Set<string> } | undefined

  constructor(options: VoterOptions) {
    super(options)
    const { loader, members, self } = options
    this.owners.protectRoles(options)
    this.members = new Members(members, self)
    this.loaders = loader ?? members
    const candidates = [...new Set([...this.loaders, ...members])]
    this.#precedingCandidates = candidates.slice(0, Math.max(0, candidates.indexOf(self)))
    this.#incarnation = options.incarnation
    this.#recovery = new Recovery(this.members.quorum)
  }

  restore(saved: Saved): void {
    if (!this.options.durable) return
    const { meta } = saved
    // A voter that has lost part of its state does not reuse its saved incarnation.
    if (meta.recovered || meta.incarnation > 0) this.#incarnation = meta.incarnation
    this.members.learn(meta.incarnations)
    this.restoreLog(saved)
    this.applyTo(saved.commitIndex ?? 0, this.options.self)
    this.currentTerm = laterTerm(meta.currentTerm, this.log.last)
    this.#recovered = meta.recovered
    this.#hasPartialLog = !meta.recovered && this.log.last.sequence > 0
    this.commitIndex = this.table.lastApplied.sequence
  }

  protected abstract becomeLeader(election: Election, unanimous: boolean): void
  /** Called when this voter starts to count toward majorities, which may allow more entries to commit. */
  protected abstract afterRecovery(): void

  protected get highestTerm(): number {
    return Math.max(this.currentTerm.epoch, this.leaderTerm.epoch)
  }

  protected hello(wantsReply: boolean): Hello {
    const { client, loader } = this.options
    const setup = JSON.stringify([[...this.members.names].sort(), loader])
    return {
      kind: 'hello',
      setup,
      client,
      openedAt: 0,
      hasData: this.recovered,
      isLeader: this.leading !== undefined,
      highestTerm: this.currentTerm.epoch,
      wantsReply,
    }
  }

  protected override isCompatible(peer: string, setup: string): boolean {
    const { members, loader } = readSetup(setup)
    if (members === undefined) return false
    return isDeepStrictEqual(loader, this.options.loader) && this.members.agreesWith(peer, members)
  }

  protected meta(): ReplicaMeta {
    return {
      currentTerm: this.currentTerm,
      incarnation: this.#incarnation,
      incarnations: this.members.incarnations,
      recovered: this.recovered || this.#isSavingRecovery,
    }
  }

  // Elections

  /** Starts an election if the election timeout has expired. */
  protected tickElection(): void {
    const { heartbeat } = this.options
    this.#electionAt ??= this.now + heartbeat + this.#staggerMs
    if (this.leading !== undefined || this.now < this.#electionAt) return
    if (!this.members.includesSelf || !this.persistence.isWorking) return
    // A voter without a log can only win unanimously, so only the first candidate needs to try.
    if (this.recovered || this.#hasPartialLog || this.#precedingCandidates.length === 0)
      this.startElection(true, undefined)
  }

  /** Whether no leader has been in contact for a full `lease`. */
  protected isLeaderSilent(): boolean {
    return this.now >= this.#leaderSeenAt + this.options.lease
  }

  protected leaderSeenSince(time: number): boolean {
    return this.#leaderSeenAt > time
  }

  protected leaderContacted(): void {
    this.#election = undefined
    this.#leaderSeenAt = this.now
    this.delayElection()
  }

  /**
   * Called when the connection to the leader is lost. Voters that are still connected to it will not vote for another
   * candidate, so the election is delayed briefly until they have noticed too.
   */
  protected leaderLost(): void {
    this.#leaderSeenAt = Number.NEGATIVE_INFINITY
    const connected = this.#precedingCandidates.filter((name) => this.peers.has(name)).length
    const delay = this.options.heartbeat * (0.02 + connected / 2)
    this.#electionAt = this.now + delay
    // Timers can fire slightly early.
    this.emit({ kind: 'wake', delay: delay + 1 })
  }

  /** Postpones this node's next election by `time` milliseconds, so that another node can win. */
  protected delayElection(time = this.options.lease): void {
    this.#electionAt = this.now + time + this.#staggerMs
  }

  /** Stops leading. Does nothing on a node that is not the leader. */
  protected stepDown(reason: LeaderLossReason): void {
    if (this.leading === undefined) return
    this.leading.end()
    this.leading = undefined
    this.delayElection(this.options.heartbeat)
    this.setLeader(undefined, reason)
  }

  /** Enters a later term, stepping down if this node is the leader. */
  enterTerm(term: RaftTerm): void {
    this.currentTerm = term
    if (this.#election !== undefined && compareTerms(term, this.#election.term) > 0) this.#election = undefined
    this.stepDown('election')
  }

  /** Transfers leadership to this node itself, so that the voters do not wait for its lease to end. */
  startTerm(above: number): void {
    this.currentTerm = laterTerm(this.currentTerm, { epoch: above, loader: this.options.self })
    this.startElection(false, this.leaderTerm)
  }

  /** Abandons the steps that were waiting for a save, because pending saves will not reach the disk. */
  protected savesLost(): void {
    this.#election = undefined
    this.#isSavingRecovery = false
    this.#renumbering = undefined
  }

  /**
   * Becomes a candidate.
   *
   * @param preVote only asks whether the voters would grant their votes, so that a node that cannot win does not
   *   disrupt the leader (Ongaro 2014, section 9.6)
   * @param transferredFrom the term of the leader that transferred leadership to this node
   */
  protected startElection(preVote: boolean, transferredFrom: RaftTerm | undefined): void {
    const { heartbeat, self } = this.options
    this.#electionAt =
      this.now + (preVote ? heartbeat / 2 : 2 * heartbeat) + (this.#precedingCandidates.length * heartbeat) / 4

    const term = { epoch: this.currentTerm.epoch + 1, loader: self }
    const election = new Election(term, preVote, this.now)
    this.#election = election

    const requestVotes = (): void => {
      if (this.#election !== election) return
      election.addVote(self, this.#ballot)
      const request: VoteRequest = { kind: 'vote-request', term, last: this.log.last, preVote, transferredFrom }
      for (const voter of this.members.names) if (this.peers.has(voter)) this.send(voter, request)
      this.#countVotes()
    }
    if (preVote) return requestVotes()

    this.enterTerm(term)
    this.votedTerm = term
    this.persistence.saveMeta(requestVotes)
  }

  protected voteRequested(peer: string, { term, preVote, last, transferredFrom }: VoteRequest): void {
    if (!this.persistence.isWorking || term.loader !== peer) return
    const isLater = compareTerms(term, this.currentTerm) > 0
    const isUpToDate = !(this.recovered || this.#hasPartialLog) || last.compare(this.log.last) >= 0
    const granted = isLater && this.#mayLeaveLeader(transferredFrom) && isUpToDate
    const reply = (): void => {
      this.send(peer, { kind: 'vote', term, preVote, granted, currentTerm: this.currentTerm, ...this.#ballot })
    }
    if (!granted || preVote) return reply()

    // Abandon any pre-vote, even for a later term. If it succeeded, this node would depose the leader that it elects.
    this.#election = undefined
    this.enterTerm(term)
    this.votedTerm = term
    if (this.recovered) this.#leaderSeenAt = this.now
    this.delayElection()
    this.persistence.saveMeta(reply)
  }

  protected voteReceived(peer: string, vote: Vote): void {
    const election = this.#election
    this.members.learn(vote.incarnations)
    if (this.rejectIfOutdated(peer, vote.incarnation)) return
    if (election === undefined || election.preVote !== vote.preVote) return
    if (compareTerms(election.term, vote.term) !== 0) return
    if (!vote.granted) {
      // The next election must have a later term than the voter's.
      if (compareTerms(vote.currentTerm, this.currentTerm) > 0) this.enterTerm(vote.currentTerm)
      return
    }

    this.members.learn([[peer, vote.incarnation]])
    election.addVote(peer, vote)
    this.#countVotes()
  }

  #countVotes(): void {
    const { members } = this
    const election = this.#election
    if (election === undefined) return
    const { granted, recovered } = election.count((voter, incarnation) => members.isOutdated(voter, incarnation))
    const unanimous = granted === members.names.length
    if (!unanimous && recovered < members.quorum) return
    if (election.preVote) return this.startElection(false, undefined)
    this.#election = undefined
    this.becomeLeader(election, unanimous)
  }

  /** Whether the current leader's lease allows a vote for a new leader. */
  #mayLeaveLeader(transferredFrom: RaftTerm | undefined): boolean {
    if (transferredFrom !== undefined && compareTerms(transferredFrom, this.leaderTerm) === 0) return true
    return this.leading === undefined ? this.isLeaderSilent() : this.now >= this.leading.leaseUntil
  }

  /** Staggers elections to avoid split votes. The unresponsive leader does not get a slot. */
  get #staggerMs(): number {
    const { length } = this.#precedingCandidates.filter((name) => name !== this.currentTerm.loader)
    return (length * this.options.heartbeat) / 2
  }

  get #ballot(): Ballot {
    return { recovered: this.recovered, incarnation: this.#incarnation, incarnations: this.members.incarnations }
  }

  // Recovery of a voter that has lost its state

  /**
   * Whether this voter's state is complete, so that it counts toward majorities. False after a member restarts without
   * its data, and on the members of a new store.
   */
  get recovered(): boolean {
    return this.#recovered
  }

  /** Whether this node's votes and acknowledgments count toward majorities. */
  get counts(): boolean {
    return this.#recovered && this.persistence.isWorking
  }

  override get votingTerm(): RaftTerm | undefined {
    return this.members.includesSelf && this.counts ? this.currentTerm : undefined
  }

  /** This member has lost its state, or never had any. */
  protected get isRecovering(): boolean {
    return this.members.includesSelf && !this.#recovered
  }

  protected get incarnation(): number {
    return this.#incarnation
  }

  /** The incarnation that the other members must learn, if any. */
  get #announcedIncarnation(): number | undefined {
    return this.#renumbering?.incarnation ?? (this.isRecovering ? this.#incarnation : undefined)
  }

  protected tickRecovery(): void {
    if (this.#announcedIncarnation === undefined) return
    if (this.now - this.#recoveryRequestedAt >= this.options.heartbeat) this.#requestRecovery()
  }

  protected requestRecoveryFrom(peer: string): void {
    const incarnation = this.#announcedIncarnation
    if (incarnation !== undefined && this.members.has(peer)) this.send(peer, { kind: 'recover', incarnation })
  }

  protected recoverReplyReceived(peer: string, reply: RecoverReply): void {
    if (reply.incarnation !== (this.#announcedIncarnation ?? this.#incarnation)) return
    this.members.learn(reply.incarnations)
    if (this.recovered || this.#isSavingRecovery) return this.#renumber(peer, reply)
    if (reply.known > this.#incarnation) {
      this.#incarnation = this.#incarnationAbove(reply.known)
      this.#recovery = new Recovery(this.members.quorum)
      return this.#requestRecovery()
    }
    const earliest = this.#recovery.replyReceived(peer, reply, this.members.names.includes(peer))
    if (earliest !== undefined && compareTerms(earliest, this.currentTerm) > 0) this.enterTerm(earliest)
  }

  /** Overtakes a dead incarnation with a higher number, without losing any state: see `VoterReplica`. */
  #renumber(peer: string, { incarnation, known }: RecoverReply): void {
    if (known > incarnation) {
      this.#renumbering = { incarnation: this.#incarnationAbove(known), knownBy: new Set([this.options.self]) }
      return this.#requestRecovery()
    }
    if (this.#renumbering === undefined || !this.members.names.includes(peer)) return
    if (this.#renumbering.knownBy.add(peer).size < this.members.quorum) return

    this.#incarnation = incarnation
    this.#renumbering = undefined
    this.replies.isDue = true
  }

  /**
   * Returns an incarnation above `known` that another process of this member is very unlikely to have used.
   *
   * `known + 1` would not be unique. Suppose that the members know `a` as incarnation 905, and its clock is set back:
   *
   * 1. `a` restarts as 342, learns of 905, and picks 906. It reaches only `b` with that number, votes for `b`, and dies.
   * 2. `a` restarts as 417. It cannot reach `b`, learns of 905 from the other members, and also picks 906.
   * 3. `b` cannot tell the two processes apart, so it still counts a vote that `a` has forgotten and may contradict.
   *
   * Each process therefore keeps the low bits of its initial number, which come from its start time and a random part.
   * With a modulus of 100, the two processes would pick 942 and 917. The second one moves on to 1017 when it learns of
   * 942, and that voids the vote.
   */
  #incarnationAbove(known: number): number {
    const own = this.options.incarnation
    return own + (Math.floor((known - own) / INCARNATION_MODULUS) + 1) * INCARNATION_MODULUS
  }

  /** Whether a message comes from an outdated incarnation. If so, tells the sender, which may still be running. */
  rejectIfOutdated(peer: string, incarnation: number): boolean {
    if (!this.members.isOutdated(peer, incarnation)) return false
    this.replyToRecover(peer, incarnation)
    return true
  }

  /** Completes the recovery if this voter has caught up. */
  protected checkRecovery(progress: RecoveryProgress): void {
    if (!this.isRecovering || this.#isSavingRecovery || !this.persistence.isWorking) return
    if (this.#recovery.isComplete(progress)) this.completeRecovery()
  }

  protected completeRecovery(): void {
    this.#isSavingRecovery = true
    this.persistence.saveMeta(() => {
      this.#recovered = true
      this.#isSavingRecovery = false
      this.afterRecovery()
    })
  }

  /** Replies to a voter that has lost its state, and remembers its new incarnation. */
  protected replyToRecover(peer: string, incarnation: number): void {
    const known = this.members.incarnationOf(peer)
    const reply = (): void => {
      const { leaderTerm, log } = this
      const last = new Version(leaderTerm.epoch, leaderTerm.loader, log.last.sequence)
      this.send(peer, {
        kind: 'recover-reply',
        incarnation,
        known: Math.max(known, incarnation),
        currentTerm: this.currentTerm,
        recovered: this.counts,
        incarnations: this.members.incarnations,
        leaderLast: this.leading && last,
      })
    }
    if (incarnation <= known) return reply()

    this.members.learn([[peer, incarnation]])
    this.#election?.removeVote(peer)
    if (this.peers.has(peer)) this.leading?.follow(peer)
    this.persistence.saveMeta(reply)
  }

  #requestRecovery(): void {
    this.#recoveryRequestedAt = this.now
    // While a member is being removed, it can still be the leader.
    for (const peer of this.peers.keys()) this.requestRecoveryFrom(peer)
  }
}

/** The voter's state, as reported in its vote. */
export type Ballot = Pick<Vote, 'recovered' | 'incarnation' | 'incarnations'>

/** An election, or a pre-vote, as its candidate sees it. */
export class Election {
  readonly term: RaftTerm
  readonly preVote: boolean
  readonly startedAt: number
  readonly #votes = new Map<string, Ballot>()

  constructor(term: RaftTerm, preVote: boolean, startedAt: number) {
    this.term = term
    this.preVote = preVote
    this.startedAt = startedAt
  }

  addVote(voter: string, ballot: Ballot): void {
    this.#votes.set(voter, ballot)
  }

  removeVote(voter: string): void {
    this.#votes.delete(voter)
  }

  /** Counts the votes, ignoring any from incarnations that have since lost their state. */
  count(isOutdated: (voter: string, incarnation: number) => boolean): {
    readonly granted: number
    readonly recovered: number
  } {
    let [granted, recovered] = [0, 0]
    for (const [voter, ballot] of this.#votes) {
      if (isOutdated(voter, ballot.incarnation)) continue
      granted++
      if (ballot.recovered) recovered++
    }
    return { granted, recovered }
  }
}
