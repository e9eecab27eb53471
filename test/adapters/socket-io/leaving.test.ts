/** @module-tag slow */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { setTimeout as pause } from 'node:timers/promises'
import { Server, type ServerOptions } from 'socket.io'
import { io as connect } from 'socket.io-client'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { createAdapter, type TsunagiAdapterOptions } from '../../../src/adapters/socket.io.ts'
import { deferred } from '../../../src/base/wait.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { Cluster } from '../../support/cluster.ts'
import { describeEngines } from '../../support/pubsub-engines.ts'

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
