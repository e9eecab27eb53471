import { Readable } from 'node:stream'
import { expect, it } from 'vitest'
import { silentLogger } from '../../src/index.ts'
import { startCluster } from '../../src/testing/index.ts'

it('rejects an instance that is exposed without a name, instead of exposing its fields', async () => {
  await using cluster = await startCluster(1)
  const [node] = cluster.nodes
  class Orders {
    readonly database = { drop: () => 'dropped' }
  }

  expect(() => node.expose(new Orders() as never)).toThrow('such as { pricing }, got an instance of Orders')
  await expect(node.rpc(node.name, 'database', 'drop')).rejects.toMatchObject({ code: 'ERR_RPC_UNDEF' })
})

it('rejects a proxy as an argument, instead of sending an empty object', async () => {
  await using cluster = await startCluster(1)
  const [node] = cluster.nodes
  const mirror = { echo: (value: string) => value }
  node.expose({ mirror })
  const remote = node.proxy<typeof mirror>('mirror')

  for (const proxy of [remote, node.proxy(node.name, 'mirror'), node.actor('Room', 'lobby')]) {
    await expect(remote.echo(proxy as never)).rejects.toMatchObject({ code: 'ERR_ENCODE' })
  }
})

it('explains that a proxy cannot call functions that were exposed under a name', async () => {
  await using cluster = await startCluster(1)
  const [node] = cluster.nodes
  const calc = { zero: () => 0 }
  node.expose('calc', calc)

  await expect(node.proxy<typeof calc>('calc', { timeout: 20 }).zero()).rejects.toThrow(
    "expose({ calc }); expose('calc', …) serves only node.rpc",
  )
})

it.each([
  [1, 'no other node is connected, and this node has not called expose({ calc })'],
  [2, 'no connected node has called expose({ calc })'],
])('explains a missing provider in a cluster of %d', async (count, message) => {
  await using cluster = await startCluster(count)
  await expect(cluster.nodes[0]?.proxy<{ zero(): 0 }>('calc', { timeout: 20 }).zero()).rejects.toThrow(message)
})

it('explains that a stream cannot be a field of a result or an argument', async () => {
  await using cluster = await startCluster(1, { logger: silentLogger })
  const [node] = cluster.nodes
  const files = { get: (_options?: unknown): unknown => ({ body: Readable.from(['a']) }) }
  node.expose({ files })
  const remote = node.proxy<typeof files>('files')

  await expect(remote.get()).rejects.toThrow('A stream must be the whole result')
  await expect(remote.get({ body: new ReadableStream() })).rejects.toThrow('A stream must be the whole result')
})
