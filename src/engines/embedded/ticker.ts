import type { Clock, Timer } from '../../base/clock.ts'
import type { Replica } from './replication/raft/replica.ts'

/** A process is idle if it uses less than this fraction of one core. */
const IDLE_CPU_FRACTION = 0.1

/** The parts of the engine that a {@link Ticker} drives. */
export interface TickerHost {
  /** Runs a function that changes the replica. */
  handle(event: (now: number) => void): void
  /** Checks the replica's deadlines. It also runs between regular ticks. */
  tick(now: number): void
  /** Does the rest of a regular tick's work. */
  maintain(now: number): void
  /** Whether no deadline can expire before the next heartbeat. */
  isQuiet(now: number): boolean
  keepsProcessAlive(): boolean
}

/** The engine's timers. The replica's `TickScheduler` decides on the intervals, which are longer while nothing happens. */
export class Ticker {
  readonly #clock: Clock
  readonly #replica: Replica
  readonly #host: TickerHost
  #timer: Timer | undefined
  /** The last sample of this process's CPU time, in milliseconds. */
  #cpu = { at: Number.NEGATIVE_INFINITY, time: 0 }
  /** The time of the last regular tick. */
  #tickedAt = Number.NEGATIVE_INFINITY

  constructor(clock: Clock, replica: Replica, host: TickerHost) {
    this.#clock = clock
    this.#replica = replica
    this.#host = host
  }

  /** Replaces the timer of the next regular tick. */
  schedule(delay: number): void {
    this.stop()
    const tick = (): void => this.#host.handle((now) => this.#tickRegularly(now, delay === 0))
    this.#timer = this.#clock.after(delay, tick, { keepAlive: this.#host.keepsProcessAlive() })
  }

  stop(): void {
    this.#timer?.cancel()
  }

  /** Returns to frequent ticks if an event has set a deadline. */
  eventHandled(now: number): void {
    const { ticks } = this.#replica
    if (ticks.isSlow && !this.#host.isQuiet(now)) this.schedule(ticks.next(now, false))
  }

  /** An idle follower ticks when a heartbeat arrives, which saves a timer wakeup. */
  messageReceived(now: number): void {
    const { acceptsWrites, options, ticks } = this.#replica
    if (ticks.isSlow && !acceptsWrites && now - this.#tickedAt >= 0.7 * options.heartbeat) this.#tickRegularly(now)
  }

  readonly wake = (): void => this.#host.handle((now) => this.#host.tick(now))

  /** A timer can fire slightly early. The replica would then find nothing due, and it asks for each time only once. */
  wakeAfter(delay: number): void {
    const dueAt = this.#clock.now() + delay
    this.#clock.after(delay, () => {
      const leftMs = dueAt - this.#clock.now()
      if (leftMs > 0) this.wakeAfter(leftMs)
      else this.wake()
    })
  }

  #tickRegularly(now: number, isFirst = false): void {
    this.#tickedAt = now
    this.#host.tick(now)
    this.#host.maintain(now)
    const isQuiet = !isFirst && this.#host.isQuiet(now) && this.#isLoopIdle(now)
    this.schedule(this.#replica.ticks.tick(now, isQuiet, this.#replica.acceptsWrites))
  }

  /**
   * Whether ticks can slow down. Frequent ticks are needed to detect a blocked event loop, but a process that uses
   * almost no CPU cannot be blocked for long. Event loop utilization is a worse signal, because it also rises when
   * other processes compete for the CPU.
   */
  #isLoopIdle(now: number): boolean {
    const before = this.#cpu
    const { user, system } = process.cpuUsage()
    this.#cpu = { at: now, time: (user + system) / 1000 }
    return this.#cpu.time - before.time < IDLE_CPU_FRACTION * (now - before.at)
  }
}
