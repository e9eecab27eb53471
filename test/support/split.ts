import { expect } from 'vitest'

/** A reader under test, which accepts bytes in chunks of any size. */
export interface Sink<Result> {
  push(chunk: Uint8Array): void
  /** Returns the result for all pushed bytes. Called once, after the last chunk. */
  end(): Result
}

/**
 * Feeds `bytes` to fresh readers in one piece, byte by byte, and split in two at every position. Expects the same
 * result each time, and returns it. Every wire reader is tested this way, because TCP does not preserve message
 * boundaries.
 *
 * By default, readers own their chunks, as with a socket. With `lend`, each chunk is overwritten after `push`, which
 * exposes a reader that keeps a view instead of a copy.
 *
 * @param create creates a reader, which may collect results in a closure:
 *   `() => { const seen = []; … return { push, end } }`
 */
export function everySplit<Result>(
  bytes: Uint8Array,
  create: () => Sink<Result>,
  { lend = false }: { lend?: boolean } = {},
): Result {
  const feed = (portions: Iterable<Uint8Array>): Result => {
    const sink = create()
    for (const portion of portions) {
      const copy = Buffer.from(portion)
      sink.push(copy)
      if (lend) copy.fill(0xaa)
    }
    return sink.end()
  }
  const whole = feed([bytes])
  expect(feed(bytewise(bytes)), 'byte by byte').toEqual(whole)
  for (let at = 1; at < bytes.length; at++) {
    expect(feed([bytes.subarray(0, at), bytes.subarray(at)]), `cut at byte ${at}`).toEqual(whole)
  }
  return whole
}

function* bytewise(bytes: Uint8Array): Iterable<Uint8Array> {
  for (let at = 0; at < bytes.length; at++) yield bytes.subarray(at, at + 1)
}
