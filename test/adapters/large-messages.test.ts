/** @module-tag long */
// Each of these messages exceeds the default `max_payload` of NATS several times.
import { createServer } from 'node:http'
import { firstValueFrom } from 'rxjs'
import { Server } from 'socket.io'
import { expect, it } from 'vitest'
import { TsunagiPubSub } from '../../src/adapters/graphql.ts'
import { TsunagiClient, TsunagiServer } from '../../src/adapters/nestjs.ts'
import { createAdapter } from '../../src/adapters/socket.io.ts'
import { describeEngines } from '../support/pubsub-engines.ts'
import { SimulatedClient } from './socket-io/simulation.ts'
import { twoNodes } from './two-nodes.ts'

const WAIT = { timeout: 50_000 }
const LARGE = 'x'.repeat(10 * 2 ** 20)

describeEngines('at ten times the usual size', (on) => {
  it('a new node receives 120,000 presence entries', { timeout: 180_000 }, async () => {
    await using scene = await twoNodes()
    const old = scene.a.pubsub('Chat', on).presence({ name: 'Chat.Presence' })
    for (let i = 0; i < 120_000; i++) old.track(`room:${i % 100}`, `user-${i}`, { name: `User ${i}` })
    const fresh = scene.b.pubsub('Chat', on).presence({ name: 'Chat.Presence' })
    await expect.poll(() => fresh.size, WAIT).toBe(120_000)
  })

  it('Socket.IO fetches 8,000 sockets, and recovers them all after a deploy', { timeout: 180_000 }, async () => {
    await using scene = await twoNodes()
    const [a, b] = [scene.a, scene.b].map((node) => {
      return new Server(createServer(), {
        adapter: createAdapter(node, { ...on, heartbeatTimeout: 120_000 }),
        connectionStateRecovery: {},
      })
    }) as [Server, Server]
    for (const io of [a, b]) await expect.poll(() => io.sockets.adapter.serverCount(), WAIT).toBe(2)
    a.on('connection', (socket) => Object.assign(socket.data, { profile: 'x'.repeat(1000) }))
    const clients = Array.from({ length: 8000 }, () => new SimulatedClient())
    for (const client of clients) client.connect({ io: a })
    await expect.poll(() => a.sockets.sockets.size, WAIT).toBe(8000)
    expect((await b.timeout(WAIT.timeout).fetchSockets()).length).toBe(8000)

    a.emit('hello')
    await a.close()
    b.emit('missed')
    await expect.poll(() => b.sockets.adapter.serverCount(), WAIT).toBe(1)
    for (const client of clients) client.connect({ io: b })
    await expect.poll(() => clients.filter(({ received }) => `${received}` === 'hello,missed').length, WAIT).toBe(8000)
    await b.close()
  })

  it('a GraphQL event of 10 MiB arrives in order with 10,000 small ones', async () => {
    await using scene = await twoNodes()
    const [here, there] = [new TsunagiPubSub(scene.a, on), new TsunagiPubSub(scene.b, on)]
    const lengths: number[] = []
    await there.subscribe('POSTED', (text) => lengths.push((text as string).length))
    await scene.a.pubsub('graphql').ready({ nodes: 1, ...WAIT })

    const texts = Array.from({ length: 10_001 }, (_, i) => (i === 5000 ? LARGE : 'x'.repeat(i % 100)))
    await Promise.all(texts.map((text) => here.publish('POSTED', text)))
    await expect.poll(() => lengths, WAIT).toEqual(texts.map(({ length }) => length))
  })

  it('a Nest microservice echoes 10 MiB among 1,000 small requests', async () => {
    await using scene = await twoNodes()
    const server = new TsunagiServer({ node: scene.a, ...on })
    server.addHandler('echo', async (text: string) => text)
    await server.listen(() => {})
    const client = new TsunagiClient({ node: scene.b, ...on })
    const echoes = async (text: string) => (await firstValueFrom(client.send('echo', text))) === text
    await expect.poll(() => echoes('first'), WAIT).toBe(true)

    const texts = Array.from({ length: 1001 }, (_, i) => (i === 500 ? LARGE : `${i}`))
    expect(await Promise.all(texts.map(echoes))).not.toContain(false)
  })
})
