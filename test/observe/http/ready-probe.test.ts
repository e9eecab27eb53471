/** @module-tag long */
import { expect, it } from 'vitest'
import { custom } from '../../../src/cluster/index.ts'
import { Cluster } from '../../support/cluster.ts'

const ERROR = 'the registry at 127.0.0.9 is down'

/** Probes a node, without its token, while its store waits for discovery to recover. */
async function probe() {
  await using cluster = await Cluster.create()
  const dashboard = { port: 0, token: 'token-of-the-dashboard' }
  const topologies = { app: { strategy: custom(() => ({ nodes: [], errors: [new Error(ERROR)] })), interval: 100 } }
  const node = await cluster.start('shop', { topologies, dashboard })
  node.store({ heartbeat: 100, lease: 1000 })
  await expect.poll(() => node.unreadyReason(), { timeout: 30_000 }).toContain(ERROR)

  const response = await fetch(new URL('/ready', node.dashboard?.url))
  return { status: response.status, body: await response.json() }
}

it('/ready does not repeat a server error to a client without a token', async () => {
  const answer = await probe()

  expect(JSON.stringify(answer.body)).not.toContain('registry')
  expect(answer).toEqual({
    status: 503,
    body: { ready: false, reason: expect.any(String), nodes: { connected: 0, needed: 0 } },
  })
})
