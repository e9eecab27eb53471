import { bindContext } from '../../base/async-context.ts'
import type { Clock } from '../../base/clock.ts'
import { OptionError, TsunagiError } from '../../base/errors.ts'
import { duration, rejectUnknownOptions } from '../../base/options.ts'
import { Pending } from '../../base/pending.ts'
import { nextTurn, takeTurn } from '../../base/turn.ts'
import { deferred } from '../../base/wait.ts'
import { messageBytes } from '../term/message-copy.ts'
import type { Term } from '../term/term.ts'

/**
 * Returns whether a receiver wants a message. Runs while the message is being delivered, so it must be fast and have no
 * side effects.
 */
export type Match = (message: Term) => boolean

/** The capacity of a mailbox. */
export interface MailboxLimits {
  readonly mailboxMessages: number
  readonly mailboxBytes: number
}

/** A receiver waiting for a message. Waiters form a linked list. */
interface Waiter {
  next: Waiter | undefined
  /** Selects the messages to accept. Undefined accepts every message. */
  readonly match: Match | undefined
  resolve(message: Term): void
  /** Called if `match` throws. */
  reject(error: unknown): void
  /** Called when the mailbox is closed. */
  end(): void
}

/** Resolves the promise that a `for await` loop is waiting for. */
type Resolve = (result: IteratorResult<Term, undefined>) => void

/** A waiting `for await` loop. Only needed when other receivers are waiting too. */
class NextWaiter implements Waiter {
  next: Waiter | undefined = undefined
  readonly match = undefined
  readonly #settle: Resolve

  constructor(settle: Resolve) {
    this.#settle = settle
  }

  resolve(message: Term): void {
    this.#settle({ value: message, done: false })
  }

  reject(): void {}

  end(): void {
    this.#settle({ value: undefined, done: true })
  }
}

const matchAny: Match = () => true

/**
 * A process's messages, in arrival order, and the receivers waiting for them. An idle mailbox uses little memory: the
 * queue is allocated only when a message has to be buffered, and a lone `for await` loop needs no waiter list.
 */
export abstract class Mailbox implements AsyncIterator<Term, undefined> {
  #queue: MessageQueue | undefined
  /** The only waiting receiver, if it is a `for await` loop. This is the usual case and needs no list. */
  #loop: Resolve | undefined
  #first: Waiter | undefined
  /** True if this turn's time budget is spent. Delivery resumes in the next event loop turn; see `turn.ts`. */
  #deferred = false
  #closed = false

  protected abstract get limits(): MailboxLimits

  /** Number of queued messages. */
  get length(): number {
    return this.#queue === undefined ? 0 : this.#queue.length
  }

  /** Total wire size of the queued messages. It is estimated for those from local processes. */
  get bytes(): number {
    return this.#queue === undefined ? 0 : this.#queue.bytes
  }

  get closed(): boolean {
    return this.#closed
  }

