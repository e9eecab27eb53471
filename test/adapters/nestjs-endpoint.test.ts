import { expect, it, vi } from 'vitest'
import { openMeshEndpoint } from '../../src/adapters/nestjs-endpoint.ts'
import { startCluster } from '../../src/testing/cluster.ts'

it('reports a closed server once per monitor, and no longer offers the patterns of one that withdraws', async () => {
  await using cluster = await startCluster(1)
  const listener = () => ({ status: vi.fn(), failed: vi.fn(), serverDown: vi.fn(), closed: vi.fn() })
  const [ofClient, ofServer] = [listener(), listener()]
  const client = await openMeshEndpoint(cluster.nodes[0], 'app', ofClient)
  const server = await openMeshEndpoint(cluster.nodes[0], 'app', ofServer)
  server.serve(['sum'])
  const addresses = [...client.servers('sum')]
  for (const address of [...addresses, ...addresses]) client.monitor(address)
  await server.withdraw(1000)
  expect(client.servers('sum')).toEqual([])

  server.close()
  await vi.waitFor(() => expect(ofClient.serverDown).toHaveBeenCalledOnce(), { interval: 1 })
  for (const address of addresses) client.monitor(address)
  await vi.waitFor(() => expect(ofClient.serverDown).toHaveBeenCalledTimes(2), { interval: 1 })
  expect([ofServer.status.mock.calls.flat(), ofServer.closed.mock.calls.length]).toEqual([
    ['connected', 'disconnected'],
    1,
  ])
})
