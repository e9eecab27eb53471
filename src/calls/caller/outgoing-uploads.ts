// The caller's side of the arguments that are streams. Each uses `streams/flow-control.ts` in the other direction.
// A source is not read until the method asks for it, so a call that is refused can still go to another provider.
import type { Readable } from 'node:stream'
import { bindContext } from '../../base/async-context.ts'
import { TsunagiError } from '../../base/errors.ts'
import { isPromiseLike } from '../../base/promise-like.ts'
import type { Atom, Term } from '../../erlang/term/index.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import { findCurrentCall } from '../context/current-call.ts'
import type { CallTransport } from '../protocol/transport.ts'
import { CHUNK, MAX_UPLOADS, UPLOAD_BLOCKED, UPLOADED, type UploadHeader } from '../protocol/wire.ts'
import { encodeItem, StreamProducer, type StreamSink } from '../streams/flow-control.ts'
import { type IncomingUploads, tracePipes, traceReads } from '../streams/incoming-uploads.ts'
import { discardResult, isAsyncIterable, openSource } from '../streams/streams.ts'
import type { WindowLimits } from '../streams/window.ts'

const BLOB_CHUNK_BYTES = 128 * 1024

/** Whether an argument is uploaded. A proxy's promise is async iterable too, but passing one is a forgotten `await`. */
export function isUpload(arg: unknown, types: TypeRegistry): arg is AsyncIterable<unknown> | Blob {
  if (typeof arg !== 'object' || arg === null) return false
  const isSource = isAsyncIterable(arg) ? !isPromiseLike(arg) : arg instanceof Blob
  return isSource && types.encode(arg) === undefined
}

/** The call that the uploads belong to. */
export interface UploadOwner {
  /** Data has been sent or read. */
  uploadProgressed(): void
  /** A source has failed, or an item could not be sent. */
  uploadFailed(error: unknown): void
}

/** The uploads of one call. Its owner must close it, however the call ends. */
export class OutgoingUploads {
  readonly headers: UploadHeader[] = []
  /** The arguments, with `undefined` in place of each upload. */
  readonly args: readonly unknown[]
  readonly #owner: UploadOwner
  readonly #transport: CallTransport
  readonly #limits: WindowLimits
  /** By the index of the argument. */
  readonly #producers = new Map<Term, StreamProducer>()
  /** The attempt that is reading the sources. */
  #reader: { readonly node: Atom; readonly id: number } | undefined
  /** The uploads that these pass on; see `streams/incoming-uploads.ts`. */
  readonly #upstream = new Set<IncomingUploads>()

  /** @throws TsunagiError `ERR_LIMIT`, or `ERR_CLOSED` if a source has been read; TypeError if a web stream is locked */
  constructor(
    args: readonly unknown[],
    transport: CallTransport,
    types: TypeRegistry,
    owner: UploadOwner,
    limits: WindowLimits,
  ) {
    this.#limits = limits
    this.#transport = transport
    this.#owner = owner
    const current = findCurrentCall()?.uploads
    if (current !== undefined) this.#upstream.add(current)
    try {
      this.args = args.map((arg, index) => (isUpload(arg, types) ? this.#add(arg, index, types) : arg))
    } catch (error) {
      this.close()
      for (const arg of args) if (isUpload(arg, types)) discardResult(arg)
      throw error
    }
  }

  /** Whether a provider has started to read, after which the call cannot be sent again. */
  get isRead(): boolean {
    return this.#reader !== undefined
  }

  /** Whether the provider has asked for an item that a source has yet to produce. */
  get isWaitingForSource(): boolean {
    return [...this.#producers.values()].some((producer) => producer.isWaitingForSource)
  }

  /** Handles a `pull` message for an attempt. */
  pull(node: Atom, id: number, request: Term): void {
    const [index, count, grant] = Array.isArray(request) ? request : []
    const producer = this.#producers.get(index)
    if (producer === undefined) return

    this.#reader ??= { node, id }
    this.#progressed()
    if (typeof count === 'number') producer.acknowledge(count, grant)
    else void producer.stop()
  }

  close(): void {
    for (const producer of this.#producers.values()) void producer.stop()
  }

  #add(source: AsyncIterable<unknown> | Blob, index: number, types: TypeRegistry): undefined {
    if (this.headers.length === MAX_UPLOADS) {
      throw new TsunagiError('ERR_LIMIT', `a call can upload at most ${MAX_UPLOADS} arguments`)
    }
    const sink: StreamSink = {
      encode: (value) => {
        this.#progressed()
        return encodeItem(value, types)
      },
      send: (items) => {
        const { id, node } = this.#reader as { readonly node: Atom; readonly id: number }
        this.#transport.send(node, [CHUNK, id, index, ...(items as Term[])])
        return this.#transport.whenWritable(node)
      },
      blocked: (grant) => {
        const { id, node } = this.#reader as { readonly node: Atom; readonly id: number }
        this.#transport.notify(node, [UPLOAD_BLOCKED, id, index, grant])
      },
      end: (failure) => {
        if (failure !== undefined) return this.#owner.uploadFailed(failure.error)
        if (this.#reader !== undefined) this.#transport.notify(this.#reader.node, [UPLOADED, this.#reader.id, index])
      },
    }
    if ('pipe' in source) tracePipes(source, this.#upstream)
    const reader = openSource(isAsyncIterable(source) ? source : readBlob(source), 'upload')
    // A generator's body runs during `next` and `close`, so both get the caller's async context.
    const next = bindContext(() => traceReads(reader.next, this.#upstream))
    const close = bindContext(reader.close)
    this.#producers.set(index, new StreamProducer({ next, close }, sink, this.#limits))
    this.headers.push(describeUpload(source, index))
  }

  #progressed(): void {
    this.#owner.uploadProgressed()
    for (const uploads of this.#upstream) uploads.progressed()
  }
}

function describeUpload(source: AsyncIterable<unknown> | Blob, index: number): UploadHeader {
  if (!isAsyncIterable(source) || isUploadedFile(source)) {
    const { name, lastModified, size, type } = source as File
    return { index, kind: 'file', file: { name, lastModified, size, type } }
  }

  const stream = source as Partial<Readable & Pick<ReadableStream, 'getReader'>>
  if (stream.getReader !== undefined) return { index, kind: 'web' }
  if (stream.pipe === undefined) return { index, kind: 'iterable' }
  // Only object mode preserves any item, including the strings of a stream with an encoding. Node.js and readable-stream
  // declare their mode in their state, Minipass on the stream itself, and streamx not at all.
  const { encoding, objectMode } = Reflect.get(stream, '_readableState') ?? stream
  return { index, kind: (stream.readableObjectMode ?? objectMode) === false && !encoding ? 'bytes' : 'objects' }
}

/** Recognizes an `UploadedFile` that a method passes on, or a copy with other fields. */
function isUploadedFile(source: object): boolean {
  return isPlainObject(source) && typeof source.size === 'number' && typeof source.type === 'string'
}

/** `blob.stream()` would emit each part of the blob as one chunk, whatever its size. */
async function* readBlob(blob: Blob): AsyncGenerator<Uint8Array> {
  for (let start = 0; start < blob.size; start += BLOB_CHUNK_BYTES) {
    yield new Uint8Array(await blob.slice(start, Math.min(start + BLOB_CHUNK_BYTES, blob.size)).arrayBuffer())
  }
}