  /**
   * Adds a message. Returns false if the mailbox is full. An empty mailbox accepts a message of any size.
   *
   * @param wireBytes undefined for a local message, which is measured only if it has to wait in the queue
   */
  push(message: Term, wireBytes: number | undefined): boolean {
    if (this.#closed) return true
    if (!this.#deferred && (this.#loop !== undefined || this.#first !== undefined)) {
      if (!takeTurn()) this.#defer()
      else if (this.#offer(message)) return true
    }

    this.#queue ??= new MessageQueue()
    const queue = this.#queue
    const bytes = wireBytes ?? messageBytes(message)
    const { mailboxMessages, mailboxBytes } = this.limits
    if (queue.length > 0 && (queue.length >= mailboxMessages || queue.bytes + bytes > mailboxBytes)) return false

    queue.push(message, bytes)
    this.wake()
    return true
  }

  /** Called when a message was added to the queue. Overridden by servers, which read the queue themselves. */
  protected wake(): void {}

  /** Removes and returns the oldest message. Check `length` first, because a message can be `undefined`. */
  shift(): Term {
    return this.#queue?.shift()
  }

  /** Removes and returns the oldest matching message, if any. */
  take(match: Match = matchAny): { readonly message: Term } | undefined {
    const queue = this.#queue
    const offset = queue?.find(match) ?? -1
    return queue === undefined || offset === -1 ? undefined : { message: queue.removeAt(offset) }
  }

  next(): Promise<IteratorResult<Term, undefined>> {
    const queue = this.#queue
    if (queue !== undefined && queue.length > 0 && !this.#deferred) {
      if (takeTurn()) return Promise.resolve({ value: queue.shift(), done: false })
      this.#defer()
    }
    if (this.#closed) return Promise.resolve({ value: undefined, done: true })
    return new Promise((resolve) => this.#addLoop(resolve))
  }

  /** Gives a receiver the oldest message it accepts, now or when one arrives. */
  wait(waiter: Waiter): void {
    if (this.#closed) return waiter.end()
    if (this.length > 0 && !this.#deferred) {
      if (!takeTurn()) this.#defer()
      else if (this.#serve(waiter)) return
    }
    this.#add(waiter)
  }

  /** Removes a receiver from the list. */
  leave(waiter: Waiter): void {
    let previous: Waiter | undefined
    for (let current = this.#first; current !== undefined; previous = current, current = current.next) {
      if (current !== waiter) continue
      this.#unlink(waiter, previous)
      return
    }
  }

  /** Drops all messages, releases all waiting receivers, and ignores any further messages. */
  close(): void {
    if (this.#closed) return
    this.#closed = true
    this.#queue = undefined
    const first = this.#first
    this.#first = undefined
    this.#takeLoop()?.({ value: undefined, done: true })
    for (let current = first; current !== undefined; current = current.next) current.end()
  }

  #addLoop(resolve: Resolve): void {
    if (this.#loop === undefined && this.#first === undefined) this.#loop = resolve
    else this.#add(new NextWaiter(resolve))
  }

  #add(waiter: Waiter): void {
    const loop = this.#takeLoop()
    if (loop !== undefined) this.#first = new NextWaiter(loop)
    let last = this.#first
    if (last === undefined) {
      this.#first = waiter
      return
    }
    while (last.next !== undefined) last = last.next
    last.next = waiter
  }

  #takeLoop(): Resolve | undefined {
    const loop = this.#loop
    this.#loop = undefined
    return loop
  }

  #unlink(waiter: Waiter, previous: Waiter | undefined): void {
    if (previous === undefined) this.#first = waiter.next
    else previous.next = waiter.next
    waiter.next = undefined
  }

  /** Gives a new message to the first receiver that accepts it. */
  #offer(message: Term): boolean {
    const loop = this.#takeLoop()
    if (loop !== undefined) {
      loop({ value: message, done: false })
      return true
    }

    let previous: Waiter | undefined
    for (let current = this.#first; current !== undefined; ) {
      const next = current.next
      try {
        if (current.match === undefined || current.match(message)) {
          this.#unlink(current, previous)
          current.resolve(message)
          return true
        }
        previous = current
      } catch (error) {
        this.#unlink(current, previous)
        current.reject(error)
      }
      current = next
    }
    return false
  }

  /** Gives a receiver a message from the queue. Returns whether the receiver is done. */
  #serve(waiter: Waiter): boolean {
    try {
      const found = this.take(waiter.match)
      if (found === undefined) return false
      waiter.resolve(found.message)
    } catch (error) {
      waiter.reject(error)
    }
    return true
  }

  #defer(): void {
    if (this.#deferred) return
    this.#deferred = true
    nextTurn(() => this.#resume())
  }

  #resume(): void {
    this.#deferred = false
    if (this.#loop !== undefined && this.length > 0) {
      if (!takeTurn()) return this.#defer()
      this.#takeLoop()?.({ value: this.shift(), done: false })
    }

    let previous: Waiter | undefined
    for (let current = this.#first; current !== undefined && this.length > 0; ) {
      if (!takeTurn()) return this.#defer()
      const next = current.next
      if (this.#serve(current)) this.#unlink(current, previous)
      else previous = current
      current = next
    }
  }
}

const INITIAL_CAPACITY = 8
/** A queue that has grown beyond this capacity shrinks again once it is empty. */
const MAX_IDLE_CAPACITY = 1024

/** A queue of messages and their sizes: a ring buffer that also supports removal from the middle. */
class MessageQueue {
  #items: Term[] = new Array(INITIAL_CAPACITY)
  /** The size of each item, at the same index. */
  #sizes: number[] = new Array(INITIAL_CAPACITY)
  #head = 0
  #length = 0
  #bytes = 0

  get length(): number {
    return this.#length
  }

  get bytes(): number {
    return this.#bytes
  }

  push(message: Term, bytes: number): void {
    if (this.#length === this.#items.length) this.#resize(this.#length * 2)
    const slot = (this.#head + this.#length) & (this.#items.length - 1)
    this.#items[slot] = message
    this.#sizes[slot] = bytes
    this.#bytes += bytes
    this.#length++
  }

  /** Removes and returns the oldest message. The queue must not be empty. */
  shift(): Term {
    const message = this.#items[this.#head]
    this.#items[this.#head] = undefined
    this.#bytes -= this.#sizes[this.#head] as number
    this.#head = (this.#head + 1) & (this.#items.length - 1)
    if (--this.#length === 0 && this.#items.length > MAX_IDLE_CAPACITY) this.#resize(INITIAL_CAPACITY)
    return message
  }

  /** The offset of the oldest matching message from the head, or -1. */
  find(match: (message: Term) => boolean): number {
    const mask = this.#items.length - 1
    for (let offset = 0; offset < this.#length; offset++) {
      if (match(this.#items[(this.#head + offset) & mask])) return offset
    }
    return -1
  }

  /** Removes the message at `offset` by shifting the older messages one slot toward the tail. */
  removeAt(offset: number): Term {
    const mask = this.#items.length - 1
    const slot = (this.#head + offset) & mask
    const message = this.#items[slot]
    const bytes = this.#sizes[slot] as number

    for (let to = offset; to > 0; to--) {
      this.#items[(this.#head + to) & mask] = this.#items[(this.#head + to - 1) & mask]
      this.#sizes[(this.#head + to) & mask] = this.#sizes[(this.#head + to - 1) & mask] as number
    }

    this.#sizes[this.#head] = bytes
    this.shift()
    return message
  }

  #resize(capacity: number): void {
    const items: Term[] = new Array(capacity)
    const sizes: number[] = new Array(capacity)
    for (let offset = 0; offset < this.#length; offset++) {
      const slot = (this.#head + offset) & (this.#items.length - 1)
      items[offset] = this.#items[slot]
      sizes[offset] = this.#sizes[slot] as number
    }

    this.#items = items
    this.#sizes = sizes
    this.#head = 0
  }
}

/** Options for `self.receive`. */
export interface ReceiveOptions {
  /**
   * How long to wait, in milliseconds, before rejecting with `ERR_TIMEOUT`. 0 checks only the messages that are already
   * queued. Default: no timeout.
   */
  readonly timeout?: number | undefined
  /** Cancels the wait, which then rejects with the signal's reason. */
  readonly signal?: AbortSignal | undefined
}

const RECEIVE_OPTIONS = ['timeout', 'signal']

/** The parts of a process that `receive` uses. */
export interface Receiver {
  readonly mailbox: Mailbox
  readonly clock: Clock
  /** Creates the error that pending receives reject with when the process exits. */
  endError(): Error
}

/** Waits for a matching message and returns the oldest one. */
export function receive(from: Receiver, match: Match | undefined, options: ReceiveOptions): Promise<Term> {
  const { timeout = Number.POSITIVE_INFINITY, signal } = options
  try {
    if (match !== undefined && typeof match !== 'function')
      throw new OptionError('match', match, 'a function or undefined, as in receive(undefined, { timeout })')
    rejectUnknownOptions(options, RECEIVE_OPTIONS)
    duration(timeout, 'timeout')
    signal?.throwIfAborted()
  } catch (error) {
    return Promise.reject(error)
  }

  if (timeout === 0) return poll(from, match)

  const waiter = new ReceiveWaiter(from, match && bindContext(match))
  from.mailbox.wait(waiter)
  if (!waiter.isSettled) {
    waiter.expireAfter(timeout, from.clock, () => waiter.expire(timeout))
    waiter.abortOn(signal)
  }
  return waiter.message
}

/**
 * Checks only the queued messages. It still uses up the turn budget, so that a polling loop can't block the event loop.
 */
async function poll(from: Receiver, match: Match | undefined): Promise<Term> {
  if (!takeTurn()) await new Promise<void>(nextTurn)
  if (from.mailbox.closed) throw from.endError()
  const found = from.mailbox.take(match)
  if (found === undefined) throw timeoutError(0)
  return found.message
}

function timeoutError(timeout: number): TsunagiError {
  return new TsunagiError('ERR_TIMEOUT', `no matching message arrived within ${Math.round(timeout)} ms`)
}

class ReceiveWaiter extends Pending<Term> implements Waiter {
  next: Waiter | undefined = undefined
  readonly match: Match | undefined
  readonly message: Promise<Term>
  readonly #from: Receiver

  constructor(from: Receiver, match: Match | undefined) {
    const { promise, resolve, reject } = deferred<Term>()
    super(resolve, reject)
    this.match = match
    this.message = promise
    this.#from = from
  }

  /**
   * Called when the process has exited. Its code may no longer be awaiting the message, so suppress the unhandled
   * rejection.
   */
  end(): void {
    this.message.catch(() => {})
    this.reject(this.#from.endError())
  }

  /** Checks the queue once more: a message that arrived in time may still be waiting for the next turn. */
  expire(timeout: number): void {
    this.#from.mailbox.leave(this)
    try {
      const found = this.#from.mailbox.take(this.match)
      if (found === undefined) this.reject(timeoutError(timeout))
      else this.resolve(found.message)
    } catch (error) {
      this.reject(error)
    }
  }

  override giveUp(reason: unknown): void {
    this.#from.mailbox.leave(this)
    this.reject(reason)
  }
}
