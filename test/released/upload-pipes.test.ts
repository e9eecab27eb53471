/** @module-tag long */
import { PassThrough, Readable } from 'node:stream'
import { expect, it } from 'vitest'
import { startNode } from '../../src/index.ts'
import { Cluster } from '../support/cluster.ts'
import { describeRelease } from './build.ts'

const files = { save: async (data: AsyncIterable<unknown>) => (await Readable.from(data).toArray()).length }

async function uploadWithCopy(start: typeof startNode, order: 'in turn' | 'together', timeout = 20_000) {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a', {}, start)
  node.expose({ files })
  const { save } = node.proxy<typeof files>('files', { timeout })
  const source = Readable.from(new Array(100).keys())
  const copy = source.pipe(new PassThrough({ objectMode: true }))
  return order === 'in turn' ? [await save(source), await save(copy)] : await Promise.all([save(source), save(copy)])
}

describeRelease('0.7.0', 'uploads of a stream and its piped copy', (released) => {
  it('no longer stall if they run in turn', async () => {
    await expect(uploadWithCopy(released.startNode, 'in turn', 200)).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
    expect(await uploadWithCopy(startNode, 'in turn')).toEqual([100, 100])
  })

  it('work on both versions if they run together', async () => {
    for (const start of [released.startNode, startNode])
      expect(await uploadWithCopy(start, 'together')).toEqual([100, 100])
  })
})
