import { PassThrough, Readable } from 'node:stream'
import { expect, it } from 'vitest'
import { Cluster } from '../../support/cluster.ts'

const files = { save: async (data: AsyncIterable<unknown>) => (await Readable.from(data).toArray()).length }

it.each(['in turn', 'together'])('a stream and its piped copy can be uploaded %s', async (order) => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  node.expose({ files })
  const { save } = node.proxy<typeof files>('files', { timeout: 20_000 })
  const source = Readable.from(new Array(100).keys())
  const copy = source.pipe(new PassThrough({ objectMode: true }))

  const counts =
    order === 'in turn' ? [await save(source), await save(copy)] : await Promise.all([save(source), save(copy)])
  expect(counts).toEqual([100, 100])
})
