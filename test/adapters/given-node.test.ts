/**
 * @module-tag build
 * @module-tag slow
 */
import { NODE_INTERNALS } from '../../src/base/node-argument.ts'
import 'reflect-metadata'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { Controller, Module } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { MessagePattern } from '@nestjs/microservices'
import { Keyv } from 'keyv'
import { firstValueFrom } from 'rxjs'
import { Server } from 'socket.io'
import { io as connect } from 'socket.io-client'
import { expect, it, vi } from 'vitest'
import { TsunagiSessionStore } from '../../src/adapters/express-session.ts'
import { TsunagiPubSub } from '../../src/adapters/graphql.ts'
import { KeyvTsunagi } from '../../src/adapters/keyv.ts'
import { TsunagiClient, TsunagiServer } from '../../src/adapters/nestjs.ts'
import { createRunCoordinator } from '../../src/adapters/node-cron.ts'
import { openStore } from '../../src/adapters/open-store.ts'
import { TsunagiRateLimitStore } from '../../src/adapters/rate-limit.ts'
import { RateLimiterTsunagi } from '../../src/adapters/rate-limiter-flexible.ts'
import { createAdapter } from '../../src/adapters/socket.io.ts'
import { TsunagiThrottlerStorage } from '../../src/adapters/throttler.ts'
import { deferred } from '../../src/base/wait.ts'
import { diagnose } from '../../src/cluster/index.ts'
import { startNode, type TsunagiNode } from '../../src/index.ts'
import { openDashboard } from '../../src/observe/dashboard.ts'
import { mountDashboard, openObservatory } from '../../src/observe/index.ts'
import { Cluster } from '../support/cluster.ts'

/** Two nodes: one is running, and the other starts when `begin` is called. */
async function scene() {
  const cluster = await Cluster.create()
  const other = await cluster.start('other')
  const given = deferred<TsunagiNode>()
  const begin = () => cluster.start('late', { connectTo: other.name }).then(given.resolve)
  return { cluster, other, node: given.promise, begin, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() }
}

it('queues adapter calls in order while the node is starting', async () => {
  await using it = await scene()
  const { node, other } = it
  const cache = new Keyv({ store: new KeyvTsunagi(node) })
  const limit = new TsunagiRateLimitStore(node)
  const coordinator = createRunCoordinator(node)
  const pubsub = new TsunagiPubSub(node)
  const results = Promise.all([
    ...[cache.set('rates', 1), cache.set('rates', 2)],
    ...[limit.increment('ada'), limit.increment('ada')],
    ...[coordinator.shouldRun('report', 60_000), coordinator.shouldRun('report', 60_000)],
  ])
  const posted = deferred<unknown>()
  await new TsunagiPubSub(other).subscribe('POSTED', posted.resolve)
  const published = pubsub.publish('POSTED', 'hello')
  await it.begin()
  expect(await results).toMatchObject([true, true, { totalHits: 1 }, { totalHits: 2 }, true, false])
  await published
  expect(await posted.promise).toBe('hello')
  expect(await new Keyv({ store: new KeyvTsunagi(other) }).get('rates')).toBe(2)
})

it('starts a Nest microservice once its node has started', async () => {
  await using it = await scene()
  class Sums {
    sum(numbers: number[]): number {
      return numbers.length
    }
  }
  MessagePattern('sum')(Sums.prototype, 'sum', Object.getOwnPropertyDescriptor(Sums.prototype, 'sum') as never)
  Controller()(Sums)
  class App {}
  Module({ controllers: [Sums] })(App)
  const [strategy, client] = [new TsunagiServer({ node: it.node }), new TsunagiClient({ node: it.node })]
  const up: string[] = []
  strategy.on('nodeup', (name) => up.push(name))
  const app = await NestFactory.createMicroservice(App, { strategy, logger: false })
  const listening = app.listen()
  const answer = listening.then(() => firstValueFrom(client.send('sum', [1, 2])))
  await it.begin()
  expect(await answer).toBe(2)
  expect(await client.unwrap()).toBe(await it.node)
  await it.cluster.start('third', { connectTo: (await it.node).name })
  await expect.poll(() => up).toContain('third@127.0.0.1')
  await app.close()
})

it('runs a Socket.IO server standalone until its node has started, and then sends the buffered messages', async () => {
  await using it = await scene()
  const open = async (node: TsunagiNode | Promise<TsunagiNode>) => {
    const http = createServer().listen(0, '127.0.0.1')
    await once(http, 'listening')
    const io = new Server(http, { adapter: createAdapter(node) })
    const client = connect(`http://127.0.0.1:${(http.address() as AddressInfo).port}`, { transports: ['websocket'] })
    const heard: unknown[] = []
    client.on('said', (...args) => heard.push(args[0]))
    await once(client as never, 'connect')
    const close = async () => {
      client.close()
      await io.close()
    }
    return { io, heard, [Symbol.asyncDispose]: close }
  }
  await using there = await open(it.other)
  await using here = await open(it.node)
  here.io.emit('said', 1)
  here.io.emit('said', Buffer.from('2'))
  here.io.emit('said', 3)
  const all = [1, Buffer.from('2'), 3]
  await expect.poll(() => here.heard).toEqual(all)
  const sockets = here.io.fetchSockets()
  expect(there.heard).toEqual([])
  await it.begin()
  await expect.poll(() => there.heard).toEqual(all)
  expect(await sockets).toHaveLength(2)
})

