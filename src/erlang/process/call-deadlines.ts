import type { Clock, Timer } from '../../base/clock.ts'

/** A call that can time out. It is a node of its queue's linked list, so queuing it allocates nothing. */
export interface Expiring {
  queue: DeadlineQueue | undefined
  earlier: Expiring | undefined
  later: Expiring | undefined
  /** When the call times out, by the clock. */
  deadline: number
  timeOut(timeoutMs: number): void
}

/**
 * The timeouts of a node's calls. Starting and canceling a timer costs more than encoding a small message. Calls with
 * the same timeout expire in the order in which they were made, so they share one queue and one timer.
 */
export class CallDeadlines {
  readonly #clock: Clock
  readonly #queues = new Map<number, DeadlineQueue>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Calls `call.timeOut` after `timeoutMs`, unless the call has been removed from `call.queue` by then. */
  add(call: Expiring, timeoutMs: number): void {
    if (timeoutMs === Number.POSITIVE_INFINITY) return

    let queue = this.#queues.get(timeoutMs)
    if (queue === undefined) {
      queue = new DeadlineQueue(this.#clock, timeoutMs, () => this.#queues.delete(timeoutMs))
      this.#queues.set(timeoutMs, queue)
    }
    queue.add(call)
  }
}

/** The pending calls with one timeout, oldest first. The queue closes when its last call is removed. */
export class DeadlineQueue {
  readonly #clock: Clock
  readonly #timeoutMs: number
  readonly #onClosed: () => void
  #first: Expiring | undefined
  #last: Expiring | undefined
  /** Set for the call that was first at the time, which may have been removed since. */
  #timer: Timer | undefined

  constructor(clock: Clock, timeoutMs: number, onClosed: () => void) {
    this.#clock = clock
    this.#timeoutMs = timeoutMs
    this.#onClosed = onClosed
  }

  add(call: Expiring): void {
    call.queue = this
    call.deadline = this.#clock.now() + this.#timeoutMs
    call.earlier = this.#last
    if (this.#last === undefined) this.#first = call
    else this.#last.later = call
    this.#last = call

    if (this.#timer === undefined) this.#startTimer(call.deadline, this.#timeoutMs)
  }

  remove(call: Expiring): void {
    const { earlier, later } = call
    if (earlier === undefined) this.#first = later
    else earlier.later = later
    if (later === undefined) this.#last = earlier
    else later.earlier = earlier
    call.queue = call.earlier = call.later = undefined

    if (this.#first !== undefined) return
    this.#timer?.cancel()
    this.#onClosed()
  }

  #startTimer(until: number, delayMs: number): void {
    this.#timer = this.#clock.after(delayMs, () => this.#expire(until))
  }

  /**
   * Uses the time that the timer was set for, not the current time. If the process was blocked, the replies to later
   * calls may be waiting in a socket, and the next timer fires only after they have been read.
   */
  #expire(until: number): void {
    for (let call = this.#first; call !== undefined && call.deadline <= until; call = this.#first) {
      this.remove(call)
      call.timeOut(this.#timeoutMs)
    }

    if (this.#first === undefined) return
    const now = this.#clock.now()
    const next = Math.max(now, this.#first.deadline)
    this.#startTimer(next, next - now)
  }
}
