// Minipass (`tar`), streamx (`tar-fs`) and readable-stream 3 look like Node.js streams, but do not record whether they
// have emitted a chunk. So any sign of another reader has to count as a loss.
import type { Readable } from 'node:stream'

interface ForeignState {
  /** Minipass. */
  readonly flowing?: boolean
  readonly paused?: boolean
  readonly emittedEnd?: boolean
  /** streamx has `ended` and `pipeTo`. In readable-stream, only `endEmitted` means that the buffer is empty too. */
  readonly _readableState?: { readonly ended?: boolean; readonly endEmitted?: boolean; readonly pipeTo?: unknown }
}

export function isForeignStream(stream: Readable): boolean {
  return stream.readableDidRead === undefined
}

function isMinipass(stream: Readable): boolean {
  return typeof (stream as ForeignState).flowing === 'boolean'
}

/** Whether the stream emits chunks that its iterator does not get. */
function isFlowing(stream: Readable): boolean {
  const { flowing, _readableState: state } = stream as ForeignState
  if (state?.pipeTo === undefined) return flowing === true
  const streamx = stream.constructor as { isPaused?(stream: Readable): boolean }
  return state.pipeTo !== null || streamx.isPaused?.(stream) === false
}

/** @param allowsRest accepts a stream that is open, and is paused or can be paused in time */
export function mayHaveLostChunks(stream: Readable, allowsRest: boolean): boolean {
  const { emittedEnd, flowing, paused, _readableState: state } = stream as ForeignState
  // An empty Minipass ends without a reader.
  if (emittedEnd === true) return flowing === true || paused === true
  if ((state?.endEmitted ?? state?.ended) === true) return true

  const hasListeners = stream.listenerCount?.('data') > 0
  if (allowsRest) return isFlowing(stream) && !(isMinipass(stream) && hasListeners)
  return isFlowing(stream) || hasListeners || paused === true || typeof stream.readableFlowing === 'boolean'
}

/**
 * Pauses a stream for its only reader. Returns a function that tells, between two reads, whether chunks have gone
 * elsewhere since then.
 */
export function watchForeignStream(stream: Readable, isReading: () => boolean): () => boolean {
  if (!isMinipass(stream)) return () => isFlowing(stream)

  if (isFlowing(stream)) stream.pause()
  let wasResumed = false
  stream.on('resume', () => {
    wasResumed ||= !isReading()
  })
  // Destroying a Minipass empties its buffer, and its iterator then reports a normal end.
  return () => wasResumed || (stream.destroyed && (stream as ForeignState).emittedEnd !== true)
}
