import type { Clock, Timer } from '../../base/clock.ts'

/** The shortest time between two searches for due alarms, which visit every alarm. */
const MIN_SCAN_INTERVAL_MS = 50
/** The longest time between two searches, because the wall clock can jump. */
const MAX_SCAN_INTERVAL_MS = 10_000
/** If the responsible host has not fired an alarm after this time, every host tries. */
const TAKEOVER_DELAY_MS = 5000
/** The takeover is postponed at most this often while the responsible host works through a backlog. */
const MAX_POSTPONEMENTS = 12
const MIN_RETRY_DELAY_MS = 1000
const MAX_RETRY_DELAY_MS = 60_000
const MAX_CONCURRENT_WAKES = 1000
/** If no wake has ended for this long, the unfinished ones no longer hold up the other alarms. */
const STALLED_WAKES_MS = 15_000

/** Everything that {@link Alarms} needs from its host. */
export interface AlarmEnvironment {
  readonly clock: Clock
  /** The longest delay between two wakes for one alarm. Default 60,000. */
  readonly maxRetryDelayMs?: number
  wallClock(): number
  /** Whether this host is the first to try firing an actor's alarm. */
  isResponsible(address: string): boolean
  onChange?(address: string, time: unknown): void
  /** Asks an actor to run its alarm if it is due. If the alarm ran, resolves with the next time or null. */
  wake(address: string, isTakeover: boolean): Promise<unknown>
}

interface Alarm {
  readonly address: string
  readonly time: number
  /** When to look at the alarm next. */
  dueAt: number
  attempts: number
  postponements: number
}

/**
 * Wakes actors whose alarms are due. A wake is an ordinary turn, and the actor decides from its own record whether the
 * alarm fires, so extra wakes are harmless. An alarm is retried until its key changes.
 */
export class Alarms {
  readonly #environment: AlarmEnvironment
  readonly #alarms = new Map<string, Alarm>()
  #timer: Timer | undefined
  #scanAt = Number.POSITIVE_INFINITY
  /** The alarms that wait for one of the concurrent wakes, with the next one last. */
  #due: Alarm[] = []
  readonly #waking = new Set<Alarm>()
  #lastWakeAt = 0
  /** The time of the latest postponed alarm that another host has fired, and when that was. */
  #firedElsewhere = { time: 0, at: Number.NEGATIVE_INFINITY }
  #isClosed = false

  constructor(environment: AlarmEnvironment) {
    this.#environment = environment
  }

  /** Called when an alarm key has changed. `time` is undefined if it was deleted. */
  changed(address: string, time: unknown): void {
    const previous = this.#alarms.get(address)
    if (previous?.time === time) return
    this.#environment.onChange?.(address, time)
    if (previous?.postponements) this.#firedElsewhere = { time: previous.time, at: this.#environment.wallClock() }
    if (typeof time !== 'number') return void this.#alarms.delete(address)

    this.#alarms.set(address, { address, time, dueAt: time, attempts: 0, postponements: 0 })
    this.#scheduleScan(time)
  }

  /** Treats the alarms that are overdue as if they had just become due. */
  retryNow(): void {
    const now = this.#environment.wallClock()
    for (const alarm of this.#alarms.values()) {
      if (alarm.time > now) continue
      alarm.attempts = 0
      if (alarm.dueAt === Number.POSITIVE_INFINITY) continue
      alarm.dueAt = alarm.time
      this.#scheduleScan(now)
    }
  }

  close(): void {
    this.#isClosed = true
    this.#due = []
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
    const now = this.#environment.wallClock()
    const due: Alarm[] = []
    let next = Number.POSITIVE_INFINITY

    for (const alarm of this.#alarms.values()) {
      if (alarm.dueAt <= now && !this.#postpone(alarm, now)) {
        alarm.dueAt = Number.POSITIVE_INFINITY
        due.push(alarm)
      }
      next = Math.min(next, alarm.dueAt)
    }

    if (now - this.#lastWakeAt >= STALLED_WAKES_MS) this.#waking.clear()
    this.#scanAt = Number.POSITIVE_INFINITY
    this.#due = due.reverse().concat(this.#due)
    this.#wakeDue()
    if (next < Number.POSITIVE_INFINITY || this.#due.length > 0) this.#scheduleScan(next)
  }

  /** Leaves a due alarm to its responsible host for now, unless that host has had its chance. */
  #postpone(alarm: Alarm, now: number): boolean {
    const { time, at } = this.#firedElsewhere
    const isBacklog = time <= alarm.time && now - at < TAKEOVER_DELAY_MS && alarm.postponements < MAX_POSTPONEMENTS
    if ((alarm.dueAt !== alarm.time && !isBacklog) || this.#environment.isResponsible(alarm.address)) return false

    alarm.postponements++
    alarm.dueAt = now + TAKEOVER_DELAY_MS
    return true
  }

  #wakeDue(): void {
    while (this.#waking.size < MAX_CONCURRENT_WAKES && this.#due.length > 0) {
      const alarm = this.#due.pop() as Alarm
      if (this.#alarms.get(alarm.address) === alarm) this.#wake(alarm)
    }
  }

  #wake(alarm: Alarm): void {
    const { maxRetryDelayMs = MAX_RETRY_DELAY_MS, wake, wallClock } = this.#environment
    const ended = (nextTime: unknown): void => {
      if (nextTime !== undefined) alarm.attempts = 0
      // An alarm that was set again for the same time leaves its key unchanged.
      const delay = nextTime === alarm.time ? 0 : MIN_RETRY_DELAY_MS * 2 ** alarm.attempts++
      alarm.dueAt = wallClock() + Math.min(maxRetryDelayMs, delay)
      if (this.#alarms.get(alarm.address) === alarm) this.#scheduleScan(alarm.dueAt)

      this.#waking.delete(alarm)
      this.#wakeDue()
    }

    this.#waking.add(alarm)
    this.#lastWakeAt = wallClock()
    wake(alarm.address, alarm.postponements > 0).then(ended, () => ended(undefined))
  }
}
