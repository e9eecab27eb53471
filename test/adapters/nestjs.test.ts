/** @module-tag slow */
import { describeEngines } from '../support/pubsub-engines.ts'
import 'reflect-metadata'
import { setTimeout as sleep } from 'node:timers/promises'
import { Controller, Module } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { Ctx, EventPattern, MessagePattern, Payload, RpcException, Transport } from '@nestjs/microservices'
import { defer, firstValueFrom, from, lastValueFrom, NEVER, timeout, toArray } from 'rxjs'
import { describe, expect, it, vi } from 'vitest'
import {
  TSUNAGI,
  TsunagiClient,
  type TsunagiContext,
  TsunagiServer,
  type TsunagiServerOptions,
} from '../../src/adapters/nestjs.ts'
import { silentLogger } from '../../src/base/logger.ts'
import { deferred } from '../../src/base/wait.ts'
import { nats } from '../../src/engines/nats/pubsub/index.ts'
import type { TsunagiNode } from '../../src/index.ts'
import { startCluster } from '../../src/testing/cluster.ts'
import { InterruptibleProxy } from '../engines/nats/interruptible-proxy.ts'
import { Cluster, event } from '../support/cluster.ts'
import { NatsServer } from '../support/nats-server.ts'
import { describeTools } from '../support/tools.ts'

/**
 * Starts a microservice. Nest's legacy decorators are called directly, because TypeScript's standard ones differ.
 */
async function serve(
  node: TsunagiNode,
  handlers: {
    requests?: Record<string, (data: never, context: TsunagiContext) => unknown>
    events?: typeof handlers.requests
  },
  options: Partial<TsunagiServerOptions> = {},
) {
  class Handlers {}
  const add = (decorator: typeof MessagePattern, all = {}): void => {
    for (const [pattern, handler] of Object.entries(all)) {
      Object.defineProperty(Handlers.prototype, pattern, { value: handler, writable: true, configurable: true })
      decorator({ cmd: pattern })(
        Handlers.prototype,
        pattern,
        Object.getOwnPropertyDescriptor(Handlers.prototype, pattern) as never,
      )
      Payload()(Handlers.prototype, pattern, 0)
      Ctx()(Handlers.prototype, pattern, 1)
    }
  }
  add(MessagePattern, handlers.requests)
  add(EventPattern as typeof MessagePattern, handlers.events)
  Controller()(Handlers)
  class App {}
  Module({ controllers: [Handlers] })(App)
  const app = await NestFactory.createMicroservice(App, {
    strategy: new TsunagiServer({ node, ...options }),
    logger: false,
  })
  await app.listen()
  return app
}

async function threeNodes() {
  const cluster = await Cluster.create()
  const a = await cluster.start('a')
  const b = await cluster.start('b', { connectTo: [a.name] })
  const c = await cluster.start('c', { connectTo: [a.name, b.name] })
  await c.ready({ nodes: 2 })
  return { cluster, a, b, c, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() }
}

