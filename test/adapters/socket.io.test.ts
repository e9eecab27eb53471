/**
 * @module-tag build
 * @module-tag slow
 */

import { EventEmitter, once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { setImmediate } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { Server, type ServerOptions, type Socket as ServerSocket } from 'socket.io'
import { Server as Server481 } from 'socket.io-4.8.1'
import { type ManagerOptions, io as open, type Socket, type SocketOptions } from 'socket.io-client'
import { beforeAll, describe, expect, it, vi } from 'vitest'
import { createAdapter, type TsunagiAdapterOptions } from '../../src/adapters/socket.io.ts'
import { Standbys } from '../../src/adapters/socket-io/standbys.ts'
import { staticNodes } from '../../src/cluster/index.ts'
import { nats } from '../../src/engines/nats/pubsub/index.ts'
import type { TsunagiNode } from '../../src/index.ts'
import { startNodeProcess } from '../support/child.ts'
import { NatsServer } from '../support/nats-server.ts'
import { describeEngines } from '../support/pubsub-engines.ts'
import { Scene, type TestNode } from '../support/scene.ts'

type ClientOptions = Partial<ManagerOptions & SocketOptions>

/** The clients and servers of a test. */
class Stage implements AsyncDisposable {
  readonly #open: { close(): unknown }[] = []

  /** Starts a Socket.IO server on a node. */
  async serve(
    node: TsunagiNode,
    options: Partial<ServerOptions> = {},
    own: TsunagiAdapterOptions = {},
    Version: typeof Server = Server,
  ) {
    const http = createServer().listen(0, '127.0.0.1')
    await once(http, 'listening')
    const io = new Version(http, { adapter: createAdapter(node, own), ...options })
    this.#open.push(io)
    const { port } = http.address() as AddressInfo
    return { io, port, connect: (path = '/', options?: ClientOptions) => this.connect(port, path, options) }
  }

  /** Connects a client. */
  async connect(port: number, path = '/', options: ClientOptions = {}): Promise<Socket> {
    const client = open(`http://127.0.0.1:${port}${path}`, { transports: ['websocket'], forceNew: true, ...options })
    this.#open.unshift(client)
    await new Promise<void>((resolve, reject) => client.once('connect', resolve).once('connect_error', reject))
    return client
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const it of this.#open) await it.close()
  }
}

/** Sends packets as plain JSON. */
const customParser = {
  Encoder: class {
    encode = (packet: object): string[] => [JSON.stringify(packet)]
  },
  Decoder: class extends EventEmitter {
    add = (text: string): void => void this.emit('decoded', JSON.parse(text))
    destroy = (): void => {}
  },
}

/** Waits until the servers know each other. */
async function meet(servers: readonly { readonly io: Server }[]): Promise<void> {
  for (const { io } of servers)
    await expect.poll(() => io.sockets.adapter.serverCount(), { timeout: 20_000 }).toBe(servers.length)
}

/** The arguments of the next event of this name. */
function next(client: Socket, event: string): Promise<unknown[]> {
  return new Promise((resolve) => client.once(event, (...args) => resolve(args)))
}

describeEngines('the Socket.IO servers of three nodes', (on) => {
  const scene = Scene.forAll()
  let nodes: readonly TestNode[]
  let names = 0

  beforeAll(async () => {
    const [a, b, c] = [await scene.node(), await scene.node(), await scene.node()]
    await Promise.all([a.connect(b.name), a.connect(c.name), b.connect(c.name)])
    nodes = [a, b, c]
  })

  /** Starts a server with a client on each node, isolated from other tests. */
  async function three(stage: Stage, options: Partial<ServerOptions> = {}, path = '/', client: ClientOptions = {}) {
    const name = `socket.io ${++names}`
    const servers = await Promise.all(nodes.map((node) => stage.serve(node, options, { name, ...on })))
    if (on.engine) await meet(servers)
    const clients = await Promise.all(servers.map(({ connect }) => connect(path, client)))
    const [a, b, c] = servers.map(({ io }) => io) as [Server, Server, Server]
    return { name, servers, a, b, c, clients: clients as [Socket, Socket, Socket] }
  }

  it('broadcast to all clients, to rooms, and to all except a room', async () => {
    await using stage = new Stage()
    const { a, b, clients } = await three(stage)
    const second = clients[1].id as string
    const heard: unknown[][] = [[], [], []]
    for (const [i, client] of clients.entries()) client.onAny((event) => heard[i]?.push(event))
    const nextOfAll = (event: string) => Promise.all(clients.map((client) => next(client, event)))
    b.in(second).socketsJoin('blue')
    await expect.poll(() => b.of('/').adapter.rooms.has('blue')).toBe(true)
    const begun = nextOfAll('volatile')
    a.volatile.emit('volatile')
    await begun
    const ended = nextOfAll('end')
    a.local.emit('local')
    a.emit('all')
    a.to('blue').emit('blue only')
    a.except('blue').emit('others')
    a.emit('end')
    await ended
    expect(heard).toEqual([
      ['volatile', 'local', 'all', 'others', 'end'],
      ['volatile', 'all', 'blue only', 'end'],
      ['volatile', 'all', 'others', 'end'],
    ])
  })

  it.each([{}, { connectionStateRecovery: {} }])(
    'deliver an event to local clients before the next statement runs, with the options %o',
    async (options) => {
      await using stage = new Stage()
      const { a, clients } = await three(stage, options)
      const [client] = clients
      const socket = a.sockets.sockets.get(client.id as string) as ServerSocket
      const heard: unknown[] = []
      client.on('event', (payload) => heard.push(payload))

      const order = { state: 'paid' }
      a.in(socket.id).socketsJoin('order')
      a.to('order').emit('event', order)
      order.state = 'shipped'
      void socket.leave('order')
      socket.emit('event', 'goodbye')
      socket.disconnect()

      await next(client, 'disconnect')
      expect(heard).toEqual([{ state: 'paid' }, 'goodbye'])
    },
  )

  it('send payloads as JSON, but preserve binary data', async () => {
    await using stage = new Stage()
    const { a, clients } = await three(stage)
    class Money {
      readonly currency = 'EUR'
      readonly #cents = 150
      readonly format = () => `${this.#cents}`
    }
    const long = 'a key of more than 255 characters '.repeat(10)
    const payload = {
      at: new Date(0),
      price: new Money(),
      nothing: undefined,
      holes: [undefined, Number.NaN, () => {}],
      text: '',
      'any key': { [long]: 1, 2: 3 },
      bytes: Buffer.from('bytes'),
    }
    const received = Promise.all(clients.map((client) => next(client, 'data')))
    a.emit('data', payload, new Date(1), Uint8Array.of(1, 2))
    const expected = {
      at: '1970-01-01T00:00:00.000Z',
      price: { currency: 'EUR' },
      holes: [null, null, null],
      text: '',
      'any key': { [long]: 1, 2: 3 },
      bytes: Buffer.from('bytes'),
    }
    for (const data of await received) {
      expect(data).toEqual([expected, '1970-01-01T00:00:00.001Z', Buffer.from([1, 2])])
    }
  })

  it('deliver a burst of events in order, interleaved with binary events and replies', async () => {
    await using stage = new Stage()
    const { a, clients } = await three(stage)
    const [, client] = clients
    const received: unknown[] = []
    client.onAny((_event, value) => received.push(Buffer.isBuffer(value) ? value.toString() : value))
    const end = next(client, 'end')
    for (let i = 0; i < 1000; i++) a.emit('data', i % 100 === 50 ? Buffer.from(String(i)) : i)
    a.emit('end')
    await end
    expect(received.map(Number).slice(0, 1000)).toEqual(Array.from({ length: 1000 }, (_, i) => i))
  })

  it('collect acknowledgments, even after a timeout', async () => {
    await using stage = new Stage()
    const { a, clients } = await three(stage)
    for (const [i, client] of clients.entries()) {
      client.on('number', (answer) => answer(Buffer.from([i])))
      client.on('silent', (answer) => i !== 2 && answer(i))
    }
    const answers: Buffer[] = await a.timeout(20_000).emitWithAck('number')
    expect(answers.map((it) => it[0]).sort()).toEqual([0, 1, 2])
    const [error, responses] = await new Promise<[Error, number[]]>((resolve) => {
      a.timeout(1000).emit('silent', (...args: [Error, number[]]) => resolve(args))
    })
    expect(error.message).toBe('operation has timed out')
    expect(responses.sort()).toEqual([0, 1])
  })

  it('find, move and disconnect the sockets of all servers', async () => {
    await using stage = new Stage()
    const { a, c, clients } = await three(stage)
    const id = clients[2].id as string
    const own = c.of('/').sockets.get(id)
    if (own !== undefined) own.data = { user: 'ada', since: new Date(0) }
    a.in(id).socketsJoin('room')
    await expect.poll(() => own?.rooms.has('room')).toBe(true)
    const [found, ...others] = await a.in('room').fetchSockets()
    expect(others).toEqual([])
    expect(found).toMatchObject({ id, data: { user: 'ada', since: '1970-01-01T00:00:00.000Z' } })
    expect(found?.handshake.address).toBe('127.0.0.1')
    a.in('room').socketsLeave('room')
    await expect.poll(() => own?.rooms.has('room')).toBe(false)
    expect(await a.fetchSockets()).toHaveLength(3)
    const gone = next(clients[2], 'disconnect')
    a.in(id).disconnectSockets(true)
    await gone
    await expect.poll(async () => (await a.fetchSockets()).length).toBe(2)
  })

  it('exchange server-side events and replies', async () => {
    await using stage = new Stage()
    const { a, b, c } = await three(stage)
    b.on('size', (unit, answer) => answer(`1 ${unit}`))
    c.on('size', (_unit, answer) => answer(Buffer.from('2')))
    const answers = await a.serverSideEmitWithAck('size', 'MB')
    expect(answers).toHaveLength(2)
    expect(answers).toEqual(expect.arrayContaining(['1 MB', Buffer.from('2')]))
  })

  it.each(['is attached', 'has a listener'])('do not wait for an emitter until it %s', async (change) => {
    await using stage = new Stage()
    const { name, a, b, c, clients } = await three(stage)
    const emitter = new Server({ adapter: createAdapter(nodes[1] as TsunagiNode, { name, ...on }) })
    for (const io of [b, c]) io.on('load', (answer) => answer(7))
    for (const client of clients) client.on('number', (answer) => answer(1))
    expect(await emitter.fetchSockets()).toHaveLength(3)
    expect(await a.serverSideEmitWithAck('load')).toEqual([7, 7])
    for (const io of [a, emitter]) expect(await io.timeout(20_000).emitWithAck('number')).toEqual([1, 1, 1])

    if (change === 'is attached') emitter.attach(createServer())
    else emitter.on('load', () => {})
    await expect.poll(() => a.sockets.adapter.serverCount()).toBe(4)
    await emitter.sockets.adapter.close()
  })

  it('deliver the rest of a batch after a listener has thrown, or an event was very large', async () => {
    await using stage = new Stage()
    const { a, b, clients } = await three(stage)
    const heard: string[] = []
    clients[1].onAny((event) => heard.push(event))
    b.on('fail', () => expect.unreachable('the listener has failed'))
    a.serverSideEmit('fail')
    a.emit('before')
    a.emit('large', 'x'.repeat(2 ** 21))
    a.emit('after')
    await expect.poll(() => heard, { timeout: 10_000 }).toEqual(['before', 'large', 'after'])
  })

  it('isolate namespaces, including dynamic ones', async () => {
    await using stage = new Stage()
    const { servers, clients } = await three(stage)
    for (const { io } of servers) io.of(/^\/shop-\d+$/)
    const [one, other] = [await servers[0]?.connect('/shop-1'), await servers[1]?.connect('/shop-1')] as [
      Socket,
      Socket,
    ]
    const apart = await servers[1]?.connect('/shop-2')
    const heard: string[] = []
    for (const client of [apart, ...clients]) client?.onAny((event) => heard.push(event))
    const received = [next(one, 'sale'), next(other, 'sale')]
    servers[0]?.io.of('/shop-1').emit('sale', 1)
    expect(await Promise.all(received)).toEqual([[1], [1]])
    expect(await servers[2]?.io.of('/shop-1').fetchSockets()).toHaveLength(2)
    const end = next(clients[1], 'end')
    servers[0]?.io.emit('end')
    await end
    expect(heard).not.toContain('sale')
  })

  it('work with a custom parser', async () => {
    await using stage = new Stage()
    const { a, clients } = await three(stage, { parser: customParser }, '/', { parser: customParser })
    const received = Promise.all(clients.map((client) => next(client, 'data')))
    a.emit('data', { at: new Date(0) })
    expect(await received).toEqual(clients.map(() => [{ at: '1970-01-01T00:00:00.000Z' }]))
  })

  it('can share a node', async () => {
    await using stage = new Stage()
    const recovery = { connectionStateRecovery: {} }
    const { name, a, clients } = await three(stage, recovery)
    const { connect } = await stage.serve(nodes[1] as TsunagiNode, recovery, { name, ...on })
    const received = Promise.all([...clients, await connect()].map((client) => next(client, 'news')))
    a.emit('news', 1)
    for (const args of await received) expect(args).toEqual([1, expect.any(String)])
    expect(await a.fetchSockets()).toHaveLength(4)
  })

  it('fetch sockets whose data is not serializable, and omit those values', async () => {
    await using stage = new Stage()
    const { a, b, clients } = await three(stage)
    const own = b.of('/').sockets.get(clients[1].id as string) as ServerSocket
    const idle = setTimeout(() => {}, 60_000)
    const user: Record<string, unknown> = { name: 'Ada', id: 2n ** 60n, idle }
    own.data = { user, own, photo: Buffer.from('photo'), since: new Date(0) }
    user.friends = [user]
    const found = (await a.fetchSockets()).find(({ id }) => id === own.id)
    clearTimeout(idle)
    expect(found?.data).toEqual({
      user: { name: 'Ada', id: 2n ** 60n, friends: [null] },
      photo: Buffer.from('photo'),
      since: '1970-01-01T00:00:00.000Z',
    })
    expect(nodes[1]?.log.messages('error').join()).toMatch(/was sent with a value omitted: .*contains itself/)
  })

  it('throw and log when an event cannot be sent', async () => {
    await using stage = new Stage()
    const { a, clients } = await three(stage)
    const loop: unknown[] = []
    loop.push(loop)
    expect(() => a.emit('data', 1n)).toThrow(/BigInt/)
    expect(() => a.emit('data', loop)).toThrow(/contains itself/)
    a.local.emit('data', 1n)
    const received = Promise.all(clients.map((client) => next(client, 'data')))
    a.emit('data', 'See you 🎉'.slice(0, 9), Buffer.from('photo'))
    for (const [text, photo] of await received) {
      expect([String(text).toWellFormed(), photo]).toEqual(['See you \ufffd', Buffer.from('photo')])
    }
    expect(nodes[0]?.log.messages('error').join()).toMatch(
      /cannot be sent: .*BigInt.*cannot be sent: .*contains itself/,
    )
  })

  it('leave the pub/sub when they close, and so do namespaces', async () => {
    await using stage = new Stage()
    const { name, servers, clients } = await three(stage, { cleanupEmptyChildNamespaces: true })
    const [first] = servers
    first?.io.of(/^\/\d+$/)
    const pubsub = nodes[0]?.pubsub(name) as ReturnType<TsunagiNode['pubsub']>
    const before = pubsub.stats.subscriptions
    for (let i = 0; i < 20; i++) (await first?.connect(`/${i}`))?.close()
    await expect.poll(() => pubsub.stats.subscriptions).toBe(before)
    for (const client of clients) client.close()
    for (const { io } of servers) await io.close()
    for (const node of nodes) expect([...node.pubsub(name).topics()]).toEqual([])
    const unused = nodes[0]?.pubsub('unused') as typeof pubsub
    for (const event of ['nodeup', 'nodedown'] as const) {
      expect(pubsub.listenerCount(event)).toBe(unused.listenerCount(event))
    }
  })
})

const fixture = fileURLToPath(new URL('fixtures/socket.io-server.mjs', import.meta.url))

/** Starts a server in a separate process, with a client. Its node connects to `node`. */
async function startProcess(scene: Scene, stage: Stage, node: TestNode, ...args: string[]) {
  const options = {
    name: scene.name('other'),
    cookie: 'secret',
    connectTo: [node.name],
    epmd: { port: scene.epmdPort, serve: false },
  }
  const other = scene.own(startNodeProcess([fixture, JSON.stringify(options), ...args]))
  const port = Number((await other.waitForOutput(/^port /)).slice('port '.length))
  return { other, client: await stage.connect(port, '/', { reconnection: false }) }
}

describe('a Socket.IO server', () => {
  it('sees all sockets in its first query, and reaches all clients with its first broadcast', async () => {
    await using stage = new Stage()
    await using scene = await Scene.open()
    const a = await scene.node()
    const { connect } = await stage.serve(a)
    const client = await connect()
    const received = next(client, 'first')
    const b = await scene.node({ topologies: { all: { strategy: staticNodes([a.name]) } } })
    const { io } = await stage.serve(b)
    io.emit('first', 'word')
    expect(await io.fetchSockets()).toHaveLength(1)
    expect(await received).toEqual(['word'])
    expect(await io.of('/late').adapter.serverCount()).toBe(1)
  })

  it('reaches all clients with its first broadcast, even if its node knows only one peer', async () => {
    await using stage = new Stage()
    await using scene = await Scene.open()
    const [a, b] = [await scene.node(), await scene.node()]
    await a.connect(b.name)
    const clients = await Promise.all([a, b].map(async (node) => (await stage.serve(node)).connect()))
    const received = Promise.all(clients.map((client) => next(client, 'news')))
    const { io } = await stage.serve(await scene.node({ connectTo: [a.name] }))
    io.emit('news', 1)
    expect(await received).toEqual([[1], [1]])
    expect(await io.fetchSockets()).toHaveLength(2)
  })

  it('discovers its peers in namespaces that are opened later, with Socket.IO 4.8.1', async () => {
    await using stage = new Stage()
    await using scene = await Scene.open()
    const [a, b] = [await scene.node(), await scene.node()]
    await a.connect(b.name)
    const [one, two] = [a, b].map((node) => stage.serve(node, {}, {}, Server481 as never))
    const [here, there] = [(await one)?.io, (await two)?.io]
    expect(await here?.of('/').adapter.serverCount()).toBe(2)
    here?.of('/chat')
    there?.of('/chat')
    await (await two)?.connect('/chat')
    await expect.poll(() => here?.of('/chat').fetchSockets()).toHaveLength(1)
  })

  it('can emit and close immediately, without local clients', async () => {
    await using stage = new Stage()
    await using scene = await Scene.open()
    const a = await scene.node()
    const client = await (await stage.serve(a)).connect()
    const received = next(client, 'news')
    const b = await scene.node({ topologies: { all: { strategy: staticNodes([a.name]) } } })
    const io = new Server({ adapter: createAdapter(b) })
    io.emit('news', 'from a script')
    await io.of('/').adapter.close()
    await b.close()
    expect(await received).toEqual(['from a script'])
  })

  it('lets a script exit after it emits an event and leaves', async () => {
    await using stage = new Stage()
    await using scene = await Scene.open()
    const node = await scene.node()
    const received = next(await (await stage.serve(node)).connect(), 'news')
    const options = { cookie: 'secret', connectTo: node.name, epmd: { port: scene.epmdPort, serve: false } }
    const script = `
      import { Server } from 'socket.io'
      import { createAdapter } from './dist/adapters/socket.io.js'
      import { startNode } from './dist/index.js'
      const node = await startNode(${JSON.stringify({ ...options, name: scene.name('script') })})
      new Server({ adapter: createAdapter(node) }).emit('news', 'from a script')
      await node.leave()`
    await using child = startNodeProcess(['--input-type=module', '--eval', script])
    expect(await child.exited).toEqual({ code: 0, signal: null })
    expect(await received).toEqual(['from a script'])
  })

  it('sends what was emitted just before its node closes', async () => {
    await using stage = new Stage()
    await using scene = await Scene.open()
    const [a, b] = [await scene.node(), await scene.node()]
    await a.connect(b.name)
    const [one, two] = [await stage.serve(a), await stage.serve(b)]
    const received = next(await two.connect(), 'bye')
    await one.io.of('/').adapter.serverCount()
    one.io.emit('bye', 1)
    await a.close()
    expect(await received).toEqual([1])
  })

  it('detects a killed process immediately, and rejects while a process is suspended', async () => {
    await using stage = new Stage()
    await using scene = await Scene.open()
    const node = await scene.node()
    const { io } = await stage.serve(node, {}, { heartbeatInterval: 100, heartbeatTimeout: 1000 })
    const { other } = await startProcess(scene, stage, node)
    const sockets = () => io.timeout(1000).fetchSockets()
    await expect.poll(sockets, { timeout: 20_000 }).toHaveLength(1)
    other.kill('SIGSTOP')
    await expect(io.timeout(100).fetchSockets()).rejects.toThrow('timeout reached')
    // After `heartbeatTimeout`, its peers continue without it. Once it resumes, it is counted again.
    await expect.poll(sockets, { timeout: 20_000 }).toHaveLength(0)
    other.kill('SIGCONT')
    await expect.poll(sockets, { timeout: 20_000 }).toHaveLength(1)
    const down = once(node, 'nodedown')
    other.kill('SIGKILL')
    await down
    expect(await io.fetchSockets()).toEqual([])
  })

  it('does not forget the other servers when its own process is blocked', async () => {
    await using stage = new Stage()
    await using scene = await Scene.open()
    const node = await scene.node()
    const { io } = await stage.serve(node, {}, { heartbeatInterval: 100, heartbeatTimeout: 1000 })
    await startProcess(scene, stage, node)
    await expect.poll(() => io.fetchSockets(), { timeout: 20_000 }).toHaveLength(1)

    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2100)

    expect(await io.fetchSockets()).toHaveLength(1)
  })

  it('survives a full send buffer, and reaches the other server again once it resumes reading', async () => {
    await using stage = new Stage()
    await using scene = await Scene.open()
    const node = await scene.node({ limits: { linkMax: 2 ** 23 } })
    const { io } = await stage.serve(node)
    const { other, client } = await startProcess(scene, stage, node)
    await expect.poll(() => io.fetchSockets(), { timeout: 20_000 }).toHaveLength(1)
    other.kill('SIGSTOP')
    let lost = false
    node.pubsub('socket.io').once('dropped', ({ cause }) => {
      lost = cause === 'link-full'
    })
    const large = 'x'.repeat(2 ** 20)
    while (!lost) {
      io.emit('large', large)
      await setImmediate()
    }
    await expect(io.timeout(100).fetchSockets()).rejects.toThrow('timeout reached')
    other.kill('SIGCONT')
    let heard = false
    client.once('small', () => {
      heard = true
    })
    const emit = () => {
      io.emit('small')
      return heard
    }
    await expect.poll(emit, { timeout: 20_000 }).toBe(true)
    expect(await io.fetchSockets()).toHaveLength(1)
  })

  it('drops only the event that exceeds the size limit', async () => {
    await using stage = new Stage()
    await using scene = await Scene.open()
    const limits = { fragmentedBytes: 200_000 }
    const [a, b] = [await scene.node({ limits }), await scene.node({ limits })]
    await a.connect(b.name)
    const [one, two] = [await stage.serve(a), await stage.serve(b)]
    const heard: string[] = []
    const client = await two.connect()
    client.onAny((event) => heard.push(event))
    await meet([one, two])
    one.io.emit('before')
    one.io.emit('large', 'x'.repeat(300_000))
    one.io.emit('after')
    await next(client, 'after')
    expect(heard).toEqual(['before', 'after'])
    expect(a.log.messages('error').join()).toContain('cannot be sent')
  })

  it('rejects invalid arguments', async () => {
    await using scene = await Scene.open()
    const node = await scene.node()
    expect(() => createAdapter(node.name as never)).toThrow('node: expected a node, as returned by `startNode()`')
    expect(() => createAdapter(node, { heartbeat: 1 } as never)).toThrow('heartbeat: there is no such option')
  })
})

