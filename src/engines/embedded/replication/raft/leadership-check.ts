import type { FollowerProgress } from '../replica/followers.ts'

/** Separates the timestamps of two rounds on a clock that has not advanced between them. */
const MIN_STEP_MS = 2 ** -10

/** The timestamps of the last probe that a follower was sent, and of the last append that it acknowledged. */
interface Probes {
  sentAt: number
  acknowledgedAt: number
}

/**
 * Tracks the heartbeat rounds that prove to a leader that it had not been deposed when a read began (Ongaro 2014,
 * section 6.4). Its lease cannot prove that, because a voter that sees its connection close votes again at once, and
 * the leader may not have seen the close. For example, a firewall resets the connections of `b` and `c` to their leader
 * `a`, and tells only them. They elect `b`, which acknowledges a write while `a`'s lease has seconds left. If `a` relied
 * on that lease, its reads would miss the write.
 *
 * A round is identified by a timestamp later than every append sent so far. Followers echo the
 * timestamp of the last append, so an echo of at least this value was sent after the round began. Only the order of
 * the timestamps matters, and so clock drift is harmless.
 */
export class LeadershipCheck {
  readonly #probes = new WeakMap<FollowerProgress, Probes>()
  #lastSentAt: number
  #latestRound = Number.NEGATIVE_INFINITY

  constructor(now: number) {
    this.#lastSentAt = now
  }

  /** Whether a round has begun since the last appends were sent. */
  get isDue(): boolean {
    return this.#latestRound > this.#lastSentAt
  }

  /** Begins a round, or joins the one that has not been sent yet. */
  begin(): number {
    this.#latestRound = this.#lastSentAt + MIN_STEP_MS
    return this.#latestRound
  }

  /** Returns the timestamp for the appends that are sent now. */
  stamp(now: number): number {
    this.#lastSentAt = Math.max(now, this.#lastSentAt, this.#latestRound)
    return this.#lastSentAt
  }

  /**
   * Whether to send the follower a heartbeat now. Only one probe is outstanding at a time, so that reads cannot flood a
   * frozen follower. The regular heartbeats replace a probe that gets no reply.
   */
  takeProbe(follower: FollowerProgress): boolean {
    const probes = this.#probes.get(follower)
    if (probes === undefined || !follower.countsTowardQuorum) return false
    if (probes.acknowledgedAt >= this.#latestRound || probes.acknowledgedAt < probes.sentAt) return false
    probes.sentAt = this.#lastSentAt
    return true
  }

  acknowledged(follower: FollowerProgress, sentAt: number): void {
    // This leader has not sent such a timestamp, so it comes from the clock of an earlier leader.
    if (sentAt > this.#lastSentAt) return
    const probes = this.#probes.get(follower)
    if (probes === undefined) this.#probes.set(follower, { sentAt, acknowledgedAt: sentAt })
    else probes.acknowledgedAt = sentAt
  }

  /** The latest round that the follower has confirmed. */
  confirmedBy(follower: FollowerProgress): number {
    const probes = follower.countsTowardQuorum ? this.#probes.get(follower) : undefined
    return probes?.acknowledgedAt ?? Number.NEGATIVE_INFINITY
  }
}
