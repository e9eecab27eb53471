import { PassThrough } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { types } from 'node:util'
import { encode } from '../../erlang/term/encode.ts'
import { jsonTermWithCollections } from '../../erlang/term/json-values.ts'

/** Yields items, one at a time. */
interface Source {
  next(): Promise<IteratorResult<unknown>>
  /** Stops the source early. */
  close(): unknown
}

/** The result of React's `renderToPipeableStream`. */
interface Pipeable {
  pipe(to: PassThrough): unknown
  abort(): void
}

/** Maximum number of parts sent but not yet acknowledged by the reader. */
const MAX_UNACKED_PARTS = 2
/** The size at which a part is full. */
const PART_BYTES = 65_536
/** How long a stream may run before it yields to the event loop. */
const TIME_SLICE_MS = 5

/** Whether a return value is a stream, an async iterable or a generator. */
export function isStream(value: unknown): value is object {
  if (typeof value !== 'object' || value === null) return false
  return Symbol.asyncIterator in value || 'getReader' in value || isPipeable(value) || types.isGeneratorObject(value)
}

function isPipeable(value: object): value is Pipeable {
  const { pipe, abort } = value as Partial<Pipeable>
  return typeof pipe === 'function' && typeof abort === 'function'
}

function openSource(value: unknown): Source {
  if (isStream(value)) {
    if ('getReader' in value) {
      const reader = (value as ReadableStream).getReader()
      return { next: () => reader.read() as Promise<IteratorResult<unknown>>, close: () => reader.cancel() }
    }
    if (Symbol.asyncIterator in value) return openIterator(value as AsyncIterable<unknown>)
    if (isPipeable(value)) {
      const stream = new PassThrough()
      value.pipe(stream)
      return openIterator(stream)
    }
  }

  if (typeof value !== 'object' || value === null || !(Symbol.iterator in value) || ArrayBuffer.isView(value)) {
    throw new TypeError('The function returned no stream: call it with Tsunagi.JS.call')
  }
  return openIterator(
    (async function* () {
      yield* value as Iterable<unknown>
    })(),
  )
}

function openIterator(items: AsyncIterable<unknown> & Partial<Pick<PassThrough, 'destroy' | 'on'>>): Source {
  // A Node.js stream that is closed unread has no other listener, and its error would crash the process.
  if (typeof items.destroy === 'function') items.on?.('error', () => {})
  const iterator = items[Symbol.asyncIterator]()
  return {
    next: () => iterator.next(),
    // Destroy a Node.js stream directly: its iterator's `return` would first wait for the next chunk.
    close: () => (typeof items.destroy === 'function' ? items.destroy() : iterator.return?.()),
  }
}

/**
 * Sends the items that a function yields, with backpressure. While the reader keeps up, each item is sent immediately.
 * Otherwise items are batched, and the source is paused once they fill a part.
 *
 * A part is a zero byte followed by the items, each a term with a 4-byte length prefix.
 */
export class ServedStream {
  readonly #source: Source
  readonly #send: (part: Buffer) => void
  #items: Buffer[] = []
  #size = 0
  #unacked = 0
  #isClosed = false
  #proceed = (): void => {}

  /** @throws TypeError if the value is neither a stream nor an iterable */
  constructor(value: unknown, send: (part: Buffer) => void) {
    this.#source = openSource(value)
    this.#send = send
  }

  /** Resolves when all items are sent, or after `close`. Rejects if the source fails. */
  async run(): Promise<void> {
    try {
      let sliceStart = performance.now()
      while (!this.#isClosed) {
        const { done, value } = await this.#source.next()
        if (this.#isClosed) return
        if (done === true) break

        this.#add(encode(jsonTermWithCollections(value) ?? null, { keys: 'strings' }))
        while (this.#size >= PART_BYTES && !this.#isClosed) await new Promise<void>((done) => (this.#proceed = done))

        if (performance.now() - sliceStart < TIME_SLICE_MS) continue
        await nextTurn()
        sliceStart = performance.now()
      }
      this.#sendPart()
    } catch (error) {
      if (this.#isClosed) return
      this.#sendPart()
      this.close()
      throw error
    }
  }

  /** Handles the reader's acknowledgment of a part. */
  taken(): void {
    this.#unacked--
    this.#sendPart()
  }

  /** Stops the stream and discards the remaining items. */
  close(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#proceed()
    void (async () => this.#source.close())().catch(() => {})
  }

  #add(item: Buffer): void {
    const length = Buffer.allocUnsafe(4)
    length.writeUInt32BE(item.length)
    this.#items.push(length, item)
    this.#size += 4 + item.length
    if (this.#unacked < MAX_UNACKED_PARTS) this.#sendPart()
  }

  #sendPart(): void {
    if (this.#size === 0 || this.#isClosed) return
    const part = Buffer.concat([Buffer.of(0), ...this.#items])
    this.#items = []
    this.#size = 0
    this.#unacked++
    this.#proceed()
    this.#send(part)
  }
}
