import type { RaftTerm } from '../../../../store/engine/version.ts'
import { compareTerms, fenceBaseOf, termName, toFencingToken } from '../../../../store/engine/version.ts'
import type { LeaderLossReason, ReplicaMeta } from '../log/actions.ts'
import type { Configuration } from '../log/configuration.ts'
import { noTerm } from '../log/log.ts'
import type { Vote, VoteRequest } from '../log/messages.ts'
import { Replica } from '../replica/replica.ts'
import { Copy, type VoterOptions } from './copy.ts'
import type { VoterLeader } from './voter-leader.ts'
import { Voters } from './voters.ts'

/** Fencing tokens per millisecond between two foundings. No store commits that many entries. */
const TOKENS_PER_MS = 1024
/** How often the time for an election can double. The longest is then 16 heartbeats. */
const MAX_ELECTION_DOUBLINGS = 3

/** An election, or a pre-vote, as its candidate sees it. */
interface Election {
  readonly term: RaftTerm
  readonly preVote: boolean
  readonly votes: Set<string>
}

/** Terms and elections, as the base class of `VoterFollower`. Learners use it too, but do not campaign. */
export abstract class Voter extends Replica {
  declare readonly options: VoterOptions
  readonly copy: Copy
  readonly voters: Voters
  protected leading: VoterLeader | undefined
  /** Raft's currentTerm: the latest term that this node knows. Leaders of earlier terms are rejected. */
  protected currentTerm: RaftTerm = noTerm
  /** The latest term that is on this node's disk. */
  protected savedTerm: RaftTerm = noTerm
  /** The node that leads, or campaigns for, {@link currentTerm}. */
  protected termHolder: string | undefined
  /** Why this copy must not campaign: see `VoterCopy.hold`. */
  holdReason: string | undefined
  #election: Election | undefined
  #electionAt = Number.NEGATIVE_INFINITY
  /** How many elections this node has started since it last knew a leader. */
  #attempts = 0
  #leaderSeenAt = Number.NEGATIVE_INFINITY

  constructor(options: VoterOptions) {
    super(options)
    this.copy = new Copy(options)
    this.voters = new Voters(this.copy, this.peers)
  }

  /**
   * @param termStart the index of the term's first entry
   * @param canStart see `VoterLeader.canStart`
   */
  protected abstract becomeLeader(term: RaftTerm, termStart: number, canStart?: () => boolean): void

  protected get highestTerm(): number {
    return Math.max(this.currentTerm.epoch, this.leaderTerm.epoch)
  }

  protected meta(): ReplicaMeta {
    return { currentTerm: this.currentTerm, copy: this.copy.saved }
  }

  /** Whether this node's votes and acknowledgments are backed by its storage. */
  get counts(): boolean {
    return this.persistence.isWorking
  }

  get votingTerm(): RaftTerm | undefined {
    return this.voters.includesSelf && this.counts ? this.currentTerm : undefined
  }

  /** Whether this node has a vote in the last configuration that is known to be committed, or in any later one. */
  get hasVote(): boolean {
    const { copy, log, table, voters } = this
    const isIn = (configuration: Configuration | undefined): boolean =>
      configuration?.sets.some((set) => set.some((voter) => copy.ids.includes(voter.copy))) === true
    if (voters.includesSelf || isIn(table.configuration)) return true
    if (voters.configuration === table.configuration) return false

    const pending = log.after(table.lastApplied.sequence, Number.POSITIVE_INFINITY)
    return pending.some(({ operation }) => operation.kind === 'configure' && isIn(operation.configuration))
  }

  /** Puts a configuration into effect. Without one, applies a change of the peers, the copy or the proofs. */
  updateVoters(configuration: Configuration | undefined = this.voters.configuration): void {
    this.voters.update(configuration)
    this.leading?.votersChanged()

    const election = this.#election
    const { self } = this.options
    if (election !== undefined && (this.voters.isSole || election.votes.has(self))) this.#addVote(election, self)
  }

  /** Finds the latest configuration, after entries were removed or the table was replaced. */
  protected findVoters(): void {
    const { log, table } = this
    for (let index = log.last.sequence; index > table.lastApplied.sequence; index--) {
      const operation = log.entry(index)?.operation
      if (operation?.kind === 'configure') return this.updateVoters(operation.configuration)
    }
    this.voters.update(table.configuration)
  }

