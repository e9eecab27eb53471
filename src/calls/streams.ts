// Streams use window-based flow control. The producer stops when a window's worth of items or bytes is unacknowledged,
// and the consumer acknowledges whenever it has read half a window. The consumer counts whole messages and the producer
// only their values, so a consumer that has read everything always owes a blocked producer an acknowledgement.
import type { IncomingMessage } from 'node:http'
import type { Readable } from 'node:stream'
import { withoutContext } from '../base/async-context.ts'
import { TsunagiError } from '../base/errors.ts'
import { abortable, type Deferred, deferred } from '../base/wait.ts'
import type { EncodedTerm } from '../erlang/term/encoder.ts'
import type { TypeRegistry } from '../erlang/term/type-registry.ts'
import { encodeValue } from './wire.ts'

const WINDOW_ITEMS = 64
const WINDOW_BYTES = 1024 * 1024
/** The longest stream that is returned as a list. */
const MAX_COLLECTED_ITEMS = 10_000

export function isAsyncIterable(value: unknown): value is AsyncIterable<unknown> {
  return typeof value === 'object' && value !== null && Symbol.asyncIterator in value
}

/** Reads the async iterable that a method has returned. */
export interface SourceReader {
  next(): Promise<IteratorResult<unknown>>
  /**
   * Stops the source unless it is exhausted, and resolves when it has cleaned up. Idempotent. The consumer is gone by then,
   * so a failed cleanup is ignored.
   */
  close(): Promise<void>
  /** Calls `callback` when the call that owns the stream ends, whether or not anyone has read the stream. */
  readonly onCallEnd?: ((callback: () => void) => void) | undefined
}

/**
 * An iterator's `return` waits behind a pending `next`, which takes forever if the source is idle. So Node.js streams
 * and web streams are closed through their own methods.
 */
export function openSource(source: AsyncIterable<unknown>): SourceReader {
  if (source instanceof ReaderIterator) return source.reader
  const stream = source as Partial<Readable & Pick<ReadableStream, 'getReader'>>
  const reader = stream.getReader?.() as ReadableStreamDefaultReader | undefined
  const iterator = reader === undefined ? source[Symbol.asyncIterator]() : undefined

  // A Node.js stream's iterator listens for errors only between its first and last read. An error at any other time,
  // such as a missing file's, would be an uncaught exception.
  const isNodeStream = stream.pipe !== undefined && stream.destroy !== undefined
  let earlyFailure: { readonly error: unknown } | undefined
  let hasRead = false
  if (isNodeStream) {
    stream.on?.('error', (error) => {
      if (!hasRead) earlyFailure ??= { error }
    })
  }

  const close = async (): Promise<void> => {
    if (reader !== undefined) return await reader.cancel()
    if (isServerRequest(stream) && iterator !== undefined) return void drain(iterator)
    if (isNodeStream) return void stream.destroy?.()
    await iterator?.return?.()
    await stream[Symbol.asyncDispose]?.()
  }
  let closed: Promise<void> | undefined
  return {
    async next() {
      hasRead = true
      if (earlyFailure !== undefined) throw earlyFailure.error
      const step = (await (reader?.read() ?? iterator?.next())) as IteratorResult<unknown>
      if (step.done === true) closed ??= Promise.resolve()
      return step
    },
    close() {
      closed ??= close().catch(() => {})
      return closed
    },
  }
}

function isServerRequest(source: object): boolean {
  const { method, httpVersion } = source as Partial<IncomingMessage>
  return typeof method === 'string' && httpVersion !== undefined
}

/**
 * Discards the rest of a request's body, as Node.js does with one that nobody reads. Destroying the request would break
 * its connection, on which the response and later requests depend. The server's `requestTimeout` limits the time.
 */
async function drain(body: AsyncIterator<unknown>): Promise<void> {
  try {
    while ((await body.next()).done !== true);
  } catch {
    // The client has disconnected.
  }
}

