import { withoutContext } from '../../base/async-context.ts'
import { OptionError } from '../../base/errors.ts'
import { estimateBytes } from '../../base/estimate-bytes.ts'
import { LogThrottle } from '../../base/log-throttle.ts'
import { integer } from '../../base/options.ts'
import { TimeSlice } from '../../base/time-slice.ts'
import { nextTurn } from '../../base/turn.ts'
import type { NodeCore } from '../../erlang/peers/node-core.ts'

/** By default, a call waits for about this many calls before it. */
const DEFAULT_QUEUE_PER_SLOT = 10
const REPORT_INTERVAL_MS = 1000
export const OVERLOAD_LOG_INTERVAL_MS = 60_000
/** An overload is no longer reported when no call has been rejected for this long. */
export const OVERLOAD_TTL_MS = 10_000

/** Checks the `queue` option. @throws OptionError */
export const checkQueue = integer(0, 10_000_000, 'a number of calls')

/** The options of `node.expose` that bound its load. All modules in that call share them. */
export interface ConcurrencyOptions {
  /** How many calls may run at once. A stream counts until it ends. Default: no limit. */
  readonly concurrency?: number | undefined
  /** How many more calls may wait. Others fail with `ERR_OVERLOADED`. Default: 10 times `concurrency`. */
  readonly queue?: number | undefined
}

/** A call's place in a {@link ConcurrencyLimiter}. */
export interface Ticket {
  readonly limiter: ConcurrencyLimiter
  /** When the call has used up half of its timeout, on the node's clock. */
  readonly lateAt: number
  /** Set by the limiter. */
  isStarted: boolean
  /** Set by the limiter: whether the call has opened a stream, which keeps the slot. */
  isStream: boolean
  /** Set by the limiter: the size of the arguments, if the call has to wait. */
  bytes: number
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
  #streams = 0
  #waitingBytes = 0
  /** Whether `#drain` is running or scheduled. */
  #isDraining = false
  readonly #throttle = new LogThrottle()

  /** @param subject the names of the modules @throws OptionError */
  constructor(core: NodeCore, subject: string, { concurrency, queue }: ConcurrencyOptions) {
    if (concurrency === undefined) throw new OptionError('concurrency', concurrency, 'a number, because `queue` is set')
    this.#concurrency = integer(1, 1_000_000, 'a number of calls')(concurrency, 'concurrency')
    this.#capacity = concurrency + checkQueue(queue ?? DEFAULT_QUEUE_PER_SLOT * concurrency, 'queue')
    this.#core = core
    this.#subject = subject
  }

  /** Whether a new call would have to wait, and streams, which callers do not count as load, are among the reasons. */
  get isHeldByStreams(): boolean {
    return this.#streams > 0 && this.#running >= this.#concurrency
  }

  get streamShare(): [streams: number, slots: number] {
    return [this.#streams, this.#concurrency]
  }

  markStream(ticket: Ticket): void {
    ticket.isStream = true
    this.#streams++
  }

  /** Returns whether a new call must be rejected, and if so tells the operator. */
  rejects(): boolean {
    const isFull =
      this.#running + this.#waiting.length >= this.#capacity ||
      this.#waitingBytes > this.#core.options.limits.mailboxBytes
    if (isFull) this.#report()
    return isFull
  }

  /** Starts a call, now or later. Check {@link ConcurrencyLimiter.rejects} first. */
  add(ticket: Ticket, args: readonly unknown[]): void {
    if (this.#running + this.#waiting.length >= this.#concurrency) ticket.bytes = estimateBytes(args)
    this.#waitingBytes += ticket.bytes
    this.#waiting.push(ticket)
    if (!this.#isDraining) this.#drain()
  }

  /** Frees a call's slot, or its place in the queue. Call it once for each ticket. */
  remove(ticket: Ticket): void {
    if (ticket.isStream) this.#streams--
    if (ticket.isStarted) this.#running--
    else {
      this.#waiting.splice(this.#waiting.indexOf(ticket), 1)
      this.#waitingBytes -= ticket.bytes
    }
    if (!this.#isDraining) this.#drain()
  }

  #report(): void {
    const { options, processes } = this.#core
    const now = options.clock.now()
    if (!this.#throttle.every(REPORT_INTERVAL_MS, now, 'condition')) return

    const subject = this.#subject
    const message = `${subject} is overloaded and rejects calls`
    const reason = `${this.#running} calls are running and ${this.#waiting.length} are waiting`
    const advice = 'Add providers, or raise `concurrency` if the node has capacity to spare.'
    const ttl = OVERLOAD_TTL_MS
    processes.conditions.report({ kind: 'overloaded-module', subject, message, reason, advice, ttl })

    if (!this.#throttle.every(OVERLOAD_LOG_INTERVAL_MS, now, 'log')) return
    options.logger.warn({ module: subject }, `${message}: ${reason}. ${advice}`)
  }

  #drain(): void {
    this.#isDraining = true
    while (this.#running < this.#concurrency && this.#waiting.length > 0) {
      if (!this.#slice.take()) return nextTurn(() => this.#drain())

      const isLate = this.#waiting.length > 1 && (this.#waiting[0] as Ticket).lateAt <= this.#core.options.clock.now()
      const ticket = (isLate ? this.#waiting.pop() : this.#waiting.shift()) as Ticket
      ticket.isStarted = true
      this.#waitingBytes -= ticket.bytes
      this.#running++
      withoutContext(ticket.start)
    }
    this.#isDraining = false
  }
}