  // Timing

  /** Starts an election if the election timeout has expired. */
  protected tickElection(): void {
    // A reopened directory may be a clone or a backup, which only the nodes that are already running can tell.
    if (this.leading !== undefined || this.now < this.#electionAt || this.isSearching) return
    // A node that the latest configuration removes must still campaign until that is committed, because it may have the
    // only complete log (Ongaro 2014, section 4.2.2).
    if (this.hasVote && this.counts && this.holdReason === undefined) this.startElection(!this.voters.isSole, undefined)
  }

  /** Whether no leader has been in contact for a full `lease`. */
  protected isLeaderSilent(): boolean {
    return this.now >= this.#leaderSeenAt + this.options.lease
  }

  protected hasHeardFromLeader(since: number): boolean {
    return this.#leaderSeenAt > since
  }

  protected leaderContacted(): void {
    this.#election = undefined
    this.#attempts = 0
    this.#leaderSeenAt = this.now
    this.#electionAt = this.now + this.options.lease
  }

  /**
   * Called when the connection to the leader is lost. Voters that are still connected to it will not vote for another
   * candidate, so the election is delayed briefly until they have noticed too.
   */
  protected leaderLost(): void {
    this.#leaderSeenAt = Number.NEGATIVE_INFINITY
    this.#election = undefined
    this.#electAfter(0.02 * this.options.heartbeat + this.#staggerMs)
  }

  /** Called when a quorum may have become possible. */
  protected electSoon(): void {
    const isIdle = this.leading === undefined && this.isLeaderSilent() && this.#election?.preVote !== false
    if (!isIdle || !this.hasVote || !this.voters.isQuorum(() => true)) return
    this.#electAfter(this.voters.isSole ? 0 : 0.02 * this.options.heartbeat + this.#staggerMs)
  }

  /** Postpones this node's next election by `time` milliseconds, so that another node can win. */
  protected delayElection(time = this.options.lease): void {
    this.#electionAt = this.now + time + this.#staggerMs
  }

  #electAfter(delay: number): void {
    this.#electionAt = this.now + delay
    // Timers can fire slightly early.
    this.emit({ kind: 'wake', delay: delay + 1 })
  }

