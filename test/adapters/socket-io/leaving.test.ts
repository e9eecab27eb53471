/** @module-tag slow */
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo, Socket } from 'node:net'
import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises'
import { Server, type ServerOptions } from 'socket.io'
import { io as connect } from 'socket.io-client'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { createAdapter, type TsunagiAdapterOptions } from '../../../src/adapters/socket.io.ts'
import { deferred } from '../../../src/base/wait.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { Cluster } from '../../support/cluster.ts'
import { describeEngines } from '../../support/pubsub-engines.ts'
import { countPerTurn } from '../../support/turns.ts'

const WAIT = { timeout: 20_000 }
const RECOVERY = { connectionStateRecovery: {} }

async function serve(node: TsunagiNode, options: Partial<ServerOptions>, own: TsunagiAdapterOptions = {}) {
  const http = createServer().listen(0, '127.0.0.1')
  await once(http, 'listening')
  const io = new Server(http, { adapter: createAdapter(node, own), ...options })
  onTestFinished(() => io.close())

  const url = `http://127.0.0.1:${(http.address() as AddressInfo).port}`
  const open = async () => {
    const client = connect(url, { transports: ['websocket'], forceNew: true, reconnection: false })
    onTestFinished(() => void client.close())
    await new Promise<void>((resolve) => client.once('connect', resolve))
    return client
  }
  return { node, io, open, url }
}

async function servePair(cluster: Cluster, options: Partial<ServerOptions>, own?: TsunagiAdapterOptions) {
  const old = await serve(await cluster.join('old'), options, own)
  const staying = await serve(await cluster.join('staying'), options, own)
  for (const { io } of [old, staying]) await expect.poll(() => io.sockets.adapter.serverCount(), WAIT).toBe(2)
  return { old, staying }
}

describeEngines('a Socket.IO server whose node is finishing a call', (on) => {
  it.each([{}, RECOVERY])('exchanges requests with the others until then, with the options %o', async (options) => {
    await using cluster = await Cluster.create()
    const { old, staying } = await servePair(cluster, options, on)
    for (const { open } of [old, staying, staying]) (await open()).on('ping', (reply) => reply('pong'))
    const [started, gate] = [deferred(), deferred()]
    const work = (): Promise<void> => {
      started.resolve()
      return gate.promise
    }
    old.node.expose({ shop: { work } })
    const result = staying.node.proxy<{ work: typeof work }>('shop', WAIT).work()
    await started.promise

    const left = old.node.leave({ deadline: Number.POSITIVE_INFINITY })
    await vi.waitUntil(() => staying.node.nodes().length === 0, WAIT)
    for (const { io } of [old, staying]) {
      expect(await io.fetchSockets()).toHaveLength(2)
      expect(await io.timeout(WAIT.timeout).emitWithAck('ping')).toEqual(['pong', 'pong'])
    }
    gate.resolve()
    await Promise.all([result, left])

    await expect.poll(() => staying.io.sockets.adapter.serverCount(), WAIT).toBe(1)
  })
})

describe('a Socket.IO server whose node leaves', () => {
  it('disconnects its clients, which recover elsewhere, and lets `disconnect` handlers use the node', async () => {
    await using cluster = await Cluster.create()
    const { old, staying } = await servePair(cluster, RECOVERY)
    await Promise.all([old, staying].map(({ node }) => node.store().ready({ nodes: 1, ...WAIT })))
    old.io.on('connection', (socket) =>
      socket.on('disconnect', () => pause(200).then(() => old.node.store().put('offline', true))),
    )
    const client = await old.open()
    // A client needs an event before it can recover.
    await new Promise((resolve) => client.once('hello', resolve) && old.io.emit('hello'))

    const left = old.node.leave()
    await vi.waitUntil(() => client.disconnected, WAIT)
    // The old server is still listening.
    await new Promise((resolve) => client.once('connect_error', resolve).connect())
    staying.io.emit('news', 'missed')
    await left

    Object.assign(client.io, { uri: staying.url })
    const news = await new Promise((resolve) => client.once('news', resolve).connect())
    expect([client.recovered, news]).toEqual([true, 'missed'])
    expect(await staying.node.store().get('offline', { consistent: true })).toBe(true)
  })

  it.each([false, true])('stays until a busy server has read its sessions (closed first: %s)', async (closesFirst) => {
    await using cluster = await Cluster.create()
    const links: Socket[] = []
    const collect = (message: unknown): void => void links.push((message as { socket: Socket }).socket)
    const channels = ['net.client.socket', 'net.server.socket']
    for (const name of channels) subscribe(name, collect)
    const { old } = await servePair(cluster, RECOVERY)
    for (const name of channels) unsubscribe(name, collect)
    await old.open()

    for (const link of links) link.pause()
    if (closesFirst) await old.io.close()
    const left = old.node.leave({ deadline: WAIT.timeout })
    // The handlers, the withdrawal and the closing link take a second each.
    await pause(4000)
    expect(old.node.closed).toBe(false)
    for (const link of links) link.resume()
    await left
  })

  it('waits for the `disconnect` handler of a client that has just gone', async () => {
    await using cluster = await Cluster.create()
    const { io, node, open } = await serve(await cluster.start('old'), {})
    await node.store().ready(WAIT)
    const stored = deferred<unknown>()
    const markOffline = () => pause(500).then(() => node.store().put('offline', true))
    io.on('connection', (socket) => socket.on('disconnect', () => markOffline().then(stored.resolve, stored.reject)))
    ;(await open()).close()
    await vi.waitUntil(() => io.engine.clientsCount === 0, WAIT)

    await expect(Promise.all([node.leave(), stored.promise])).resolves.toHaveLength(2)
  })

  it('logs an event that comes too late without a stack trace', async () => {
    await using cluster = await Cluster.create()
    const { io, node } = await serve(await cluster.start('old'), {})
    await node.leave()

    io.emit('left')

    expect(cluster.log.filter(({ text }) => text.startsWith('socket.io')).map(({ data }) => data)).toEqual([
      { namespace: '/' },
    ])
  })
})

