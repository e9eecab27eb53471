import { compareTerms, type Version } from '../../../../store/engine/version.ts'
import type { LogEntry } from '../log/log.ts'
import {
  type Appended,
  type CompareReply,
  type Hello,
  type Join,
  peerListMessages,
  type Request,
} from '../log/messages.ts'
import { isImpaired } from '../log/rank.ts'
import { RollCall, sizeRecord } from '../log/side-size.ts'
import { type Copy, FollowerProgress } from '../replica/followers.ts'
import { isConditional } from '../replica/held-requests.ts'
import { type IndexQuery, type LeaderContext, LogLeader } from '../replica/log-leader.ts'
import type { TickScheduler } from '../replica/tick-scheduler.ts'
import { type JoinContext, JoinQueue } from './join-queue.ts'
import type { LeadershipClaim } from './leadership-claim.ts'
import { LeadershipTransfer, transferMessages } from './leadership-transfer.ts'

/** How long the leader waits for an acknowledgment before it asks other followers, as a fraction of the heartbeat. */
const ACK_TIMEOUT_HEARTBEATS = 0.025

/** The parts of an `OpenReplica` that its leader role uses. */
interface OpenLeaderContext extends LeaderContext, JoinContext {
  readonly ticks: TickScheduler
  hello(wantsReply: boolean): Hello
}

/**
 * The leader of a store without members. It applies entries as soon as it appends them, and computes majorities over
 * its current and expected followers. A joining node waits in the {@link JoinQueue} until the leader has all of its
 * writes.
 */
export class OpenLeader extends LogLeader {
  declare protected readonly replica: OpenLeaderContext
  /** While it is pending, the leader accepts no followers, appends no requests and commits nothing. */
  readonly claim: LeadershipClaim
  readonly joins: JoinQueue
  /** Nodes that may have data this leader lacks. The leader is not ready until they join or `#awaitedUntil` passes. */
  readonly #awaited: Set<string>
  #awaitedUntil: number
  /** The index of this leader's first entry. */
  readonly #firstIndex: number
  /** The last entry that this leader has appended for a client. */
  #lastRequest: Version | undefined
  readonly #transfer: LeadershipTransfer
  /** The previous leader, if it handed over to this node. */
  readonly #predecessor: string | undefined
  /** The log index that each follower must reach before this leader may leave. */
  readonly #handoverTargets = new WeakMap<FollowerProgress, number>()
  /** Undefined with the `loader` option, under which the preferred loader's side wins a merge. */
  readonly #rollCall: RollCall | undefined

  constructor(
    replica: OpenLeaderContext,
    claim: LeadershipClaim,
    awaited: Iterable<string>,
    predecessor: string | undefined,
  ) {
    super(replica, { acceptsWrites: true, termStart: 0, unanimous: false })
    const { now, options, ticks } = replica
    this.#transfer = new LeadershipTransfer(ticks, options.heartbeat, now)
    this.#rollCall = options.loader === undefined ? new RollCall() : undefined
    this.claim = claim
    this.joins = new JoinQueue(replica, this)
    this.#predecessor = predecessor
    this.#awaited = new Set(awaited)
    this.#awaitedUntil = now + options.lease
    this.#firstIndex = replica.log.last.sequence + 1
  }

  get ready(): boolean {
    return !this.claim.isPending && this.#awaited.size === 0 && !this.joins.merge?.isResolvingConflicts
  }

  /** A merge is spread over several turns. */
  override get busy(): boolean {
    return super.busy || this.joins.busy
  }

  override end(): void {
    super.end()
    this.joins.endMerge()
  }

