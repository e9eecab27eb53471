import type { ReplicaOptions } from './actions.ts'

/** Consulted by a replica that is about to lead although its data may be incomplete. Both waits must be bounded. */
export interface DataSources {
  /** Whether to wait for a node that appears to be running but has not responded since this time. */
  awaitsPeers(since: number): boolean
  /**
   * Whether to wait for the directory of another process.
   *
   * @param orphanedAt when this replica lost the leader that it was copying from, if it did
   */
  awaitsDirectories(orphanedAt: number | undefined): boolean
}

/**
 * Keeps a replica without members from leading on stale or missing data. An unresponsive peer is not necessarily dead:
 * if a new node led while the only node with data is busy, the two would diverge like the sides of a partition.
 *
 * A replica is *unsure* after startup, and after a pause so long that its peers may have moved on without it. An unsure
 * replica leads only once a peer with data has responded, or once no peer is unresponsive. One responsive peer with
 * data is enough, because otherwise a single frozen follower would stall a healthy cluster.
 */
export class LeadershipGuard {
  readonly #sources: DataSources | undefined
  readonly #options: Pick<ReplicaOptions, 'heartbeat' | 'lease'>
  #unsureSince: number | undefined
  #resumedAt = Number.NEGATIVE_INFINITY
  #orphanedAt: number | undefined
  #hasCaughtUp = false

  constructor(sources: DataSources | undefined, options: Pick<ReplicaOptions, 'heartbeat' | 'lease'>) {
    this.#sources = sources
    this.#options = options
  }

  started(now: number): void {
    this.#unsureSince = now
  }

  resumed(now: number, pauseMs: number): void {
    // After a shorter pause, no peer can have timed this node out.
    if (pauseMs < this.#options.lease - this.#options.heartbeat) return
    this.#unsureSince = now
    this.#resumedAt = now
  }

  /** The node that this replica was joining or following has disconnected or stopped responding. */
  leaderLost(now: number): void {
    if (this.#hasCaughtUp) return
    this.#unsureSince = now
    this.#orphanedAt = now
  }

  /** The replica has everything that its leader had when it accepted the replica. */
  caughtUp(now: number): void {
    this.#hasCaughtUp = true
    // Messages that are read right after a pause may have been sent long before.
    if (now - this.#resumedAt >= this.#options.heartbeat) this.#unsureSince = undefined
  }

  becameLeader(): void {
    this.#hasCaughtUp = true
    this.#unsureSince = undefined
  }

  /** @param hasHeardData whether a peer with data has been in contact after the given time */
  mustWait(hasHeardData: (since: number) => boolean): boolean {
    const since = this.#unsureSince
    if (since === undefined || this.#sources === undefined) return false
    if (!this.#hasCaughtUp && this.#sources.awaitsDirectories(this.#orphanedAt)) return true
    return !hasHeardData(since) && this.#sources.awaitsPeers(since)
  }
}
