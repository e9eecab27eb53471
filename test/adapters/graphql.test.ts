/** @module-tag slow */
import { buildSchema, type ExecutionResult, parse, subscribe } from 'graphql'
import { withFilter } from 'graphql-subscriptions'
import { expect, it } from 'vitest'
import { TsunagiPubSub } from '../../src/adapters/graphql.ts'
import { deferred } from '../../src/base/wait.ts'
import { nats } from '../../src/engines/nats/pubsub/index.ts'
import { Cluster } from '../support/cluster.ts'
import { NatsServer } from '../support/nats-server.ts'
import { describeEngines } from '../support/pubsub-engines.ts'
import { SlowPort } from '../support/slow-network.ts'
import { describeTools } from '../support/tools.ts'
import { twoNodes } from './two-nodes.ts'

describeEngines('the pub/sub for GraphQL subscriptions', (on) => {
  it('delivers payloads to all nodes as JSON, and gives each subscriber its own copy', async () => {
    await using scene = await twoNodes()
    const [here, there] = [new TsunagiPubSub(scene.a, on), new TsunagiPubSub(scene.b, on)]
    const payload = { at: new Date(0), photo: Buffer.from('text'), text: 'Ünï\ud800', none: undefined }
    for (const [trigger, pubsub] of Object.entries({ here, there })) {
      const [first, second] = [deferred<unknown>(), deferred<unknown>()]
      await pubsub.subscribe(trigger, (own) => {
        first.resolve(structuredClone(own))
        Object.assign((own as typeof payload).photo, { viewer: 'ada' })
      })
      await pubsub.subscribe(trigger, second.resolve)
      await here.publish(trigger, payload)
      expect(await first.promise).toEqual(JSON.parse(JSON.stringify(payload)))
      expect(await second.promise).toEqual(await first.promise)
    }
  })

  it('publishes a payload as it was at the call', async () => {
    await using scene = await twoNodes()
    const pubsub = new TsunagiPubSub(scene.a, on)
    const received = deferred<unknown>()
    await pubsub.subscribe('priced', received.resolve)
    const payload = { price: 100 }
    const published = pubsub.publish('priced', payload)
    payload.price = 80
    await published
    expect(await received.promise).toEqual({ price: 100 })
  })

  it('accepts any trigger', async () => {
    await using scene = await twoNodes()
    const [here, there] = [new TsunagiPubSub(scene.a, on), new TsunagiPubSub(scene.b, on)]
    for (const trigger of [4711, '', '\ud83c', 'x'.repeat(5000)] as string[]) {
      const received = deferred<unknown>()
      await there.subscribe(trigger, received.resolve)
      await here.publish(trigger, trigger)
      expect(await received.promise).toBe(trigger)
    }
  })

  it('closes iterators without leaking subscriptions', async () => {
    await using scene = await twoNodes()
    const [here, there] = [new TsunagiPubSub(scene.a, on), new TsunagiPubSub(scene.b, on)]
    const events = there.asyncIterableIterator<number>(['one', 'two'])
    const first = events.next()
    await there.subscribe('barrier', () => {}).then((id) => there.unsubscribe(id))
    await here.publish('one', 1)
    await here.publish('two', 2)
    expect(await first).toEqual({ value: 1, done: false })
    expect(await events.next()).toEqual({ value: 2, done: false })
    const waiting = events.next()
    await events.return()
    expect(await waiting).toEqual({ value: undefined, done: true })
    expect(scene.b.pubsub('graphql').stats).toMatchObject({ subscriptions: 0, topics: 0 })
    there.unsubscribe(4711)
  })

  it('delivers a mutation on another node to a filtered schema subscription', async () => {
    await using scene = await twoNodes()
    const [here, there] = [new TsunagiPubSub(scene.a, on), new TsunagiPubSub(scene.b, on)]
    const schema = buildSchema('type Query { ok: Boolean } type Subscription { posted(room: Int): String }')
    const posted = withFilter(
      () => there.asyncIterableIterator('POSTED'),
      (payload, args) => payload.room === args.room,
    )
    const document = parse('subscription { posted(room: 7) }')
    const rootValue = { posted: (args: object) => posted(undefined, args) }
    const results = (await subscribe({ schema, document, rootValue })) as AsyncGenerator<ExecutionResult>
    const result = results.next()
    await there.subscribe('barrier', () => {})
    await here.publish('POSTED', { room: 1, posted: 'elsewhere' })
    await here.publish('POSTED', { room: 7, posted: 'hello' })
    expect((await result).value).toEqual({ data: { posted: 'hello' } })
    await results.return(undefined)
  })

  it("delivers a new node's first event to all nodes, even if it knows only one peer", async () => {
    await using scene = await twoNodes()
    const received = [scene.a, scene.b].map(async (node) => {
      const event = deferred<unknown>()
      await new TsunagiPubSub(node, on).subscribe('PAID', event.resolve)
      return await event.promise
    })
    for (const node of [scene.a, scene.b]) await node.pubsub('graphql').ready()
    const job = await scene.cluster.start('job', { connectTo: [scene.a.name] })
    await new TsunagiPubSub(job, on).publish('PAID', 1)
    expect(await Promise.all(received)).toEqual([1, 1])
  })

  it('delivers the first event to the nodes that initial discovery finds', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    const received = deferred<unknown>()
    await new TsunagiPubSub(a, on).subscribe('started', received.resolve)
    const answer = deferred<string[]>()
    const b = await cluster.start('b', { topologies: { app: { strategy: () => answer.promise } } })
    const published = new TsunagiPubSub(b, on).publish('started', b.name)
    answer.resolve([a.name])
    await published
    expect(await received.promise).toBe(b.name)
  })
})

