/** Ticks over which lateness is averaged: 15 s with the default heartbeat. */
const WINDOW = 60
/** A node is busy if more than this fraction of its ticks are late. */
const BUSY = 0.08
/** A node is responsive enough to take over as leader if less than this fraction of its ticks are late. */
const CALM = 0.02
const TICKS = 4

/** Schedules a replica's regular ticks, and measures how often a blocked event loop delays them. */
export class Punctuality {
  /** The replica is idle and ticks only once per heartbeat. */
  isSlow = false
  readonly #interval: number
  #due = Number.POSITIVE_INFINITY
  /** When this node last sent a heartbeat as the leader. */
  #heartbeatAt = Number.NEGATIVE_INFINITY
  /** Moving average of the fraction of ticks that were late by a fifth of the interval (50 ms by default). */
  #late = 0

  constructor(heartbeat: number) {
    this.#interval = heartbeat / TICKS
  }

  get isBusy(): boolean {
    return this.#late > BUSY
  }

  get isCalm(): boolean {
    return this.#late < CALM
  }

  /**
   * Whether the leader should send a heartbeat now. Call it on every tick, and with `isFirst` on becoming the leader.
   * While the replica is idle, every tick sends a heartbeat.
   */
  takeHeartbeat(now: number, isFirst = false): boolean {
    const isEarly = now - this.#heartbeatAt < 0.8 * TICKS * this.#interval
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
    const isLate = now - this.#due >= this.#interval / 5
    this.#late += ((isLate ? 1 : 0) - this.#late) / WINDOW
    // A leader slows down only on a tick that sent a heartbeat, so that the gap between heartbeats never grows much.
    // Lock holders rely on that.
    if (!isQuiet || leads) return this.next(now, isQuiet && this.#heartbeatAt === now)
    this.isSlow = true
    const delay = 1.5 * TICKS * this.#interval
    this.#due = now + delay
    return delay
  }

  /** Schedules the next tick, and returns its delay in milliseconds. */
  next(now: number, isQuiet: boolean): number {
    this.isSlow = isQuiet
    const every = isQuiet ? TICKS : 1
    let turn = Math.floor(now / this.#interval / every) * every
    while (this.#timeOf(turn) <= now) turn += every
    this.#due = this.#timeOf(turn)
    return this.#due - now
  }

  /**
   * Tick times depend only on the clock, so all stores in a process share one wakeup. The intervals are jittered,
   * because a task that runs once a second would otherwise delay either every tick or none.
   */
  #timeOf(turn: number): number {
    const part = (Math.imul(turn, 0x9e3779b1) >>> 0) / 2 ** 32
    return (turn + 0.6 * part) * this.#interval
  }
}
