import { expect, it } from 'vitest'
import type { Term } from '../../src/index.ts'
import { startCluster } from '../../src/testing/index.ts'
import { Cluster } from '../support/cluster.ts'

const ample = { timeout: 20_000 }

it('sends a value as it was, even if it changes while the node is connecting', async () => {
  await using cluster = await Cluster.create()
  const [a, b] = [await cluster.start('a'), await cluster.start('b')]
  const seen: Term[] = []
  const record = (value: Term) => void seen.push(value)
  const { pid } = await b.start({ handleCall: record, handleCast: record }, { name: 'sink' })
  b.expose('sink', { record })
  const batch = [1, 2]

  a.cast({ name: 'sink', node: b.name }, batch)
  const calls = [a.call(pid, batch, ample), a.rpc(b.name, 'sink', 'record', [batch], ample)]
  batch.length = 0
  await Promise.all(calls)

  expect(seen.map(String)).toEqual(['1,2', '1,2', '1,2'])
})

it("applies `values: 'json'` to a message for a global name", async () => {
  await using cluster = await startCluster(1, { visible: true, values: 'json' })
  const [node] = cluster.nodes
  const seen: Term[] = []
  const server = await node.start({ handleInfo: (message) => void seen.push(message) })
  await node.global.registerName('sink', server)

  node.global.send('sink', { id: 1, note: undefined })
  await server.close()

  expect(seen).toStrictEqual([{ id: 1 }])
})

it("keeps a map that `maps: 'map'` has made when `values: 'json'` sends it on", async () => {
  await using cluster = await startCluster(1, { maps: 'map', values: 'json' })
  const store = cluster.nodes[0].store()
  await store.put('user', { id: 1 })

  await store.update('user', (user) => user)

  expect(await store.get('user')).toHaveProperty('size', 1)
})
