/** @module-tag long */
import { createServer } from 'node:http'
import { firstValueFrom, timeout } from 'rxjs'
import { Server } from 'socket.io'
import { expect, it } from 'vitest'
import { TsunagiClient } from '../../../../src/adapters/nestjs.ts'
import { createAdapter } from '../../../../src/adapters/socket.io.ts'
import { type NatsOptions, nats } from '../../../../src/engines/nats/pubsub/index.ts'
import type { TsunagiNode } from '../../../../src/index.ts'
import type { PubSub } from '../../../../src/pubsub/pubsub.ts'
import { Cluster } from '../../../support/cluster.ts'
import { NatsServer } from '../../../support/nats-server.ts'
import { describeTools } from '../../../support/tools.ts'

const POLL = { timeout: 20_000 }
const WARNING = 'NATS needs a unique `name`'

const problemsOf = (node: TsunagiNode) => node.conditions.list().map(({ kind, subject }) => `${kind} ${subject}`)
const expectProblem = (node: TsunagiNode) =>
  expect.poll(() => problemsOf(node), POLL).toEqual(['duplicate-name app@127.0.0.1'])

async function setUp(options: NatsOptions = { heartbeatInterval: 50, silentHeartbeats: 20 }) {
  const [server, cluster] = await Promise.all([NatsServer.start(), Cluster.create()])
  const engine = nats({ prefix: 'tsunagi', servers: server.address, ...options })
  const start = (name = 'app') => cluster.start(name, { epmd: false, listen: false })
  return {
    engine,
    start,
    warnings: () => cluster.lines('warn', WARNING),
    async join(name?: string) {
      const node = await start(name)
      const pubsub = node.pubsub('Chat', { engine })
      await pubsub.ready()
      return { node, pubsub }
    },
    async [Symbol.asyncDispose]() {
      await cluster[Symbol.asyncDispose]()
      await server[Symbol.asyncDispose]()
    },
  }
}

describeTools('two nodes with one name on NATS', ['nats-server'], () => {
  it('both warn before any heartbeat is due, and stay healthy while they only broadcast', async () => {
    await using scene = await setUp({ heartbeatInterval: 3_600_000 })
    const [a, b] = [await scene.join(), await scene.join()]
    await expect.poll(scene.warnings, POLL).toHaveLength(2)

    const news = b.pubsub.subscribe('news')[Symbol.asyncIterator]()
    await b.pubsub.ready()
    a.pubsub.broadcast('news', 'hello')
    expect((await news.next()).value).toBe('hello')
    expect([a.node, b.node].flatMap(problemsOf)).toEqual([])
  })

  it.each([
    ['presence', (pubsub: PubSub) => pubsub.presence({ name: 'Chat.Presence' })],
    ['direct messages', (pubsub: PubSub) => pubsub.directBroadcast('app@127.0.0.1', 'news', 1)],
  ])('are a problem for every node that uses %s, until one of them stops', async (_feature, use) => {
    await using scene = await setUp()
    const [a, b, third] = [await scene.join(), await scene.join(), await scene.join('third')]
    for (const { node, pubsub } of [a, third]) {
      use(pubsub)
      await expectProblem(node)
    }
    expect(problemsOf(b.node)).toEqual([])

    await b.node.close()
    await expect.poll(() => [a.node, third.node].flatMap(problemsOf), POLL).toEqual([])
  })

  it('are a problem for a Socket.IO server that sends a request, but not for one that only emits', async () => {
    await using scene = await setUp()
    const [a, b] = [await scene.start(), await scene.start()]
    const open = (node: TsunagiNode) =>
      new Server(createServer(), { adapter: createAdapter(node, { engine: scene.engine }) })
    const emitter = open(b)
    await expect.poll(() => b.isReady(), POLL).toBe(true)
    const requester = open(a)
    await expect.poll(scene.warnings, POLL).toHaveLength(2)

    emitter.emit('news')
    requester.fetchSockets().catch(() => {})
    await expectProblem(a)
    expect(problemsOf(b)).toEqual([])
  })

  it('are a problem for a NestJS client that sends a request, but not for one that only emits', async () => {
    await using scene = await setUp()
    const [a, b] = [await scene.start(), await scene.start()]
    const open = (node: TsunagiNode) => new TsunagiClient({ node, engine: scene.engine })

    await firstValueFrom(open(b).emit('news', 1), { defaultValue: undefined })
    await expect(firstValueFrom(open(a).send('sum', [1]).pipe(timeout(10_000)))).rejects.toThrow()
    await expectProblem(a)
    expect(problemsOf(b)).toEqual([])
  })

  it('are not reported if one only replaces the other', async () => {
    await using scene = await setUp()
    const [third, first] = [await scene.join('third'), await scene.join()]
    await third.pubsub.ready({ nodes: 1 })
    await first.node.close()

    await (await scene.join()).pubsub.ready({ nodes: 1 })
    await third.pubsub.count('news')
    expect(scene.warnings()).toEqual([])
  })
})
