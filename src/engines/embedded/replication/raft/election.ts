import {
  compareTerms,
  fenceBaseOf,
  type RaftTerm,
  termLeader,
  termName,
  toFencingToken,
} from '../../../../store/engine/version.ts'
import { noTerm } from '../log/log.ts'
import type { TimeoutNow, Vote, VoteRequest } from '../log/messages.ts'
import type { ReplicaState } from './replica-state.ts'

/** Fencing tokens per millisecond between two foundings. No store commits that many entries. */
const TOKENS_PER_MS = 1024
/** How often the time for an election can double. The longest is then 16 heartbeats. */
const MAX_ELECTION_DOUBLINGS = 3

/** An election, or a pre-vote, as its candidate sees it. */
interface Campaign {
  readonly term: RaftTerm
  readonly preVote: boolean
  readonly votes: Set<string>
}

interface Context extends ReplicaState {
  readonly leading: { readonly leaseUntil: number } | undefined
  readonly follower: { readonly leader: string | undefined; forgetLeader(reason: 'handover'): void }
  readonly lineage: { readonly holdReason: string | undefined }
}

/** A replica's term, its votes, and the candidate role. Learners keep a term too, but do not campaign. */
export class Election {
  /** Raft's currentTerm: the latest term that this node knows. Leaders of earlier terms are rejected. */
  currentTerm: RaftTerm = noTerm
  /** The latest term that is on this node's disk. */
  savedTerm: RaftTerm = noTerm
  /** The node that leads, or campaigns for, {@link currentTerm}. */
  termHolder: string | undefined
  readonly #replica: Context
  /** Undefined unless this node is a candidate. */
  #campaign: Campaign | undefined
  #electionAt = Number.NEGATIVE_INFINITY
  /** How many elections this node has started since it last knew a leader. */
  #attempts = 0
  #leaderSeenAt = Number.NEGATIVE_INFINITY

  constructor(replica: Context) {
    this.#replica = replica
  }

  step(peer: string, message: VoteRequest | Vote | TimeoutNow): void {
    const { counts, follower } = this.#replica
    switch (message.kind) {
      case 'vote-request':
        return termLeader(message.term) === peer && counts ? this.#voteRequested(peer, message) : undefined
      case 'vote':
        return this.#voteReceived(peer, message)
      case 'timeout-now':
        if (peer !== follower.leader || compareTerms(message.term, this.currentTerm) !== 0 || !counts) return
        follower.forgetLeader('handover')
        this.#start(false, message.term)
    }
  }

  // Campaigning

