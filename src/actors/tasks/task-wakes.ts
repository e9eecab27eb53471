import { TASKS_PREFIX } from '../../store/engine/actor-keys.ts'
import type { Conflict } from '../../store/engine/engine.ts'
import { Alarms } from '../alarms.ts'
import type { ActorHost } from '../host.ts'
import { wakeTimeWrite } from './format.ts'

/** While a task is due and another host has its actor, a host checks at least this often whether the actor is free. */
const MAX_WAKE_DELAY_MS = 15_000
const RETRY_DELAY_MS = 1000

/** Starts the actors whose tasks are due. A live actor keeps its own time. */
export class TaskWakes {
  readonly #host: ActorHost
  readonly #isResponsible: (address: string) => boolean
  readonly #closing: AbortSignal
  /** By class. */
  readonly #alarms = new Map<unknown, Alarms>()

  constructor(host: ActorHost, isResponsible: (address: string) => boolean, closing: AbortSignal) {
    this.#host = host
    this.#isResponsible = isResponsible
    this.#closing = closing
  }

  /** Returns a new follower for the wake times of a class. */
  follow(className: string): Alarms {
    const { clock, wallClock } = this.#host.environment
    const alarms = new Alarms({
      clock,
      wallClock,
      maxRetryDelayMs: MAX_WAKE_DELAY_MS,
      isResponsible: (address) => this.#host.isRunning(address) || this.#isResponsible(address),
      wake: (address) => this.#host.wakeTasks(address),
    })
    this.#alarms.set(className, alarms)
    return alarms
  }

  /** The host that has left a group may have been running tasks. */
  hostLeft(group: unknown): void {
    this.#alarms.get(group)?.retryNow()
  }

  /** After a merge, the storage has the tasks of both sides, so the wake time that was kept may be too late. */
  conflict({ key }: Conflict): void {
    if (key.startsWith(TASKS_PREFIX)) this.#wakeAfter(0, key.slice(TASKS_PREFIX.length))
  }

  #wakeAfter(delay: number, address: string): void {
    const { clock, submit } = this.#host.environment
    clock.after(delay, () => {
      if (this.#closing.aborted) return
      // The store reports why it cannot be written.
      submit([wakeTimeWrite(address, 0)]).catch(() => this.#wakeAfter(RETRY_DELAY_MS, address))
    })
  }
}
