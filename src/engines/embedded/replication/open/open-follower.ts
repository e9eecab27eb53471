import type { Version } from '../../../../store/engine/version.ts'
import type { ReplicaMeta, ReplicaOptions, Saved } from '../log/actions.ts'
import { type LogEntry, noTerm } from '../log/log.ts'
import type { Append, ReplicaMessage } from '../log/messages.ts'
import { replaySaved } from '../merge/merge-saved.ts'
import { MergingReplica } from '../merge/merging-replica.ts'
import { type DataSources, LeadershipGuard } from './leadership-guard.ts'
import type { OpenLeader } from './open-leader.ts'

/** Options of a replica without members. */
export interface OpenOptions extends ReplicaOptions {
  /** When the store was opened, in milliseconds since 1970. Among equal candidates, the oldest store leads. */
  readonly openedAt: number
  /** Other places that may hold data this replica lacks. None by default. */
  readonly sources?: DataSources | undefined
}

/**
 * The state of a replica without members. Only these methods change it:
 *
 * | From              | To       | Method            | When                                                              |
 * |-------------------|----------|-------------------|-------------------------------------------------------------------|
 * | alone             | joining  | `join`            | It has selected a peer                                            |
 * | joining, follower | joining  | `join`            | The leader is new, silent or has dropped it, or their logs differ |
 * | joining           | follower | `#becomeFollower` | The leader's append or snapshot has been applied                  |
 * | joining, follower | alone    | `leaveLeader`     | Its selection changes, or it accepts a handover                   |
 * | alone             | loader   | `#becomeLeader`   | It has selected itself, or has accepted a handover                |
 * | loader            | alone    | `stopLeading`     | It is outranked or replaced, was paused, or has a disk fault      |
 *
 * A replica can be stale or leaving in several of these states, so those conditions are part of its `Rank` instead.
 */
type OpenState =
  | { readonly role: 'alone' }
  | { readonly role: 'joining' | 'follower'; readonly leader: string }
  | { readonly role: 'loader'; readonly leading: OpenLeader }

/** Loads the saved state, joins the selected leader and applies its log, as a base class of `OpenReplica`. */
export abstract class OpenFollower extends MergingReplica {
  declare readonly options: OpenOptions
  protected state: OpenState = { role: 'alone' }
  protected readonly guard: LeadershipGuard
  /** This replica has joined the store before, so it ranks above empty replicas. */
  hasData = false
  protected highestTerm = 0
  /** This follower is ready once it has applied this index. */
  #readyIndex = 0
  #joinedAt = Number.NEGATIVE_INFINITY
  #leaderContact = Number.NEGATIVE_INFINITY
  /** {@link Append.sentAt} of the last append. */
  #lastSentAt = 0
  /** {@link Append.commitIfStored} of the last append. */
  #commitIfStored = 0

  constructor(options: OpenOptions) {
    super(options)
    this.guard = new LeadershipGuard(options.sources, options)
  }

  restore(saved: Saved): void {
    if (!this.options.durable) return
    this.restoreLog(saved)
    this.applyTo(this.log.last.sequence, this.options.self)
    this.hasData = this.table.lastApplied.epoch > 0
    this.highestTerm = Math.max(this.table.vector.highest, saved.meta.currentTerm.epoch)
    this.leaderTerm = this.table.lastApplied.epoch === 0 ? noTerm : this.table.lastApplied
  }

  /** Replaces the state with a newer state found on disk. The replica must be neither leading nor following. */
  adopt(saved: Saved, now: number): void {
    const state = replaySaved(saved, this.options.reader)
    this.table.source = this.options.self
    this.table.install(state)
    this.log.reset(state.lastIncluded)
    this.leaderTerm = state.lastIncluded
    this.hasData = true
    this.highestTerm = Math.max(this.highestTerm, this.table.vector.highest, saved.meta.currentTerm.epoch)

    this.saveSnapshot(now)
    this.sendHello()
  }