describeTools('the pub/sub for GraphQL subscriptions on NATS', ['nats-server'], () => {
  it('delivers an event that is published as soon as `subscribe` has resolved', async () => {
    await using server = await NatsServer.start()
    await using network = await SlowPort.to(Number(server.address.split(':').at(-1)), () => 20)
    await using scene = await twoNodes()
    const publisher = new TsunagiPubSub(scene.a, { engine: nats({ prefix: 'tsunagi', servers: server.address }) })
    const subscriber = new TsunagiPubSub(scene.b, {
      engine: nats({ prefix: 'tsunagi', servers: `127.0.0.1:${network.port}` }),
    })
    await Promise.all([scene.a, scene.b].flatMap((node) => node.pubsubs().map((it) => it.ready({ timeout: 30_000 }))))

    const received: unknown[] = []
    for (const order of [1, 2, 3]) {
      await subscriber.subscribe(`order:${order}`, (payload) => received.push(payload))
      await publisher.publish(`order:${order}`, order)
    }
    await expect.poll(() => received, { timeout: 10_000 }).toEqual([1, 2, 3])
  })
})

it('refuses the pattern option, and takes a star literally without it', async () => {
  await using cluster = await Cluster.create()
  const pubsub = new TsunagiPubSub(await cluster.start('a'))
  await expect(pubsub.subscribe('posts.*', () => {}, { pattern: true })).rejects.toThrow('Use withFilter')
  expect(() => pubsub.asyncIterableIterator('posts.*', { pattern: true })).toThrow('Use withFilter')

  const received = deferred()
  await pubsub.subscribe('posts.*', received.resolve, {})
  await pubsub.publish('posts.1', 'matched')
  await pubsub.publish('posts.*', 'literal')
  expect(await received.promise).toBe('literal')
})

it('resolves a first subscription only when the other nodes send to it', async () => {
  await using scene = await twoNodes()
  await new TsunagiPubSub(scene.a).publish('POSTED', 0)
  await new TsunagiPubSub(scene.b).subscribe('POSTED', () => {})
  expect(scene.a.pubsub('graphql').nodes()).toEqual([scene.b.name])
})
