// The two ends of a result stream or an upload, with window-based flow control. The producer stops when a window's worth
// of items or bytes is unacknowledged, and the consumer acknowledges whenever it has read half a window. The consumer
// counts whole messages and the producer only their values, so a consumer that has read everything always owes a blocked
// producer an acknowledgement.
//
// `readAheadBytes` widens only the producer's window. The consumer still acknowledges at half of the default window.
import { withoutContext } from '../../base/async-context.ts'
import { TsunagiError } from '../../base/errors.ts'
import { nextTick } from '../../base/timers.ts'
import { type Deferred, deferred } from '../../base/wait.ts'
import { EncodedTerm } from '../../erlang/term/encoder.ts'
import { findTypeFailure } from '../../erlang/term/opaque-value.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import type { Failure } from '../protocol/call-scope.ts'
import { callValue, encodeCallValue } from '../protocol/call-values.ts'
import { DONE, type SourceReader } from './streams.ts'

/** The default and the maximum of the `readAhead` option. */
export const WINDOW_ITEMS = 64
export const MAX_WINDOW_ITEMS = 8192
/** The default and the maximum of the `readAheadBytes` option. */
export const WINDOW_BYTES = 1024 * 1024
export const MAX_WINDOW_BYTES = 16 * WINDOW_BYTES
/** Items share a message up to this size. A larger batch would save little, and might exceed the receiver's limits. */
const BATCH_BYTES = 4096

/** Takes a snapshot of an item. A large chunk of bytes needs none, because it is sent before its source is read again. */
export function encodeItem(value: unknown, types: TypeRegistry): unknown {
  const isChunk = value instanceof Uint8Array && value.length > BATCH_BYTES && types.encode(value) === undefined
  return isChunk ? callValue(value) : encodeCallValue(value, types)
}

/** Where a {@link StreamProducer} sends its items. */
export interface StreamSink {
  /** Returns the result of {@link encodeItem}. @throws if the item cannot be sent */
  encode(value: unknown): unknown
  /** Returns a promise if the connection is congested. */
  send(items: unknown[]): Promise<void> | undefined
  /** Called once when the source ends or fails, unless the producer was stopped. */
  end(failure?: Failure): void
}

/**
 * The sending end of a stream. It starts at the first `acknowledge`, and its call's scope must `stop` it.
 *
 * Items that the source has ready are sent together. A batch waits only for the current run of microtasks, as the
 * connection's own writes do, so batching never delays an item.
 */
export class StreamProducer {
  /** Whether the window has room for an item that the source has yet to produce. */
  isWaitingForSource = false
  readonly #source: SourceReader
  readonly #sink: StreamSink
  readonly #windowItems: number
  readonly #windowBytes: number
  /** The size of each unacknowledged item. */
  readonly #sizes: number[] = []
  readonly #batch: unknown[] = []
  #batchBytes = 0
  #unackedBytes = 0
  #congestion: Promise<void> | undefined
  #state: 'paused' | 'pumping' | 'stopped' = 'paused'

  constructor(source: SourceReader, sink: StreamSink, windowItems: number, windowBytes: number) {
    this.#source = source
    this.#sink = sink
    this.#windowItems = windowItems
    this.#windowBytes = windowBytes
  }

