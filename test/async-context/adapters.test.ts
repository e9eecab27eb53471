import 'reflect-metadata'
import { createServer } from 'node:http'
import { Server } from 'socket.io'
import { describe, expect, it } from 'vitest'
import { TsunagiSessionStore } from '../../src/adapters/express-session.ts'
import { TsunagiPubSub } from '../../src/adapters/graphql.ts'
import { TsunagiClient, TsunagiServer } from '../../src/adapters/nestjs.ts'
import { createAdapter } from '../../src/adapters/socket.io.ts'
import type { TsunagiNode } from '../../src/index.ts'
import { startCluster } from '../../src/testing/cluster.ts'
import { ContextProbe } from '../support/context-probe.ts'

describe('the async context in adapters', () => {
  it("is the caller's in the callbacks of a session store", async () => {
    using probe = new ContextProbe()
    await using cluster = await probe.as('starter', () => startCluster(1))
    const sessions = probe.as('opener', () => new TsunagiSessionStore(cluster.nodes[0]))
    const session = { cookie: { originalMaxAge: null } }
    await probe.concurrently(async () => {
      for (const method of ['set', 'touch'] as const) await sessions[method]('id', session, probe.own(method))
      for (const method of ['get', 'destroy'] as const) await sessions[method]('id', probe.own(method))
      for (const method of ['all', 'ids', 'length', 'clear'] as const) await sessions[method](probe.own(method))
    })
    await probe.verify()
  })

  it('is empty in GraphQL subscribers', async () => {
    using probe = new ContextProbe()
    await using cluster = await probe.as('starter', () => startCluster(1))
    const pubsub = new TsunagiPubSub(cluster.nodes[0])
    await probe.as('subscriber', () => pubsub.subscribe('sales', probe.none('subscriber')))
    await probe.concurrently(() => pubsub.publish('sales', 1))
    await probe.verify()
  })

  it("is empty in Nest handlers, and the caller's in the observer of a reply", async () => {
    using probe = new ContextProbe()
    await using cluster = await probe.as('starter', () => startCluster(1))
    const [node] = cluster.nodes
    const server = new TsunagiServer({ node })
    server.addHandler('sum', probe.none('handler', Promise.resolve(1)))
    await probe.as('opener', () => server.listen(probe.own('listen')))
    const client = new TsunagiClient({ node })
    await probe.concurrently(() => client.send('sum', 1).subscribe(probe.own('observer')))
    await probe.verify()
  })

  it("is empty in Socket.IO's server events, and the caller's in acknowledgements", async () => {
    using probe = new ContextProbe()
    await using cluster = await probe.as('starter', () => startCluster(2))
    const serve = (node: TsunagiNode) =>
      probe.as('opener', () => new Server(createServer(), { adapter: createAdapter(node) }))
    const [a, b] = [serve(cluster.nodes[0]), serve(cluster.nodes[1])]
    try {
      const onEvent = probe.none('event', 1)
      b.on('hello', (ack) => ack(onEvent()))
      await expect.poll(() => a.sockets.adapter.serverCount(), { timeout: 15_000 }).toBe(2)
      await probe.concurrently(() => {
        a.serverSideEmit('hello', probe.own('serverSideEmit'))
        a.timeout(1000).emit('hello', probe.own('emit'))
      })
      await probe.verify()
    } finally {
      await Promise.all([a.close(), b.close()])
    }
  })
})