/** Keeps the error of a Node.js stream from being uncaught while the stream waits for its reader, which then gets it. */
export function holdErrors(source: object): void {
  const stream = source as Partial<Readable>
  if (stream.pipe !== undefined) stream.on?.('error', () => {})
}

/** Closes a result that will not be sent, if it is a stream. Never throws. */
export function discardResult(result: unknown): void {
  try {
    if (isAsyncIterable(result)) void openSource(result).close()
  } catch {
    // The stream is locked, so another reader is responsible for it.
  }
}

/** The reverse of {@link openSource}. */
export function toIterable(reader: SourceReader): AsyncIterableIterator<unknown> {
  return new ReaderIterator(reader)
}

class ReaderIterator implements AsyncIterableIterator<unknown> {
  readonly reader: SourceReader

  constructor(reader: SourceReader) {
    this.reader = reader
  }

  next(): Promise<IteratorResult<unknown>> {
    return this.reader.next()
  }

  /** Does not wait for the source, because a generator stops only at its next `yield`. */
  async return(): Promise<IteratorResult<unknown>> {
    void this.reader.close()
    return DONE
  }

  [Symbol.asyncIterator](): this {
    return this
  }
}

/** Where a {@link StreamProducer} sends its items. */
export interface StreamSink {
  /** @throws EncodeError */
  encode(value: unknown): EncodedTerm
  /** Sends an item. Returns a promise if the connection is congested. */
  item(value: EncodedTerm): Promise<void> | undefined
  /** Called once when the source ends or fails, unless the producer was stopped. */
  end(failure?: { readonly error: unknown }): void
}

/** The callee's end of a stream. */
export class StreamProducer {
  readonly #source: SourceReader
  readonly #sink: StreamSink
  /** The size of each unacknowledged item. */
  readonly #sizes: number[] = []
  #unackedBytes = 0
  #isPumping = false
  #isStopped = false

  constructor(source: AsyncIterable<unknown>, sink: StreamSink) {
    this.#source = openSource(source)
    this.#sink = sink
  }

