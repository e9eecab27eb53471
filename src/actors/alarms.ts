import type { Clock, Timer } from '../base/clock.ts'

/** The shortest time between two searches for due alarms, which visit every alarm. */
const MIN_SCAN_INTERVAL_MS = 50
/** The longest time between two searches, because the wall clock can jump. */
const MAX_SCAN_INTERVAL_MS = 10_000
/** If the responsible host has not fired an alarm after this time, every host tries. */
const TAKEOVER_DELAY_MS = 5000
const MIN_RETRY_DELAY_MS = 1000
const MAX_RETRY_DELAY_MS = 60_000
const MAX_CONCURRENT_WAKES = 1000

/** Everything that {@link Alarms} needs from its host. */
export interface AlarmEnvironment {
  readonly clock: Clock
  wallClock(): number
  /** Whether this host is the first to try firing an actor's alarm. */
  isResponsible(address: string): boolean
  /** Asks an actor to run its alarm if it is due. */
  wake(address: string): Promise<unknown>
}

interface Alarm {
  readonly time: number
  /** When to look at the alarm next. */
  dueAt: number
  attempts: number
}

/**
 * Wakes actors whose alarms are due. A wake is an ordinary call, and the actor decides from its own record whether the
 * alarm fires, so extra wakes are harmless. An alarm is retried until its key changes.
 */
export class Alarms {
  readonly #environment: AlarmEnvironment
  readonly #alarms = new Map<string, Alarm>()
  #timer: Timer | undefined
  #scanAt = Number.POSITIVE_INFINITY
  #wakes = 0
  #isClosed = false

  constructor(environment: AlarmEnvironment) {
    this.#environment = environment
  }

  /** Called when an alarm key has changed. `time` is undefined if it was deleted. */
  changed(address: string, time: number | undefined): void {
    if (time === undefined) return void this.#alarms.delete(address)
    if (this.#alarms.get(address)?.time === time) return

    this.#alarms.set(address, { time, dueAt: time, attempts: 0 })
    this.#scheduleScan(time)
  }

  close(): void {
    this.#isClosed = true
    this.#timer?.cancel()
  }

  #scheduleScan(time: number): void {
    const { clock, wallClock } = this.#environment
    const now = wallClock()
    const delay = Math.min(MAX_SCAN_INTERVAL_MS, Math.max(MIN_SCAN_INTERVAL_MS, time - now))
    if (this.#isClosed || now + delay >= this.#scanAt) return

    this.#scanAt = now + delay
    this.#timer?.cancel()
    this.#timer = clock.after(delay, () => this.#scan())
  }

  #scan(): void {
    const { isResponsible, wallClock } = this.#environment
    const now = wallClock()
    let next = Number.POSITIVE_INFINITY

    for (const [address, alarm] of this.#alarms) {
      if (alarm.dueAt <= now && this.#wakes < MAX_CONCURRENT_WAKES) {
        const isFirstLook = alarm.dueAt === alarm.time
        if (isFirstLook && !isResponsible(address)) alarm.dueAt = now + TAKEOVER_DELAY_MS
        else this.#wake(address, alarm)
      }
      next = Math.min(next, alarm.dueAt)
    }

    this.#scanAt = Number.POSITIVE_INFINITY
    if (next < Number.POSITIVE_INFINITY) this.#scheduleScan(next)
  }

  #wake(address: string, alarm: Alarm): void {
    const { wake, wallClock } = this.#environment
    const scheduleRetry = (): void => {
      this.#wakes--
      alarm.dueAt = wallClock() + Math.min(MAX_RETRY_DELAY_MS, MIN_RETRY_DELAY_MS * 2 ** alarm.attempts++)
      if (this.#alarms.get(address) === alarm) this.#scheduleScan(alarm.dueAt)
    }

    this.#wakes++
    alarm.dueAt = Number.POSITIVE_INFINITY
    wake(address).then(scheduleRetry, scheduleRetry)
  }
}