describeEngines('connection state recovery', (on) => {
  const connectionStateRecovery = { maxDisconnectionDuration: 60_000 }

  /** Servers on two nodes, and a client on the first server that has joined `blue` and received one event. */
  async function begin(stage: Stage, scene: Scene) {
    const [a, b] = [await scene.node(), await scene.node()]
    await a.connect(b.name)
    const one = await stage.serve(a, { connectionStateRecovery }, on)
    const two = await stage.serve(b, { connectionStateRecovery }, on)
    await meet([one, two])
    const client = await one.connect('/', { reconnection: false })
    const socket = one.io.of('/').sockets.get(client.id as string)
    await socket?.join('blue')
    if (socket !== undefined) socket.data = { user: 'ada' }
    const first = next(client, 'first')
    two.io.emit('first')
    await first
    return { a, b, one, two, client, id: client.id }
  }

  /** Connects the client to another server, as a load balancer would, and returns what it gets. */
  async function move(client: Socket, port: number): Promise<unknown[][]> {
    const heard: unknown[][] = []
    client.onAny((...args) => heard.push(args.slice(0, -1)))
    const manager = client.io as unknown as { uri: string }
    manager.uri = `http://127.0.0.1:${port}/`
    client.connect()
    await next(client, 'connect')
    return heard
  }

  /** Waits until `owner` knows the standby for `/tenant` on `other`. Returns a function that counts that node's subscriptions. */
  async function awaitStandby(owner: TestNode, other: TestNode) {
    const subscribers = async () => (await owner.pubsub('socket.io').count('/tenant')).get(other.name)
    await expect.poll(subscribers, { timeout: 5000 }).toBe(1)
    // A standby subscribes before it announces itself, so only the next reply is certain to follow the announcement.
    await subscribers()
    return subscribers
  }

  it('restores a session on another server, with the missed events from all servers', async () => {
    await using stage = new Stage()
    await using scene = await Scene.open()
    const { one, two, client, id } = await begin(stage, scene)
    const gone = next(client, 'disconnect')
    client.io.engine.close()
    await gone
    await expect.poll(() => one.io.of('/').sockets.size).toBe(0)
    one.io.to('blue').emit('missed', 1)
    const reused = Buffer.from('2')
    two.io.emit('missed', reused)
    one.io.to('blue').emit('missed', reused.fill('3'))
    reused.fill(0)
    two.io.to('red').emit('not for it')
    two.io.except('blue').emit('not for it')
    two.io.volatile.emit('not for it')
    await one.io.close()
    const heard = await move(client, two.port)
    expect(heard).toHaveLength(3)
    expect(heard).toEqual(
      expect.arrayContaining([
        ['missed', 1],
        ['missed', Buffer.from('2')],
        ['missed', Buffer.from('3')],
      ]),
    )
    expect([client.recovered, client.id]).toEqual([true, id])
    const socket = two.io.of('/').sockets.get(id as string)
    expect(socket?.data).toEqual({ user: 'ada' })
    expect([...(socket?.rooms ?? [])].sort()).toEqual(['blue', id].sort())
    // No event is delivered twice.
    client.offAny()
    const again = next(client, 'disconnect')
    client.io.engine.close()
    await again
    await expect.poll(() => two.io.of('/').sockets.size).toBe(0)
    expect(await move(client, two.port)).toEqual([])
    expect(client.recovered).toBe(true)
  })

  it("starts a new session if the client's server was killed", async () => {
    await using broker = on.engine && (await NatsServer.start())
    await using stage = new Stage()
    await using scene = await Scene.open()
    const node = await scene.node()
    const { io, port } = await stage.serve(
      node,
      { connectionStateRecovery },
      broker && { engine: nats({ prefix: 'tsunagi', servers: broker.address }) },
    )
    const { other, client } = await startProcess(scene, stage, node, broker?.address ?? '')
    await expect.poll(() => io.fetchSockets(), { timeout: 20_000 }).toHaveLength(1)
    io.emit('first')
    await next(client, 'first')
    client.io.engine.close()
    await expect.poll(() => io.fetchSockets(), { timeout: 20_000 }).toEqual([])
    other.kill('SIGKILL')
    await other.exited
    io.emit('missed')
    expect([await move(client, port), client.recovered]).toEqual([[], false])
  })

  it.each([false, true])(
    'restores a session in a dynamic namespace that only a closed server had (cleanup: %s)',
    async (cleanupEmptyChildNamespaces) => {
      await using stage = new Stage()
      await using scene = await Scene.open()
      const [a, b] = [await scene.node(), await scene.node()]
      await a.connect(b.name)
      const serve = (node: TestNode) =>
        stage.serve(node, { connectionStateRecovery, cleanupEmptyChildNamespaces }, { ...on, heartbeatInterval: 100 })
      const [one, two] = [await serve(a), await serve(b)]
      await meet([one, two])
      for (const { io } of [one, two]) io.of((_name, _auth, allow) => allow(null, true))
      const client = await one.connect('/tenant', { reconnection: false })
      const tenant = one.io.of('/tenant')
      const subscribers = await awaitStandby(a, b)
      expect([await tenant.serverSideEmitWithAck('anyone'), two.io._nsps.has('/tenant')]).toEqual([[], false])
      tenant.emit('first')
      await next(client, 'first')

      await Promise.all([next(client, 'disconnect'), one.io.close()])
      tenant.emit('missed')
      await setImmediate()
      await subscribers()
      expect([await move(client, two.port), client.recovered]).toEqual([[['missed']], true])
      client.close()
      await expect.poll(subscribers, { timeout: 5000 }).toBe(cleanupEmptyChildNamespaces ? 0 : 1)
    },
  )

  it('keeps a standby whose first heartbeat is due before it has heard from its namespace', async () => {
    await using stage = new Stage()
    await using scene = await Scene.open()
    const [a, b] = [await scene.node(), await scene.node()]
    await a.connect(b.name)
    const serve = (node: TestNode) => stage.serve(node, { connectionStateRecovery }, { ...on, heartbeatInterval: 20 })
    const [one, two] = [await serve(a), await serve(b)]
    await meet([one, two])
    const { start } = Standbys.prototype
    using requests = vi.spyOn(Standbys.prototype, 'start').mockImplementationOnce(function (this: Standbys, name) {
      start.call(this, name)
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50)
    })

    one.io.of(/tenant/)
    await one.connect('/tenant')
    const subscribers = await awaitStandby(a, b)

    // A standby that had stopped would have been requested again.
    expect([await subscribers(), requests.mock.calls]).toEqual([1, [['/tenant']]])
  })

  it.each([[[]], [['all']]])(
    'refuses a session that has missed an event of its parent namespace to %j',
    async (rooms) => {
      await using stage = new Stage()
      await using scene = await Scene.open()
      const { a, b, one, two } = await begin(stage, scene)
      one.io.of(/tenant/).on('connection', (socket) => socket.join(rooms))
      const parent = two.io.of(/tenant/)
      const client = await one.connect('/tenant', { reconnection: false })
      const subscribers = await awaitStandby(a, b)
      one.io.of('/tenant').emit('first')
      await Promise.all([next(client, 'first'), subscribers()])
      await Promise.all([next(client, 'disconnect'), one.io.close()])
      await subscribers()

      if (rooms.length === 0) parent.emit('missed')
      else parent.to(rooms).emit('missed')
      await move(client, two.port)
      expect(client.recovered).toBe(false)
    },
  )

  it('keeps a node unready until the other servers could hand their sessions over to it', async () => {
    await using stage = new Stage()
    await using scene = await Scene.open()
    const [a, b] = [await scene.node(), await scene.node()]
    await a.connect(b.name)
    const old = await stage.serve(a, { connectionStateRecovery }, on)
    await meet([old])
    await stage.serve(b, { connectionStateRecovery }, on)
    expect(b.isReady()).toBe(false)
    await expect.poll(() => b.isReady(), { timeout: 20_000 }).toBe(true)
  })

  it('asks its peers for events that a client missed before this server started', async () => {
    await using stage = new Stage()
    await using scene = await Scene.open()
    const { a, b, one, two, client, id } = await begin(stage, scene)
    const gone = next(client, 'disconnect')
    client.io.engine.close()
    await gone
    two.io.emit('missed')
    const c = await scene.node({ topologies: { all: { strategy: staticNodes([a.name, b.name]) } } })
    const three = await stage.serve(c, { connectionStateRecovery }, on)
    expect(await three.io.of('/').adapter.serverCount()).toBe(3)
    expect(await move(client, three.port)).toEqual([['missed']])
    expect([client.recovered, client.id]).toEqual([true, id])
    const unknown = await one.connect('/', { auth: { pid: 'unknown', offset: 'unknown:1' } })
    expect(unknown.recovered).toBe(false)
  })
})