  /** Starts without waiting for the consumer, which saves a round trip before the first item. */
  start(): void {
    void withoutContext(() => this.#pump())
  }

  acknowledge(count: number): void {
    for (const size of this.#sizes.splice(0, count)) this.#unackedBytes -= size
    if (!this.#isPumping) void withoutContext(() => this.#pump())
  }

  /** Closes the source, which runs a generator's `finally` blocks. */
  stop(): void {
    if (this.#isStopped) return
    this.#isStopped = true
    void withoutContext(this.#source.close)
  }

  async #pump(): Promise<void> {
    this.#isPumping = true
    try {
      while (!this.#isStopped && this.#sizes.length < WINDOW_ITEMS && this.#unackedBytes < WINDOW_BYTES) {
        const { done, value } = await this.#source.next()
        if (this.#isStopped) return
        if (done === true) {
          this.#isStopped = true
          return this.#sink.end()
        }

        const item = this.#sink.encode(value)
        this.#sizes.push(item.bytes.length)
        this.#unackedBytes += item.bytes.length
        await this.#sink.item(item)
      }
    } catch (error) {
      if (!this.#isStopped) this.#sink.end({ error })
      this.stop()
    } finally {
      this.#isPumping = false
    }
  }
}

/** How a {@link StreamConsumer} reaches its producer. */
export interface StreamControl {
  acknowledge(count: number): void
  /** Called when the consumer stops before the stream has ended. */
  cancel(): void
}

/** A pending `next()`. It references the iterator so that the iterator is not collected while the read waits. */
interface PendingRead extends Deferred<IteratorResult<unknown>> {
  readonly iterator: object
}

const DONE: IteratorResult<unknown> = Object.freeze({ done: true, value: undefined })

/** Stops streams that the application dropped without finishing them. They would otherwise stay open on the callee. */
const droppedIterators = new FinalizationRegistry<StreamConsumer>((consumer) => consumer.cancel())

/** The caller's end of a stream. */
export class StreamConsumer {
  readonly #control: StreamControl
  readonly #items: { readonly value: unknown; readonly bytes: number }[] = []
  readonly #reads: PendingRead[] = []
  #readItems = 0
  #readBytes = 0
  #isEnded = false
  #failure: { readonly error: unknown } | undefined

  constructor(control: StreamControl) {
    this.#control = control
  }

  /** Creates the iterator for the application. */
  createIterator(): AsyncIterableIterator<unknown> {
    const iterator = new StreamIterator(this)
    droppedIterators.register(iterator, this)
    return iterator
  }

  /** Returns false if the producer has exceeded its window. */
  push(value: unknown, bytes: number): boolean {
    if (this.#items.length >= WINDOW_ITEMS) return false
    this.#items.push({ value, bytes })
    this.#serveReads()
    return true
  }

  /** Ends the stream. The application first gets the items that have already arrived. */
  end(failure?: { readonly error: unknown }): void {
    if (this.#isEnded) return
    this.#isEnded = true
    this.#failure = failure
    this.#serveReads()
  }

  /** Ends the stream immediately, and discards the items that have not been read. */
  abort(failure?: { readonly error: unknown }): void {
    this.#items.length = 0
    this.#isEnded = true
    this.#failure = failure
    this.#serveReads()
  }

  cancel(): void {
    if (!this.#isEnded) this.#control.cancel()
    this.abort()
  }

  read(iterator: object): Promise<IteratorResult<unknown>> {
    const read = { ...deferred<IteratorResult<unknown>>(), iterator }
    this.#reads.push(read)
    this.#serveReads()
    return read.promise
  }

  #serveReads(): void {
    while (this.#reads.length > 0 && (this.#items.length > 0 || this.#isEnded)) {
      const read = this.#reads.shift() as PendingRead
      const item = this.#items.shift()
      if (item !== undefined) {
        read.resolve({ done: false, value: item.value })
        this.#countRead(item.bytes)
      } else if (this.#failure === undefined) {
        read.resolve(DONE)
      } else {
        read.reject(this.#failure.error)
        this.#failure = undefined
      }
    }
  }

  #countRead(bytes: number): void {
    this.#readItems++
    this.#readBytes += bytes
    if (this.#isEnded || (this.#readItems < WINDOW_ITEMS / 2 && this.#readBytes < WINDOW_BYTES / 2)) return

    this.#control.acknowledge(this.#readItems)
    this.#readItems = 0
    this.#readBytes = 0
  }
}

/** The iterator that the application gets for a remote stream. */
export class StreamIterator implements AsyncIterableIterator<unknown> {
  readonly #consumer: StreamConsumer

  constructor(consumer: StreamConsumer) {
    this.#consumer = consumer
  }

  next(): Promise<IteratorResult<unknown>> {
    return this.#consumer.read(this)
  }

  async return(): Promise<IteratorResult<unknown>> {
    this.#consumer.cancel()
    return DONE
  }

  [Symbol.asyncIterator](): this {
    return this
  }
}

/**
 * Reads a whole stream into a list, for callers that expect a single result, such as `erpc`.
 *
 * @throws TsunagiError `ERR_LIMIT`; the signal's reason
 */
export async function collectStream(
  source: AsyncIterable<unknown>,
  maxBytes: number,
  signal: AbortSignal,
  types?: TypeRegistry,
): Promise<unknown[]> {
  const items: unknown[] = []
  let bytes = 0

  const reader = openSource(source)
  try {
    while (items.length <= MAX_COLLECTED_ITEMS && bytes <= maxBytes) {
      const { done, value } = await abortable(reader.next, signal)
      if (done === true) return items
      bytes += encodeValue(value, types).bytes.length
      items.push(value)
    }
    const limit = bytes > maxBytes ? `${maxBytes} bytes` : `${MAX_COLLECTED_ITEMS} items`
    throw new TsunagiError('ERR_LIMIT', `a stream of more than ${limit} cannot be returned as a list; use node.proxy`)
  } catch (error) {
    void reader.close()
    throw error
  }
}
