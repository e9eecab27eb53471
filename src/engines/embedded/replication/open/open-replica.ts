import { PauseDetector } from '../../../../base/pause-detector.ts'
import { toFencingToken } from '../../../../store/engine/version.ts'
import type { LeaderLossReason, Refusal } from '../log/actions.ts'
import { type Hello, peerListMessages, type ReplicaMessage } from '../log/messages.ts'
import { compareRanks, decodeHello, encodeRank, isImpaired, type PeerInfo, type Rank } from '../log/rank.ts'
import { type Candidate, offersData, pickLeader } from './leader-choice.ts'
import { LeadershipClaim } from './leadership-claim.ts'
import { TransferAcceptance, transferMessages } from './leadership-transfer.ts'
import { OpenFollower } from './open-follower.ts'
import { OpenLeader } from './open-leader.ts'
import { PeerCopies } from './peer-copies.ts'
import { Seniority } from './seniority.ts'

/**
 * Replication for a store without members. Membership is whichever nodes are connected, so there is no fixed quorum,
 * and the design favors availability: each side of a partition has its own leader and accepts writes. This is not Raft.
 * There are no votes, and entries are applied before they are committed.
 *
 * Invariants:
 *
 * - Connected nodes converge on one leader and one state.
 * - A leader accepts a follower only once its version vector covers the follower's, so joining never drops a write
 *   without merging it.
 * - Writes that follow a merge have higher versions than any earlier write on either side.
 *
 * **Leader selection.** All nodes apply the same rule to the same hellos. Nodes that have joined the store before rank
 * first, so an empty node never leads while another has data. Among those, the `loader` option decides. Without that
 * option, the current leader stays, or else the oldest store that is up to date leads. A node that selects a peer joins
 * it, and a node that selects itself starts a new term. The `loader` option can prefer a follower to the leader. The
 * followers then stay until the leader has stepped down or timed out, so that the two do not both accept writes.
 *
 * **Writes** are applied immediately by the leader, and on arrival by followers. `majority` and `all` durability refer
 * to the leader, its current followers, and the nodes with data that it expects to join.
 *
 * **Partitions.** A joining replica sends its version vector. If the leader does not cover it, the replica uploads its
 * state, and the leader merges it (see `Merge`) in a term higher than either side's. The replica then installs the
 * leader's snapshot. The same happens when a leader dies and its followers have received different amounts of its log,
 * so a write survives if any follower has it. For a large table, both transfers have only the differences: see
 * `Comparison`.
 *
 * **Timeouts.** A leader or follower that is unresponsive for `lease` is treated as disconnected until it responds
 * again. Halfway through a leader's timeout, its followers probe all other nodes, so that they do not lose another
 * `lease` on a successor that is also unresponsive.
 *
 * **Pauses.** A node that was itself paused or blocked for half a `lease` restarts every peer's timeout. If it was the
 * leader, it may have been replaced, so it steps down and resumes only if no peer claims leadership within a heartbeat.
 * After a longer pause, and at startup, `LeadershipGuard` also applies. `LeadershipClaim` covers a pause during a
 * takeover.
 *
 * **Disk faults.** A node whose disk is not working keeps its data and follows the log, but majorities are computed
 * without it. It leads only if no healthy node is up to date. It then appends no requests, but serves reads and copies,
 * and resigns as soon as a healthy follower has caught up.
 *
 * A term contains the incarnation of the leader's store instead of the node name, because a node that has lost its
 * state may reuse a term number.
 */
export class OpenReplica extends OpenFollower {
  /** Whether this replica began to lead without any data. */
  hasStartedEmpty = false
  /** Peers that have selected this empty replica. They are free to start the store, and would wait for it forever. */
  readonly #selectedBy = new Set<string>()
  /** Undefined unless this replica is leaving. */
  #leaving: { readonly hasSuccessor: boolean } | undefined
  /** This closing replica cannot reach the leader: see `#detectStranding`. */
  #isStranded = false
  /** The announced staleness or disk fault. It changes only with a hello, so that all nodes compare the same ranks. */
  #impairment: Pick<PeerInfo, 'rank' | 'isStandingAside'> | undefined
  readonly #seniority = new Seniority()
  /** The end of the initial discovery period. A node without data cannot lead before then. */
  #discoveryEndsAt: number | undefined
  readonly #pauses = new PauseDetector(this.options.lease)
  /** After a leader resumes from a pause, it considers only peers that claim leadership until this time. */
  #probingUntil = Number.NEGATIVE_INFINITY
  /** When each node was last in contact. */
  readonly #contacts = new Map<string, number>()
  /** Candidates that have timed out. They are sent a hello every heartbeat until they respond. */
  readonly #unresponsive = new Set<string>()
  #helloSentAt = Number.NEGATIVE_INFINITY
  readonly #acceptance = new TransferAcceptance(this.ticks, this.options.heartbeat)
  readonly #copies = new PeerCopies()
  #selectedAt = 0
  /** The current leader has announced that it is leaving, so it hands over its whole log. */
  #isLeaderLeaving = false

