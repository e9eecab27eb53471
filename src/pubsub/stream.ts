import type { Term } from '../erlang/term/index.ts'
import { bufferedBytes, type Delivery, type Overflow } from './delivery.ts'
import { Subscription, type SubscriptionSettings } from './subscription.ts'

type Waiter = (delivery: Delivery | undefined) => void

/**
 * A subscription that is read with `for await`. It buffers up to `capacity` messages for a slow reader; `overflow`
 * decides what happens when the buffer is full. Leaving the loop closes the subscription.
 */
export class MessageStream<T = Term> extends Subscription implements AsyncIterableIterator<T, undefined> {
  readonly #capacity: number
  readonly #maxBytes: number
  readonly #overflow: Overflow
  /** A ring buffer whose oldest message is at `#head`. */
  #buffer: (Delivery | undefined)[] = []
  /** The size of each message in `#buffer`. */
  #sizes: number[] = []
  #bytes = 0
  #head = 0
  #length = 0
  readonly #waiters: Waiter[] = []

  /** @param maxBytes the limit on the total size of the buffered messages */
  constructor(settings: SubscriptionSettings, capacity: number, overflow: Overflow, maxBytes: number) {
    super(settings)
    this.#capacity = capacity
    this.#maxBytes = maxBytes
    this.#overflow = overflow
  }

  /** Messages in the buffer. */
  get length(): number {
    return this.#length
  }

  override receive(delivery: Delivery, wireBytes: number): void {
    const waiting = this.#waiters.shift()
    if (waiting !== undefined) return waiting(delivery)

    const bytes = bufferedBytes(delivery, wireBytes)
    if (this.#fits(bytes)) return this.#push(delivery, bytes)
    if (this.#overflow === 'drop-oldest') {
      while (!this.#fits(bytes)) {
        this.#shift()
        this.drop('slow-subscriber')
      }
      return this.#push(delivery, bytes)
    }

    this.drop('slow-subscriber')
    if (this.#overflow === 'close') this.close()
  }

  next(): Promise<IteratorResult<T, undefined>> {
    return this.#next((delivery) => delivery.message as T)
  }

  return(): Promise<IteratorResult<T, undefined>> {
    this.#buffer = []
    this.#sizes = []
    this.#length = 0
    this.#bytes = 0
    this.close()
    return Promise.resolve({ value: undefined, done: true })
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  /**
   * Yields each message with its topic and sending node, for patterns. Takes messages from the same buffer as the
   * subscription's own iterator.
   */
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
    for (;;) {
      const { value, done } = await this.#next((delivery) => delivery)
      if (done === true) return
      yield value
    }
  }

  override close(): void {
    super.close()
    for (const waiting of this.#waiters.splice(0)) waiting(undefined)
  }

  protected override describeState(): string {
    return `${this.#length} waiting, ${super.describeState()}`
  }

  #next<R>(read: (delivery: Delivery) => R): Promise<IteratorResult<R, undefined>> {
    const held = this.#shift()
    if (held !== undefined) return Promise.resolve({ value: read(held), done: false })
    if (this.closed) return Promise.resolve({ value: undefined, done: true })
    return new Promise((resolve) => {
      this.#waiters.push((delivery) =>
        resolve(delivery === undefined ? { value: undefined, done: true } : { value: read(delivery), done: false }),
      )
    })
  }

  /** An empty buffer has room for a message of any size. */
  #fits(bytes: number): boolean {
    return this.#length === 0 || (this.#length < this.#capacity && this.#bytes + bytes <= this.#maxBytes)
  }

  #push(delivery: Delivery, bytes: number): void {
    if (this.#length === this.#buffer.length) this.#grow()
    const index = (this.#head + this.#length) % this.#buffer.length
    this.#buffer[index] = delivery
    this.#sizes[index] = bytes
    this.#bytes += bytes
    this.#length++
  }

  #shift(): Delivery | undefined {
    if (this.#length === 0) return undefined
    const delivery = this.#buffer[this.#head]
    this.#buffer[this.#head] = undefined
    this.#bytes -= this.#sizes[this.#head] as number
    this.#head = (this.#head + 1) % this.#buffer.length
    this.#length--
    return delivery
  }

  #grow(): void {
    const held = [...this.#buffer.slice(this.#head), ...this.#buffer.slice(0, this.#head)]
    const sizes = [...this.#sizes.slice(this.#head), ...this.#sizes.slice(0, this.#head)]
    const size = Math.min(Math.max(8, held.length * 2), this.#capacity)
    for (let i = held.length; i < size; i++) {
      held.push(undefined)
      sizes.push(0)
    }
    this.#buffer = held
    this.#sizes = sizes
    this.#head = 0
  }
}