  /** Staggers elections to avoid split votes. Loaders go first, leaving nodes last, and the lost leader gets no slot. */
  get #staggerMs(): number {
    const { heartbeat, loader = [], self } = this.options
    const { names } = this.voters
    const isLeaving = (name: string): boolean => (name === self ? this.copy : this.peers.get(name))?.isLeaving === true
    const order = [...new Set([...loader.filter((name) => names.has(name)), ...names])]
      .filter((name) => name === self || name !== this.termHolder)
      .sort((a, b) => Number(isLeaving(a)) - Number(isLeaving(b)))
    return ((names.has(self) ? order.indexOf(self) : order.length) * heartbeat) / 2
  }

  // Terms

  /** Stops leading. Does nothing on a node that is not the leader. */
  stepDown(reason: LeaderLossReason): void {
    if (this.leading === undefined) return
    this.leading.end()
    this.leading = undefined
    this.delayElection(this.options.heartbeat)
    this.setLeader(undefined, reason)
  }

  /** Enters a later term, stepping down if this node is the leader. @param holder its leader or candidate, if known */
  enterTerm(term: RaftTerm, holder?: string): void {
    this.currentTerm = term
    this.termHolder = holder
    if (this.#election !== undefined && compareTerms(term, this.#election.term) > 0) this.#election = undefined
    this.stepDown('election')
  }

  /** Saves the current term, and then runs `then`, unless the disk fails first. */
  protected saveTerm(then: () => void): void {
    const term = this.currentTerm
    this.persistence.saveMeta(() => {
      this.savedTerm = term
      then()
    })
  }

  /**
   * The term in which this node would lead. It keeps the fence base of the log, which has every committed entry if this
   * node wins, so tokens only ever increase.
   *
   * @param floor a token that all of the term's tokens must exceed
   */
  protected nextTerm(floor = 0): RaftTerm {
    const base = Math.max(fenceBaseOf(this.log.last) ?? this.freshFence, floor)
    return { epoch: this.currentTerm.epoch + 1, loader: termName(this.options.client, base) }
  }

  /** A token above any that an earlier store, or a voter that is now missing, can have issued. */
  protected get freshFence(): number {
    return Math.max(Math.floor(this.now + this.options.wallOffset()) * TOKENS_PER_MS, toFencingToken(this.log.last))
  }

  /** Transfers leadership to this node itself, so that the voters do not wait for its lease to end. */
  raiseFence(floor: number): void {
    if (toFencingToken(this.log.last) <= floor) this.startElection(false, this.leaderTerm, floor)
  }

  // Elections

  /** Ends this node's candidacy, for example because its saves will not reach the disk. */
  protected withdraw(): void {
    this.#election = undefined
  }

  /** Voids a peer's vote, which it has cast for other ids than it now has. */
  protected forgetVote(peer: string): void {
    this.#election?.votes.delete(peer)
  }

  /**
   * Becomes a candidate.
   *
   * @param preVote only asks whether the voters would grant their votes, so that a node that cannot win does not
   *   disrupt the leader (Ongaro 2014, section 9.6)
   * @param transferredFrom the term of the leader that transferred leadership to this node
   */
  protected startElection(preVote: boolean, transferredFrom: RaftTerm | undefined, floor?: number): void {
    const { heartbeat, self } = this.options
    // Every vote waits for a sync, so on slow disks, a fixed window would never be enough.
    const windowMs = preVote ? heartbeat / 2 : 2 * heartbeat * 2 ** Math.min(this.#attempts++, MAX_ELECTION_DOUBLINGS)
    const term = this.nextTerm(floor)
    if (!preVote) this.enterTerm(term, self)
    this.#electionAt = this.now + windowMs + this.#staggerMs / 2

    const election: Election = { term, preVote, votes: new Set() }
    this.#election = election
    const request: VoteRequest = { kind: 'vote-request', term, last: this.log.last, preVote, transferredFrom }
    for (const name of this.voters.names) if (name !== self) this.send(name, request)
    if (preVote) return this.#addVote(election, self)

    this.saveTerm(() => this.#addVote(election, self))
    // A sole voter commits nothing before its own disk has the term, so the term can share a sync with the first entry.
    if (this.voters.isSole) this.#addVote(election, self)
  }

  protected voteRequested(peer: string, { term, preVote, last, transferredFrom }: VoteRequest): void {
    if (!this.counts) return
    const isLater = compareTerms(term, this.currentTerm) > 0
    const granted = isLater && this.#mayLeaveLeader(peer, transferredFrom) && last.compare(this.log.last) >= 0
    const reply = (): void => this.send(peer, { kind: 'vote', term, preVote, granted, currentTerm: this.currentTerm })
    if (!granted || preVote) return reply()

    // Abandon any pre-vote, even for a later term. If it succeeded, this node would depose the leader that it elects.
    this.#election = undefined
    this.enterTerm(term, peer)
    const awaitCandidate = (): void => {
      this.#leaderSeenAt = this.now
      this.delayElection()
    }
    awaitCandidate()
    this.saveTerm(() => {
      if (this.currentTerm === term) awaitCandidate()
      reply()
    })
  }

  protected voteReceived(peer: string, vote: Vote): void {
    const election = this.#election
    if (election?.preVote !== vote.preVote || compareTerms(election.term, vote.term) !== 0) return
    if (vote.granted) this.#addVote(election, peer)
    // The next election must have a later term than the voter's.
    else if (compareTerms(vote.currentTerm, this.currentTerm) > 0) this.enterTerm(vote.currentTerm)
  }

  #addVote(election: Election, voter: string): void {
    if (this.#election !== election) return
    election.votes.add(voter)
    if (!this.voters.isQuorum((name) => election.votes.has(name))) return
    if (election.preVote) return this.startElection(false, undefined)

    this.#election = undefined
    this.#attempts = 0
    this.becomeLeader(election.term, this.log.last.sequence + 1)
  }

  /** Whether the current leader's lease allows a vote for a new leader. */
  #mayLeaveLeader(candidate: string, transferredFrom: RaftTerm | undefined): boolean {
    // A leader that campaigns has stepped down. Its heartbeats may only have waited while this node was frozen.
    if (candidate === this.termHolder) return true
    if (transferredFrom !== undefined && compareTerms(transferredFrom, this.leaderTerm) === 0) return true
    return this.leading === undefined ? this.isLeaderSilent() : this.now >= this.leading.leaseUntil
  }
}