  get ready(): boolean {
    if (this.leading !== undefined) return this.leading.ready
    return this.isFollowing && this.leader !== undefined && this.table.lastApplied.sequence >= this.#readyIndex
  }

  /** The selected leader has all of this replica's writes, because it replicates to a node only after merging them. */
  get isMerged(): boolean {
    return this.isFollowing || this.receiver.isReceiving
  }

  get role(): OpenState['role'] {
    return this.state.role
  }

  protected get leading(): OpenLeader | undefined {
    return this.state.role === 'loader' ? this.state.leading : undefined
  }

  /** The peer that this node is joining or following. */
  protected get selectedLeader(): string | undefined {
    return 'leader' in this.state ? this.state.leader : undefined
  }

  protected get isFollowing(): boolean {
    return this.state.role === 'follower'
  }

  /** Commits the entries for which this node's copy completes a majority. */
  protected override logStored(): void {
    if (!this.persistence.isWorking) return
    this.commitIndex = Math.max(this.commitIndex, Math.min(this.persistence.savedIndex, this.#commitIfStored))
  }

  protected meta(): ReplicaMeta {
    const currentTerm = { epoch: this.highestTerm, loader: this.options.self }
    return { currentTerm, incarnation: 0, incarnations: [], recovered: true }
  }

  protected sendHello(): void {
    for (const peer of this.peers.keys()) this.send(peer, this.hello(false))
  }

  protected join(leader: string): void {
    this.#joinedAt = this.now
    this.state = { role: 'joining', leader }
    this.#resetReplication()
    const joinId = ++this.joinId
    if (this.outdated.isReleased) return
    const { lastApplied, vector } = this.table
    this.send(leader, { kind: 'join', joinId, lastApplied, vector: vector.copy() })
  }

  /** Leaves the selected leader, if there is one. The replica must not be leading. */
  protected leaveLeader(): void {
    const leader = this.selectedLeader
    if (leader !== undefined && this.peers.has(leader)) this.send(leader, { kind: 'leave' })
    this.state = { role: 'alone' }
    this.#resetReplication()
  }

  protected stopLeading(): void {
    if (this.state.role !== 'loader') return
    this.state.leading.end()
    this.state = { role: 'alone' }
  }

  #resetReplication(): void {
    this.commitIndex = 0
    this.#commitIfStored = 0
    this.resetUpload()
    this.receiver.drop()
    this.outdated.copyAborted()
  }

  /** Whether the join has timed out, because the selected node was not leading yet or has dropped this follower. */
  protected hasJoinTimedOut(): boolean {
    const { heartbeat, lease } = this.options
    // Joining again restarts an upload or a snapshot, so one with a slow part would never finish.
    const timeout = this.isFollowing || this.isUploading || this.receiver.isReceiving ? lease : heartbeat
    return this.now - Math.max(this.#joinedAt, this.#leaderContact) >= timeout
  }

  /** Handles the messages that only the leader may send. */
  protected handleFromLeader(peer: string, message: ReplicaMessage): void {
    switch (message.kind) {
      case 'append':
        return this.#appendReceived(peer, message)
      case 'compare':
        if (message.joinId !== this.joinId) return
        this.#leaderContact = this.now
        return this.receiver.compareReceived(peer, message, this.hasDiverged)
      case 'snapshot':
      case 'differences':
        if (message.joinId !== this.joinId) return
        this.#leaderContact = this.now
        return this.receivePart(peer, message)
      case 'merge-request':
        if (message.joinId !== this.joinId) return
        this.#leaderContact = this.now
        return this.startUpload(peer, message)
      case 'merge-part-received':
        if (this.continueUpload(peer, message)) this.#leaderContact = this.now
        return
      case 'merge-discarded':
        if (message.joinId === this.joinId) this.valuesDiscarded(message)
    }
  }

  #appendReceived(peer: string, append: Append): void {
    this.#leaderContact = this.now
    const { previous, entries, term } = append
    const missing = this.#missingEntries(append)
    if (missing === undefined) {
      // The leader can commit these entries with other followers.
      this.guard.fellBehind(this.now)
      // A mismatch is expected until the leader has processed the join, and while it sends a snapshot.
      if (this.isFollowing) this.join(peer)
      return
    }

    this.#lastSentAt = append.sentAt
    this.commitIndex = Math.max(this.commitIndex, append.commitIndex)
    if (previous.sequence + entries.length >= append.commitIndex) {
      this.guard.reachedCommit(this.now, append.sentAt, term.epoch >= this.highestTerm)
    }
    // The leader of a stale replica may have been replaced, in which case their two copies commit nothing.
    this.#commitIfStored = this.guard.isStale ? 0 : (append.commitIfStored ?? 0)
    this.logStored()
    this.allIndex = append.allIndex

    const { bytes } = this.log
    for (const entry of missing) this.log.append(entry)
    this.#becomeFollower(peer, term.epoch, append.commitIndex)
    this.leaderTerm = term
    this.applyTo(this.log.last.sequence, peer)
    this.replies.received(append.canWait, this.log.bytes - bytes)
    if (this.ready) this.guard.caughtUp()
  }

  /**
   * The append's entries that follow this replica's log, or undefined if the logs do not match. A leader that receives
   * two joins sends some entries twice. Joining again would make it repeat the next ones, for as long as writes continue.
   */
  #missingEntries({ previous, entries }: Append): readonly LogEntry[] | undefined {
    if (previous.equals(this.log.last)) return entries
    return this.isFollowing ? this.log.skipRepeated(previous, entries) : undefined
  }

