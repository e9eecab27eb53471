/** @module-tag long */
import { expect, it } from 'vitest'
import { custom } from '../../src/cluster/index.ts'
import { startNode } from '../../src/index.ts'
import { Cluster } from '../support/cluster.ts'
import { type Build, describeRelease } from './build.ts'

const ERROR = 'the registry at 127.0.0.9 is down'

/** Probes a node, without its token, while its store waits for discovery to recover. */
async function probe(start: Build['startNode']) {
  await using cluster = await Cluster.create()
  const dashboard = { port: 0, token: 'token-of-the-dashboard' }
  const topologies = { app: { strategy: custom(() => ({ nodes: [], errors: [new Error(ERROR)] })), interval: 100 } }
  const node = await cluster.start('shop', { bootstrap: 'strict', topologies, dashboard }, start)
  node.store({ heartbeat: 100, lease: 1000 })
  await expect.poll(() => node.unreadyReason(), { timeout: 30_000 }).toContain(ERROR)

  const response = await fetch(new URL('/ready', node.dashboard?.url))
  return { status: response.status, body: await response.json() }
}

describeRelease('0.9.0', '/ready without a token', (released) => {
  it('no longer repeats a server error, and keeps its status and fields', { timeout: 180_000 }, async () => {
    const [before, now] = [await probe(released.startNode), await probe(startNode)]

    expect(JSON.stringify(before.body)).toContain(ERROR)
    expect(JSON.stringify(now.body)).not.toContain('registry')
    for (const answer of [before, now]) {
      expect(answer).toEqual({
        status: 503,
        body: { ready: false, reason: expect.any(String), nodes: { connected: 0, needed: 0 } },
      })
    }
  })
})