describeEngines('Nest microservices', (on) => {
  const start: typeof serve = (node, handlers, options) => serve(node, handlers, { ...options, ...on })

  it("handle a request on one node, with every value of a stream and the sender's context", async () => {
    await using scene = await threeNodes()
    const { a, b, c } = scene
    const asked: string[] = []
    for (const node of [b, c]) {
      await start(node, {
        requests: {
          sum: (numbers: number[], context) => {
            asked.push(`${context.getNode()} ${context.getPattern()}`)
            return numbers.reduce((x, y) => x + y)
          },
          count: (to: number) => from(Array.from({ length: to }, (_, i) => i)),
          echo: async (value: unknown) => value,
        },
      })
    }
    const client = new TsunagiClient({ node: a, ...on })
    expect(await firstValueFrom(client.send({ cmd: 'sum' }, [1, 2, 3]))).toBe(6)
    expect(asked).toEqual([`${a.name} {"cmd":"sum"}`])
    expect(await lastValueFrom(client.send({ cmd: 'count' }, 3).pipe(toArray()))).toEqual([0, 1, 2])
    // As with the Redis transport, values are serialized as JSON.
    const value = { at: new Date(0), 'Ünï\ud800': Buffer.from('text') }
    expect(await firstValueFrom(client.send({ cmd: 'echo' }, value))).toEqual(JSON.parse(JSON.stringify(value)))
    client.close()
  })

  it('handle an event on all nodes', async () => {
    await using scene = await threeNodes()
    const { a, b, c } = scene
    const received: string[] = []
    for (const node of [a, b, c])
      await start(node, { events: { created: (id: number) => received.push(`${node.name} ${id}`) } })
    const client = new TsunagiClient({ node: b, ...on })
    await lastValueFrom(client.emit({ cmd: 'created' }, 7))
    await expect.poll(() => received.sort()).toEqual([a, b, c].map(({ name }) => `${name} 7`))
    await lastValueFrom(client.emit({ cmd: 'nobody' }, 7))
  })

  it('receive the first request and event from a new process that knows only one peer', async () => {
    await using scene = await threeNodes()
    const [created, sum] = [deferred<string>(), (numbers: number[]) => numbers.length]
    await start(scene.c, { requests: { sum }, events: { created: created.resolve } })
    const job = await scene.cluster.start('job', { connectTo: [scene.a.name] })
    const client = new TsunagiClient({ node: job, ...on })
    client.emit({ cmd: 'created' }, 'first')
    expect(await firstValueFrom(client.send({ cmd: 'sum' }, [1, 2]))).toBe(2)
    expect(await created.promise).toBe('first')
  })

  it('reply with the error from an RpcException, and hide other errors', async () => {
    await using scene = await threeNodes()
    const fail = (error: Error) => () => {
      throw error
    }
    await start(scene.b, {
      requests: { known: fail(new RpcException({ code: 7 })), secret: fail(new Error('secret')) },
    })
    const client = new TsunagiClient({ node: scene.a, ...on })
    await expect(firstValueFrom(client.send({ cmd: 'known' }, 1))).rejects.toEqual({ code: 7 })
    const hidden = { status: 'error', message: 'Internal server error' }
    await expect(firstValueFrom(client.send({ cmd: 'secret' }, 1))).rejects.toEqual(hidden)
    await expect(firstValueFrom(client.send('none', 1))).rejects.toMatchObject({ code: 'ERR_NOPROC' })
  })

  it('reply with an error if a result cannot be sent, and log events that cannot be sent', async () => {
    await using scene = await threeNodes()
    await start(scene.b, { requests: { count: () => 10n ** 20n }, events: { created: () => expect.unreachable() } })
    const client = new TsunagiClient({ node: scene.a, ...on })
    const hidden = { status: 'error', message: 'Internal server error' }
    await expect(firstValueFrom(client.send({ cmd: 'count' }, 1))).rejects.toEqual(hidden)
    expect(scene.cluster.lines('error', 'the reply to {"cmd":"count"} could not be sent')).toHaveLength(1)
    await expect(firstValueFrom(client.send({ cmd: 'count' }, 1n))).rejects.toThrow(/BigInt/)
    await expect(firstValueFrom(client.emit({ cmd: 'created' }, 1n))).rejects.toThrow(/BigInt/)
    expect(scene.cluster.lines('error', 'an event could not be sent: ')).toHaveLength(1)
  })

  it('do not call handlers for another transport', async () => {
    await using scene = await threeNodes()
    const handlers = (transport: Transport | symbol) => {
      class Handlers {
        reset(): string {
          return String(transport)
        }
      }
      const reset = Object.getOwnPropertyDescriptor(Handlers.prototype, 'reset') as never
      MessagePattern(`reset ${String(transport)}`, transport)(Handlers.prototype, 'reset', reset)
      Controller()(Handlers)
      return Handlers
    }
    class App {}
    Module({ controllers: [handlers(Transport.TCP), handlers(TSUNAGI)] })(App)
    const strategy = new TsunagiServer({ node: scene.b, ...on })
    await (await NestFactory.createMicroservice(App, { strategy, logger: false })).listen()
    const client = new TsunagiClient({ node: scene.a, ...on })
    await expect(firstValueFrom(client.send('reset 0', 1))).rejects.toMatchObject({ code: 'ERR_NOPROC' })
    expect(await firstValueFrom(client.send('reset Symbol(tsunagi)', 1))).toBe('Symbol(tsunagi)')
  })

  it('fail pending requests immediately when they go down, and fail over', async () => {
    await using scene = await threeNodes()
    const { a, b, c } = scene
    await start(b, { requests: { wait: () => NEVER } })
    const client = new TsunagiClient({ node: a, ...on })
    const statuses: string[] = []
    client.status.subscribe((status) => statuses.push(status))
    const pending = expect(firstValueFrom(client.send({ cmd: 'wait' }, 1))).rejects.toMatchObject({
      code: 'ERR_NOCONNECTION',
    })
    const down = event(a, 'nodedown', b.name)
    await client.connect()
    await b.close()
    await Promise.all([down, pending])
    await start(c, { requests: { wait: () => 'done' } })
    await expect.poll(() => firstValueFrom(client.send({ cmd: 'wait' }, 1)).catch(() => {})).toBe('done')
    client.close()
    await expect.poll(() => statuses).toEqual(['connected', 'disconnected'])
    expect(client.unwrap()).toBe(a)
  })

  it('answer the requests that are in transit when a graceful shutdown starts', async () => {
    await using scene = await threeNodes()
    const app = await start(scene.b, { requests: { ping: () => 'pong' } })
    const client = new TsunagiClient({ node: scene.a, ...on })
    const ping = () => firstValueFrom(client.send({ cmd: 'ping' }, 1))
    await ping()
    expect((await Promise.all([ping(), app.close()]))[0]).toBe('pong')
  })

  it("fail pending requests when the client's own node closes", async () => {
    await using scene = await threeNodes()
    const asked = deferred()
    await start(scene.b, { requests: { wait: () => new Promise(() => asked.resolve()) } })
    const client = new TsunagiClient({ node: scene.a, ...on })
    let code: string | undefined
    client.send({ cmd: 'wait' }, 1).subscribe({ error: (error) => ({ code } = error) })
    await asked.promise
    await scene.a.close()
    await expect.poll(() => code).toMatch(/ERR_CLOSED|ERR_NOCONNECTION/)
  })

  it('finish in-flight requests and accept no new ones during a graceful shutdown', async () => {
    await using scene = await threeNodes()
    const [asked, answer] = [deferred(), deferred<string>()]
    const handler = () => {
      asked.resolve()
      return answer.promise
    }
    const app = await start(scene.b, { requests: { wait: handler } })
    const client = new TsunagiClient({ node: scene.a, ...on })
    const reply = firstValueFrom(client.send({ cmd: 'wait' }, 1))
    await asked.promise
    const closed = app.close()
    await expect.poll(() => scene.a.pg().members('nestjs:{"cmd":"wait"}')).toEqual([])
    answer.resolve('done')
    expect(await reply).toBe('done')
    await closed
  })

  describe.each(['close', 'leave'])('finish a running handler before %s() resolves', (method) => {
    it.each(['event', 'event with a stream', 'request'])('for one %s', async (kind) => {
      await using scene = await threeNodes()
      await start(scene.c, { requests: { price: () => 7 } })
      const prices = new TsunagiClient({ node: scene.b, ...on })
      const started = deferred()
      let result: unknown
      const work = async () => {
        started.resolve()
        await sleep(500)
        result = await firstValueFrom(prices.send({ cmd: 'price' }, 1))
        return result
      }
      const events = { event: work, 'event with a stream': () => defer(work) }
      const app = await start(scene.b, { events, requests: { request: () => work() } })
      const client = new TsunagiClient({ node: scene.a, ...on })
      const reply = firstValueFrom(kind === 'request' ? client.send({ cmd: kind }, 1) : client.emit({ cmd: kind }, 1))
      await started.promise

      await (method === 'close' ? app.close() : scene.b.leave())
      expect(result).toBe(7)
      if (kind === 'request') expect(await reply).toBe(7)
    })
  })

  it('do not wait for handlers that have failed', async () => {
    await using scene = await threeNodes()
    const fail = vi.fn(() => Promise.reject(new Error('failed')))
    const handlers = { requests: { ask: () => fail() }, events: { tell: fail, stream: () => defer(fail) } }
    const app = await start(scene.b, handlers, { gracePeriod: Number.POSITIVE_INFINITY })
    const client = new TsunagiClient({ node: scene.a, ...on })
    for (const cmd of ['tell', 'stream']) client.emit({ cmd }, 1)
    await expect(firstValueFrom(client.send({ cmd: 'ask' }, 1))).rejects.toBeDefined()
    await expect.poll(() => fail).toHaveBeenCalledTimes(3)
    await app.close()
  })

  it.each([{ gracePeriod: 10 }, { gracefulShutdown: false, gracePeriod: Number.POSITIVE_INFINITY }])(
    'report a handler that outlasts both close() with %o and leave()',
    async (options) => {
      await using cluster = await Cluster.create()
      const warn = vi.fn()
      const node = await cluster.start('a', { logger: { ...silentLogger, warn } })
      const endless = vi.fn(() => NEVER)
      const app = await start(node, { events: { endless } }, options)
      new TsunagiClient({ node, ...on }).emit({ cmd: 'endless' }, 1)
      await expect.poll(() => endless).toHaveBeenCalled()

      await app.close()
      await node.leave({ deadline: 100 })
      expect(warn).toHaveBeenCalledWith(expect.anything(), expect.stringMatching(/Nest handlers .*endless/))
    },
  )
})

