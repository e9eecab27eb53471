// The callee's side of the arguments that are streams; see `caller/outgoing-uploads.ts`.
import { TsunagiError } from '../../base/errors.ts'
import type { Term } from '../../erlang/term/index.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import type { Failure } from '../protocol/call-scope.ts'
import { MAX_UPLOADS, type UploadHeader } from '../protocol/wire.ts'
import { StreamConsumer } from './flow-control.ts'
import { alreadyRead, pipesOf } from './source-guards.ts'
import { type SourceReader, toIterable } from './streams.ts'
import type { WindowBudget } from './window.ts'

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

/** Sends a `pull` message. Without a count, it stops the upload. */
type Pull = (index: number, count?: number, grant?: number) => void

// A method that passes its upload on stops reading it while the next provider works through its window, which can take
// longer than the first caller's timeout. So an outgoing upload reports its progress to the incoming uploads that feed
// it. Those are the uploads of the current call, if that is known, and the ones that these two functions find.

/** The Node.js streams that running calls have got as uploads. */
const openStreams = new Map<object, IncomingUploads>()
let uploadsBeingTraced: Set<IncomingUploads> | undefined

/** Adds the uploads that are `source`, or are piped into it through any number of transforms. */
export function tracePipes(source: object, found: Set<IncomingUploads>): void {
  for (const [stream, uploads] of openStreams) {
    // A `Set` visits the members that are added during the loop.
    const reached = new Set([stream])
    for (const each of reached) for (const next of pipesOf(each)) reached.add(next)
    if (reached.has(source)) found.add(uploads)
  }
}

/** Adds the uploads that `read` reads synchronously, as a generator that wraps one does. */
export function traceReads<T>(read: () => T, found: Set<IncomingUploads>): T {
  uploadsBeingTraced = found
  try {
    return read()
  } finally {
    uploadsBeingTraced = undefined
  }
}

/** The uploads of one call, whose scope closes them. */
export class IncomingUploads {
  /** The arguments, with a stream in place of each upload. */
  readonly args: unknown[]
  /** By the index of the argument. */
  readonly #consumers = new Map<Term, StreamConsumer>()
  /** When the caller last heard about each upload that has been requested, by its index. */
  readonly #reportedAt = new Map<number, number>()
  readonly #budget: WindowBudget
  readonly #maxItems: number
  /** Undefined once the call has ended. */
  #pull: Pull | undefined
  /** How often an upload has been read or closed. */
  #uses = 0

  /** @param headers come from a peer */
  constructor(args: readonly unknown[], headers: readonly Term[], budget: WindowBudget, maxItems: number, pull: Pull) {
    this.args = [...args]
    this.#budget = budget
    this.#maxItems = maxItems
    this.#pull = pull
    for (const header of headers.slice(0, MAX_UPLOADS)) {
      if (!isHeader(header) || header.index >= args.length || this.#consumers.has(header.index)) continue
      const stream = createArgument(header, this.#open(header.index))
      this.args[header.index] = stream
      if ('pipe' in stream) openStreams.set(stream, this)
    }
  }

  /** Whether any upload has been requested, after which the caller cannot send the call elsewhere. */
  get isRead(): boolean {
    return this.#uses > 0
  }

  /**
   * Makes an interceptor's `next` fail if an earlier run has taken part of an upload, or may still do so. An interceptor
   * that has buffered the upload before the first run can therefore retry.
   */
  guardRerun(next: () => Promise<unknown>, method: string): () => Promise<unknown> {
    let usesBefore: number | undefined
    let running = 0
    return () => {
      usesBefore ??= this.#uses
      if (this.#uses > usesBefore || (running > 0 && this.#consumers.size > 0)) {
        const why = 'an earlier run has already taken its upload'
        return Promise.reject(new TsunagiError('ERR_UNSUPPORTED', `${method} was not run again: ${why}`))
      }
      running++
      return next().finally(() => running--)
    }
  }

  /** Handles a `chunk` message of `bytes` bytes. */
  push(index: Term, values: readonly Term[], bytes: number): void {
    const error = this.#consumers.get(index)?.push(values, bytes)
    if (error !== undefined) this.#stop(index, error)
  }

  /** Handles an `upload_blocked` message. */
  blocked(index: Term, wantedGrant: Term): void {
    this.#consumers.get(index)?.blocked(wantedGrant)
  }

  /** Handles an `uploaded` message. */
  end(index: Term): void {
    this.#consumers.get(index)?.end()
  }

  /** Tells the caller that a later provider is reading what the method has passed on. */
  progressed(): void {
    for (const index of this.#reportedAt.keys()) this.#report(index)
  }

  /** Fails all further reads, so that a truncated upload never looks complete. */
  fail(error: Error): void {
    for (const index of this.#consumers.keys()) this.#stop(index, error)
  }

  close(): void {
    this.#pull = undefined
    for (const arg of this.args) openStreams.delete(arg as object)
    if (this.#consumers.size === 0) return
    this.fail(new TsunagiError('ERR_CLOSED', 'the upload was interrupted, because its call is canceled or finished'))
  }

  #stop(index: Term, error: Error): void {
    this.#consumers.get(index)?.abort({ error })
    this.#consumers.delete(index)
    this.#pull?.(index as number)
  }

  /** Acknowledging what has been read makes a caller that forwards the upload read more, which is progress there too. */
  #report(index: number): void {
    const now = this.#budget.clock.now()
    if (now - (this.#reportedAt.get(index) ?? Number.NEGATIVE_INFINITY) < PROGRESS_INTERVAL_MS) return
    this.#reportedAt.set(index, now)
    // The caller's timeout still runs while the method works through the rest of an upload that has ended.
    if (this.#consumers.get(index)?.acknowledge() !== true) this.#pull?.(index, 0)
  }

  #open(index: number): SourceReader {
    const pull = (count?: number, grant?: number): void => this.#pull?.(index, count, grant)
    const consumer = new StreamConsumer({ acknowledge: pull, cancel: pull }, this.#budget, this.#maxItems)
    this.#consumers.set(index, consumer)

    // Unlike a generator, an interrupted upload fails every read, so that a second loop does not find it complete.
    let failure: Failure | undefined
    const next = async (): Promise<IteratorResult<unknown>> => {
      if (failure !== undefined) throw failure.error
      this.#uses++
      uploadsBeingTraced?.add(this)
      this.#report(index)
      try {
        const step = await consumer.next()
        if (step.done === true) this.#consumers.delete(index)
        return step
      } catch (error) {
        failure ??= { error }
        throw error
      }
    }
    const close = (): Promise<void> => {
      if (this.#consumers.delete(index)) this.#uses++
      failure ??= { error: alreadyRead() }
      return consumer.close()
    }
    return { next, close }
  }
}

function isHeader(header: unknown): header is UploadHeader {
  return isPlainObject(header) && Number.isInteger(header.index) && (header.index as number) >= 0
}

/** Returns the kind of stream that the caller has passed. None of them reads before the method does. */
function createArgument({ file, kind }: UploadHeader, reader: SourceReader): object {
  const iterator = toIterable(reader)
  if (kind === 'file') {
    const { name, lastModified, size = 0, type = '' } = file ?? {}
    const open = (): AsyncIterator<unknown> => {
      if (iterator.isUsed) throw alreadyRead()
      return iterator
    }
    return { name, lastModified, size, type, [Symbol.asyncIterator]: open }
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
