// Streams use window-based flow control. The producer stops when a window's worth of items or bytes is unacknowledged,
// and the consumer acknowledges whenever it has read half a window. The consumer counts whole messages and the producer
// only their values, so a consumer that has read everything always owes a blocked producer an acknowledgement.
import { types as nodeTypes } from 'node:util'
import { withoutContext } from '../base/async-context.ts'
import { TsunagiError } from '../base/errors.ts'
import { abortable, type Deferred, deferred } from '../base/wait.ts'
import type { EncodedTerm } from '../erlang/term/encoder.ts'
import type { TypeRegistry } from '../erlang/term/type-registry.ts'
import { withPlainInstances } from './call-values.ts'
import { alreadyRead, hasLostItems, isNodeStream, isServerRequest, readExclusively } from './source-guards.ts'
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

/** The Node.js streams and the iterators that a call has opened. A second call would get only some of their items. */
const opened = new WeakSet<object>()

/**
 * Takes over a source, which keeps its items until they are read. An upload must be untouched, whereas a method may
 * return the rest of a stream that it has started to read, or share a custom iterator among its callers.
 *
 * @throws TsunagiError `ERR_CLOSED` if items are missing; TypeError if a web stream is locked
 */
export function openSource(source: AsyncIterable<unknown>, role: 'result' | 'upload' = 'result'): SourceReader {
  const isUpload = role === 'upload'
  const isIncomplete = hasLostItems(source, !isUpload) || (isUpload && source instanceof CallIterator && source.isUsed)
  const reader = claimSource(source, isUpload)
  if (!isIncomplete) return reader
  void reader.close()
  throw alreadyRead(source)
}

function claimSource(source: AsyncIterable<unknown>, isUpload: boolean): SourceReader {
  const web = (source as Partial<ReadableStream>).getReader?.() as ReadableStreamDefaultReader | undefined
  if (web !== undefined)
    return createReader(
      () => web.read() as Promise<IteratorResult<unknown>>,
      () => web.cancel(),
    )

  const iterator = source[Symbol.asyncIterator]()
  const state = isNodeStream(source) ? source : iterator
  if (opened.has(state) && (isUpload || isNodeStream(source) || nodeTypes.isGeneratorObject(state))) throw alreadyRead()
  opened.add(state)
  if (source instanceof ReaderIterator) return source.reader

  // An iterator's `return` waits behind a pending `next`, which takes forever if the source is idle. So Node.js streams
  // and web streams are closed through their own methods.
  if (isNodeStream(source)) {
    const close = async (): Promise<void> => void (isServerRequest(source) ? drain(iterator) : source.destroy())
    return createReader(readExclusively(source, iterator), close)
  }
  const close = async (): Promise<void> => {
    await iterator.return?.()
    await (source as Partial<AsyncDisposable>)[Symbol.asyncDispose]?.()
  }
  return createReader(() => iterator.next(), close)
}

function createReader(read: SourceReader['next'], close: SourceReader['close']): SourceReader {
  let closed: Promise<void> | undefined
  return {
    async next() {
      const step = await read()
      if (step.done === true) closed ??= Promise.resolve()
      return step
    },
    close() {
      closed ??= close().catch(() => {})
      return closed
    },
  }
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

/** Closes a result that will not be sent, if it is a stream. Never throws. */
export function discardResult(result: unknown): void {
  try {
    if (isAsyncIterable(result)) void claimSource(result, false).close()
  } catch {
    // The stream is locked or belongs to a call, so another reader is responsible for it.
  }
}

/** The reverse of {@link openSource}. */
export function toIterable(reader: SourceReader): CallIterator {
  return new ReaderIterator(reader)
}

/** An iterator that a call gives to the application. */
export abstract class CallIterator implements AsyncIterableIterator<unknown> {
  /** Whether it has been read or closed. */
  isUsed = false

  next(): Promise<IteratorResult<unknown>> {
    this.isUsed = true
    return this.read()
  }

  async return(): Promise<IteratorResult<unknown>> {
    this.isUsed = true
    this.close()
    return DONE
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  protected abstract read(): Promise<IteratorResult<unknown>>
  protected abstract close(): void
}

class ReaderIterator extends CallIterator {
  readonly reader: SourceReader

  constructor(reader: SourceReader) {
    super()
    this.reader = reader
  }

  protected read(): Promise<IteratorResult<unknown>> {
    return this.reader.next()
  }

  /** Does not wait for the source, because a generator stops only at its next `yield`. */
  protected close(): void {
    void this.reader.close()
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
  #closed: Promise<void> | undefined

  constructor(source: SourceReader, sink: StreamSink) {
    this.#source = source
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
    this.#closed = withoutContext(this.#source.close)
  }

  /** Set by `stop`. Resolves when the source has cleaned up, which a generator does at its next `yield`. */
  get closed(): Promise<void> | undefined {
    return this.#closed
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
export class StreamIterator extends CallIterator {
  readonly #consumer: StreamConsumer

  constructor(consumer: StreamConsumer) {
    super()
    this.#consumer = consumer
  }

  protected read(): Promise<IteratorResult<unknown>> {
    return this.#consumer.read(this)
  }

  protected close(): void {
    this.#consumer.cancel()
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
      const item = withPlainInstances(value, types)
      bytes += encodeValue(item, types).bytes.length
      items.push(item)
    }
    const limit = bytes > maxBytes ? `${maxBytes} bytes` : `${MAX_COLLECTED_ITEMS} items`
    throw new TsunagiError('ERR_LIMIT', `a stream of more than ${limit} cannot be returned as a list; use node.proxy`)
  } catch (error) {
    void reader.close()
    throw error
  }
}
