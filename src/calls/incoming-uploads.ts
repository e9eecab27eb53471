// The callee's side of the arguments that are streams; see `outgoing-uploads.ts`.
import type { Clock } from '../base/clock.ts'
import { TsunagiError } from '../base/errors.ts'
import type { Term } from '../erlang/term/index.ts'
import { findTypeFailure } from '../erlang/term/opaque-value.ts'
import { isPlainObject } from '../erlang/term/type-guards.ts'
import { alreadyRead } from './source-guards.ts'
import { type SourceReader, StreamConsumer, toIterable } from './streams.ts'
import { MAX_UPLOADS, type UploadHeader } from './wire.ts'

/** A method that reads slowly acknowledges rarely, so it also reports this often that it is still reading. */
const PROGRESS_INTERVAL_MS = 100

/** What a method gets for a `Blob` or `File` argument. It yields the contents, which can be read once. */
export interface UploadedFile extends AsyncIterable<Uint8Array> {
  /** Undefined for a `Blob`. Like the other fields, it is chosen by the caller. */
  readonly name: string | undefined
  /** The media type, or an empty string. */
  readonly type: string
  /** In bytes. */
  readonly size: number
  /** In milliseconds since 1970. Undefined for a `Blob`. */
  readonly lastModified: number | undefined
}

/**
 * The encoder ignores symbol keys, so a file inside another value would arrive without its bytes. A field of this class
 * makes the encoder reject the file, and any copy of it.
 */
class UploadedBytes {
  toJSON(): undefined {}
}

/** Sends a `pull` message. Without a count, it stops the upload. */
type Pull = (index: number, count?: number) => void

/** The uploads of one call. */
export class IncomingUploads {
  /** The arguments, with a stream in place of each upload. */
  readonly args: unknown[]
  /** Whether any upload has been requested, after which the caller cannot send the call elsewhere. */
  isRead = false
  /** By the index of the argument. */
  readonly #consumers = new Map<Term, StreamConsumer>()
  readonly #clock: Clock
  readonly #pull: Pull
  #isClosed = false

  /** @param headers come from a peer */
  constructor(args: readonly unknown[], headers: readonly Term[], clock: Clock, pull: Pull) {
    this.args = [...args]
    this.#clock = clock
    this.#pull = pull
    for (const header of headers.slice(0, MAX_UPLOADS)) {
      if (!isHeader(header) || header.index >= args.length || this.#consumers.has(header.index)) continue
      this.args[header.index] = createArgument(header, this.#open(header.index))
    }
  }

  /** Handles a `chunk` message of `bytes` bytes. */
  push(index: Term, value: Term, bytes: number): void {
    const consumer = this.#consumers.get(index)
    if (consumer === undefined) return
    const failure = findTypeFailure(value)
    if (failure === undefined && consumer.push(value, bytes)) return
    this.#stop(index, failure ?? new TsunagiError('ERR_PROTOCOL', 'the caller uploaded more than was requested'))
  }

  /** Fails all uploads, because one of them has lost an item. */
  fail(error: Error): void {
    for (const index of this.#consumers.keys()) this.#stop(index, error)
  }

  #stop(index: Term, error: Error): void {
    this.#consumers.get(index)?.abort({ error })
    this.#consumers.delete(index)
    this.#pull(index as number)
  }

  /** Handles an `uploaded` message. */
  end(index: Term): void {
    this.#consumers.get(index)?.end()
  }

  /** Fails further reads, so that a truncated upload never looks complete. */
  close(): void {
    this.#isClosed = true
    const error = new TsunagiError('ERR_CLOSED', 'the upload was interrupted, because its call is canceled or finished')
    for (const consumer of this.#consumers.values()) consumer.abort({ error })
    this.#consumers.clear()
  }

  #open(index: number): SourceReader {
    const consumer = new StreamConsumer({
      acknowledge: (count) => this.#pull(index, count),
      cancel: () => this.#pull(index),
    })
    this.#consumers.set(index, consumer)

    let reportedAt = Number.NEGATIVE_INFINITY
    // Unlike a generator, an interrupted upload fails every read, so that a second loop does not find it complete.
    let failure: { readonly error: unknown } | undefined
    const next = async (): Promise<IteratorResult<unknown>> => {
      if (failure !== undefined) throw failure.error
      const now = this.#clock.now()
      if (!this.#isClosed && now - reportedAt >= PROGRESS_INTERVAL_MS) {
        reportedAt = now
        this.isRead = true
        this.#pull(index, 0)
      }
      try {
        return await consumer.read(this)
      } catch (error) {
        failure ??= { error }
        throw error
      }
    }
    const close = async (): Promise<void> => {
      this.isRead = true
      this.#consumers.delete(index)
      failure ??= { error: alreadyRead() }
      consumer.cancel()
    }
    return { next, close }
  }
}

function isHeader(header: unknown): header is UploadHeader {
  return isPlainObject(header) && Number.isInteger(header.index) && (header.index as number) >= 0
}

/** Returns the kind of stream that the caller has passed. None of them reads before the method does. */
function createArgument({ file, kind }: UploadHeader, reader: SourceReader): unknown {
  const iterator = toIterable(reader)
  if (kind === 'file') {
    const { name, lastModified, size = 0, type = '' } = file ?? {}
    const open = (): AsyncIterator<unknown> => {
      if (iterator.isUsed) throw alreadyRead()
      return iterator
    }
    return { name, lastModified, size, type, bytes: new UploadedBytes(), [Symbol.asyncIterator]: open }
  }
  if (kind === 'web') {
    const pull = async (out: ReadableStreamDefaultController): Promise<void> => {
      const { done, value } = await reader.next()
      if (done === true) out.close()
      else out.enqueue(value)
    }
    return new ReadableStream({ pull, cancel: reader.close }, { highWaterMark: 0 })
  }
  if (kind !== 'bytes' && kind !== 'objects') return iterator

  const { Readable } = process.getBuiltinModule('node:stream')
  // A caller that disconnects must not crash a provider that uses `pipe`.
  return Readable.from(iterator, { objectMode: kind === 'objects' }).on('error', () => {})
}