  /** Starts an election if the election timeout has expired. */
  startIfDue(): void {
    const replica = this.#replica
    // A reopened directory may be a clone or a backup, which only the nodes that are already running can tell.
    if (replica.leading !== undefined || replica.now < this.#electionAt || replica.isSearching) return
    // A node that the latest configuration removes must still campaign until that is committed, because it may have the
    // only complete log (Ongaro 2014, section 4.2.2).
    if (replica.hasVote && replica.counts && replica.lineage.holdReason === undefined)
      this.#start(!replica.voters.isSole)
  }

  /**
   * Becomes a candidate.
   *
   * @param preVote only asks whether the voters would grant their votes, so that a node that cannot win does not
   *   disrupt the leader (Ongaro 2014, section 9.6)
   * @param transferredFrom the term of the leader that transferred leadership to this node
   */
  #start(preVote: boolean, transferredFrom?: RaftTerm, floor?: number): void {
    const { log, now, options, voters } = this.#replica
    const { heartbeat, self } = options
    // Every vote waits for a sync, so on slow disks, a fixed window would never be enough.
    const windowMs = preVote ? heartbeat / 2 : 2 * heartbeat * 2 ** Math.min(this.#attempts++, MAX_ELECTION_DOUBLINGS)
    const term = this.nextTerm(floor)
    if (!preVote) this.enterTerm(term, self)
    this.#electionAt = now + windowMs + this.#staggerMs / 2

    const campaign: Campaign = { term, preVote, votes: new Set() }
    this.#campaign = campaign
    const request: VoteRequest = { kind: 'vote-request', term, last: log.last, preVote, transferredFrom }
    for (const name of voters.names) if (name !== self) this.#replica.send(name, request)
    if (preVote) return this.#addVote(campaign, self)

    this.saveTerm(() => this.#addVote(campaign, self))
    // A sole voter commits nothing before its own disk has the term, so the term can share a sync with the first entry.
    if (voters.isSole) this.#addVote(campaign, self)
  }

  #voteReceived(peer: string, vote: Vote): void {
    const campaign = this.#campaign
    if (campaign?.preVote !== vote.preVote || compareTerms(campaign.term, vote.term) !== 0) return
    if (vote.granted) this.#addVote(campaign, peer)
    // The next election must have a later term than the voter's.
    else if (compareTerms(vote.currentTerm, this.currentTerm) > 0) this.enterTerm(vote.currentTerm)
  }

  #addVote(campaign: Campaign, voter: string): void {
    if (this.#campaign !== campaign) return
    campaign.votes.add(voter)
    if (!this.#replica.voters.isQuorum((name) => campaign.votes.has(name))) return
    if (campaign.preVote) return this.#start(false)

    this.#campaign = undefined
    this.#attempts = 0
    this.#replica.becomeLeader(campaign.term, this.#replica.log.last.sequence + 1)
  }

  /** Called when the voters have changed, so that the votes so far may now be a quorum. */
  recount(): void {
    const { options, voters } = this.#replica
    const campaign = this.#campaign
    if (campaign && (voters.isSole || campaign.votes.has(options.self))) this.#addVote(campaign, options.self)
  }

  /** Ends this node's candidacy, for example because its saves will not reach the disk. */
  withdraw(): void {
    this.#campaign = undefined
  }

  /** Voids a peer's vote, which it has cast for other ids than it now has. */
  forgetVote(peer: string): void {
    this.#campaign?.votes.delete(peer)
  }

  // Voting

  #voteRequested(peer: string, { term, preVote, last, transferredFrom }: VoteRequest): void {
    const replica = this.#replica
    // Another voter's refusal can announce a term before its candidate asks. A term has only one candidate.
    const order = compareTerms(term, this.currentTerm)
    const isOpen = order > 0 || (order === 0 && this.termHolder === undefined)
    const granted = isOpen && this.#mayLeaveLeader(peer, transferredFrom) && last.compare(replica.log.last) >= 0
    const reply = (): void =>
      replica.send(peer, { kind: 'vote', term, preVote, granted, currentTerm: this.currentTerm })
    if (!granted || preVote) return reply()

    // Abandon any pre-vote, even for a later term. If it succeeded, this node would depose the leader that it elects.
    this.#campaign = undefined
    this.enterTerm(term, peer)
    const awaitCandidate = (): void => {
      this.#leaderSeenAt = this.#replica.now
      this.postpone()
    }
    awaitCandidate()
    this.saveTerm(() => {
      if (this.currentTerm === term) awaitCandidate()
      reply()
    })
  }

  /** Whether the current leader's lease allows a vote for a new leader. */
  #mayLeaveLeader(candidate: string, transferredFrom: RaftTerm | undefined): boolean {
    const { leaderTerm, leading, now } = this.#replica
    // A leader that campaigns has stepped down. Its heartbeats may only have waited while this node was frozen.
    if (candidate === this.termHolder) return true
    if (transferredFrom !== undefined && compareTerms(transferredFrom, leaderTerm) === 0) return true
    return leading === undefined ? this.isLeaderSilent() : now >= leading.leaseUntil
  }

  // Terms

