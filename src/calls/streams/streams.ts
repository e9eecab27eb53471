// Reads and closes any kind of async iterable in the same way. Whoever opens a source must give its `close` to a scope.
import { types as nodeTypes } from 'node:util'
import { TsunagiError } from '../../base/errors.ts'
import { abortable } from '../../base/wait.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import type { StreamOwner } from '../protocol/call-scope.ts'
import { withPlainInstances } from '../protocol/call-values.ts'
import { decodeValue, encodeValue } from '../protocol/wire.ts'
import * as guards from './source-guards.ts'

export const DONE: IteratorResult<unknown> = Object.freeze({ done: true, value: undefined })
/** The longest stream that is returned as a list. */
const MAX_COLLECTED_ITEMS = 10_000

export function isAsyncIterable(value: unknown): value is AsyncIterable<unknown> {
  return typeof value === 'object' && value !== null && Symbol.asyncIterator in value
}

/** Reads the async iterable that a method has returned. */
export interface SourceReader {
  /** @param iterator the {@link CallIterator} that is being read, if any */
  next(iterator?: unknown): Promise<IteratorResult<unknown>>
  /**
   * Stops the source unless it is exhausted, and resolves when it has cleaned up. Idempotent. Never rejects.
   */
  close(): Promise<void>
  /** Whether an item is buffered, so that the next read cannot be the end of the stream. */
  readonly hasItem?: boolean
  /** Set by the reader's owner. Gets what the source throws after `close`, when its consumer has gone. */
  onCleanupFailure?: ((error: unknown) => void) | undefined
}

/**
 * For each stream that an interceptor has got from `next`, a function that gives another stream to the same call.
 * `guardCall` finds its call this way.
 */
export const streamOwners = new WeakMap<object, (stream: CallIterator) => void>()

/** The Node.js streams and the iterators that a call has opened. A second call would get only some of their items. */
const opened = new WeakSet<object>()

const earlyIterators = new WeakMap<object, AsyncIterator<unknown>>()

/** Keeps the items of a source that will be opened later. An emitter, such as readline's, buffers only for an iterator. */
export function holdSource(source: AsyncIterable<unknown>): void {
  if (guards.isNodeStream(source)) guards.holdStream(source)
  else if ('emit' in source) earlyIterators.set(source, source[Symbol.asyncIterator]())
}

/**
 * Takes over a source, which keeps its items until they are read. An upload must be untouched, whereas a method may
 * return the rest of a stream that it has started to read, or share a custom iterator among its callers.
 *
 * @throws TsunagiError `ERR_CLOSED` if items are missing; TypeError if a web stream is locked
 */
export function openSource(source: AsyncIterable<unknown>, role: 'result' | 'upload' = 'result'): SourceReader {
  const isUpload = role === 'upload'
  const isUsed = isUpload && source instanceof CallIterator && source.isUsed
  if (!isUsed && !guards.hasLostItems(source, !isUpload)) return claimSource(source, isUpload)
  discardResult(source)
  throw guards.alreadyRead(source)
}

function claimSource(source: AsyncIterable<unknown>, isUpload: boolean): SourceReader {
  const web = (source as Partial<ReadableStream>).getReader?.() as ReadableStreamDefaultReader | undefined
  if (web !== undefined)
    return createReader(
      () => web.read() as Promise<IteratorResult<unknown>>,
      () => web.cancel(),
    )

  const iterator = earlyIterators.get(source) ?? source[Symbol.asyncIterator]()
  earlyIterators.delete(source)
  const isNodeStream = guards.isNodeStream(source)
  const state = isNodeStream ? source : iterator
  if (opened.has(state) && (isUpload || isNodeStream || nodeTypes.isGeneratorObject(state))) throw guards.alreadyRead()
  if (source instanceof CallIterator) source.claim()
  else opened.add(state)
  // A stream with a scope is canceled when its iterator is collected, so the iterator must not be bypassed.
  if (source instanceof CallIterator && source.scope === undefined) return source.reader

  // An iterator's `return` waits behind a pending `next`, which takes forever if the source is idle. So Node.js streams
  // and web streams are closed through their own methods.
  if (isNodeStream) {
    const close = async () => (guards.isRequestBody(source) ? void drain(iterator) : guards.destroy(source))
    return createReader(guards.readExclusively(source, iterator), close)
  }
  const close = async (): Promise<void> => {
    await iterator.return?.()
    await (source as Partial<AsyncDisposable>)[Symbol.asyncDispose]?.()
  }
  return createReader(() => iterator.next(), close, true)
}

