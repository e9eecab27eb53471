import { expect, it } from 'vitest'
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