  protected hasHeardFromAll(since: number): boolean {
    if (this.#isHandingOver || this.busy || this.joins.waiting.size > 0) return false
    return [...this.followers.values()].every(({ lastContact }) => lastContact > since)
  }

  protected get grantsLeases(): boolean {
    return this.ready && !this.#isHandingOver
  }

  /** After a disk fault, the table can hold writes that no disk has, and a restart would undo. No read may confirm them. */
  override readIndexFor(node: string, query: IndexQuery): Version | undefined {
    const { commitIndex, persistence } = this.replica
    const isSaved = persistence.isWorking || commitIndex >= (this.#lastRequest?.sequence ?? 0)
    return isSaved ? super.readIndexFor(node, query) : undefined
  }

  /** Conditional requests wait until all nodes are merged, because an unmerged write could change their outcome. */
  protected canAppend(request: Request): boolean {
    if (this.claim.isPending || this.#isHandingOver || this.joins.merge?.isResolvingConflicts) return false
    // A merge revokes locks last. Until then, a holder could overwrite a merged value that it has never read.
    if (request.fence !== undefined && this.joins.merge?.isComplete) return false
    // Without a working disk, requests wait for a successor. If there is none, they proceed and are rejected.
    if (!this.replica.persistence.isWorking) return this.ready && this.#healthyFollowers.length === 0
    return this.ready || !isConditional(request)
  }

  /** The followers that may lead, and whose disks work. */
  get #healthyFollowers(): [string, FollowerProgress][] {
    const { loader } = this.replica.options
    return [...this.followers].filter(([peer, it]) => it.countsTowardQuorum && loader?.includes(peer) !== false)
  }

  /** Whether a follower with a working disk will have the whole log by the time it learns that this node has resigned. */
  get isReplaceable(): boolean {
    const { log, peers } = this.replica
    return this.#healthyFollowers.some(([peer, { hasReplied, isTransferring, sentIndex }]) => {
      const info = peers.get(peer)
      return info?.hasData && !isImpaired(info.rank) && hasReplied && !isTransferring && sentIndex >= log.last.sequence
    })
  }

  protected explainMissingCopy(): undefined {
    return undefined
  }

  override takeRequests(): void {
    if (this.claim.turnEnded()) this.joins.process()
    super.takeRequests()
  }

