import { estimateBytes } from './estimate-bytes.ts'
import { defaultLimits } from './limits.ts'
import { addAbortCallback, removeAbortCallback } from './wait.ts'

/** Options for {@link AsyncQueue}. */
export interface QueueOptions {
  /** The maximum number of items buffered for a slow reader. When full, the oldest item is dropped. Default 1000. */
  readonly capacity?: number | undefined
  /** @internal The maximum estimated size of the buffered items, unless there is only one. Default 256 MiB. */
  readonly maxBytes?: number
  /** Stops the iteration when aborted. */
  readonly signal?: AbortSignal | undefined
  /** Called once when the queue closes: by `close`, by the signal, or because its reader left the loop. */
  readonly onClose?: () => void
}

/**
 * A bounded queue between callbacks and one `for await` loop. If the reader is too slow, the oldest items are dropped,
 * and `dropped` counts them.
 */
export class AsyncQueue<T> implements AsyncIterableIterator<T>, AsyncDisposable {
  readonly #capacity: number
  readonly #signal: AbortSignal | undefined
  readonly #onClose: (() => void) | undefined
  readonly #maxBytes: number
  #items: { readonly item: T; readonly bytes: number }[] = []
  #bytes = 0
  #waiting: ((result: IteratorResult<T>) => void)[] = []
  #closed = false
  /** The number of items dropped because the reader was too slow. */
  dropped = 0

  constructor(options: QueueOptions = {}) {
    this.#capacity = options.capacity ?? 1000
    this.#maxBytes = options.maxBytes ?? defaultLimits.mailboxBytes
    this.#signal = options.signal
    this.#onClose = options.onClose
    if (this.#signal?.aborted) this.#closed = true
    addAbortCallback(this.#signal, this.#abort)
  }

  get length(): number {
    return this.#items.length
  }

  get closed(): boolean {
    return this.#closed
  }

  push(item: T): void {
    if (this.#closed) return
    const waiting = this.#waiting.shift()
    if (waiting !== undefined) return waiting({ value: item, done: false })

    const bytes = estimateBytes(item)
    this.#items.push({ item, bytes })
    this.#bytes += bytes
    while (this.length > this.#capacity || (this.length > 1 && this.#bytes > this.#maxBytes)) {
      this.#shift()
      this.dropped++
    }
  }

  next(): Promise<IteratorResult<T>> {
    if (this.#items.length > 0) return Promise.resolve({ value: this.#shift(), done: false })
    if (this.#closed) return Promise.resolve({ value: undefined, done: true })
    return new Promise((resolve) => this.#waiting.push(resolve))
  }

  return(): Promise<IteratorResult<T>> {
    this.#items = []
    this.close()
    return Promise.resolve({ value: undefined, done: true })
  }

  /** Stops accepting items. The reader still receives the items that are already queued. */
  close(): void {
    if (this.#closed) return
    this.#closed = true
    removeAbortCallback(this.#signal, this.#abort)
    for (const waiting of this.#waiting.splice(0)) waiting({ value: undefined, done: true })
    this.#onClose?.()
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close()
  }

  #shift(): T {
    const { item, bytes } = this.#items.shift() as { item: T; bytes: number }
    this.#bytes -= bytes
    return item
  }

  readonly #abort = (): void => {
    this.#items = []
    this.close()
  }
}