describe('a Socket.IO server with many clients', () => {
  const COUNT = 250

  async function serveMany(cluster: Cluster) {
    const { old, staying } = await servePair(cluster, RECOVERY)
    const counts = countPerTurn()
    old.io.on('connection', (socket) =>
      socket.on('disconnect', () => {
        if (!old.node.closed) counts.record()
        old.io.emit('left', counts.total)
      }),
    )
    const clients = await Promise.all(Array.from({ length: COUNT }, old.open))
    const greeted = clients.map((client) => new Promise((resolve) => client.once('hello', resolve)))
    old.io.emit('hello')
    await Promise.all(greeted)

    /** Moves the client that is disconnected last to the other server, and returns the events that it gets on each. */
    const last = clients.find(({ id }) => id === [...old.io.sockets.sockets.keys()].at(-1))!
    const events: number[] = []
    last.on('left', (number) => events.push(number))
    const move = async () => {
      await vi.waitUntil(() => last.disconnected, WAIT)
      const before = events.splice(0)
      Object.assign(last.io, { uri: staying.url })
      await new Promise<void>((resolve) => last.once('connect', resolve).connect())
      return { before, after: events, recovered: last.recovered }
    }
    return { old, staying, counts, last, move }
  }
  const RECOVERED = { before: [], after: Array.from({ length: COUNT }, (_, index) => index + 1), recovered: true }

  it('disconnects them over several turns, and leaves the broadcasts from that time to recovery', async () => {
    await using cluster = await Cluster.create()
    const { old, counts, move } = await serveMany(cluster)

    await old.node.leave()

    expect([counts.total, counts.peak]).toEqual([COUNT, 100])
    expect(await move()).toEqual(RECOVERED)
  })

  it.each([
    ['the deadline has passed', (node: TsunagiNode) => node.leave({ deadline: 0 })],
    ['the node is closed', (node: TsunagiNode) => Promise.all([node.leave(), nextTurn().then(() => node.close())])],
  ])('disconnects the rest at once if %s', async (_, stop) => {
    await using cluster = await Cluster.create()
    const { old, counts, move } = await serveMany(cluster)

    await stop(old.node)

    expect(counts.total).toBe(COUNT)
    expect(await move()).toEqual(RECOVERED)
  })

  it('handles no message that it cannot acknowledge', async () => {
    await using cluster = await Cluster.create()
    const { old, last } = await serveMany(cluster)
    const socket = old.io.sockets.sockets.get(last.id!)!
    const [onPacket, onChat] = [vi.fn(), vi.fn()]
    socket.on('chat', onChat).conn.on('packet', onPacket)

    last.emit('chat', () => {})
    await old.node.leave()

    expect([onPacket.mock.calls.length, onChat.mock.calls.length]).toEqual([1, 0])
  })

  it('gives the last `disconnect` handler its second if the time for requests is up', async () => {
    await using cluster = await Cluster.create()
    const { io, node, open } = await serve(await cluster.start('old'), {})
    const wasClosed = deferred<boolean>()
    io.on('connection', (socket) =>
      socket.on('disconnect', () => {
        // Requests get 5 s.
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5000)
        void pause(500).then(() => wasClosed.resolve(node.closed))
      }),
    )
    await open()

    await node.leave()

    expect(await wasClosed.promise).toBe(false)
  })

  it('disconnects the others if a `disconnect` handler throws', async () => {
    await using cluster = await Cluster.create()
    const { old, counts } = await serveMany(cluster)
    const [first] = old.io.sockets.sockets.values()
    first!.on('disconnect', () => {
      throw new Error('broken handler')
    })

    await old.node.leave()

    expect(counts.total).toBe(COUNT)
    expect(cluster.lines('error', 'broken handler')).toHaveLength(1)
  })
})

it('works with a Socket.IO version that lacks the private member parentNsps', async () => {
  await using cluster = await Cluster.create()
  const http = createServer().listen(0, '127.0.0.1')
  const io = new Server(http, RECOVERY)
  onTestFinished(() => io.close())
  Reflect.deleteProperty(io, 'parentNsps')

  io.adapter(createAdapter(await cluster.start('a')))
  await io.of('/admin').adapter.addAll('id', new Set(['id']))

  expect(cluster.lines('warn', 'parentNsps')).toHaveLength(1)
})