  override tick(): void {
    const { options, ticks } = this.replica
    this.#dropUnresponsive()
    this.#askAllIfLate()

    if (ticks.takeHeartbeat(this.replica.now)) {
      this.heartbeatDue = true
      this.#takeAttendance()
      this.#checkNewcomers()
      // Joining nodes get no heartbeats, but need to know that the leader is alive.
      for (const peer of this.joins.waiting.keys()) this.replica.send(peer, this.replica.hello(false))
    }

    if (!this.#isHandingOver) super.tick()
    this.joins.process()

    if (options.loader === undefined && this.#transfer.isDue(this.replica.now)) {
      const offer = transferMessages.offer(this.replica.leaderTerm)
      for (const peer of this.followers.keys()) this.replica.send(peer, offer)
    }
  }

  /** Keeps the leader from being ready until it has this node's data, for one `lease` plus any stalled merges. */
  awaitData(peer: string): void {
    this.#awaited.add(peer)
    this.#awaitedUntil = this.replica.now + this.replica.options.lease
  }

  /** Entries are applied immediately. */
  protected override entryAppended({ client, version }: LogEntry): void {
    if (client !== '') {
      this.#lastRequest = version
      if (this.#rollCall?.requestAppended(version)) this.awaitAllReplies()
    }
    this.replica.applyTo(this.replica.log.last.sequence, this.replica.options.self)
  }

  // Followers

  /** Accepts a joining node as a follower. The leader must already cover all of the node's writes. */
  addFollower(peer: string, { lastApplied, joinId }: Join): void {
    const { log } = this.replica
    const follower = new FollowerProgress(lastApplied.sequence + 1, false, joinId)
    follower.requested(log.last.sequence, true)
    follower.contacted(this.replica.now)
    this.#awaited.delete(peer)
    this.followers.set(peer, follower)
    if (lastApplied.sequence === 0) {
      this.#takeAttendance()
      this.#rollCall?.emptyNodeJoined(peer, this.replica.now)
    }
    this.#rollCall?.restart(this.#lastRequest)
    const isInLog = log.at(lastApplied.sequence)?.equals(lastApplied) === true
    // A leader that cannot store commits nothing, so its commit index would not tell the follower how far to catch up.
    const lacksTarget = !this.replica.persistence.isWorking && lastApplied.sequence < this.#firstIndex - 1
    if (!isInLog || lacksTarget) follower.sendSnapshot(super.snapshotFor(peer, follower))
    follower.countsTowardQuorum = true
    // Announce the leader to the new follower, even if there is nothing else to send.
    this.heartbeatDue = true
  }

  /**
   * Drops unresponsive followers and an unresponsive node that is being merged, so that they no longer block writes and
   * joins. Dropped nodes can rejoin.
   */
  #dropUnresponsive(): void {
    const { now, options } = this.replica
    for (const [peer, { lastContact }] of this.followers) if (now - lastContact >= options.lease) this.#drop(peer)

    const { merge } = this.joins
    if (merge?.isComplete === false && now - merge.lastContact >= options.heartbeat) {
      // The nodes that are queued behind a stalled merge still need their turn.
      if (this.joins.waiting.size > 1) this.#awaitedUntil = Math.max(this.#awaitedUntil, now + options.heartbeat)
      if (now - merge.lastContact >= options.lease) this.#drop(merge.peer)
    }
    if (now >= this.#awaitedUntil) this.#awaited.clear()
  }

  #drop(peer: string): void {
    this.replica.send(peer, { kind: 'leave' })
    this.removeFollower(peer)
  }

  nodeDown(peer: string): void {
    this.#awaited.delete(peer)
    this.removeFollower(peer)
  }

  override removeFollower(peer: string): boolean {
    const isFollower = super.removeFollower(peer)
    // Pending writes may have been waiting for this follower's acknowledgment.
    if (isFollower) this.awaitAllReplies()
    if (isFollower) this.#rollCall?.restart(this.#lastRequest)
    this.joins.remove(peer)
    return isFollower
  }

  /**
   * When a single node is waiting, the leader asks only as many followers as a majority needs, preferring the followers
   * that were late least recently. With several waiting nodes, or with disks, whose latency varies, it asks all
   * followers: one acknowledgment then covers many writes, and the fastest followers form the majority.
   */
  protected awaitReplies(waiting: ReadonlySet<string>): void {
    const { commitIndex, log, options } = this.replica
    const [name] = waiting
    if (name === undefined) return
    if (waiting.size > 1 || options.durable) return this.awaitAllReplies()

    // The writer does not need the leader to confirm its own copy.
    const writer = this.followers.get(name)
    const others = [...this.followers.values()].filter(
      (follower) => follower !== writer && follower.countsTowardQuorum && !follower.isTransferring,
    )
    let missing = this.#requiredFollowers(this.#matchIndexes(), commitIndex) - (writer?.countsTowardQuorum ? 1 : 0)
    if (missing > 0) this.replica.wakeAfter(ACK_TIMEOUT_HEARTBEATS * options.heartbeat)

    for (const follower of others.sort((a, b) => a.lateAt - b.lateAt)) {
      if (missing-- <= 0) return
      follower.awaitReply(log.last.sequence)
    }
  }

  /** Falls back to asking all followers when an acknowledgment is late. */
  #askAllIfLate(): void {
    const timeoutMs = ACK_TIMEOUT_HEARTBEATS * this.replica.options.heartbeat
    for (const follower of this.followers.values()) {
      if (follower.checkAckTimeout(this.replica.now, timeoutMs)) this.awaitAllReplies()
      else if (follower.isAwaited) this.replica.wakeAfter(timeoutMs)
    }
  }

  replicate(): void {
    this.joins.advance()
    this.advanceCommit()
    this.#recordSize()
    const indexes = this.#matchIndexes()
    const half = Math.floor(indexes.length / 2)
    const majority = indexes[half] as number

    for (const follower of this.followers.values()) {
      // If this follower is behind the majority, its copy can complete a majority for further entries.
      const isBehind = !follower.isTransferring && follower.matchIndex <= majority
      const completed = (isBehind ? indexes[half - 1] : majority) as number
      const reached = this.#requiredFollowers(indexes, completed) < half ? indexes[0] : completed
      follower.commitIfStored = follower.countsTowardQuorum ? reached : undefined
    }

    this.#completeHandover()
    this.sendToFollowers()
  }

