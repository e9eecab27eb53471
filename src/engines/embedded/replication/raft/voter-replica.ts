import type { RaftTerm } from '../../../../store/engine/version.ts'
import { compareTerms, termLeader } from '../../../../store/engine/version.ts'
import type { LeaderLossReason, Refusal } from '../log/actions.ts'
import type { Hello, ReplicaMessage } from '../log/messages.ts'
import { VoterCopy } from './voter-copy.ts'
import { VoterLeader } from './voter-leader.ts'

const RECOVER_ADVICE = 'Start them with their directories. If they are gone for good, run `tsunagi store recover NODE`'

/**
 * A store's replica. The protocol is Raft (Ongaro and Ousterhout, 2014) with pre-vote, leadership transfer and joint
 * consensus. `docs/internals/replication.md` explains why it is safe.
 *
 * Invariants:
 *
 * - A term has at most one leader.
 * - An entry is applied, and so becomes readable, only after a quorum has stored it.
 * - A committed entry is in the log of every later leader, as long as most voters keep their copies.
 *
 * The protocol differs from Raft as follows.
 *
 * **Terms** include the candidate's incarnation, and are ordered by number and then by that name. Two candidates never
 * share a term, so a voter cannot vote twice in one term, and a vote is only a promise not to follow an earlier term.
 *
 * **Votes belong to copies** of the data rather than to nodes. A node that has lost its data has a new copy, which is a
 * learner until the leader promotes it. See `Voters` for quorums, and `Succession` for changes.
 *
 * **Leases.** A voter does not vote for another candidate within `lease` of hearing from its leader. A leader steps
 * down if no quorum has acknowledged it for 90% of `lease`, measured from when it sent the acknowledged message.
 * Safety does not depend on clocks: if they drift by more than 10%, only availability suffers. Reads do not rely on
 * the lease either: see `LeadershipCheck`.
 *
 * **Loaders.** Only the nodes in the `loader` option accept writes, but any voter can be elected, because those nodes
 * may lack committed entries. A leader that may not accept writes brings a `loader` node up to date, and then transfers
 * leadership to it.
 */
export class VoterReplica extends VoterCopy {
  #startedAt: number | undefined
  /** The replica has been ready, so it no longer waits for a promotion. */
  #wasReady = false
  #strangersGreetedAt = Number.NEGATIVE_INFINITY
  #lackedQuorumAt = Number.NEGATIVE_INFINITY

  get ready(): boolean {
    return this.isCurrent ? this.#wasReady || !(this.copy.isEligible && this.awaitsPromotion) : this.#isReadOnly
  }

  /** Whether this node has caught up with a loader, or is one. It may still await its promotion. */
  get isCurrent(): boolean {
    const { leading } = this
    return leading?.acceptsWrites
      ? leading.ready && leading.canStart === undefined
      : this.leader !== undefined && this.isUpToDate
  }

