/** @module-tag slow */
// Opens directories in which 1.1.0 has merged two stores, but no service or actor host has done its part yet.
import { join } from 'node:path'
import { beforeEach, expect, it } from 'vitest'
import { StorageActor } from '../../src/index.ts'
import { MERGE_PREFIX } from '../../src/store/engine/actor-keys.ts'
import { Folder } from '../config/folder.ts'
import { filesOf, restoreScenario, startWorkers, WAIT } from '../engines/embedded/disk/workers.ts'
import { Cluster } from '../support/cluster.ts'

let root: string

beforeEach(() => {
  const folder = new Folder()
  root = folder.path
  return () => folder[Symbol.dispose]()
})

async function open(cluster: Cluster) {
  const node = await cluster.start('a')
  const store = node.store({ directory: join(root, 'a') })
  await store.ready(WAIT)
  return { node, store }
}

// Job queues are a service too. The folder `b` has the changes in its snapshot, and `a` in its log.
it.each(['a', 'b'])("refuses the folder %s while a service's changes are set aside, and keeps it", async (folder) => {
  restoreScenario('service-unmerged', root)
  const before = filesOf(root)

  await using workers = await startWorkers([join(root, folder)])

  await expect(workers.stores[0].put('k', 1, WAIT)).rejects.toMatchObject({
    code: 'ERR_STORE_SPLIT',
    message: expect.stringContaining('run every node on 1.1.0 again'),
  })
  expect(filesOf(root)).toEqual(before)
})

it("has both sides' changes once the service has run on 1.1.0 again", async () => {
  restoreScenario('service-merged', root)
  await using cluster = await Cluster.create()
  const { node, store } = await open(cluster)

  store.service('orders', (state) => ({ handleCall: () => Array.from(state.entries(), ([key]) => key).sort() }))

  expect(await node.service('orders').call('keys', WAIT)).toEqual(['a', 'b', 'last'])
})

it("finishes moving the keys of an actor's storage before the actor starts", async () => {
  class Channel extends StorageActor {
    override state = { topic: '' }

    async read() {
      return [this.state.topic, Object.fromEntries(await this.storage.list())]
    }
  }
  restoreScenario('actor-unmerged', root)
  await using cluster = await Cluster.create()
  const { node, store } = await open(cluster)
  const markers = () => [...store.entries()].filter(([key]) => key.startsWith(MERGE_PREFIX))
  expect(markers()).toHaveLength(1)

  await node.hostActors({ Channel }, { store: { name: store.name } })

  const values = { both: 'a', 'only-a': 'a', 'only-b': 'b' }
  expect(await node.actor<Channel>('Channel', 'a', WAIT).read()).toEqual(['a', values])
  expect(markers()).toEqual([])
})
