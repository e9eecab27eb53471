// A call reads its source later than a local method would, and whoever gets the items cannot see the source. These
// guards keep the items until then, and recognize a source whose items have gone elsewhere.
import type { IncomingMessage } from 'node:http'
import type { Readable, Writable } from 'node:stream'
import { systemClock } from '../../base/clock.ts'
import { TsunagiError } from '../../base/errors.ts'
import { nextTick } from '../../base/timers.ts'
import { isForeignStream, mayHaveLostChunks, watchForeignStream } from './foreign-streams.ts'

/** A stream that waits for its call's reader. */
interface Hold {
  /** Whether the reader has taken over, after which the stream never flows again. */
  isFinal: boolean
  failure?: { readonly error: unknown }
}

type Read = () => Promise<IteratorResult<unknown>>

/** Smaller chunks are cheaper to join than to send separately. */
const LARGE_CHUNK_BYTES = 16 * 1024

/** Some streams never finish closing, such as a database cursor whose connection is lost. */
const CLOSE_TIMEOUT_MS = 5000

const holds = new WeakMap<object, Hold>()

const nodeStreams = () => process.getBuiltinModule('node:stream')

export function isNodeStream(source: object): source is Readable {
  const { destroy, on, pipe } = source as Partial<Readable>
  return pipe !== undefined && destroy !== undefined && on !== undefined
}

/** Whether a stream is an HTTP request, or one of its files from busboy, whose parser stalls if a file is destroyed. */
export function isRequestBody(source: object): boolean {
  return isServerRequest(source) || 'truncated' in source
}

function isServerRequest(source: object): boolean {
  const { method, httpVersion } = source as Partial<IncomingMessage>
  return typeof method === 'string' && httpVersion !== undefined
}

/** Some streams, such as Mongoose's cursors, have an iterator that bypasses their buffer. */
function iteratesBuffer(stream: Readable): boolean {
  return stream[Symbol.asyncIterator] === nodeStreams().Readable.prototype[Symbol.asyncIterator]
}

/**
 * Keeps the chunks and the error of a Node.js stream until it is read. Without a `readable` listener, a `data` listener,
 * a pipe or the exit of a child process makes the stream flow. With one, the listeners get each chunk as it is read.
 */
export function holdStream(stream: Readable): Hold {
  const known = holds.get(stream)
  if (known !== undefined) return known

  const hold: Hold = { isFinal: false }
  holds.set(stream, hold)
  stream.on('error', (error) => {
    hold.failure ??= { error }
  })
  if (!iteratesBuffer(stream) && stream.readableFlowing !== true) return hold

  const keepPaused = (): void => {}
  stream.on('readable', keepPaused)
  // Node.js discards the body of a request that has never been asked for data when its response ends.
  if (isServerRequest(stream)) stream._read?.(0)

  // An interceptor may pipe the stream instead of sending it.
  const release = (): void => {
    if (hold.isFinal || holds.get(stream) !== hold) return
    holds.delete(stream)
    stream.off('readable', keepPaused)
  }
  stream.on('newListener', (event) => {
    if (event === 'data') nextTick(release)
  })
  return hold
}

/** Returns a function that reads a Node.js stream, and fails if another reader has taken a chunk. */
export function readExclusively(stream: Readable, iterator: AsyncIterator<unknown>): Read {
  const hold = holdStream(stream)
  hold.isFinal = true
  if (isForeignStream(stream)) return readForeignStream(stream, iterator, hold)

  let [reads, chunks] = [0, 0]
  if (iteratesBuffer(stream)) stream.on('data', () => chunks++)

  return async () => {
    // The iterator listens for errors only from its first read on.
    if (reads === 0 && hold.failure !== undefined) throw hold.failure.error
    for (const destination of pipesOf(stream)) {
      if (destination.writableNeedDrain && !isDeadEnd(destination)) await whenDrained(destination)
    }
    reads++
    const step = (reads > 1 && takeLargeChunk(stream)) || (await iterator.next())
    if (chunks > (step.done === true ? reads - 1 : reads)) throw alreadyRead()
    if (step.done === true) assertComplete(stream)
    return step
  }
}

/** An aborted HTTP/2 request, and a file that busboy has cut off, end without an error. */
function assertComplete({ aborted, truncated }: Readable & { aborted?: unknown; truncated?: unknown }): void {
  if (aborted === true) throw new TsunagiError('ERR_CLOSED', 'the stream is incomplete: its request was aborted')
  if (truncated === true) throw new TsunagiError('ERR_LIMIT', "the file exceeds its multipart parser's size limit")
}

