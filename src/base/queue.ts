import { TsunagiError } from './errors.ts'
import { estimateBytes } from './estimate-bytes.ts'
import { heapLimitBytes } from './heap.ts'
import { defaultLimits, type Limits } from './limits.ts'
import { getOrAdd } from './maps.ts'
import { addAbortCallback, removeAbortCallback } from './wait.ts'

/** What a queue spends on each item, even if another queue has already paid for the item itself. */
const SLOT_BYTES = 16

/** An item that several queues can hold at the cost of one. */
export interface SharedItem<T> {
  /** Its estimated size, which never changes. Only read if the item has to wait. */
  readonly bytes: number
  /** Returns the value for one reader. */
  open(): T
}

/** Options for {@link AsyncQueue}. */
export interface QueueOptions {
  /** The most items that are buffered. Default: as many as fit into the memory that the node's iterators share. */
  readonly capacity?: number | undefined
  /** The limits of the node, whose iterators share a budget. Null if the queue's owner bounds it. */
  readonly limits?: Pick<Limits, 'mailboxBytes'> | null | undefined
  /** Stops the iteration when aborted. */
  readonly signal?: AbortSignal | undefined
  /** Called once when the queue closes: by `close`, by the signal, by overflowing, or because its reader left the loop. */
  readonly onClose?: () => void
}

/** An async iterator over events, which buffers them until they are read. */
export interface BufferedIterator<T> extends AsyncIterableIterator<T>, AsyncDisposable {
  /** The number of buffered items. */
  readonly length: number
  readonly closed: boolean
  /** Stops accepting items. The reader still gets the buffered ones. Idempotent. */
  close(): void
  /** Closes the iterator, as leaving a loop does. */
  return(): Promise<IteratorResult<T>>
}

/**
 * A queue between callbacks and one `for await` loop. It never skips an item: if the reader is too slow, the queue
 * closes, and the loop throws `ERR_LIMIT` after the buffered items.
 */
export class AsyncQueue<T> implements BufferedIterator<T> {
  readonly #capacity: number
  readonly #signal: AbortSignal | undefined
  readonly #onClose: (() => void) | undefined
  readonly #budget: QueueBudget | undefined
  /** The unread items start at `#head`, because `shift` is slow in a large array. */
  #items: (SharedItem<T> | undefined)[] = []
  #head = 0
  #bytes = 0
  readonly #waiting: ((result: IteratorResult<T> | Promise<IteratorResult<T>>) => void)[] = []
  #closed = false
  /** The limit that the queue has exceeded, until the reader has been told. */
  #exceeded: string | undefined

