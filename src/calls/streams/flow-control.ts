// The two ends of a result stream or an upload. The producer pauses while its window is full, and the consumer
// acknowledges the items that have been read. `window.ts` decides how large the window is.
import { withoutContext } from '../../base/async-context.ts'
import { TsunagiError } from '../../base/errors.ts'
import { nextTick, yieldToEventLoop } from '../../base/timers.ts'
import { takeTurn } from '../../base/turn.ts'
import { type Deferred, deferred } from '../../base/wait.ts'
import { EncodedTerm } from '../../erlang/term/encoder.ts'
import { findTypeFailure } from '../../erlang/term/opaque-value.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import type { Failure } from '../protocol/call-scope.ts'
import { callValue, encodeCallValue } from '../protocol/call-values.ts'
import { DONE, type SourceReader } from './streams.ts'
import { type Acknowledge, ReceiveWindow, SendWindow, type WindowBudget, type WindowLimits } from './window.ts'

/** Items share a message up to this size. A larger batch would save little, and might exceed the receiver's limits. */
const BATCH_BYTES = 4096
/** A connection writes only between runs of microtasks, so a longer run would leave the reader idle. */
const ITEMS_PER_TURN = 512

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
  /** Tells the consumer that the window is full, and asks for a grant. */
  blocked(wantedGrant: number): void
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
  readonly #window: SendWindow
  readonly #batch: unknown[] = []
  #batchBytes = 0
  #congestion: Promise<void> | undefined
  #state: 'paused' | 'pumping' | 'stopped' = 'paused'

  constructor(source: SourceReader, sink: StreamSink, limits: WindowLimits) {
    this.#source = source
    this.#sink = sink
    this.#window = new SendWindow(limits)
  }

  /** @param grant comes from a peer, which may leave it out */
  acknowledge(count: number, grant?: unknown): void {
    this.#window.acknowledged(count, typeof grant === 'number' ? grant : 0)
    if (this.#state === 'paused') withoutContext(() => this.#pump()).catch((error) => this.#end({ error }))
  }

  /** Closes the source. Resolves when it has cleaned up, which a generator does at its next `yield`. Idempotent. */
  stop(): Promise<void> {
    this.#state = 'stopped'
    return withoutContext(this.#source.close)
  }

  async #pump(): Promise<void> {
    this.#state = 'pumping'
    for (let count = 1; this.#state === 'pumping' && this.#window.hasRoom; count++) {
      this.isWaitingForSource = true
      const { done, value } = await this.#source.next()
      this.isWaitingForSource = false
      if (done === true || this.#state !== 'pumping') return this.#end()

      const item = this.#sink.encode(value)
      const size = (item instanceof EncodedTerm ? item.bytes : (value as Uint8Array)).length
      this.#window.sent(size)
      if (this.#batchBytes + size > BATCH_BYTES) this.#flush()
      this.#batchBytes += size
      this.#batch.push(item)
      if (size > BATCH_BYTES) this.#flush()
      else if (this.#batch.length === 1) nextTick(this.#flush)
      if (this.#congestion !== undefined) await this.#congestion
      // A source that is always ready must not keep the node from other work, or from seeing a `cancel` message.
      if (count % ITEMS_PER_TURN === 0 || !takeTurn()) await yieldToEventLoop()
    }
    this.#flush()
    if (this.#state !== 'pumping') return
    this.#state = 'paused'
    const { wantedGrant } = this.#window
    if (wantedGrant !== undefined) this.#sink.blocked(wantedGrant)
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
  readonly acknowledge: Acknowledge
  /** Called when the reader stops before the stream has ended. */
  cancel(): void
}

/** Nothing tells an ended stream that its reader has abandoned it. */
const unreadStreams = new FinalizationRegistry<ReceiveWindow>((window) => window.discard())

/** The receiving end of a stream. Items that are unread when the call ends stay here for the reader. */
export class StreamConsumer implements SourceReader {
  readonly #window: ReceiveWindow
  readonly #items: { readonly value: unknown; readonly bytes: number }[] = []
  /** Each read references its iterator, which must not be collected as abandoned while the application waits. */
  readonly #reads: { readonly step: Deferred<IteratorResult<unknown>>; readonly iterator: unknown }[] = []
  /** Undefined once the stream has ended. */
  #control: StreamControl | undefined
  #signals: readonly AbortSignal[] | undefined
  #failure: Failure | undefined

  constructor(control: StreamControl, budget: WindowBudget, maxItems: number) {
    this.#control = control
    this.#window = new ReceiveWindow(budget, maxItems, control.acknowledge)
  }

  get hasItem(): boolean {
    return this.#items.length > 0
  }

  /** Takes the items of a message of `bytes` bytes. Returns the error that the stream must fail with, if any. */
  push(values: readonly unknown[], bytes: number): Error | undefined {
    for (let i = 0; i < values.length && this.#control !== undefined; i++) {
      const failure = findTypeFailure(values[i])
      if (failure !== undefined) return failure

      // The sizes of single items are unknown, and no byte may count as read before its item has been.
      const item = { value: values[i], bytes: i === values.length - 1 ? bytes : 0 }
      const isExcess = !this.#window.received(item.bytes)
      if (isExcess) return new TsunagiError('ERR_PROTOCOL', 'the peer sent more stream items than were requested')
      this.#items.push(item)
      this.#reads.shift()?.step.resolve(this.#take())
    }
    return undefined
  }

  /** Handles the producer's report that its window is full. */
  blocked(wantedGrant: unknown): void {
    this.#window.blocked(wantedGrant)
    if (this.#reads.length > 0) this.#window.starved()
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
    this.#window.end()
    if (this.#window.isCharged) unreadStreams.register(this, this.#window)
    for (const { step } of this.#reads.splice(0)) step.resolve(this.next())
  }

  /** Ends the stream immediately, and discards the items that have not been read. */
  abort(failure?: Failure): void {
    this.#items.length = 0
    this.#window.discard()
    this.#failure = failure
    this.end(failure)
  }

  /** Acknowledges the items that have been read, however few. Returns false if the stream has ended. */
  acknowledge(): boolean {
    this.#window.acknowledge()
    return this.#control !== undefined
  }

  readonly next = (iterator?: unknown): Promise<IteratorResult<unknown>> => {
    const aborted = this.#signals?.find((signal) => signal.aborted)
    if (aborted !== undefined && this.#items.length > 0) this.abort({ error: aborted.reason })
    if (this.#items.length > 0) return Promise.resolve(this.#take())
    if (this.#control !== undefined) {
      const step = deferred<IteratorResult<unknown>>()
      this.#reads.push({ step, iterator })
      this.#window.starved()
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
    this.#window.read(bytes)
    return { done: false, value }
  }
}
