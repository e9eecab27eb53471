import { pollingClock } from '../../base/clock.ts'
import { type AlarmEnvironment, Alarms, POSTPONED } from './alarms.ts'
import type { ActorHost } from './host.ts'
import type { Responsibility } from './responsibility.ts'
import { classLackingTask } from './task-hosts.ts'

/** While a task is due and another host has its actor, a host checks at least this often whether the actor is free. */
const MAX_WAKE_DELAY_MS = 15_000

/** Starts the actors whose alarms or tasks are due. */
export class Wakes {
  readonly #host: ActorHost
  readonly #responsibility: Responsibility
  /** The wake times of tasks, by class. */
  readonly #alarms = new Map<unknown, Alarms>()

  constructor(host: ActorHost, responsibility: Responsibility) {
    this.#host = host
    this.#responsibility = responsibility
  }

  /**
   * Returns a new follower for the alarms of a class.
   *
   * While an actor's preferred host is silent, the host that has the actor fires its alarm, whatever the others suspect.
   * The responsible host only starts the actor if it is free. A call could wait for the silent host, and enough of those
   * would use up the concurrent wakes that the other actors need.
   *
   * @param call wakes an actor on any host
   */
  followAlarms(call: (address: string) => Promise<unknown>): Alarms {
    const [host, responsibility] = [this.#host, this.#responsibility]
    return this.#follow({
      isResponsible: (address) =>
        responsibility.covers(address) || (host.isRunning(address) && responsibility.isPreferredHostSilent(address)),
      wake: (address, isTakeover) => {
        // Hosts that take an alarm over must agree on where the actor starts, or their claims would collide.
        if (isTakeover) return call(address)
        return host.wake(address, responsibility.isPreferredHostSilent(address) ? async () => POSTPONED : call)
      },
    })
  }

  /** Returns a new follower for the wake times of a class's tasks. A live actor has its own timer. */
  followTasks(className: string): Alarms {
    const alarms = this.#follow({
      maxRetryDelayMs: MAX_WAKE_DELAY_MS,
      isResponsible: (address) => this.#host.isRunning(address) || this.#responsibility.covers(address),
      onChange: (address, time) => this.#wakeTimeChanged(address, time),
      wake: (address) => this.#host.wakeTasks(address),
    })
    this.#alarms.set(className, alarms)
    this.#host.waitingTasks.follow(className, {
      // One host's periodic retries are enough. When the responsibility moves, all hosts retry.
      defer: (address, retryAt, nextTaskAt) =>
        alarms.defer(address, this.#responsibility.covers(address) ? Math.min(retryAt, nextTaskAt) : nextTaskAt),
      resume: (address) => alarms.defer(address, this.#host.environment.wallClock()),
      retryNow: () => alarms.retryNow(),
    })
    return alarms
  }

  #follow(rules: Omit<AlarmEnvironment, 'clock' | 'wallClock'>): Alarms {
    const { clock, wallClock } = this.#host.environment
    const isPreferredHostSilent = (address: string): boolean => this.#responsibility.isPreferredHostSilent(address)
    return new Alarms({ ...rules, clock: pollingClock(clock), wallClock, isPreferredHostSilent })
  }

  /** The host that has joined a class's group may define the tasks that are waiting. */
  hostJoined(group: unknown): void {
    if (typeof group === 'string') this.#host.waitingTasks.retry(group)
  }

  /** The host that has left a group may have been running tasks, or may have replaced a class that lacked some. */
  hostLeft(group: unknown): void {
    this.#alarms.get(classLackingTask(group) ?? group)?.retryNow()
  }

  /** The actors of a lost host are free now. */
  lockEnded(): void {
    for (const alarms of this.#alarms.values()) alarms.retryNow()
  }

  /** Clears the problems of an actor that does not run here. Its wake time is the only sign that its tasks have run. */
  #wakeTimeChanged(address: string, time: unknown): void {
    this.#host.waitingTasks.delete(address)
    if (this.#host.isRunning(address)) return
    this.#host.problems.tasks.endedBefore(address, typeof time === 'number' ? time : Number.POSITIVE_INFINITY)
    this.#host.problems.tasks.unknown(address)
  }
}