  constructor(options: QueueOptions = {}) {
    this.#capacity = options.capacity ?? Number.POSITIVE_INFINITY
    this.#budget = options.limits === null ? undefined : QueueBudget.of(options.limits ?? defaultLimits)
    this.#signal = options.signal
    this.#onClose = options.onClose
    if (this.#signal?.aborted) this.#closed = true
    addAbortCallback(this.#signal, this.#abort)
  }

  get length(): number {
    return this.#items.length - this.#head
  }

  /** The size of the buffered items, including those that other queues also hold. */
  get bytes(): number {
    return this.#bytes
  }

  get closed(): boolean {
    return this.#closed
  }

  /** Whether the reader has an `ERR_LIMIT` coming. */
  get hasOverflowed(): boolean {
    return this.#exceeded !== undefined
  }

  push(item: T): void {
    this.pushShared({ bytes: this.#waiting.length > 0 ? 0 : estimateBytes(item), open: () => item })
  }

  /** Like `push`, for an item that other queues may hold too. */
  pushShared(item: SharedItem<T>): void {
    if (this.#closed) return
    const waiting = this.#waiting.shift()
    if (waiting !== undefined) return waiting(read(item))

    if (this.length >= this.#capacity) this.overflow(`its capacity of ${this.#capacity}`)
    else this.#budget?.makeRoom(item)
    if (this.#closed) return

    this.#items.push(item)
    this.#bytes += item.bytes
    this.#budget?.hold(this, item)
  }

  next(): Promise<IteratorResult<T>> {
    if (this.length > 0) return Promise.resolve(read(this.shift()))
    if (!this.#closed) return new Promise((resolve) => this.#waiting.push(resolve))

    const limit = this.#exceeded
    if (limit === undefined) return Promise.resolve({ value: undefined, done: true })
    this.#exceeded = undefined
    const message = `the iterator was closed because its reader fell behind, and its buffer exceeded ${limit}`
    return Promise.reject(new TsunagiError('ERR_LIMIT', `${message}. Start a new one, and reload the current state`))
  }

  return(): Promise<IteratorResult<T>> {
    this.#abort()
    return Promise.resolve({ value: undefined, done: true })
  }

  /** Stops accepting items. The reader still receives the items that are already queued. */
  close(): void {
    if (this.#closed) return
    this.#closed = true
    removeAbortCallback(this.#signal, this.#abort)
    // The budget must not keep a queue alive that nobody reads anymore.
    this.#budget?.forget(this, this.#items.slice(this.#head) as SharedItem<T>[])
    for (const waiting of this.#waiting.splice(0)) waiting(this.next())
    this.#onClose?.()
  }

  /** Closes the queue, so that its reader gets `ERR_LIMIT` after the buffered items. */
  overflow(limit: string): void {
    if (this.#closed) return
    this.#exceeded = limit
    this.close()
  }

  /** Removes the oldest item, which must exist. */
  shift(): SharedItem<T> {
    const item = this.#items[this.#head] as SharedItem<T>
    this.#items[this.#head++] = undefined
    if (this.#head * 2 >= this.#items.length) {
      this.#items = this.#items.slice(this.#head)
      this.#head = 0
    }
    this.#bytes -= item.bytes
    if (!this.#closed) this.#budget?.release(this, item)
    return item
  }

  /** Frees the buffer of a closed queue. */
  discard(): void {
    this.#items = []
    this.#head = this.#bytes = 0
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close()
  }

  readonly #abort = (): void => {
    this.close()
    this.discard()
    this.#exceeded = undefined
  }
}

function read<T>(item: SharedItem<T>): IteratorResult<T> | Promise<never> {
  try {
    return { value: item.open(), done: false }
  } catch (error) {
    return Promise.reject(error)
  }
}

type AnyQueue = Pick<AsyncQueue<unknown>, 'length' | 'bytes' | 'overflow' | 'discard'>

/**
 * The memory that the open queues of a node share. When it is used up, the fullest queues overflow.
 *
 * Their buffers then leave the budget, or one stalled reader would starve all others. To bound those buffers too, the
 * oldest ones are discarded once they add up to another budget. Their readers still get the error.
 */
class QueueBudget {
  static readonly #byLimits = new WeakMap<object, QueueBudget>()

  readonly #maxBytes: number
  #bytes = 0
  /** The number of slots that hold each item. */
  readonly #holders = new Map<SharedItem<unknown>, number>()
  /** The open queues that are not empty. */
  readonly #queues = new Set<AnyQueue>()
  readonly #overflowed: { readonly queue: WeakRef<AnyQueue>; readonly bytes: number }[] = []
  #overflowedBytes = 0

  private constructor(maxBytes: number) {
    this.#maxBytes = maxBytes
  }

  static of(limits: Pick<Limits, 'mailboxBytes'>): QueueBudget {
    return getOrAdd(
      QueueBudget.#byLimits,
      limits,
      () => new QueueBudget(Math.min(limits.mailboxBytes, heapLimitBytes() / 8)),
    )
  }

  /** An item of any size is accepted while the budget lasts, and so is one that is already paid for. */
  makeRoom(item: SharedItem<unknown>): void {
    if (this.#bytes < this.#maxBytes || this.#holders.has(item)) return

    while (this.#overflowedBytes > this.#maxBytes) {
      const oldest = this.#overflowed.shift()
      oldest?.queue.deref()?.discard()
      this.#overflowedBytes -= oldest?.bytes ?? 0
    }

    const limit = `the ${this.#maxBytes} bytes that this node's iterators share (limits.mailboxBytes)`
    for (const queue of [...this.#queues].sort((a, b) => b.bytes - a.bytes)) {
      const before = this.#bytes
      queue.overflow(limit)
      this.#overflowed.push({ queue: new WeakRef(queue), bytes: before - this.#bytes })
      this.#overflowedBytes += before - this.#bytes
      if (this.#bytes < this.#maxBytes) return
    }
  }

  hold(queue: AnyQueue, item: SharedItem<unknown>): void {
    const holders = this.#holders.get(item) ?? 0
    this.#holders.set(item, holders + 1)
    this.#bytes += SLOT_BYTES + (holders === 0 ? item.bytes : 0)
    if (queue.length === 1) this.#queues.add(queue)
  }

  release(queue: AnyQueue, item: SharedItem<unknown>): void {
    const holders = (this.#holders.get(item) as number) - 1
    if (holders > 0) this.#holders.set(item, holders)
    else this.#holders.delete(item)
    this.#bytes -= SLOT_BYTES + (holders === 0 ? item.bytes : 0)
    if (queue.length === 0) this.#queues.delete(queue)
  }

  forget(queue: AnyQueue, items: readonly SharedItem<unknown>[]): void {
    for (const item of items) this.release(queue, item)
    this.#queues.delete(queue)
  }
}
