import type { Limits } from '../base/limits.ts'
import { AsyncQueue } from '../base/queue.ts'
import type { Term } from '../erlang/term/index.ts'
import type { Delivery, Overflow, SharedMessage } from './delivery.ts'
import { type Subscription, SubscriptionImpl, type SubscriptionSettings } from './subscription.ts'

/** The capacity of a stream that has an `overflow` policy. */
const DEFAULT_CAPACITY = 1024

/** How a stream buffers messages; see `StreamOptions`. */
export interface StreamBuffer {
  readonly capacity: number | undefined
  readonly overflow: Overflow | undefined
  readonly limits: Pick<Limits, 'mailboxBytes'>
}

/**
 * A subscription that is read with `for await`. If the reader falls too far behind, the subscription closes, and the
 * loop throws `ERR_LIMIT` after the buffered messages, unless `overflow` is set. Leaving the loop closes the subscription.
 */
export interface MessageStream<T = Term> extends Subscription, AsyncIterableIterator<T, undefined> {
  /** Messages in the buffer. */
  readonly length: number

  /**
   * Yields each message with its topic and sending node, for patterns. Takes messages from the same buffer as the
   * subscription's own iterator.
   */
  deliveries(): AsyncGenerator<Delivery, void, undefined>

  /** Closes the subscription, as leaving a loop does. */
  return(): Promise<IteratorResult<T, undefined>>
}

export class MessageStreamImpl<T = Term> extends SubscriptionImpl implements MessageStream<T> {
  readonly #capacity: number
  readonly #maxBytes: number
  readonly #overflow: Overflow | undefined
  readonly #queue: AsyncQueue<Delivery>

  constructor(settings: SubscriptionSettings, { capacity, overflow, limits }: StreamBuffer) {
    super(settings)
    this.#capacity = capacity ?? DEFAULT_CAPACITY
    this.#maxBytes = limits.mailboxBytes
    this.#overflow = overflow

    const onClose = (): void => {
      super.close()
      if (this.#queue.hasOverflowed) this.drop('slow-subscriber')
    }
    // A stream with a policy enforces its own limits, so that it never overflows because of another stream.
    const buffer = overflow === undefined ? { capacity, limits } : { limits: null }
    this.#queue = new AsyncQueue({ ...buffer, onClose })
  }

  get length(): number {
    return this.#queue.length
  }

  override receive(message: SharedMessage): void {
    while (this.#overflow !== undefined && !this.#fits(message)) {
      if (this.#overflow !== 'drop-oldest') return this.fellBehind()
      this.#queue.shift()
      this.drop('slow-subscriber')
    }
    this.#queue.pushShared(message)
  }

  override fellBehind(): void {
    if (this.#overflow === undefined) return this.#queue.overflow('limits.mailboxBytes or limits.mailboxMessages')
    super.fellBehind()
    if (this.#overflow === 'close') this.close()
  }

  /** @throws TsunagiError `ERR_LIMIT` if the reader has fallen behind */
  next(): Promise<IteratorResult<T, undefined>> {
    return this.#queue.next().then(messageOf) as Promise<IteratorResult<T, undefined>>
  }

  return(): Promise<IteratorResult<T, undefined>> {
    return this.#queue.return() as Promise<IteratorResult<T, undefined>>
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  deliveries(): AsyncGenerator<Delivery, void, undefined> {
    const generator = this.#deliveries()
    // A generator queues these calls behind a pending `next()`, which only closing the subscription can end.
    for (const method of ['return', 'throw'] as const) {
      const finish = generator[method].bind(generator)
      generator[method] = (value: undefined) => {
        void this.return()
        return finish(value)
      }
    }
    return generator
  }

  async *#deliveries(): AsyncGenerator<Delivery, void, undefined> {
    yield* this.#queue
  }

  override close(): void {
    this.#queue.close()
  }

  protected override describeState(): string {
    return `${this.length} waiting, ${super.describeState()}`
  }

  /** An empty buffer has room for a message of any size. */
  #fits(message: SharedMessage): boolean {
    const { length, bytes } = this.#queue
    return length === 0 || (length < this.#capacity && bytes + message.bytes <= this.#maxBytes)
  }
}

function messageOf(result: IteratorResult<Delivery>): IteratorResult<Term, undefined> {
  return result.done === true ? result : { value: result.value.message, done: false }
}
