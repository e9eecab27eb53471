import { expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import type { TypedCallOptions } from '../../../src/calls/caller/call-settings.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import { clusterOf, roundTrip } from '../support.ts'

const KiB = 1024
const MiB = 1024 * KiB

/** An endless source that counts its chunks. */
class Source {
  produced = 0

  async *chunks(bytes: number) {
    const chunk = new Uint8Array(bytes)
    for (this.produced = 1; ; this.produced++) yield chunk
  }

  async expectPauseAt(count: number, caller: TsunagiNode): Promise<void> {
    await vi.waitFor(() => expect(this.produced).toBeGreaterThanOrEqual(count), 10_000)
    await roundTrip(caller)
    expect(this.produced).toBe(count)
  }
}

const WINDOWS: { options: TypedCallOptions; bytes: number; results: number; uploads: number }[] = [
  { options: {}, bytes: 128 * KiB, results: 8, uploads: 8 },
  { options: { readAheadBytes: 4 * MiB }, bytes: 128 * KiB, results: 32, uploads: 32 },
  { options: { readAheadBytes: 16 * MiB }, bytes: 8 * KiB, results: 64, uploads: 64 },
  { options: { readAheadBytes: 2 * MiB, readAhead: 1024 }, bytes: 16 * KiB, results: 128, uploads: 64 },
]

it.each(WINDOWS)('with $options, a result runs $results chunks of $bytes bytes ahead', async (window) => {
  const [caller, provider] = (await clusterOf(2)).nodes
  const source = new Source()
  const files = { read: () => source.chunks(window.bytes) }
  provider.expose({ files })

  const stream = await caller.proxy<typeof files>('files', window.options).read()
  await source.expectPauseAt(window.results, caller)
  await stream.return?.()
})

it.each(WINDOWS)('with $options, an upload runs $uploads chunks of $bytes bytes ahead', async (window) => {
  const [caller, provider] = (await clusterOf(2)).nodes
  const [source, finished] = [new Source(), deferred()]
  const files = {
    async write(data: AsyncIterable<Uint8Array>) {
      await data[Symbol.asyncIterator]().next()
      await finished.promise
    },
  }
  provider.expose({ files })

  const call = caller
    .proxy<typeof files>('files', { ...window.options, timeout: 60_000 })
    .write(source.chunks(window.bytes))
  await source.expectPauseAt(window.uploads, caller)
  finished.resolve()
  await call
})

it('rejects a readAheadBytes below 1 MiB or above 16 MiB', async () => {
  const [node] = (await clusterOf(1)).nodes
  for (const readAheadBytes of [4, MiB - 1, 16 * MiB + 1, Number.POSITIVE_INFINITY]) {
    expect(() => node.proxy('files', { readAheadBytes })).toThrow(/readAheadBytes.*a number of bytes/)
  }
})
