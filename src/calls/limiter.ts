import { withoutContext } from '../base/async-context.ts'
import { OptionError } from '../base/errors.ts'
import { integer } from '../base/options.ts'
import { TimeSlice } from '../base/time-slice.ts'
import { nextTurn } from '../base/turn.ts'
import type { NodeCore } from '../node/node-core.ts'

/** By default, a call waits for about this many calls before it. */
const DEFAULT_QUEUE_PER_SLOT = 10
const REPORT_INTERVAL_MS = 1000
/** An overload is no longer reported when no call has been rejected for this long. */
const REPORT_TTL_MS = 10_000

/** Checks the `queue` option. @throws OptionError */
export const checkQueue = integer(0, 10_000_000, 'a number of calls')

/** The options of `node.expose` that bound its load. All modules in that call share them. */
export interface ConcurrencyOptions {
  /** How many calls may run at once. A stream counts until it ends. Default: no limit. */
  readonly concurrency?: number
  /** How many more calls may wait. Others fail with `ERR_OVERLOADED`. Default: 10 times `concurrency`. */
  readonly queue?: number
}

/** A call's place in a {@link ConcurrencyLimiter}. */
export interface Ticket {
  /** When the call has used up half of its timeout, on the node's clock. */
  readonly lateAt: number
  /** Set by the limiter. */
  isStarted: boolean
  /** Must not throw. */
  start(): void
}

/**
 * Bounds the number of running and waiting calls.
 *
 * Under sustained overload, a long FIFO queue starts every call just before its deadline, so that none finishes in
 * time. While the oldest call is late, the newest one therefore goes first (adaptive LIFO).
 */
export class ConcurrencyLimiter {
  readonly #concurrency: number
  readonly #capacity: number
  readonly #core: NodeCore
  readonly #subject: string
  /** Oldest first. */
  readonly #waiting: Ticket[] = []
  readonly #slice = new TimeSlice()
  #running = 0
  /** Whether `#drain` is running or scheduled. */
  #isDraining = false
  #reportedAt = Number.NEGATIVE_INFINITY

  /** @param subject the names of the modules @throws OptionError */
  constructor(core: NodeCore, subject: string, { concurrency, queue }: ConcurrencyOptions) {
    if (concurrency === undefined) throw new OptionError('concurrency', concurrency, 'a number, because `queue` is set')
    this.#concurrency = integer(1, 1_000_000, 'a number of calls')(concurrency, 'concurrency')
    this.#capacity = concurrency + checkQueue(queue ?? DEFAULT_QUEUE_PER_SLOT * concurrency, 'queue')
    this.#core = core
    this.#subject = subject
  }

  /** Returns whether a new call must be rejected, and tells the operator if that keeps happening. */
  rejects(): boolean {
    if (this.#running + this.#waiting.length < this.#capacity) return false

    const now = this.#core.options.clock.now()
    if (now - this.#reportedAt < REPORT_INTERVAL_MS) return true
    this.#reportedAt = now
    this.#core.processes.conditions.raise({
      kind: 'overloaded-module',
      subject: this.#subject,
      message: `${this.#subject} is overloaded and rejects calls`,
      reason: `${this.#running} calls are running and ${this.#waiting.length} are waiting`,
      advice: 'Add providers, or raise `concurrency` if the node has capacity to spare.',
      level: 'warning',
      ttl: REPORT_TTL_MS,
    })
    return true
  }

  /** Starts a call, now or later. Check {@link ConcurrencyLimiter.rejects} first. */
  add(ticket: Ticket): void {
    this.#waiting.push(ticket)
    if (!this.#isDraining) this.#drain()
  }

  /** Frees a call's slot, or its place in the queue. Call it once for each ticket. */
  remove(ticket: Ticket): void {
    if (ticket.isStarted) this.#running--
    else this.#waiting.splice(this.#waiting.indexOf(ticket), 1)
    if (!this.#isDraining) this.#drain()
  }

  #drain(): void {
    this.#isDraining = true
    while (this.#running < this.#concurrency && this.#waiting.length > 0) {
      if (!this.#slice.take()) return nextTurn(() => this.#drain())

      const isLate = this.#waiting.length > 1 && (this.#waiting[0] as Ticket).lateAt <= this.#core.options.clock.now()
      const ticket = (isLate ? this.#waiting.pop() : this.#waiting.shift()) as Ticket
      ticket.isStarted = true
      this.#running++
      withoutContext(ticket.start)
    }
    this.#isDraining = false
  }
}