  /** Enters a term that is not earlier, stepping down if this node is the leader. @param holder its leader or candidate, if known */
  enterTerm(term: RaftTerm, holder?: string): void {
    this.currentTerm = term
    this.termHolder = holder
    if (this.#campaign !== undefined && compareTerms(term, this.#campaign.term) > 0) this.#campaign = undefined
    this.#replica.stepDown('election')
  }

  /** Saves the current term, and then runs `then`, unless the disk fails first. */
  saveTerm(then: () => void): void {
    const term = this.currentTerm
    this.#replica.persistence.saveMeta(() => {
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
  nextTerm(floor = 0): RaftTerm {
    const base = Math.max(fenceBaseOf(this.#replica.log.last) ?? this.freshFence, floor)
    return { epoch: this.currentTerm.epoch + 1, loader: termName(this.#replica.options.client, base) }
  }

  /** A token above any that an earlier store, or a voter that is now missing, can have issued. */
  get freshFence(): number {
    const { log, now, options } = this.#replica
    return Math.max(Math.floor(now + options.wallOffset()) * TOKENS_PER_MS, toFencingToken(log.last))
  }

  /**
   * Makes the leader's next fencing tokens higher than `floor`. It transfers leadership to this node itself, so that the
   * voters do not wait for its lease to end.
   */
  raiseFence(floor: number): void {
    if (toFencingToken(this.#replica.log.last) <= floor) this.#start(false, this.#replica.leaderTerm, floor)
  }

  /** This node has helped to elect no leader after this term. Undefined unless it counts toward a quorum. */
  get votingTerm(): RaftTerm | undefined {
    return this.#replica.voters.includesSelf && this.#replica.counts ? this.currentTerm : undefined
  }

  // Timing

  /** Whether no leader has been in contact for a full `lease`. */
  isLeaderSilent(): boolean {
    return this.#replica.now >= this.#leaderSeenAt + this.#replica.options.lease
  }

  hasHeardFromLeader(since: number): boolean {
    return this.#leaderSeenAt > since
  }

  leaderContacted(): void {
    this.#campaign = undefined
    this.#attempts = 0
    this.#leaderSeenAt = this.#replica.now
    this.#electionAt = this.#replica.now + this.#replica.options.lease
  }

  /**
   * Voters that are still connected to a lost leader will not vote for another candidate, so the election is delayed
   * briefly until they have noticed too.
   */
  peerDown(peer: string): void {
    if (peer !== this.termHolder) return
    this.#leaderSeenAt = Number.NEGATIVE_INFINITY
    this.#campaign = undefined
    this.#electAfter(0.02 * this.#replica.options.heartbeat + this.#staggerMs)
  }

  /** Called when a quorum may have become possible. */
  startSoon(): void {
    const { leading, options, voters } = this.#replica
    const isIdle = leading === undefined && this.isLeaderSilent() && this.#campaign?.preVote !== false
    if (!isIdle || !this.#replica.hasVote || !voters.hasQuorum) return
    this.#electAfter(voters.isSole ? 0 : 0.02 * options.heartbeat + this.#staggerMs)
  }

  /** Postpones this node's next election by `time` milliseconds, so that another node can win. */
  postpone(time = this.#replica.options.lease): void {
    this.#electionAt = this.#replica.now + time + this.#staggerMs
  }

  #electAfter(delay: number): void {
    this.#electionAt = this.#replica.now + delay
    // Timers can fire slightly early.
    this.#replica.emit({ kind: 'wake', delay: delay + 1 })
  }

  /** Staggers elections to avoid split votes. Loaders go first, leaving nodes last, and the lost leader gets no slot. */
  get #staggerMs(): number {
    const { copy, options, peers, voters } = this.#replica
    const { heartbeat, loader = [], self } = options
    const { names } = voters
    const isLeaving = (name: string): boolean => (name === self ? copy : peers.get(name))?.isLeaving === true
    const order = [...new Set([...loader.filter((name) => names.has(name)), ...names])]
      .filter((name) => name === self || name !== this.termHolder)
      .sort((a, b) => Number(isLeaving(a)) - Number(isLeaving(b)))
    return ((names.has(self) ? order.indexOf(self) : order.length) * heartbeat) / 2
  }
}
