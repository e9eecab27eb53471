/** @module-tag long */
import { Queue } from 'bullmq'
import { expect, test } from 'vitest'
import { createTsunagiBackend } from '../../src/adapters/bullmq/index.ts'
import { KeyvTsunagi } from '../../src/adapters/keyv.ts'
import { Actor, type StartOptions } from '../../src/index.ts'
import { mesh } from '../../src/store/index.ts'
import { Folder } from '../config/folder.ts'
import { Cluster } from '../support/cluster.ts'

class Counter extends Actor {}

test.each(['store', 'stores'])('a URL object in %s is reported, without its password', async (option) => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a', { [option]: new URL('postgres://shop:secret@127.0.0.1:1/shop') })

  expect(node.store().engine).toBe('mesh')
  expect(cluster.lines('warn', `a URL object in \`${option}\``)).toEqual([expect.stringContaining('stores: url.href')])
  expect(JSON.stringify(cluster.log)).not.toContain('secret')
})

test('a durable store without stores reports each store of actors and adapters that is in memory', async () => {
  using folder = new Folder()
  await using cluster = await Cluster.create()
  const node = await cluster.start('a', { store: { directory: folder.path } })

  node.store({ name: 'own' })
  new KeyvTsunagi(node, { name: 'deliberate', engine: mesh() })
  new KeyvTsunagi(node, { name: 'cache' })
  new KeyvTsunagi(node, { name: 'cache' })
  new KeyvTsunagi(node, { name: 'bounded', maxEntries: 10 })
  const queue = new Queue('mail', { connection: node }, createTsunagiBackend)
  await Promise.all([node.hostActors({ Counter }), queue.waitUntilReady()])
  await queue.close()

  const stores = cluster
    .lines('warn', 'Keep `store`, and set `stores`')
    .map((line) => /store (\S+) is only in memory/.exec(line)?.[1])
  expect(stores.sort()).toEqual(['bullmq', 'cache', 'tsunagi_actor_store'])
})

test.each<[string, (directory: string) => StartOptions]>([
  ['store is in memory too', () => ({ store: { ttl: 1000 } })],
  ['stores is set', (directory) => ({ store: {}, stores: { directory } })],
  ['stores is empty on purpose', (directory) => ({ store: { directory }, stores: {} })],
])('nothing is reported if %s', async (_title, options) => {
  using folder = new Folder()
  await using cluster = await Cluster.create()
  const node = await cluster.start('a', options(folder.path))
  new KeyvTsunagi(node, { name: 'cache' })

  expect(node.stores().map(({ name }) => name)).toContain('cache')
  expect(cluster.lines('warn', 'only in memory')).toEqual([])
})
