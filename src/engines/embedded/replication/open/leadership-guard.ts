import { PauseDetector } from '../../../../base/pause-detector.ts'
import type { ReplicaOptions } from '../log/actions.ts'

/** Consulted by a replica that is about to lead although its data may be incomplete. */
export interface DataSources {
  /** Whether to wait for a node that appears to be running but has not responded since this time. Bounded. */
  awaitsPeers(since: number): boolean
  /**
   * Whether to wait for the directory of another process. Bounded.
   *
   * @param orphanedAt when this replica lost the leader that it was copying from, if it did
   */
  awaitsDirectories(orphanedAt: number | undefined): boolean
  /** Why the store must not start empty. This wait has no limit, so only `bootstrap: 'strict'` causes it. */
  bootstrapProblem?(): string | undefined
}

/**
 * Keeps a replica without members from leading on stale or missing data. An unresponsive peer is not necessarily dead:
 * if a new node led while the only node with data is busy, the two would diverge like the sides of a partition.
 *
 * A replica is *unsure* after startup. It leads only once an up-to-date peer has responded, or once no peer is
 * unresponsive. One such peer is enough, because otherwise a single frozen follower would stall a healthy cluster.
 *
 * A replica is also *stale* if writes may have been acknowledged without it: it was paused for so long that its peers
 * may have moved on, its leader has dropped it, it has rejected or ignored an append, or it has not caught up with a
 * new leader yet. It then ranks below the nodes that are up to date, so it is chosen only if all responsive nodes are
 * stale. Those cannot vouch for each other, so it waits for every peer.
 */
export class LeadershipGuard {
  readonly #sources: DataSources | undefined
  readonly #options: Pick<ReplicaOptions, 'heartbeat' | 'lease' | 'loader'>
  readonly #stalls: PauseDetector
  /** The pauses after which a peer may have timed this node out. */
  readonly #freezes: PauseDetector
  #unsureSince: number | undefined
  #orphanedAt: number | undefined
  #hasCaughtUp = false
  #isStale = false
  /** The send time of the first append that this stale replica has not trusted. */
  #doubtedSentAt: number | undefined

  constructor(sources: DataSources | undefined, options: Pick<ReplicaOptions, 'heartbeat' | 'lease' | 'loader'>) {
    this.#sources = sources
    this.#options = options
    this.#stalls = new PauseDetector(options.lease, options.heartbeat)
    this.#freezes = new PauseDetector(options.lease, options.lease - options.heartbeat)
  }

  get isStale(): boolean {
    return this.#isStale
  }

  started(now: number): void {
    this.#unsureSince = now
  }

  /** Called before every event. Returns whether the event loop may have been blocked until now. */
  detectStall(now: number): boolean {
    const hasStarted = this.#hasCaughtUp || this.#unsureSince !== undefined
    if (this.#freezes.tick(now) && hasStarted) this.fellBehind(now)
    return this.#stalls.tick(now)
  }

  /**
   * Whether it is too early to give up on a peer. After a stall, overdue timers run before the waiting messages are
   * read. The delay is bounded, because a process that stalls all the time must still fail over.
   */
  mustReadFirst(now: number, waitedMs: number): boolean {
    const { heartbeat, lease } = this.#options
    return now - this.#stalls.resumedAt < heartbeat / 10 && waitedMs < 3 * lease
  }

  /** A leader may be acknowledging writes that do not reach this replica. */
  fellBehind(now: number): void {
    // If only one node may lead, it has every write.
    if (this.#options.loader?.length === 1) return
    this.#isStale = true
    this.#unsureSince = now
    this.#doubtedSentAt = undefined
  }

  /** Data that was restored from disk is no more trustworthy than a stale peer's, so it must not rank higher. */
  metStalePeer(): void {
    if (!this.#hasCaughtUp) this.#isStale = true
  }

  /**
   * A peer may have been running until this time, so a stale replica's wait for it starts no earlier. Nor does it start
   * before the end of this replica's last stall, during which no probe went out.
   */
  peerFellSilent(at: number): void {
    if (this.#isStale) this.#unsureSince = Math.max(at, this.#stalls.resumedAt, this.#unsureSince ?? at)
  }

  /** The node that this replica was joining or following has disconnected or stopped responding. */
  leaderLost(now: number): void {
    if (this.#hasCaughtUp) return
    this.#unsureSince = now
    this.#orphanedAt = now
  }

  /** The replica has everything that its leader had when it accepted the replica. */
  caughtUp(): void {
    this.#hasCaughtUp = true
    if (!this.#isStale) this.#unsureSince = undefined
  }

  /**
   * The replica has everything that its leader had committed when it sent an append.
   *
   * @param sentAt the send time on the leader's clock
   * @param isLatestTerm whether the replica knows of no later leader
   */
  reachedCommit(now: number, sentAt: number, isLatestTerm: boolean): void {
    // Messages that are read right after a pause may have been sent long before.
    if (!this.#isStale || now - this.#freezes.resumedAt < this.#options.heartbeat) return
    // A leader that was replaced during a pause finishes one turn before it notices, so only a second turn counts.
    this.#doubtedSentAt ??= sentAt
    if (isLatestTerm || sentAt !== this.#doubtedSentAt) this.becameCurrent()
  }

  /** The replica leads, or is up to date with a leader. */
  becameCurrent(): void {
    this.#isStale = false
    this.caughtUp()
  }

  /** Asked while no responsive replica has data. The bounded waits start over when this one ends. */
  checkEmptyStart(now: number): string | undefined {
    const problem = this.#sources?.bootstrapProblem?.()
    if (problem !== undefined) this.#unsureSince = now
    return problem
  }

  /** @param hasHeardData whether a peer with data has been in contact after the given time */
  mustWait(now: number, hasHeardData: (since: number) => boolean): boolean {
    const since = this.#unsureSince
    if (since === undefined || this.#sources === undefined) return false
    if (!this.#hasCaughtUp && this.#sources.awaitsDirectories(this.#orphanedAt)) return true
    if (this.#isStale) return this.mustReadFirst(now, now - since) || this.#sources.awaitsPeers(since)
    return !hasHeardData(since) && this.#sources.awaitsPeers(since)
  }
}
