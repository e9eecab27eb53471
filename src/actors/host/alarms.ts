import type { Clock, Timer } from '../../base/clock.ts'
import { DeadlineHeap } from '../../base/deadline-heap.ts'

/** The shortest time between two searches for due alarms, so that their wakes share commits. */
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
/** A change leaves at most one outdated deadline, so checking a few each time bounds their share of the heap. */
const PRUNED_PER_CHANGE = 4
const NEVER = Number.POSITIVE_INFINITY

/** The result of a wake that has left the alarm to another host until the takeover. */
export const POSTPONED = Symbol('postponed')

/** Everything that {@link Alarms} needs from its host. */
export interface AlarmEnvironment {
  readonly clock: Clock
  /** The longest delay between two wakes for one alarm. Default 60,000. */
  readonly maxRetryDelayMs?: number
  wallClock(): number
  /** Whether this host is the first to try firing an actor's alarm. */
  isResponsible(address: string): boolean
  /** Whether the host that hashing prefers for an actor has stopped responding. Default: never. */
  isPreferredHostSilent?(address: string): boolean
  onChange?(address: string, time: unknown): void
  /**
   * Asks an actor to run its alarm if it is due. If the alarm ran, resolves with the next time or null. Unless it is a
   * takeover, it may resolve with {@link POSTPONED} instead.
   */
  wake(address: string, isTakeover: boolean): Promise<unknown>
}

interface Alarm {
  readonly address: string
  readonly time: number
  /** Alarms that one search finds are woken in the order in which their keys appeared. */
  readonly order: number
  /** When to look at the alarm next. `NEVER` while it is being woken, and once it has been replaced. */
  dueAt: number
  /** See {@link Alarms.defer}. */
  deferredUntil: number | undefined
  attempts: number
  postponements: number
}

interface Deadline {
  readonly at: number
  readonly alarm: Alarm
}

function isCurrent({ at, alarm }: Deadline): boolean {
  return at === alarm.dueAt
}

/** Records how a wake has ended, and returns the delay before the next one, in case the alarm's key stays the same. */
function noteResult(alarm: Alarm, result: unknown): number {
  if (result === POSTPONED) {
    alarm.postponements++
    return TAKEOVER_DELAY_MS
  }
  if (result !== undefined) alarm.attempts = 0
  // An alarm that was set again for the same time leaves its key unchanged.
  return result === alarm.time ? 0 : MIN_RETRY_DELAY_MS * 2 ** alarm.attempts++
}

/**
 * Wakes actors whose alarms are due. A wake is an ordinary turn, and the actor decides from its own record whether the
 * alarm fires, so extra wakes are harmless. An alarm is retried until its key changes.
 */
export class Alarms {
  readonly #environment: AlarmEnvironment
  readonly #alarms = new Map<string, Alarm>()
  readonly #deadlines = new DeadlineHeap<Deadline>()
  #nextOrder = 0
  #timer: Timer | undefined
  #scanAt = NEVER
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

  /** Called when an alarm key was written. `time` is undefined if it was deleted. */
  changed(address: string, time: unknown): void {
    const previous = this.#alarms.get(address)
    if (previous?.time === time) {
      if (previous?.deferredUntil === undefined) return
      previous.deferredUntil = undefined
      return this.#reschedule(previous, Math.min(previous.dueAt, this.#environment.wallClock() + MIN_RETRY_DELAY_MS))
    }

    if (previous !== undefined) this.#setDueAt(previous, NEVER)
    this.#environment.onChange?.(address, time)
    if (previous?.postponements) this.#firedElsewhere = { time: previous.time, at: this.#environment.wallClock() }
    if (typeof time !== 'number') return void this.#alarms.delete(address)

    const order = previous?.order ?? this.#nextOrder++
    const alarm = { address, time, order, dueAt: NEVER, deferredUntil: undefined, attempts: 0, postponements: 0 }
    this.#alarms.set(address, alarm)
    this.#setDueAt(alarm, time)
  }

  /**
   * Suspends the retries of an overdue alarm until `time`. Any write to its key resumes them, even with the same value,
   * because that is the only sign that the actor has scheduled another task on another host.
   */
  defer(address: string, time: number): void {
    const alarm = this.#alarms.get(address)
    if (alarm === undefined) return
    alarm.attempts = 0
    alarm.deferredUntil = Math.min(time, Number.MAX_SAFE_INTEGER)
    this.#reschedule(alarm, alarm.deferredUntil)
  }

  /** Treats the alarms that are overdue as if they had just become due. */
  retryNow(): void {
    const now = this.#environment.wallClock()
    for (const alarm of this.#alarms.values()) {
      if (alarm.time > now) continue
      alarm.attempts = 0
      alarm.deferredUntil = undefined
      this.#reschedule(alarm, alarm.time)
    }
  }

  close(): void {
    this.#isClosed = true
    this.#due = []
    this.#timer?.cancel()
  }

  /** Skips an alarm that is being woken, because the end of its wake schedules it. */
  #reschedule(alarm: Alarm, time: number): void {
    if (alarm.dueAt !== NEVER && alarm.dueAt !== time) this.#setDueAt(alarm, time)
  }

  #setDueAt(alarm: Alarm, at: number): void {
    alarm.dueAt = at
    this.#deadlines.prune(PRUNED_PER_CHANGE, isCurrent)
    if (!(at < NEVER)) return
    this.#deadlines.push({ at, alarm })
    this.#scheduleScan(at)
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
    for (const deadline of this.#deadlines.takeExpired(now, this.#deadlines.size)) {
      if (!isCurrent(deadline) || this.#postpone(deadline.alarm, now)) continue
      deadline.alarm.dueAt = NEVER
      due.push(deadline.alarm)
    }

    const next = this.#deadlines.next ?? NEVER
    if (now - this.#lastWakeAt >= STALLED_WAKES_MS) this.#waking.clear()
    this.#scanAt = NEVER
    this.#due = due.sort((a, b) => b.order - a.order).concat(this.#due)
    this.#wakeDue()
    if (next < NEVER || this.#due.length > 0) this.#scheduleScan(next)
  }

  /** Leaves a due alarm to its responsible host for now, unless that host has had its chance. */
  #postpone(alarm: Alarm, now: number): boolean {
    const { time, at } = this.#firedElsewhere
    const { isPreferredHostSilent, isResponsible } = this.#environment
    const isProgressing = time <= alarm.time && now - at < TAKEOVER_DELAY_MS && alarm.postponements < MAX_POSTPONEMENTS
    // A silent host works through no backlog, and the next host may not know that it is responsible. The alarms that
    // have fired were then takeovers, and each would postpone the remaining ones again.
    const isBacklog = isProgressing && !isPreferredHostSilent?.(alarm.address)
    if ((alarm.dueAt !== alarm.time && !isBacklog) || isResponsible(alarm.address)) return false

    alarm.postponements++
    this.#setDueAt(alarm, now + TAKEOVER_DELAY_MS)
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
    const ended = (result: unknown): void => {
      const delay = noteResult(alarm, result)
      const retryAt = alarm.deferredUntil ?? wallClock() + Math.min(maxRetryDelayMs, delay)
      if (this.#alarms.get(alarm.address) === alarm) this.#setDueAt(alarm, retryAt)

      this.#waking.delete(alarm)
      this.#wakeDue()
    }

    alarm.deferredUntil = undefined
    this.#waking.add(alarm)
    this.#lastWakeAt = wallClock()
    wake(alarm.address, alarm.postponements > 0).then(ended, () => ended(undefined))
  }
}