  /** A leader that this replica has left can still commit entries with its other followers. */
  protected appendIgnored({ previous, entries }: Append): void {
    if (this.isFollowing || this.leading !== undefined) return
    if (!this.table.vector.covers(entries.at(-1)?.version ?? previous)) this.guard.fellBehind(this.now)
  }

  /** Called when the leader replicates to this node. `readyIndex` is how far a new follower must catch up. */
  #becomeFollower(leader: string, term: number, readyIndex: number): void {
    this.highestTerm = Math.max(this.highestTerm, term)
    if (!this.isFollowing || this.leader !== leader) {
      this.state = { role: 'follower', leader }
      this.#readyIndex = readyIndex
      this.setLeader(leader)
    }
    if (this.hasData) return
    this.hasData = true
    this.sendHello()
  }

  /** Sends the leader an acknowledgment if one is due. */
  protected replyToLeader(): void {
    if (!this.replies.isDue || this.selectedLeader === undefined || !this.isFollowing) return
    const { leaderTerm: term, log, persistence } = this
    const received = log.last.sequence
    this.replies.sent(!persistence.isWorking || persistence.savedIndex === received)

    this.send(this.selectedLeader, {
      kind: 'appended',
      term,
      // A replica with a failed disk keeps following, but does not count toward a majority.
      matchIndex: persistence.isWorking ? persistence.savedIndex : received,
      hint: received,
      currentTerm: term,
      sentAt: this.#lastSentAt,
      recovered: persistence.isWorking,
      incarnation: 0,
    })
  }

  protected isStale(): boolean {
    return false
  }

  /** Keeps nothing: the whole log is already applied, and its order may differ from the leader's. */
  protected entriesToKeep(): readonly LogEntry[] {
    return []
  }

  protected override differencesRejected(leader: string): void {
    this.join(leader)
  }

  protected snapshotInstalled(lastIncluded: Version, from: string): void {
    this.reportConflicts()
    this.leaderTerm = lastIncluded
    this.#becomeFollower(from, lastIncluded.epoch, lastIncluded.sequence)
    this.guard.caughtUp()
    this.replies.isDue = true
  }
}