  acknowledge(count: number): void {
    for (const size of this.#sizes.splice(0, count)) this.#unackedBytes -= size
    if (this.#state === 'paused') withoutContext(() => this.#pump()).catch((error) => this.#end({ error }))
  }

  /** Closes the source. Resolves when it has cleaned up, which a generator does at its next `yield`. Idempotent. */
  stop(): Promise<void> {
    this.#state = 'stopped'
    return withoutContext(this.#source.close)
  }

  get #hasRoom(): boolean {
    return this.#sizes.length < this.#windowItems && this.#unackedBytes < this.#windowBytes
  }

  async #pump(): Promise<void> {
    this.#state = 'pumping'
    while (this.#state === 'pumping' && this.#hasRoom) {
      this.isWaitingForSource = true
      const { done, value } = await this.#source.next()
      this.isWaitingForSource = false
      if (done === true || this.#state !== 'pumping') return this.#end()

      const item = this.#sink.encode(value)
      const size = (item instanceof EncodedTerm ? item.bytes : (value as Uint8Array)).length
      this.#sizes.push(size)
      this.#unackedBytes += size
      if (this.#batchBytes + size > BATCH_BYTES) this.#flush()
      this.#batchBytes += size
      this.#batch.push(item)
      if (size > BATCH_BYTES) this.#flush()
      else if (this.#batch.length === 1) nextTick(this.#flush)
      if (this.#congestion !== undefined) await this.#congestion
    }
    this.#flush()
    if (this.#state === 'pumping') this.#state = 'paused'
  }

  readonly #flush = (): void => {
    if (this.#batch.length === 0 || this.#state === 'stopped') return
    this.#batchBytes = 0
    try {
      this.#congestion = this.#sink.send(this.#batch.splice(0))
    } catch (error) {
      this.#end({ error })
    }
  }

  #end(failure?: Failure): void {
    this.#flush()
    if (this.#state === 'stopped') return
    this.#state = 'stopped'
    this.#sink.end(failure)
  }
}

/** How a {@link StreamConsumer} reaches its producer. */
interface StreamControl {
  acknowledge(count: number): void
  /** Called when the reader stops before the stream has ended. */
  cancel(): void
}

/** The receiving end of a stream. Items that are unread when the call ends stay here for the reader. */
export class StreamConsumer implements SourceReader {
  readonly #windowItems: number
  readonly #items: { readonly value: unknown; readonly bytes: number }[] = []
  /** Each read references its iterator, which must not be collected as abandoned while the application waits. */
  readonly #reads: { readonly step: Deferred<IteratorResult<unknown>>; readonly iterator: unknown }[] = []
  /** Undefined once the stream has ended. */
  #control: StreamControl | undefined
  #signals: readonly AbortSignal[] | undefined
  #readItems = 0
  #readBytes = 0
  #failure: Failure | undefined

  constructor(control: StreamControl, windowItems = WINDOW_ITEMS) {
    this.#control = control
    this.#windowItems = windowItems
  }

  get hasItem(): boolean {
    return this.#items.length > 0
  }

  /** Takes the items of a message of `bytes` bytes. Returns the error that the stream must fail with, if any. */
  push(values: readonly unknown[], bytes: number): Error | undefined {
    for (let i = 0; i < values.length && this.#control !== undefined; i++) {
      const isExcess = this.#items.length >= this.#windowItems
      if (isExcess) return new TsunagiError('ERR_PROTOCOL', 'the peer sent more stream items than were requested')
      const failure = findTypeFailure(values[i])
      if (failure !== undefined) return failure

      // The sizes of single items are unknown, and no byte may count as read before its item has been.
      this.#items.push({ value: values[i], bytes: i === values.length - 1 ? bytes : 0 })
      this.#reads.shift()?.step.resolve(this.#take())
    }
    return undefined
  }

  /**
   * Ends the stream. The reader first gets the items that have already arrived, unless one of `signals` aborts. Each read
   * checks them, because nothing would remove a listener if the stream were abandoned.
   */
  end(failure?: Failure, signals?: readonly AbortSignal[]): void {
    if (this.#control === undefined) return
    this.#signals = signals
    this.#control = undefined
    this.#failure = failure
    for (const { step } of this.#reads.splice(0)) step.resolve(this.next())
  }

  /** Ends the stream immediately, and discards the items that have not been read. */
  abort(failure?: Failure): void {
    this.#items.length = 0
    this.#failure = failure
    this.end(failure)
  }

  /** Returns the number of items that have been read but not acknowledged. The caller must acknowledge them. */
  takeReadCount(): number {
    const count = this.#readItems
    this.#readItems = 0
    this.#readBytes = 0
    return count
  }

  readonly next = (iterator?: unknown): Promise<IteratorResult<unknown>> => {
    const aborted = this.#signals?.find((signal) => signal.aborted)
    if (aborted !== undefined && this.#items.length > 0) this.abort({ error: aborted.reason })
    if (this.#items.length > 0) return Promise.resolve(this.#take())
    if (this.#control !== undefined) {
      const step = deferred<IteratorResult<unknown>>()
      this.#reads.push({ step, iterator })
      return step.promise
    }
    const failure = this.#failure
    this.#failure = undefined
    return failure === undefined ? Promise.resolve(DONE) : Promise.reject(failure.error)
  }

  readonly close = async (): Promise<void> => {
    this.#control?.cancel()
    this.abort()
  }

  #take(): IteratorResult<unknown> {
    const { bytes, value } = this.#items.shift() as { value: unknown; bytes: number }
    this.#readBytes += bytes
    const isDue = ++this.#readItems >= this.#windowItems / 2 || this.#readBytes >= WINDOW_BYTES / 2
    if (isDue) this.#control?.acknowledge(this.takeReadCount())
    return { done: false, value }
  }
}