it('lets an observatory, a dashboard and a diagnosis wait for their node', async () => {
  await using it = await scene()
  const opened = [openObservatory(it.node), mountDashboard(it.node, { token: false }), openDashboard(it.node)] as const
  const diagnosis = diagnose(it.node, it.other.name)
  const { name } = await it.begin().then(() => it.node)
  const [observatory, mounted, dashboard] = await Promise.all(opened)
  expect(observatory.self).toBe(name)
  expect(mounted.handler).toBeTypeOf('function')
  expect((await fetch(dashboard.url)).status).toBe(200)
  expect(await diagnosis).toMatchObject({ node: it.other.name, healthy: true })
})

it('rejects each call with the reason if the node does not start, and logs it once', async () => {
  const write = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  const node = startNode({ name: 'a@127.0.0.1', cookie: '' })
  const reason = { code: 'ERR_INVALID_OPTION', option: 'cookie' }
  const cache = new KeyvTsunagi(node)
  const errors: unknown[] = []
  cache.on('error', (error) => errors.push(error))
  expect([await cache.get('rates'), await cache.set('rates', 1)]).toEqual([undefined, false])
  expect(errors).toMatchObject([reason, reason])
  const limit = new TsunagiRateLimitStore(node)
  await expect(limit.increment('ada')).rejects.toMatchObject(reason)
  // express-rate-limit does not await `decrement`.
  await limit.decrement('ada')
  await expect(createRunCoordinator(node).shouldRun('report', 1)).rejects.toMatchObject(reason)
  await expect(new TsunagiSessionStore(node).get('ada')).rejects.toMatchObject(reason)
  const limiter = new RateLimiterTsunagi({ storeClient: node, points: 1, duration: 1 })
  await expect(limiter.consume('ada')).rejects.toMatchObject(reason)
  await expect(new TsunagiThrottlerStorage(node).increment('ada', 1, 1, 1, '')).rejects.toMatchObject(reason)
  const pubsub = new TsunagiPubSub(node)
  await expect(pubsub.publish('POSTED', 1)).rejects.toMatchObject(reason)
  await expect(pubsub.asyncIterableIterator('POSTED').next()).rejects.toMatchObject(reason)
  const client = new TsunagiClient({ node })
  client.emit('created', 1)
  await expect(firstValueFrom(client.send('sum', 1))).rejects.toMatchObject(reason)
  const strategy = new TsunagiServer({ node })
  strategy.on('nodeup', () => {})
  class App {}
  Module({})(App)
  const app = await NestFactory.createMicroservice(App, { strategy, logger: false })
  await expect(app.listen()).rejects.toMatchObject(reason)
  const io = new Server(createServer(), { adapter: createAdapter(node), connectionStateRecovery: {} })
  io.emit('said', 1)
  await expect(io.fetchSockets()).rejects.toMatchObject(reason)
  await expect(io.serverSideEmitWithAck('size')).rejects.toMatchObject(reason)
  await io.close()
  // An application does not have to await its dashboard.
  void openDashboard(node)
  await expect(mountDashboard(node, { token: false })).rejects.toMatchObject(reason)
  await expect(openObservatory(node)).rejects.toMatchObject(reason)
  await expect(diagnose(node, 'b@127.0.0.1')).rejects.toMatchObject(reason)
  const lines = write.mock.calls.map(([text]) => String(text))
  write.mockRestore()
  expect(lines).toEqual([
    expect.stringMatching(/^tsunagi: the node did not start, so everything that depends on it fails: cookie: /),
  ])
})

it("rejects each call if an option is invalid, and logs the error to the node's logger", async () => {
  await using cluster = await Cluster.create()
  const limit = new TsunagiRateLimitStore(cluster.start('a'), { nmae: 'limits' } as never)
  const hint = 'nmae: there is no such option (did you mean name?)'
  await expect(limit.increment('ada')).rejects.toThrow(hint)
  await expect(limit.increment('ada')).rejects.toThrow(hint)
  expect(cluster.lines('error', hint)).toHaveLength(1)
})

it('rejects an argument that is neither a node nor a promise of a node', async () => {
  const name = 'a@127.0.0.1' as never
  const expected = 'node: expected a node, as returned by `startNode()`, got a string'
  expect(() => new KeyvTsunagi(name)).toThrow(expected)
  expect(() => new TsunagiServer({ node: name })).toThrow(expected)
  const write = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  await expect(new TsunagiPubSub(Promise.resolve(name)).publish('POSTED', 1)).rejects.toThrow(expected)
  write.mockRestore()
})

it('fails calls immediately after the initial sync times out, until the sync completes', async () => {
  const late = new Error('the store was not ready')
  const [first, second] = [deferred(), deferred()]
  const waits = [first.promise, second.promise]
  const store = { ready: () => waits.shift() }
  const node = { [NODE_INTERNALS]: {}, discovered: async () => true, withStoreDefaults: () => ({}), store: () => store }
  const opened = openStore(node as never, {})
  const call = opened()
  first.reject(late)
  await expect(call).rejects.toBe(late)
  await expect(opened()).rejects.toBe(late)
  second.resolve()
  await expect.poll(() => opened().catch(() => undefined)).toMatchObject({ store })
})