  /** A follower is absent before it is dropped, because a short outage can silence its connection for a whole lease. */
  #takeAttendance(): void {
    // These peers have not had time to join yet.
    if (this.#awaited.size > 0) return

    const { now, options, peers } = this.replica
    const withData = Array.from(peers).flatMap(([peer, { hasData }]) => (hasData ? [peer] : []))
    const isPresent = (peer: string): boolean => {
      const follower = this.followers.get(peer)
      return follower !== undefined && now - follower.lastContact < options.lease / 2
    }
    if (this.#rollCall?.takeAttendance(withData, isPresent)) this.#rollCall.restart(this.#lastRequest)
  }

  /** A newcomer has one `lease` to report a connection to an absent peer. A 0.8.0 node never does. */
  #checkNewcomers(): void {
    const { now, options } = this.replica
    for (const peer of this.followers.keys()) {
      if (!this.#rollCall?.isNewcomer(peer)) continue
      if (this.#rollCall.admit(peer, now - options.lease)) this.#rollCall.restart(this.#lastRequest)
      else this.replica.send(peer, peerListMessages.request)
    }
  }

  peerListReceived(peer: string, reached: readonly string[]): void {
    this.#rollCall?.peerListReceived(peer, reached, this.replica.now)
  }

  #recordSize(): void {
    const { commitIndex, persistence } = this.replica
    if (this.#isHandingOver || !persistence.isWorking) return
    const size = this.#rollCall?.count(this.followers, commitIndex, this.heartbeatDue)
    if (size !== undefined) this.appendOwn(sizeRecord(size))
  }

  /** The trimmed entries may include merges, from which the follower would have learned the vectors of their sides. */
  protected override snapshotFor(peer: string, follower: FollowerProgress): Copy {
    this.replica.sendHistory(peer, [])
    return super.snapshotFor(peer, follower)
  }

  replyReceived(peer: string, { term, matchIndex, hint, recovered }: Appended): void {
    const { leaderTerm, log } = this.replica
    const follower = this.followers.get(peer)
    if (follower === undefined || compareTerms(term, leaderTerm) > 0) return
    // The follower's log no longer matches, and it will rejoin.
    if (matchIndex === undefined) return
    follower.setCounts(recovered)
    follower.matched(Math.min(matchIndex, log.last.sequence), recovered && matchIndex === hint)
    this.advanceCommit()
  }

  override compareReplyReceived(peer: string, reply: CompareReply): void {
    if (!this.joins.compareReplyReceived(peer, reply)) super.compareReplyReceived(peer, reply)
  }

  advanceCommit(): void {
    if (this.claim.isPending) return
    const indexes = this.#matchIndexes()
    const majority = indexes[Math.floor(indexes.length / 2)] as number
    const committed = indexes[this.#requiredFollowers(indexes, majority)] as number
    this.replica.commitIndex = Math.max(this.replica.commitIndex, committed)
    if (this.#expectedCount === 0) this.replica.allIndex = Math.max(this.replica.allIndex, indexes.at(-1) as number)
  }

  /**
   * Returns how many followers must store an entry to commit it. Normally that is half of the nodes. With `lag`, one is
   * enough once a majority has every entry that must not be delayed.
   */
  #requiredFollowers({ length }: readonly number[], majority: number): number {
    const half = Math.floor(length / 2)
    const { lag = 0 } = this.replica.options
    return lag > 0 && majority >= this.exactIndex ? Math.min(1, half) : half
  }

  /** The stored index of the leader and of each follower that counts as a copy, in descending order. */
  #matchIndexes(): number[] {
    const { options, persistence } = this.replica
    const saved = persistence.isWorking ? persistence.savedIndex : 0
    const indexes = [saved]
    for (const follower of this.followers.values()) {
      if (follower.isTransferring) continue
      if (follower.countsTowardQuorum) indexes.push(follower.matchIndex)
      // A leader without a directory is no substitute for a follower's disk.
      else if (!options.durable) indexes.push(0)
    }
    // Earlier terms commit without the expected nodes, because the commit index tells them how far to catch up.
    for (let count = this.#expectedCount; count > 0; count--) indexes.push(Math.min(saved, this.#firstIndex))
    return indexes.sort((a, b) => b - a)
  }

  /** The awaited nodes that have not asked to join yet. Without them, a new leader would be its own majority. */
  get #expectedCount(): number {
    let count = 0
    for (const peer of this.#awaited) if (!this.joins.waiting.has(peer)) count++
    return count
  }

  // LeadershipTransfer

  /** Whether a successor is about to take over, or the predecessor may still have writes that this leader lacks. */
  get #isHandingOver(): boolean {
    if (this.replica.isSealed || this.#transfer.successor !== undefined) return true
    return this.#predecessor !== undefined && this.#awaited.has(this.#predecessor)
  }

  /** Asks for confirmations, and returns whether this leader may close. */
  handOver(staying: readonly string[]): boolean {
    // A leaving peer may be connected to a successor that this node has never met.
    if (staying.length === 0) {
      return (
        this.ready && !this.joins.isMerging && [...this.followers.keys()].every((peer) => this.#isConfirmedBy(peer))
      )
    }

    // A copy in memory is the last resort.
    const healthy = staying.filter((peer) => this.followers.get(peer)?.countsTowardQuorum !== false)
    const successors = healthy.length > 0 ? healthy : staying
    const isConfirmed = successors.some((peer) => this.#isConfirmedBy(peer))
    this.#prioritizeOneCopy(isConfirmed ? [] : successors)
    // A leaving peer refuses new connections, so it may never reach the next leader. But a sealed log blocks all writes,
    // so it does not wait for peers that have not asked to join.
    const unmerged = [...this.joins.mergingPeers, ...(this.replica.isSealed ? [] : this.#awaited)]
    return isConfirmed && unmerged.every((peer) => staying.includes(peer))
  }

  /**
   * Whether a follower has confirmed the log, and asks it to. Until the log is sealed, the target is fixed at the first
   * call after the follower's snapshot, because under load the follower would never reach the moving end.
   */
  #isConfirmedBy(peer: string): boolean {
    const follower = this.followers.get(peer)
    if (follower === undefined || follower.isTransferring) return false

    const { sequence } = this.replica.log.last
    const target = this.replica.isSealed ? sequence : (this.#handoverTargets.get(follower) ?? sequence)
    this.#handoverTargets.set(follower, target)
    follower.awaitReply(target)
    return follower.matchIndex >= target
  }

  /**
   * Throttles all snapshot transfers except the most advanced one among these peers. A leaving leader needs only one
   * complete copy, and with equal shares none of several copies might finish in time.
   */
  #prioritizeOneCopy(peers: readonly string[]): void {
    const { now, options } = this.replica
    const [first] = peers
      .flatMap((peer) => this.followers.get(peer) ?? [])
      .filter(({ isTransferring, lastContact }) => isTransferring && now - lastContact < options.heartbeat)
      .sort((a, b) => b.partsReceived - a.partsReceived)

    for (const follower of this.followers.values()) follower.isThrottled = first !== undefined && follower !== first
  }

  /** Whether this leader hands over to the node. */
  isSuccessor(peer: string): boolean {
    return this.#transfer.successor === peer
  }

  /** Called when a follower accepts the handover offer. */
  successorFound(peer: string): void {
    this.#transfer.answered(peer, this.replica.now)
  }

  #completeHandover(): void {
    const { successor } = this.#transfer
    if (successor === undefined) return
    const { last } = this.replica.log
    this.followers.get(successor)?.awaitReply(last.sequence)
    if (this.followers.get(successor)?.matchIndex !== last.sequence) return
    if (this.#transfer.claimTakeover()) this.replica.send(successor, transferMessages.takeOver(this.replica.leaderTerm))
  }
}
