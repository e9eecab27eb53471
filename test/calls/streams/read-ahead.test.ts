/** @module-tag slow */
import { describe, expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import type { TypedCallOptions } from '../../../src/calls/caller/call-settings.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { clusterOf, roundTrip } from '../support.ts'

const KiB = 1024
const MiB = 1024 * KiB

/** Opens an endless stream of chunks. The clock stands still, so a reader that has to wait counts as fast. */
async function open(direction: 'result' | 'upload', bytes: number, options: TypedCallOptions = {}) {
  const [caller, provider] = (await clusterOf(2, { clock: new FakeClock() })).nodes
  const [uploaded, finished, closed] = [deferred<AsyncIterable<Uint8Array>>(), deferred(), deferred()]
  let [produced, read] = [0, 0]

  const files = {
    async *read() {
      const chunk = new Uint8Array(bytes)
      try {
        for (produced = 1; ; produced++) yield chunk
      } finally {
        closed.resolve()
      }
    },
    write(data: AsyncIterable<Uint8Array>) {
      uploaded.resolve(data)
      return finished.promise
    },
  }
  provider.expose({ files })
  const remote = caller.proxy<typeof files>('files', options)
  const call = direction === 'upload' ? remote.write(files.read()) : undefined
  const chunks = (await (call === undefined ? remote.read() : uploaded.promise))[Symbol.asyncIterator]()

  return {
    /** Returns the furthest that the source has been ahead of the reader. */
    async read(count: number, afterEach?: () => Promise<void>): Promise<number> {
      let furthest = 0
      for (const end = read + count; read < end; ) {
        await chunks.next()
        read++
        await afterEach?.()
        furthest = Math.max(furthest, produced - read)
      }
      return furthest
    },
    pause: () => roundTrip(caller),
    async expectPauseAt(count: number): Promise<void> {
      await vi.waitFor(() => expect(produced).toBeGreaterThanOrEqual(count), 10_000)
      await roundTrip(caller)
      expect(produced).toBe(count)
    },
    async close(): Promise<void> {
      await chunks.return?.()
      finished.resolve()
      await Promise.all([call, closed.promise])
    },
  }
}

describe.each(['result', 'upload'] as const)('the source of a stream (%s)', (direction) => {
  it.each([
    { bytes: 1, chunks: 64 },
    { bytes: 128 * KiB, chunks: 8 },
  ])('starts $chunks chunks of $bytes bytes ahead', async ({ bytes, chunks }) => {
    const stream = await open(direction, bytes)
    await stream.read(1)
    await stream.expectPauseAt(chunks)
    await stream.close()
  })

  it('stays within 64 items of a slow reader', async () => {
    const stream = await open(direction, 1)
    expect(await stream.read(300, stream.pause)).toBeLessThanOrEqual(64)
    await stream.close()
  })

  it('runs further ahead of a fast reader, and is closed when that reader leaves', async () => {
    const stream = await open(direction, 1)
    while ((await stream.read(1000)) <= 256);
    expect(await stream.read(20_000)).toBeLessThanOrEqual(8192)
    await stream.close()
  })

  it.each([
    { options: { readAhead: 64 }, bytes: 1, limit: 64 },
    { options: { readAhead: 100 }, bytes: 1, limit: 100 },
    { options: { readAheadBytes: MiB }, bytes: 128 * KiB, limit: 8 },
    { options: { readAheadBytes: 2 * MiB }, bytes: 128 * KiB, limit: 16 },
  ])('stays within $options, however fast its reader is', async ({ options, bytes, limit }) => {
    const stream = await open(direction, bytes, options)
    expect(await stream.read(10 * limit)).toBeLessThanOrEqual(limit)
    await stream.close()
  })
})

it('rejects limits below the initial window, or above the maximum', async () => {
  const [node] = (await clusterOf(1)).nodes
  for (const readAhead of [63, 8193]) expect(() => node.proxy('files', { readAhead })).toThrow('readAhead')
  for (const readAheadBytes of [4, MiB - 1, 16 * MiB + 1, Number.POSITIVE_INFINITY]) {
    expect(() => node.proxy('files', { readAheadBytes })).toThrow(/readAheadBytes.*a number of bytes/)
  }
})