/** Resolves when a stream has released its resources, or immediately if it is not going to report that. */
export async function destroy(stream: Readable): Promise<void> {
  stream.destroy()
  const { closed, destroyed, emitClose } = Reflect.get(stream, '_readableState') ?? {}
  if (!destroyed || !emitClose || closed !== false) return
  await new Promise<void>((resolve) => {
    const timer = systemClock.after(CLOSE_TIMEOUT_MS, resolve)
    stream.once('close', () => resolve(timer.cancel()))
  })
}

/** The destinations of a Node.js stream. */
export function pipesOf(stream: object): Writable[] {
  return [].concat(Reflect.get(stream, '_readableState')?.pipes ?? [])
}

/**
 * Whether a pipe leads to a Transform whose output has no consumer. A program may read that output only after the
 * upload, so waiting for it would deadlock.
 */
function isDeadEnd(destination: Writable): boolean {
  if (!('_transform' in destination) || destination.listenerCount('readable') > 0) return false
  if (destination.listenerCount('data') > 0) return pipesOf(destination).some(isDeadEnd)
  return Reflect.get(destination, 'readableFlowing') !== true
}

/** A pipe cannot pause a stream that is being iterated, so the reader applies the pipe's backpressure. */
function whenDrained(destination: Writable): Promise<unknown> {
  return new Promise((resolve) => {
    const resume = (): void => resolve(void destination.off('drain', resume).off('unpipe', resume))
    destination.on('drain', resume).on('unpipe', resume)
  })
}

/** Reads one buffered chunk. The iterator would copy all of them into one, which then has to be sent in fragments. */
function takeLargeChunk(stream: Readable): IteratorResult<unknown> | undefined {
  if (stream.readableObjectMode || stream.readableEncoding || stream.destroyed || !iteratesBuffer(stream))
    return undefined
  const { buffer, bufferIndex } = Reflect.get(stream, '_readableState') ?? {}
  const length: number = (buffer?.head?.data ?? buffer?.[bufferIndex])?.length ?? 0
  const value: unknown = length < LARGE_CHUNK_BYTES ? null : stream.read(length)
  return value === null ? undefined : { done: false, value }
}

function readForeignStream(stream: Readable, iterator: AsyncIterator<unknown>, hold: Hold): Read {
  let isReading = false
  const hasLostChunks = watchForeignStream(stream, () => isReading)

  return async () => {
    if (hold.failure !== undefined) throw hold.failure.error
    if (hasLostChunks()) throw alreadyRead(stream)
    isReading = true
    try {
      return await iterator.next()
    } finally {
      isReading = false
    }
  }
}

/**
 * Whether a Node.js or web stream has given items to another reader. A stream that has failed reports its own error.
 *
 * @param allowsRest accepts a stream that is open and paused, as it is after a method has read a header from it
 */
export function hasLostItems(source: object, allowsRest: boolean): boolean {
  if (isNodeStream(source)) {
    if (source.errored) return false
    if (isForeignStream(source)) return mayHaveLostChunks(source, allowsRest)
    // Node.js discards the body of a request without emitting it.
    if ((source as { _dumped?: boolean })._dumped === true) return true
    if (source.readableDidRead !== true) return false
    return !allowsRest || source.readableEnded || source.readableFlowing === true || source.listenerCount('data') > 0
  }
  if (!('getReader' in source)) return false

  const { isErrored, isReadable, Readable } = nodeStreams()
  const stream = source as never
  return Readable.isDisturbed(stream) && !isErrored(stream) && !(allowsRest && isReadable(stream))
}

/** Whether a stream is known to have been read to its end. A generator does not tell. */
export function isConsumed(source: object): boolean {
  return isNodeStream(source) ? source.readableEnded : hasLostItems(source, true)
}

export function alreadyRead(source?: object): TsunagiError {
  const message = 'the stream has already been read or closed, so it would be incomplete'
  if (source === undefined || !isNodeStream(source) || !isForeignStream(source)) {
    return new TsunagiError('ERR_CLOSED', message)
  }
  const advice = 'It is not a node:stream stream, so any listener or pipe counts: add those to Readable.from(stream).'
  return new TsunagiError('ERR_CLOSED', `${message}. ${advice}`)
}
