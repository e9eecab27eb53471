/** Ticks over which lateness is averaged: 15 s with the default heartbeat. */
const AVERAGING_WINDOW_TICKS = 60
/** A node is busy if more than this fraction of its ticks are late. */
const BUSY_LATE_RATIO = 0.08
/** A node is responsive enough to take over as leader if less than this fraction of its ticks are late. */
const RESPONSIVE_LATE_RATIO = 0.02
const TICKS_PER_HEARTBEAT = 4

/** Schedules a replica's regular ticks, and measures how often a blocked event loop delays them. */
export class TickScheduler {
  /** The replica is idle and ticks only once per heartbeat. */
  isSlow = false
  readonly #intervalMs: number
  #dueAt = Number.POSITIVE_INFINITY
  /** When this node last sent a heartbeat as the leader. */
  #heartbeatAt = Number.NEGATIVE_INFINITY
  /** Moving average of the fraction of ticks that were late by a fifth of the interval (50 ms by default). */
  #lateRatio = 0

  constructor(heartbeat: number) {
    this.#intervalMs = heartbeat / TICKS_PER_HEARTBEAT
  }

  get isBusy(): boolean {
    return this.#lateRatio > BUSY_LATE_RATIO
  }

  get isResponsive(): boolean {
    return this.#lateRatio < RESPONSIVE_LATE_RATIO
  }

  /**
   * Whether the leader should send a heartbeat now. Call it on every tick, and with `isFirst` on becoming the leader.
   * While the replica is idle, every tick sends a heartbeat.
   */
  takeHeartbeat(now: number, isFirst = false): boolean {
    const isEarly = now - this.#heartbeatAt < 0.8 * TICKS_PER_HEARTBEAT * this.#intervalMs
    if (isEarly && !this.isSlow && !isFirst) return false
    this.#heartbeatAt = now
    return true
  }

  /**
   * Records a regular tick, and returns the delay until the next tick in milliseconds.
   *
   * @param isQuiet see `Replica.isQuiet`
   * @param leads whether this node sends the heartbeats. A follower can instead tick whenever it receives one
   */
  tick(now: number, isQuiet: boolean, leads: boolean): number {
    const isLate = now - this.#dueAt >= this.#intervalMs / 5
    this.#lateRatio += ((isLate ? 1 : 0) - this.#lateRatio) / AVERAGING_WINDOW_TICKS
    // A leader slows down only on a tick that sent a heartbeat, so that the gap between heartbeats never grows much.
    // Lock holders rely on that.
    if (!isQuiet || leads) return this.next(now, isQuiet && this.#heartbeatAt === now)
    this.isSlow = true
    const delay = 1.5 * TICKS_PER_HEARTBEAT * this.#intervalMs
    this.#dueAt = now + delay
    return delay
  }

  /** Schedules the next tick, and returns its delay in milliseconds. */
  next(now: number, isQuiet: boolean): number {
    this.isSlow = isQuiet
    const every = isQuiet ? TICKS_PER_HEARTBEAT : 1
    let turn = Math.floor(now / this.#intervalMs / every) * every
    while (this.#tickTime(turn) <= now) turn += every
    this.#dueAt = this.#tickTime(turn)
    return this.#dueAt - now
  }

  /**
   * Tick times depend only on the clock, so all stores in a process share one wakeup. The intervals are jittered,
   * because a task that runs once a second would otherwise delay either every tick or none.
   */
  #tickTime(turn: number): number {
    const jitter = (Math.imul(turn, 0x9e3779b1) >>> 0) / 2 ** 32
    return (turn + 0.6 * jitter) * this.#intervalMs
  }
}