/** The distinct results of a burst of requests. */
async function burst(client: TsunagiClient): Promise<string[]> {
  const ask = () => firstValueFrom(client.send({ cmd: 'who' }, 1).pipe(timeout(500))).catch(() => 'nobody')
  return [...new Set(await Promise.all(Array.from({ length: 30 }, ask)))].sort()
}

it('a Nest client avoids a frozen server until it responds again', async () => {
  await using cluster = await startCluster(2, { logger: silentLogger })
  const [a, b] = cluster.nodes
  await serve(a, { requests: { who: () => 'a' } })
  await serve(b, { requests: { who: () => 'b' } })
  const client = new TsunagiClient({ node: a })
  const results = () => expect.poll(() => burst(client), { timeout: 10_000 })
  await results().toEqual(['a', 'b'])
  cluster.pause(b)
  await results().toEqual(['a'])
  cluster.resume(b)
  await results().toEqual(['a', 'b'])
})

describeTools('Nest microservices on NATS, without connections between the nodes', ['nats-server'], () => {
  const wait = { timeout: 20_000 }

  it('handle a request on one node and an event on all nodes', { tags: ['long'] }, async () => {
    await using server = await NatsServer.start()
    await using cluster = await Cluster.create()
    const engine = nats({ prefix: 'tsunagi', servers: server.address })
    const calls: string[] = []
    for (const alive of ['b', 'c']) {
      const node = await cluster.start(alive)
      const count = (to: number, context: TsunagiContext) => {
        calls.push(`request from ${context.getNode()}`)
        return from(Array.from({ length: to }, (_, i) => i))
      }
      await serve(node, { requests: { count }, events: { created: () => calls.push(`event on ${alive}`) } }, { engine })
      await node.pubsub('nestjs').ready(wait)
    }

    const node = await cluster.start('a')
    const client = new TsunagiClient({ node, engine })
    expect(await lastValueFrom(client.send({ cmd: 'count' }, 3).pipe(toArray()))).toEqual([0, 1, 2])
    await lastValueFrom(client.emit({ cmd: 'created' }, 7))
    await expect.poll(() => calls.sort(), wait).toEqual(['event on b', 'event on c', `request from ${node.name}`])
    await expect(firstValueFrom(client.send('none', 1))).rejects.toMatchObject({ code: 'ERR_NOPROC' })
    expect(node.nodes()).toEqual([])
  })

  it('are avoided while they do not respond', { tags: ['long'] }, async () => {
    await using server = await NatsServer.start()
    await using proxy = await InterruptibleProxy.to(server.port)
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a'), await cluster.start('b')]
    const engine = nats({ prefix: 'tsunagi', servers: server.address })
    await serve(a, { requests: { who: () => 'a' } }, { engine })
    await serve(b, { requests: { who: () => 'b' } }, { engine: nats({ prefix: 'tsunagi', servers: proxy.address }) })
    const client = new TsunagiClient({ node: a, engine })
    const results = () => expect.poll(() => burst(client), { timeout: 10_000 })
    await results().toEqual(['a', 'b'])
    proxy.cut()
    await results().toEqual(['a'])
    proxy.mend()
    await results().toEqual(['a', 'b'])
  })

  it("get a new client's first event and request, although they answer its roll call late", {
    tags: ['long'],
  }, async () => {
    await using server = await NatsServer.start()
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a'), await cluster.start('b')]
    const engine = nats({ prefix: 'tsunagi', servers: server.address })
    let events = 0
    await serve(b, { requests: { count: () => events }, events: { created: () => events++ } }, { engine })
    const pubsub = b.pubsub('nestjs')
    await pubsub.ready()
    const mutes = (['broadcast', 'directBroadcast'] as const).map((name) =>
      vi.spyOn(pubsub, name).mockReturnValue(true),
    )

    const client = new TsunagiClient({ node: a, engine })
    await lastValueFrom(client.emit({ cmd: 'created' }, 1))
    const count = firstValueFrom(client.send({ cmd: 'count' }, 1))
    for (const mute of mutes) mute.mockRestore()
    pubsub.emit('nodeup', a.name)
    expect(await count).toBe(1)
  })

  it('report what is lost while only one node is cut off', { tags: ['long'] }, async () => {
    await using server = await NatsServer.start()
    await using proxy = await InterruptibleProxy.to(server.port)
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a'), await cluster.start('b')]
    const engine = nats({ prefix: 'tsunagi', servers: proxy.address })
    const created = vi.fn()
    await serve(b, { requests: { ping: () => 'pong' }, events: { created: () => created() } }, { engine })
    const client = new TsunagiClient({ node: a, engine: nats({ prefix: 'tsunagi', servers: server.address }) })
    const cutOff = new TsunagiClient({ node: b, engine })
    const ping = () => firstValueFrom(client.send({ cmd: 'ping' }, 1)).catch((error) => error.code)
    const statuses: string[] = []
    cutOff.status.subscribe((status) => statuses.push(status))
    await cutOff.connect()
    await expect.poll(ping, wait).toBe('pong')

    await new Promise((resolve) => b.pubsub('nestjs').once('engine-down', resolve) && proxy.cut())
    const lost = ping()
    await expect(lastValueFrom(cutOff.emit({ cmd: 'created' }, 1))).rejects.toMatchObject({ code: 'ERR_NOCONNECTION' })
    await expect.soft(lastValueFrom(cutOff.send('remote', 1))).rejects.toMatchObject({ code: 'ERR_NOCONNECTION' })
    await a.pubsub('nestjs').ready()
    proxy.mend()
    expect(await lost).toBe('ERR_NOCONNECTION')
    await expect.poll(ping, wait).toBe('pong')
    expect.soft(created).not.toHaveBeenCalled()
    expect.soft(statuses).toEqual(['connected', 'disconnected', 'connected'])
  })

  it('are found again by a client that alone has declared them down', { tags: ['long'] }, async () => {
    await using server = await NatsServer.start()
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a'), await cluster.start('b')]
    const engine = nats({ prefix: 'tsunagi', servers: server.address })
    await serve(b, { requests: { ping: () => 'pong' } }, { engine })
    const client = new TsunagiClient({ node: a, engine })
    const ping = () => firstValueFrom(client.send({ cmd: 'ping' }, 1))
    await ping()

    a.pubsub('nestjs').emit('nodedown', b.name)
    a.pubsub('nestjs').emit('nodeup', b.name)

    expect(await ping()).toBe('pong')
  })

  it('fail pending requests when the broker or the server goes down, and recover', { tags: ['long'] }, async () => {
    await using server = await NatsServer.start()
    await using cluster = await Cluster.create()
    const engine = nats({ prefix: 'tsunagi', servers: server.address })
    const [a, b] = [await cluster.start('a'), await cluster.start('b')]
    const client = new TsunagiClient({ node: a, engine })
    await client.connect()
    await serve(b, { requests: { wait: () => NEVER, ping: () => 'pong' } }, { engine })
    const ping = () => firstValueFrom(client.send({ cmd: 'ping' }, 1)).catch(() => {})

    for (const interrupt of [() => server.stop().then(() => server.resume()), () => b.close()]) {
      await expect.poll(ping, wait).toBe('pong')
      const pending = firstValueFrom(client.send({ cmd: 'wait' }, 1)).catch((error) => error.code)
      await ping()
      await interrupt()
      expect(await pending).toBe('ERR_NOCONNECTION')
    }
  })
})
