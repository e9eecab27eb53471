/** @module-tag slow */
import { QueueEvents, Worker } from 'bullmq'
import cron from 'node-cron'
import { describe, it } from 'vitest'
import { createTsunagiBackend } from '../../src/adapters/bullmq/index.ts'
import { TsunagiPubSub } from '../../src/adapters/graphql.ts'
import { createRunCoordinator } from '../../src/adapters/node-cron.ts'
import { nats } from '../../src/engines/nats/pubsub/index.ts'
import { openObservatory } from '../../src/observe/index.ts'
import { startCluster } from '../../src/testing/cluster.ts'
import { QueueNodes } from '../adapters/bullmq/queue-nodes.ts'
import { Authority } from '../support/certificates.ts'
import { Cluster } from '../support/cluster.ts'
import { ContextProbe } from '../support/context-probe.ts'
import { NatsServer } from '../support/nats-server.ts'
import { describeTools } from '../support/tools.ts'

describe('the async context of background work', () => {
  it("is the creator's in BullMQ workers and queue events, whoever adds the job", async () => {
    using probe = new ContextProbe()
    await using nodes = await QueueNodes.create()
    const { node, queue } = await probe.as('starter', () => nodes.start('a'))
    const events = probe.as('reader', () => {
      const reader = nodes.track(new QueueEvents('jobs', { connection: node, lastEventId: '0' }, createTsunagiBackend))
      return reader.on('completed', probe.own('queue event'))
    })
    probe.as('worker', () => {
      const processor = probe.own('processor', Promise.resolve())
      const worker = nodes.track(
        new Worker('jobs', processor, { connection: node, concurrency: 2 }, createTsunagiBackend),
      )
      for (const event of ['active', 'completed', 'drained'] as const) worker.on(event, probe.own(event))
    })
    for (const delay of [0, 1]) {
      await probe.concurrently(async (tenant) => {
        const job = await queue.add(tenant, {}, { delay })
        await new Promise<void>((resolve) => {
          events.on('completed', ({ jobId }) => jobId === job.id && resolve())
          void job.isCompleted().then((isCompleted) => isCompleted && resolve())
        })
      })
    }
    await probe.verify()
  })

  it("is the scheduler's in node-cron tasks", async () => {
    using probe = new ContextProbe()
    await using cluster = await probe.as('starter', () => startCluster(1))
    const runCoordinator = probe.as('opener', () => createRunCoordinator(cluster.nodes[0]))
    const tasks = ['acme', 'globex'].map((name) =>
      probe.as(name, () =>
        cron.schedule('* * * * * *', probe.own('task'), { name, distributed: true, runCoordinator }),
      ),
    )
    try {
      await probe.verify()
    } finally {
      for (const task of tasks) await task.destroy()
    }
  })

  describeTools('with TLS', ['openssl'], () => {
    it('is empty in TLS callbacks', async () => {
      using probe = new ContextProbe()
      using authority = new Authority()
      await using cluster = await Cluster.create()
      const credentials = { ...authority.issue(), ca: authority.ca }
      const start = (name: string) => {
        const requireName = probe.none(`requireName on ${name}`, true)
        return cluster.start(name, { tls: probe.none(`tls on ${name}`, { ...credentials, requireName }) })
      }
      const [a, b] = await probe.as('starter', () => Promise.all([start('a'), start('b')]))
      await probe.as('dialer', () => a.connect(b.name))
      await probe.verify()
    })
  })

  it("is empty in an observatory's tail", async () => {
    using probe = new ContextProbe()
    await using cluster = await probe.as('starter', () => startCluster(1))
    const pubsub = cluster.nodes[0].pubsub('app')
    await using observatory = probe.as('opener', () => openObservatory(cluster.nodes[0]))
    probe.as('viewer', () => observatory.tail('app', 'sales', probe.none('tail')))
    await probe.concurrently(() => pubsub.broadcast('sales', 1))
    await probe.verify()
  })

  it("does not pass from a subscriber's enterWith to other subscribers or to the sender", async () => {
    using probe = new ContextProbe()
    await using cluster = await probe.as('starter', () => startCluster(1))
    const pubsub = cluster.nodes[0].pubsub('app')
    const graphql = new TsunagiPubSub(cluster.nodes[0])
    const enter = () => probe.storage.enterWith('subscriber')
    for (const onMessage of [enter, probe.none('topic')]) pubsub.subscribe('sales', { onMessage })
    for (const onMessage of [enter, probe.none('GraphQL')]) await graphql.subscribe('sales', onMessage)
    await probe.concurrently(() => {
      const sender = probe.own('sender')
      pubsub.broadcast('sales', 1)
      sender()
      return graphql.publish('sales', 1)
    })
    await probe.verify()
  })
})

describeTools('the async context on NATS', ['nats-server'], () => {
  it('is empty in subscribers', async () => {
    using probe = new ContextProbe()
    await using server = await NatsServer.start()
    await using cluster = await Cluster.create()
    const open = async (name: string) => {
      const node = await cluster.start(name)
      const pubsub = node.pubsub('app', { engine: nats({ prefix: 'tsunagi', servers: server.address }) })
      pubsub.subscribe('sales', { onMessage: probe.none(`subscriber on ${name}`) })
      await pubsub.ready()
      return pubsub
    }
    const [a, b] = await probe.as('opener', () => Promise.all([open('a'), open('b')]))
    await a.ready({ nodes: 1 })
    const sales = b.subscribe('sales')
    await b.ready({ nodes: 1 })
    await probe.concurrently(async () => {
      const received = sales.next()
      a.broadcast('sales', 1)
      await received
    })
    await probe.verify()
  })
})