const EXHAUSTED = Promise.resolve()

/** @param cleansUpInRead whether a pending read may be running the source's cleanup, as a generator's `finally` block */
function createReader(read: SourceReader['next'], close: SourceReader['close'], cleansUpInRead = false): SourceReader {
  let closed: Promise<void> | undefined
  let hasFailed = false
  const reader: SourceReader = {
    onCleanupFailure: undefined,
    async next() {
      let step: IteratorResult<unknown>
      try {
        step = await read()
      } catch (error) {
        if (cleansUpInRead && closed !== undefined) reader.onCleanupFailure?.(error)
        else hasFailed = true
        throw error
      }
      if (step.done !== true) return step
      closed ??= EXHAUSTED
      // Most sources end normally when they are closed, and an interceptor might then cache or commit half a result.
      if (closed !== EXHAUSTED) throw guards.alreadyRead()
      return step
    },
    close() {
      // A web stream that has failed repeats its error, which its consumer has already got.
      closed ??= close().catch((error) => void (hasFailed || reader.onCleanupFailure?.(error)))
      return closed
    },
  }
  return reader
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
  return new CallIterator(reader)
}

/** An iterator that a call gives to the application. */
export class CallIterator implements AsyncIterableIterator<unknown> {
  readonly #reader: SourceReader
  readonly #scope: StreamOwner | undefined
  /** Whether it has been read or closed. */
  isUsed = false
  /** Whether it has no rest for a call to take over, because it is exhausted, is closed or belongs to another call. */
  #isSpent = false

  /** @param scope the caller's scope, if this is the result of a proxy's method */
  constructor(reader: SourceReader, scope?: StreamOwner) {
    this.#reader = reader
    this.#scope = scope
  }

  get reader(): SourceReader {
    return this.#reader
  }

  get scope(): StreamOwner | undefined {
    return this.#scope
  }

  next(): Promise<IteratorResult<unknown>> {
    // A stream that ends at its first read has lost nothing.
    const mayBecomeSpent = this.isUsed && !this.#isSpent && this.#reader.hasItem !== true
    this.isUsed = true
    if (!mayBecomeSpent) return this.#reader.next(this)
    return this.#reader.next(this).then((step) => {
      this.#isSpent ||= step.done === true
      return step
    })
  }

  /** Gives the remaining items to a call. @throws TsunagiError `ERR_CLOSED` */
  claim(): void {
    if (this.#isSpent) throw guards.alreadyRead()
    this.#isSpent = true
  }

  /** A caller waits for its interceptors to clean up. Nobody waits for a method, which stops only at its next `yield`. */
  async return(): Promise<IteratorResult<unknown>> {
    this.isUsed = true
    this.#isSpent = true
    const closed = this.#reader.close()
    if (this.#scope !== undefined) await closed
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
      const item = encodeValue(withPlainInstances(value, types), types).bytes
      bytes += item.length
      // The source may reuse its item.
      items.push(decodeValue(item, { floats: 'exact' }, types))
    }
    const limit = bytes > maxBytes ? `${maxBytes} bytes` : `${MAX_COLLECTED_ITEMS} items`
    throw new TsunagiError('ERR_LIMIT', `a stream of more than ${limit} cannot be returned as a list; use node.proxy`)
  } catch (error) {
    void reader.close()
    throw error
  }
}