  /** A sole voter cannot lead without a disk. But it is its own quorum, so whatever it has stored is committed. */
  get #isReadOnly(): boolean {
    return this.voters.isSole && this.diskRefusal !== undefined && this.split === undefined
  }

  /**
   * Whether the store needs this node's vote before another node stops. A rollout does that as soon as this one is ready.
   */
  get awaitsPromotion(): boolean {
    const { copy, options } = this
    const { isFixed, sets = [] } = this.table.configuration ?? {}
    const wanted = sets.at(-1)
    if (wanted === undefined || !copy.mayVote || copy.isLeaving || this.diskRefusal !== undefined) return false
    if (this.commitsAlone || sets.every((set) => set.some((voter) => copy.is(voter)))) return false

    if (isFixed) return wanted.some(({ name }) => name === options.self)
    if (wanted.some((voter) => copy.is(voter))) return true
    return wanted.length < 3 && (options.durable || !wanted.some(({ isDurable }) => isDurable))
  }

  /** No leader is in contact, and the connected nodes could not elect one. */
  get lacksQuorum(): boolean {
    return this.split === undefined && this.isLeaderlessFor(0) && !this.voters.isQuorum(() => true)
  }

  /** Whether to inherit free directories. This node's configuration may be outdated, and hide that their votes are needed. */
  get needsVotes(): boolean {
    return this.lacksQuorum || (this.split === undefined && this.isLeaderlessFor(this.options.lease))
  }

  get role(): 'loader' | 'follower' | 'recovering' | 'joining' {
    if (this.acceptsWrites) return 'loader'
    if (this.options.members !== undefined && this.copy.mayVote && !this.voters.includesSelf) return 'recovering'
    return this.leader === undefined ? 'joining' : 'follower'
  }

  get missing(): string | undefined {
    if (this.split !== undefined || !this.isLeaderlessFor(0)) return this.split

    const [stranger] = [...this.strangers].find(([, hello]) => hello?.storeId !== undefined) ?? []
    const other =
      stranger === undefined ? '' : `. ${stranger} has another history of this store, and stores never merge`
    const reason = this.#explainNoLeader()
    return reason === undefined ? other.slice(2) || undefined : reason + other
  }

  /** Why writes fail although the store has a leader: none of the nodes in the `loader` option is connected. */
  get absentLoader(): string | undefined {
    return this.loaderRefusal((name) => this.isConnected(name))?.message
  }

  #explainNoLeader(): string | undefined {
    const { currentTerm, options, voters } = this
    if (this.holdReason !== undefined) return this.holdReason
    if (this.storeId === undefined) {
      const absent = options.members?.filter((name) => !this.isConnected(name)) ?? []
      const rule = 'a store without data starts when all its members are connected'
      return absent.length > 0 ? `waiting for ${absent.join(', ')}: ${rule}` : this.foundingProblem
    }
    if (voters.configuration !== undefined && this.lacksQuorum) {
      return `there is no quorum without ${voters.missing.join(', ')}. ${RECOVER_ADVICE}`
    }
    if (!this.isLeaderlessFor(options.lease)) return undefined
    if (voters.configuration === undefined) {
      const [holder] = [...this.peers].find(([, { committed }]) => committed.sequence > 0) ?? []
      const what = holder === undefined ? 'no connected node has its data' : `${holder} has its data, but no quorum`
      return `${what}. Some voters are missing. ${RECOVER_ADVICE}`
    }

    // A voter that has just returned needs time for an election.
    if (this.now - this.#lackedQuorumAt < options.lease) return undefined

    const last = termLeader(currentTerm)
    if (last !== '' && !this.isConnected(last) && voters.names.size > 1) {
      return `this node is not connected to ${last}, which the other voters may still follow. Check the link between the two`
    }
    const others = [...voters.names].filter((name) => name !== options.self).sort()
    if (others.length === 0) return 'this node is the only voter, and has not saved its new term. Check its disk'
    return `too few of the voters ${others.join(', ')} respond. Check their machines, the network and their disks, or look for a blocked process`
  }

  protected refusal(): Refusal | undefined {
    const { diskRefusal, options, voters } = this
    if (this.split !== undefined) return { code: 'ERR_STORE_SPLIT', message: this.split }

    const isPair = voters.names.size === 2 && voters.configuration?.sets.every((set) => set.length <= 2)
    if (diskRefusal !== undefined && !isPair && !voters.isQuorum((name) => name !== options.self)) return diskRefusal
    if (this.lacksQuorum && this.#hasGivenUp) {
      return { code: 'ERR_NO_QUORUM', message: this.missing ?? 'the store has no quorum' }
    }
    return this.loaderRefusal((name) => this.isConnected(name))
  }

  /** Whether writes should fail rather than wait. The proof of an exit, or an inheritance, can restore a quorum. */
  get #hasGivenUp(): boolean {
    const { cache, lease, members } = this.options
    const connected = members?.filter((name) => this.isConnected(name))
    if (members !== undefined && 2 * (connected?.length ?? 0) <= members.length) return true
    return (this.storeId !== undefined || cache !== undefined) && this.isLeaderlessFor(2 * lease)
  }

  // Events

  protected override admits(peer: string, hello: Hello): boolean {
    // The reply must already say whether this node can take the peer's vote: see `successors`.
    this.#checkEligibility([hello])
    return super.admits(peer, hello)
  }

  override receive(peer: string, message: ReplicaMessage, now: number): void {
    if (message.kind === 'bye') {
      this.strangers.delete(peer)
      if (peer === this.termLeader) this.forgetLeader('left')
    }
    super.receive(peer, message, now)
  }

  override peerDown(peer: string, now: number): void {
    super.peerDown(peer, now)
    this.leading?.removeFollower(peer)
    this.forgetVote(peer)
    this.updateVoters()

    if (peer === this.termLeader) {
      this.receiver.drop()
      this.forgetLeader('disconnected')
    }
    if (peer === this.termHolder) this.leaderLost()
  }

  override peerExited(peer: string, client: string, now: number): void {
    super.peerExited(peer, client, now)
    this.voters.ended(client, Number.POSITIVE_INFINITY)
    this.updateVoters()
    if (this.voters.isSole) this.electSoon()
  }

  awaitsExitOf(client: string): boolean {
    return this.voters.all.some((voter) => voter.client === client)
  }

  tick(now: number): void {
    this.now = now
    this.checkDeadlines()
    this.#checkEligibility(this.peers.values())
    if (this.leading !== undefined) this.leading.tick()
    else if (this.termLeader !== undefined && this.isLeaderSilent()) {
      this.forgetLeader('unresponsive')
      this.delayElection(0)
    }
  }

  override flush(now: number): void {
    this.now = now
    if (this.split !== undefined) return super.flush(now)

    this.checkDeadlines()
    if (this.hasDivergedFromPeers && this.isLeaderlessFor(this.options.lease)) {
      this.markSplit(
        `this node's copy and that of ${this.uncoveredPeers.join(', ')} each have writes that the other lacks`,
      )
    }
    this.tickElection()
    this.leading?.advance()
    if (this.persistence.isStopped && this.copy.isEligible && this.hasMatched) this.startSaving()
    super.flush(now)

    // The time counts from when the loss is noticed, or a process that was frozen would give up as soon as it resumes.
    this.leaderlessSince = this.isLeaderlessFor(0) ? (this.leaderlessSince ?? now) : undefined
    if (this.lacksQuorum) this.#lackedQuorumAt = now
    this.#wasReady ||= this.ready
    if (this.strangers.size > 0 && this.leading?.ready && now - this.#strangersGreetedAt >= this.options.heartbeat) {
      this.#strangersGreetedAt = now
      this.greetStrangers()
    }
  }

  override close(): void {
    this.transferLeadership(this.leading?.succession.likeliestSuccessor, 'left')
    super.close()
    for (const peer of this.strangers.keys()) this.send(peer, { kind: 'bye' })
  }

  protected handle(peer: string, message: ReplicaMessage): void {
    // Data from 1.x takes part only in founding.
    if (this.storeId === undefined || this.peers.get(peer)?.storeId !== this.storeId) return
    switch (message.kind) {
      case 'append':
        return this.appendReceived(peer, message)
      case 'compare':
        if (this.follows(peer, message.term)) this.receiver.compareReceived(peer, message, this.hasDiverged)
        return
      case 'snapshot':
      case 'differences':
        if (this.follows(peer, message.term)) this.receivePart(peer, message)
        return
      case 'vote-request':
        if (termLeader(message.term) === peer) this.voteRequested(peer, message)
        return
      case 'vote':
        return this.voteReceived(peer, message)
      case 'timeout-now':
        if (peer !== this.termLeader || compareTerms(message.term, this.currentTerm) !== 0 || !this.counts) return
        this.forgetLeader('handover')
        this.startElection(false, message.term)
    }
  }

  protected checkDeadlines(): void {
    if (this.leading !== undefined && this.now >= this.leading.leaseUntil) this.stepDown('quorum')
  }

  #checkEligibility(peers: Iterable<Hello>): void {
    this.#startedAt ??= this.now
    if (this.copy.isEligible || !this.copy.deservesVote(peers, this.now - this.#startedAt)) return
    this.copy.isEligible = true
    this.announce()
  }

  /** The connections stay open, so the other voters would otherwise wait for a lease, and the other of a pair forever. */
  protected afterDiskFailure(): void {
    const successor = this.leading?.succession.likeliestSuccessor
    const hasLed = this.leaderTerm.epoch > 0
    this.withdraw()
    this.stepDown('disk')
    this.copy.incarnation++
    this.updateVoters()
    this.announce()
    if (successor !== undefined) this.send(successor, { kind: 'timeout-now', term: this.leaderTerm })

    // Until this node has followed or led, its whole log comes from the disk.
    if (this.#isReadOnly) this.commitTo(hasLed ? this.persistence.savedIndex : this.log.last.sequence)
    this.replies.isDue = true
  }

  // Leading

  protected becomeLeader(term: RaftTerm, termStart: number, canStart?: () => boolean): void {
    const { loader, self } = this.options
    this.standDown('election')
    this.leaderTerm = term
    this.allIndex = 0
    this.#strangersGreetedAt = Number.NEGATIVE_INFINITY

    const acceptsWrites = loader?.includes(self) ?? true
    this.leading = new VoterLeader(this, { acceptsWrites, termStart })
    this.leading.canStart = canStart
    if (this.log.last.sequence < termStart) this.leading.appendOwn({ kind: 'none' })
    this.setLeader(acceptsWrites ? self : undefined, 'election')
  }

  protected get commitsAlone(): boolean {
    return this.leading !== undefined && this.voters.isSole
  }

  transferLeadership(successor: string | undefined, reason: LeaderLossReason): void {
    if (successor === undefined) return
    this.send(successor, { kind: 'timeout-now', term: this.leaderTerm })
    this.stepDown(reason)
    this.delayElection()
  }

  // Leaving

  /** Asks for this node's vote and leadership to move to a node that is staying. It keeps working as a learner. */
  resign(): void {
    if (this.copy.isLeaving) return
    this.copy.isLeaving = true
    this.updateVoters()
    this.announce()
  }

  /** The peers that can take this node's vote. */
  get successors(): string[] {
    const needsDisk = this.voters.all.some(({ isDurable }) => isDurable)
    // A node that has only sent its greeting, and may be busy starting, becomes eligible once it reads this node's.
    const isEligible = (peer: Hello): boolean => peer.isEligible || (peer.wantsReply && this.copy.isKin(peer.profile))
    const canVote = (peer: Hello): boolean => isEligible(peer) && !peer.isLeaving && (peer.isDurable || !needsDisk)
    return [...this.peers].filter(([, peer]) => canVote(peer)).map(([name]) => name)
  }

  /** Whether this node has a vote or the leadership, and can expect a staying node to take it. */
  get isHandingOver(): boolean {
    const { leading, options, voters } = this
    // If the winner of an election freezes, the next one starts only after a lease.
    if (this.split !== undefined || this.lacksQuorum || this.isLeaderlessFor(2 * options.lease)) return false
    if (leading?.succession.betterLeader !== undefined) return true
    return !voters.configuration?.isFixed && this.hasVote && !this.#isReadOnly && this.successors.length > 0
  }
}