  /** Whether this leader still has to merge the state of a joining node. */
  get isMerging(): boolean {
    return this.leading?.joins.isMerging === true
  }

  override isQuiet(now: number): boolean {
    return this.#unresponsive.size === 0 && this.persistence.isWorking && super.isQuiet(now)
  }

  protected hasHeardFromLeader(since: number): boolean {
    return this.selectedLeader !== undefined && (this.#contacts.get(this.selectedLeader) ?? since) > since
  }

  get missing(): string | undefined {
    return this.ready ? undefined : this.refusal()?.message
  }

  override receive(peer: string, message: ReplicaMessage, now: number): void {
    this.#contacts.set(peer, now)
    const wasSilent = this.#unresponsive.delete(peer)
    if (wasSilent && this.leading?.claim.isPending) this.leading.awaitData(peer)
    this.leading?.followers.get(peer)?.contacted(now)
    super.receive(peer, message, now)
    if (wasSilent) this.#chooseLeader()
  }

  override peerDown(peer: string, now: number): void {
    this.#recordCopies()
    super.peerDown(peer, now)
    // This can be the first event after a pause.
    this.checkDeadlines()
    if (peer === this.selectedLeader) {
      this.guard.leaderLost(now)
      this.guard.peerFellSilent(now)
    }
    this.#unresponsive.delete(peer)
    this.#contacts.delete(peer)
    this.#selectedBy.delete(peer)
    this.leading?.nodeDown(peer)
    this.#chooseLeader()
  }

  override peerExited(peer: string, client: string): void {
    super.peerExited(peer, client)
    this.#copies.exited(peer)
  }

  tick(now: number, alone = false): void {
    this.now = now
    this.checkDeadlines()
    const { heartbeat } = this.options
    if (this.#discoveryEndsAt === undefined) this.guard.started(now)
    this.#discoveryEndsAt = alone ? now : (this.#discoveryEndsAt ?? now + heartbeat)
    this.#recordCopies()
    this.#resignIfReplaceable()
    this.leading?.tick()
    this.#watchLeader()
    this.#detectStranding()
    this.#chooseLeader()
    if (this.selectedLeader !== undefined && this.leading === undefined && this.hasJoinTimedOut())
      this.join(this.selectedLeader)
  }

  /** Detects that this node was paused, in which case its peers' silence does not mean that they have failed. */
  protected checkDeadlines(): void {
    if (!this.#isStale) this.#seniority.caughtUp()
    if (this.guard.detectStall(this.now)) this.doubtPendingWrites()
    if (!this.#pauses.tick(this.now)) return

    const partners = this.selectedLeader === undefined ? this.leading?.followers.keys() : [this.selectedLeader]
    if (this.#isStale) this.#seniority.froze(partners ?? [])
    for (const peer of this.peers.keys()) this.#contacts.set(peer, this.now)
    if (this.leading === undefined) {
      // Replies to the hellos that have queued up must not carry the rank from before the pause.
      if (this.#updateRank()) this.sendHello()
      return
    }

    this.#probingUntil = this.now + this.options.heartbeat
    this.stopLeading()
    this.setLeader(undefined, 'paused')
    this.#updateRank()
    for (const peer of this.peers.keys()) this.send(peer, this.hello(true))
  }

  /** Detects an unresponsive leader, and marks the other nodes that are unresponsive at that point. */
  #watchLeader(): void {
    const { heartbeat, lease } = this.options
    const silence = (peer: string): number => this.now - (this.#contacts.get(peer) ?? this.now)
    const leaderSilenceMs = this.selectedLeader === undefined ? 0 : silence(this.selectedLeader)
    if (leaderSilenceMs >= lease && !this.guard.mustReadFirst(this.now, leaderSilenceMs)) {
      this.guard.leaderLost(this.now)
      this.doubtPendingWrites()
      for (const peer of this.peers.keys()) {
        if (silence(peer) < lease / 2) continue
        this.guard.peerFellSilent(this.now - silence(peer) + heartbeat)
        this.#unresponsive.add(peer)
        this.#clearLeaderFlag(peer)
      }
    }

    if (this.now - this.#helloSentAt < heartbeat) return
    this.#helloSentAt = this.now
    const asked = leaderSilenceMs >= lease / 2 || this.#isStale ? this.peers.keys() : this.#unresponsive
    for (const peer of asked) this.send(peer, this.hello(true))
  }

  protected handle(peer: string, message: ReplicaMessage): void {
    switch (message.kind) {
      case 'timeout-now':
        return this.#handoverReceived(peer)
      case 'join':
        if (!this.hasData) this.#selectedBy.add(peer)
        this.leading?.removeFollower(peer)
        // If this node is not the leader yet, the peer rejoins when this node announces its leadership.
        return this.leading?.joins.add(peer, message)
      case 'leave':
        this.#selectedBy.delete(peer)
        this.leading?.removeFollower(peer)
        if (peer !== this.selectedLeader) return
        if (this.peers.get(peer)?.isLeader) this.guard.fellBehind(this.now)
        return this.join(peer)
      case 'recover':
        return this.send(peer, peerListMessages.reply(this.leaderTerm, this.peers.keys()))
      case 'recover-reply':
        return this.leading?.peerListReceived(peer, peerListMessages.read(message))
      case 'merge-history':
        return this.historyReceived(message)
      case 'merge-part':
        return this.leading?.joins.partReceived(peer, message)
      default:
        if (peer === this.selectedLeader) this.handleFromLeader(peer, message)
        else if (message.kind === 'append') this.appendIgnored(message)
    }
  }

  protected afterDiskFailure(): void {
    this.replies.isDue = true
    this.#resignIfReplaceable()
    this.#chooseLeader()
  }

  protected afterDiskRecovery(): void {
    this.replies.isDue = true
    this.#chooseLeader()
  }

  /** Whether a healthy node should lead instead of this one. A closing leader finishes its own handover. */
  get #hasDiskFault(): boolean {
    return this.hasData && !this.persistence.isWorking && !(this.isSealed && this.leading !== undefined)
  }

  #resignIfReplaceable(): void {
    if (!this.#hasDiskFault || !this.leading?.isReplaceable) return
    this.stopLeading()
    this.setLeader(undefined, 'disk')
    this.#updateRank()
    this.sendHello()
  }

  protected refusal(): Refusal | undefined {
    return this.loaderRefusal((name) => this.#isResponsive(name))
  }

  // Leader selection

  hello(wantsReply: boolean): Hello {
    const { client, loader } = this.options
    return {
      kind: 'hello',
      setup: JSON.stringify([null, loader]),
      client,
      openedAt: encodeRank(this.#rank),
      hasData: this.hasData && !this.#impairment?.isStandingAside,
      isLeader: this.leading !== undefined,
      highestTerm: this.highestTerm,
      wantsReply,
    }
  }

  get #rank(): Rank {
    if (this.#impairment !== undefined) return this.#impairment.rank
    if (this.#leaving !== undefined) {
      return this.leading === undefined ? { kind: 'leaving-follower' } : { kind: 'leaving-leader', ...this.#leaving }
    }
    return { kind: 'normal', openedAt: Math.max(this.options.openedAt, this.#seniority.demotedAt) }
  }

  get #isStale(): boolean {
    return this.hasData && this.guard.isStale
  }

  /** Updates what this node announces about its staleness and its disk. Returns whether that has changed. */
  #updateRank(): boolean {
    const { loader } = this.options
    const hasNormalRank = this.#impairment === undefined && !this.#hasDiskFault
    if (!this.#isStale && hasNormalRank) return false
    const rivals = this.#responsivePeers.filter(({ name, hasData }) => hasData && loader?.includes(name) !== false)
    // Every follower is briefly stale after a failover. That matters to nobody while there is a leader. But a rank that
    // has been announced must follow the log, because the leader's queued appends can outlast the leader.
    const hasLeader = loader === undefined && rivals.some((it) => it.isLeader)
    if (hasLeader && hasNormalRank) return false

    const previous = this.#impairment
    if (!this.#isStale && !this.#hasDiskFault) {
      this.#impairment = undefined
      return true
    }

    const position = toFencingToken(this.table.lastApplied)
    const rank: Rank = this.#isStale ? { kind: 'stale', position } : { kind: 'disk-fault' }
    const canStandAside = loader !== undefined && this.leading === undefined
    const isStandingAside = canStandAside && rivals.some((it) => compareRanks(it.rank, rank) < 0)
    this.#impairment = { rank, isStandingAside }
    return previous?.isStandingAside !== isStandingAside || compareRanks(previous.rank, rank) !== 0
  }

  #isResponsive(name: string): boolean {
    return this.isConnected(name) && !this.#unresponsive.has(name)
  }

  get #responsivePeers(): Candidate[] {
    return Array.from(this.peers, ([name, info]) => ({ name, ...info })).filter((it) => this.#isResponsive(it.name))
  }

  protected helloReceived(peer: string, info: PeerInfo, known: PeerInfo | undefined): void {
    this.highestTerm = Math.max(this.highestTerm, info.highestTerm)
    this.#seniority.met(info.rank)
    if (known === undefined && info.hasData) this.leading?.awaitData(peer)
    if (peer === this.leader) this.#isLeaderLeaving = info.rank.kind === 'leaving-leader'
    const chosen = this.selectedLeader
    const isNewClaim = info.isLeader && known?.isLeader !== true
    // Two leaders must learn about each other, so that one of them steps down.
    if (this.leading !== undefined && isNewClaim) {
      if (this.leading.isSuccessor(peer)) this.stopLeading()
      else if (known !== undefined && this.leading.claim.isPending) this.#withdrawClaim()
      this.sendHello()
    }
    if (this.leading === undefined && isNewClaim) this.guard.fellBehind(this.now)
    if (isImpaired(info.rank)) this.guard.metStalePeer()

    this.#chooseLeader()
    const hasBecomeLeader = info.isLeader && known?.isLeader === false
    if (peer === chosen && peer === this.selectedLeader && hasBecomeLeader) this.join(peer)
  }

  /** Selects the leader, and then starts leading or joins the selected node. */
  #chooseLeader(): void {
    if (this.#discoveryEndsAt === undefined) return
    if (this.#updateRank()) this.sendHello()
    const preferred = this.#preferredLeader()
    const chosen = this.outdated.isReleased && preferred !== this.selectedLeader ? undefined : preferred
    if (chosen === this.options.self) {
      if (this.leading === undefined) this.#becomeLeader()
      return
    }
    if (chosen === this.selectedLeader && this.leading === undefined) return

    const reason = this.#lossReason
    const wasLeading = this.leading !== undefined
    this.stopLeading()
    this.leaveLeader()
    this.#selectedAt = this.now
    if (wasLeading) {
      if (chosen !== undefined && this.peers.get(chosen)?.isLeader) this.guard.fellBehind(this.now)
      this.sendHello()
    }

    this.setLeader(undefined, reason)
    if (chosen === undefined) return
    this.#contacts.set(chosen, this.now)
    this.join(chosen)
  }

  /** A leader that was lost in any other way than a handover may have accepted more writes, or still be accepting them. */
  protected override setLeader(leader: string | undefined, reason?: LeaderLossReason): void {
    if (this.leader !== undefined && this.leader !== leader) {
      if (!this.#isLeaderLeaving || this.#unresponsive.has(this.leader)) this.logGaps++
      this.#isLeaderLeaving = false
    }
    super.setLeader(leader, reason)
  }

  /** Why the current leader is no longer selected. */
  get #lossReason(): LeaderLossReason {
    const { leader = '' } = this
    // A leader that hands over stops leading before it selects its successor.
    if (leader === this.options.self) return this.leading === undefined ? 'handover' : 'outranked'

    const info = this.peers.get(leader)
    if (info === undefined) return this.#isLeaderLeaving ? 'left' : 'disconnected'
    if (this.#unresponsive.has(leader)) return 'unresponsive'
    if (info.rank.kind === 'disk-fault') return 'disk'
    return info.isLeader ? 'outranked' : 'resigned'
  }

  #preferredLeader(): string | undefined {
    const { self, loader } = this.options
    const candidates = this.#responsivePeers.filter((it) => it.isLeader || !this.#isStranded)
    candidates.push({ name: self, ...decodeHello(this.hello(false)) })
    const needsProof = this.#selectedBy.size === 0 && !candidates.some((it) => it.hasData)
    this.bootstrapProblem = needsProof ? this.guard.checkEmptyStart(this.now) : undefined
    if (this.bootstrapProblem !== undefined) return undefined

    const leaders = candidates.filter((it) => it.isLeader)
    if (this.#staysWithLeader(leaders)) return this.selectedLeader

    const awaitsStepDown = loader !== undefined && this.leading === undefined && leaders.length > 0
    const first = pickLeader(awaitsStepDown || this.now < this.#probingUntil ? leaders : candidates, loader)?.name
    if (first !== self) return first
    if (this.#impairment?.isStandingAside || this.#mayHaveUnreadClaim) return undefined

    const isTooEarly = !this.hasData && this.now < (this.#discoveryEndsAt as number)
    return isTooEarly || this.guard.mustWait(this.now, (since) => this.#hasHeardData(since)) ? undefined : self
  }

  /**
   * A side merges as a whole, when its leader steps down. A follower that went ahead would take the proof of the side's
   * size along, and the leader's later writes would lose. Only a leaving leader needs followers to carry its writes.
   */
  #staysWithLeader(leaders: readonly Candidate[]): boolean {
    if (!this.isFollowing || this.options.loader !== undefined) return false
    const isAnyLeaving = leaders.some((it) => it.rank.kind === 'leaving-leader')
    return !isAnyLeaving && leaders.some(({ name }) => name === this.selectedLeader)
  }

  /**
   * Peers can pass a follower over during a stall that is too short to make it stale. The new leader's hello is then
   * among the waiting messages, and may not be the first of them.
   */
  get #mayHaveUnreadClaim(): boolean {
    if (this.leading !== undefined || this.peers.size === 0) return false
    return this.guard.mustReadFirst(this.now, this.selectedLeader === undefined ? this.now - this.#selectedAt : 0)
  }

  #hasHeardData(since: number): boolean {
    return this.#responsivePeers.some((it) => offersData(it) && (this.#contacts.get(it.name) ?? since) > since)
  }

  /** Clears the peer's leader flag until its next hello. */
  #clearLeaderFlag(peer: string): void {
    const info = this.peers.get(peer)
    if (info !== undefined) this.peers.set(peer, { ...info, isLeader: false })
  }

  /** @param predecessor the leader that has handed over to this node */
  #becomeLeader(predecessor?: string): void {
    this.leaveLeader()
    this.#selectedAt = this.now
    this.#seniority.tookOver((peer) => this.#isResponsive(peer))
    this.guard.becameCurrent()
    this.hasStartedEmpty ||= !this.hasData
    this.hasData = true
    this.allIndex = 0

    const withData = Array.from(this.peers).flatMap(([name, { hasData }]) => (hasData ? [name] : []))
    const awaited = withData.filter((name) => !this.#unresponsive.has(name))
    const isContested = predecessor === undefined && withData.length > 0
    const claim = new LeadershipClaim(this, { isContested, hasPassedOver: awaited.length < withData.length })
    this.state = { role: 'loader', leading: new OpenLeader(this, claim, awaited, predecessor) }
    this.#updateRank()

    this.startTerm(0)
    this.setLeader(this.options.self, predecessor === undefined ? this.#lossReason : 'handover')
    this.sendHello()
  }

  /** A peer has taken over first, and may have acknowledged writes since. */
  #withdrawClaim(): void {
    this.stopLeading()
    this.setLeader(undefined, 'outranked')
    this.guard.fellBehind(this.now)
    this.#updateRank()
  }

  /** Starts a new term whose number is higher than `above` and every known term. */
  startTerm(above: number): void {
    this.highestTerm = Math.max(this.highestTerm, above, this.table.vector.highest) + 1
    this.leaderTerm = { epoch: this.highestTerm, loader: this.options.client }
    this.leading?.appendOwn({ kind: 'none' })
  }

  /** Works out which of the {@link transferMessages} has arrived, and handles it. */
  #handoverReceived(peer: string): void {
    if (this.leading !== undefined) return this.leading.successorFound(peer)
    if (peer !== this.selectedLeader || !this.isFollowing || !this.persistence.isWorking) return

    if (this.#acceptance.consumeTakeOver(peer, this.now)) {
      this.#clearLeaderFlag(peer)
      this.#becomeLeader(peer)
    } else if (this.#acceptance.accept(peer, this.now)) {
      this.send(peer, transferMessages.accept(this.leaderTerm))
    }
  }

  // Leaving

  /** Works toward another node having this replica's data. Call it until it returns true, when waiting cannot help. */
  handOver(staying: readonly string[]): boolean {
    const hasSuccessor = staying.length > 0
    if (hasSuccessor !== this.#leaving?.hasSuccessor) {
      this.#leaving = { hasSuccessor }
      this.sendHello()
    }

    if (this.leading !== undefined) return this.leading.handOver(staying)
    // If the leader is leaving too, this node may have the only other copy.
    if (this.isMerged) return staying.length === 0 || staying.includes(this.selectedLeader as string)
    // Without a node that may lead, nothing can be copied.
    return this.peers.size === 0 || this.refusal() !== undefined
  }

  /**
   * A leaving node refuses new connections, so its peers may follow a leader that it cannot join. It then leads itself,
   * with a sealed log. Its peers prefer a leaving leader, so they take its writes, and carry them back once it has closed.
   * That does not work with the `loader` option, which fixes their preference.
   */
  #detectStranding(): void {
    const { lease, loader } = this.options
    if (!this.isSealed || loader !== undefined || this.now - this.#selectedAt < lease / 2) return
    this.#isStranded ||= this.peers.get(this.selectedLeader ?? '')?.isLeader === false
  }

  #recordCopies(): void {
    const { leading, log, table } = this
    const isLeaving = this.#leaving !== undefined
    const needsMerge = !this.isMerged && (isLeaving || this.isUploading)
    const lacksLeader = isLeaving && leading === undefined && ![...this.peers.values()].some((it) => it.isLeader)
    for (const [peer, { highestTerm, isLeader, rank }] of this.peers) {
      const matchIndex = leading?.followers.get(peer)?.matchIndex
      const confirmed = matchIndex ? log.at(matchIndex) : undefined
      // A follower relies on its leader to reach the other nodes.
      const version = this.isMerged && !this.#unresponsive.has(peer) ? table.lastApplied : confirmed
      const isOtherSide = needsMerge && (isLeader || leading?.joins.mergingPeers.includes(peer) === true)
      // The rank of a leader with a bad disk hides whether it has a successor, which a leaving node may never meet.
      const mayBeReplaced = peer === this.selectedLeader && isImpaired(rank)
      // Likewise, a later term without a leader in sight may belong to a node that started after this one began to leave.
      const followsUnknownLeader = lacksLeader && highestTerm > table.lastApplied.epoch
      const hasSuccessor =
        mayBeReplaced || followsUnknownLeader || (rank.kind === 'leaving-leader' && rank.hasSuccessor)
      this.#copies.record(peer, version, isOtherSide || (isLeaving && hasSuccessor))
    }
  }

  /** See {@link PeerCopies.behind}. */
  unsharedWrites(): ReturnType<PeerCopies['behind']> {
    this.#recordCopies()
    return this.#copies.behind(this.table, this.tombstones)
  }

  /** Whether this leader is sending the peer a snapshot, or must merge the peer's writes before it can. */
  isCopyingTo(peer: string): boolean {
    const { leading } = this
    return leading?.followers.get(peer)?.isTransferring === true || leading?.joins.mergingPeers.includes(peer) === true
  }

  /** How many log entries none of these followers has confirmed. Undefined if none of them has a copy. */
  unconfirmedWrites(peers: readonly string[]): number | undefined {
    const confirmed = Math.max(0, ...peers.map((peer) => this.leading?.followers.get(peer)?.matchIndex ?? 0))
    return confirmed === 0 ? undefined : this.log.last.sequence - confirmed
  }
}
