import { Readable } from 'node:stream'
import { describe, expect, it } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import * as today from '../../src/index.ts'
import { Cluster } from '../support/cluster.ts'
import { jsValues } from '../support/js-values.ts'
import { describeReleased } from './build.ts'

class SoldOut extends Error {
  sku = 'tea'
}

describeReleased('typed calls between the builds', (released) => {
  describe.each([
    { title: 'a released provider', providing: released, calling: today },
    { title: 'a released caller', providing: today, calling: released },
  ])('with $title', ({ providing, calling }) => {
    it('carry uploads and streams of small and large items, with any window', async () => {
      const items = Array.from({ length: 500 }, (_, i) => (i % 50 === 0 ? Buffer.alloc(5000, i) : i))
      const pipe = { echo: (data: AsyncIterable<number | Buffer>) => data }
      await using cluster = await Cluster.create()
      const provider = await cluster.start('provider', {}, providing.startNode)
      provider.expose({ pipe })
      const caller = await cluster.start('caller', { connectTo: provider.name }, calling.startNode)
      const proxy = caller.proxy<typeof pipe>('pipe', {
        timeout: 30_000,
        ...(calling === today && { readAhead: 400 }),
      })

      expect(await Readable.from(await proxy.echo(Readable.from(items))).toArray()).toEqual(items)
    })

    it("finish uploads and streams that are larger than today's `readAheadBytes`", async () => {
      // These chunks are so large that only the thresholds in bytes can trigger an acknowledgement.
      const chunks = () => Readable.from(Array.from({ length: 40 }, (_, i) => Buffer.alloc(256 * 1024, i)))
      const firstBytes = (data: AsyncIterable<Buffer>) =>
        Readable.from(data)
          .map((chunk: Buffer) => chunk[0])
          .toArray()
      const files = { read: chunks, write: firstBytes }
      await using cluster = await Cluster.create()
      const provider = await cluster.start('provider', {}, providing.startNode)
      provider.expose({ files })
      const caller = await cluster.start('caller', { connectTo: provider.name }, calling.startNode)
      const proxy = caller.proxy<typeof files>('files', {
        timeout: 30_000,
        ...(calling === today && { readAheadBytes: 8 * 1024 * 1024 }),
      })

      const expected = [...new Array(40).keys()]
      expect(await firstBytes(await proxy.read())).toEqual(expected)
      expect(await proxy.write(chunks())).toEqual(expected)
    })

    it('carry values, errors, streams and cancellation', async () => {
      const [isWaiting, isAborted, isStreamClosed] = [deferred(), deferred(), deferred()]
      const shop = {
        echo: (values: ReturnType<typeof jsValues>) => values,
        take: () => Promise.reject(new SoldOut('no tea left', { cause: new RangeError('empty') })),
        async *count() {
          try {
            for (let i = 0; ; i++) yield i
          } finally {
            isStreamClosed.resolve()
          }
        },
        wait(signal: AbortSignal) {
          signal.addEventListener('abort', () => isAborted.resolve())
          isWaiting.resolve()
          return isAborted.promise
        },
      }
      await using cluster = await Cluster.create()
      const provider = await cluster.start('provider', {}, providing.startNode)
      provider.expose({ shop }, { errors: { fields: ['sku'] } })
      const caller = await cluster.start('caller', { connectTo: provider.name }, calling.startNode)
      const proxy = caller.proxy<typeof shop>('shop', { errors: [SoldOut], timeout: 30_000 })

      expect(await proxy.echo(jsValues())).toStrictEqual(jsValues())

      const error = await proxy.take().catch((error: unknown) => error)
      expect(error).toBeInstanceOf(SoldOut)
      expect(error).toMatchObject({ message: 'no tea left', sku: 'tea', cause: expect.any(RangeError) })

      // This is more than the provider may send ahead.
      const items: number[] = []
      for await (const i of proxy.count()) if (items.push(i) === 200) break
      expect(items).toEqual([...new Array(200).keys()])
      await isStreamClosed.promise

      const controller = new AbortController()
      const waiting = proxy.wait(controller.signal)
      await isWaiting.promise
      controller.abort()
      await expect(waiting).rejects.toThrow(/abort/i)
      await isAborted.promise
    })
  })
})
