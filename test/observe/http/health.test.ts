import { describe, expect, it } from 'vitest'
import type { NodeInternals } from '../../../src/node/node-internals.ts'
import { type ReadinessSource, unreadyReason } from '../../../src/node/readiness.ts'
import { FakeNode, sendRawRequest, TOKEN } from './support.ts'

describe('/ready', () => {
  it('returns 503 until enough nodes are connected, and while the node leaves', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open({ readyNodes: 2 })
    const probe = async () => {
      const { body, status } = await sendRawRequest(dashboard.address.port, 'GET /ready HTTP/1.1')
      return [status, JSON.parse(body)]
    }
    node.peerNames = ['b@127.0.0.1']
    const nodes = { connected: 1, needed: 2 }
    expect(await probe()).toEqual([503, { ready: false, reason: 'connected to 1 of 2 nodes', nodes }])
    node.peerNames.push('c@127.0.0.1')
    expect(await probe()).toEqual([200, { ready: true, nodes: { connected: 2, needed: 2 } }])
    node.leaving = true
    expect(await probe()).toEqual([
      503,
      { ready: false, reason: 'the node is leaving', nodes: { connected: 2, needed: 2 } },
    ])
    // It is still alive, so nothing should restart it.
    expect((await sendRawRequest(dashboard.address.port, 'GET /alive HTTP/1.1')).status).toBe(200)
  })

  it.for<[Partial<ReadinessSource>, string]>([
    [{ awaited: ['b@10.0.0.5'] }, 'store carts is still catching up'],
    [{ problem: 'getaddrinfo ENOTFOUND shop.internal' }, 'store carts is waiting'],
    [{ quorumProblem: 'the disk of a@10.0.0.4 failed: ENOSPC /var/lib/shop' }, 'a store is not ready'],
  ])('gives the details of %j only if it needs a token', async ([problem, summary]) => {
    const node = new FakeNode()
    const readiness = [{ description: 'store carts', needsQuorum: false, hasCaughtUp: false, ...problem }]
    const host = { readiness, initialDiscovery: {}, versionGate: {} } as unknown as NodeInternals
    node.unreadyReason = (options) => unreadyReason(host, { connected: 0, isLeaving: false }, options)
    const probe = async (options: Parameters<FakeNode['open']>[0]) => {
      await using dashboard = await node.open(options)
      const request = `GET /ready?quorum=true HTTP/1.1\nAuthorization: Bearer ${TOKEN}`
      const { body, status } = await sendRawRequest(dashboard.address.port, request)
      return [status, JSON.parse(body).reason]
    }

    expect(await probe({ token: TOKEN })).toEqual([503, summary])
    expect(await probe({ open: [] })).toEqual([503, summary])
    expect(await probe({ token: TOKEN, open: [] })).toEqual([503, node.unreadyReason({ quorum: true })])
  })

  it('needs no other node by default', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open()
    expect((await sendRawRequest(dashboard.address.port, 'GET /ready HTTP/1.1')).status).toBe(200)
  })
})

describe('the open option', () => {
  it('lets the health checks work without a token by default', async () => {
    const node = new FakeNode()
    const token = 'correct-horse-battery'
    await using usual = await node.open({ token })
    await using none = await node.open({ token, open: [] })
    await using metrics = await node.open({ token, open: ['metrics'] })
    const statuses = async (port: number) => {
      const answers = ['/alive', '/ready', '/metrics'].map((path) =>
        sendRawRequest(port, `GET ${path} HTTP/1.1\nHost: 10.1.2.3:${port}`),
      )
      return (await Promise.all(answers)).map(({ status }) => status)
    }
    expect(await statuses(usual.address.port)).toEqual([200, 200, 403])
    expect(await statuses(none.address.port)).toEqual([403, 403, 403])
    expect(await statuses(metrics.address.port)).toEqual([403, 403, 200])
    expect((await sendRawRequest(usual.address.port, 'POST /alive HTTP/1.1', '{}')).status).toBe(401)
  })
})
