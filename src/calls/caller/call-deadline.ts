import type { DeadlineQueue, Expiring } from '../../erlang/process/call-deadlines.ts'
import { remainingMsOf } from '../context/current-call.ts'
import type { InheritedDeadline } from './call-settings.ts'
import type { CallerChannel } from './caller-channel.ts'

/** The timer of one call, which runs from `start` to `stop`. */
export class CallDeadline implements Expiring {
  queue: DeadlineQueue | undefined = undefined
  earlier: Expiring | undefined = undefined
  later: Expiring | undefined = undefined
  deadline = Number.POSITIVE_INFINITY
  /** From the start of the call to its deadline. */
  timeoutMs: number
  readonly #channel: CallerChannel
  readonly #call: { timeOut(): void }

  constructor(channel: CallerChannel, timeoutMs: number, call: { timeOut(): void }) {
    this.#channel = channel
    this.timeoutMs = timeoutMs
    this.#call = call
  }

  get hasPassed(): boolean {
    return this.#channel.core.options.clock.now() >= this.deadline
  }

  /** Returns the current time. */
  start(): number {
    this.#channel.deadlines.add(this, this.timeoutMs)
    return this.#channel.core.processes.responseTimes.startOf(this, this.timeoutMs)
  }

  stop(): void {
    this.queue?.remove(this)
  }

  /** Gives the call its whole timeout again, unless the timer has stopped. */
  restart(): void {
    if (this.queue === undefined) return
    this.stop()
    this.start()
  }

  /** Follows an outer call that has finished or got more time. Returns the time that is left, if the deadline has moved. */
  extend({ expiresAt, outer }: InheritedDeadline): number | undefined {
    const { core, deadlines } = this.#channel
    const now = core.options.clock.now()
    const remainingMs = Math.ceil(Math.min(expiresAt - now, remainingMsOf(outer)))
    const addedMs = now + remainingMs - this.deadline
    if (!(addedMs > 0)) return undefined

    this.stop()
    this.deadline = Number.POSITIVE_INFINITY
    this.timeoutMs = Math.round(this.timeoutMs + addedMs)
    deadlines.add(this, remainingMs)
    return remainingMs
  }

  timeOut(): void {
    this.#call.timeOut()
  }
}
