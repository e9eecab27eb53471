import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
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

  const open = async (path = '/') => {
    const url = `http://127.0.0.1:${(http.address() as AddressInfo).port}${path}`
    const client = connect(url, { transports: ['websocket'], forceNew: true, reconnection: false })
    onTestFinished(() => void client.close())
    await new Promise<void>((resolve) => client.once('connect', resolve))
    return client
  }
  return { node, io, open }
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
    for (const { open } of [old, staying]) (await open()).on('ping', (reply) => reply('pong'))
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
  it.each([
    ['warns once if it has recovery and clients', RECOVERY, false, 1],
    ['does not warn once it has closed its clients', RECOVERY, true, 0],
    ['does not warn without recovery', {}, false, 0],
  ])('%s', async (_, options, closesClients, warnings) => {
    await using cluster = await Cluster.create()
    const { old, staying } = await servePair(cluster, options)
    for (const { io } of [old, staying]) io.of('/admin')
    await Promise.all([old.open(), old.open('/admin')])

    if (closesClients) old.io.engine.close()
    await old.node.leave()

    expect(cluster.lines('warn', 'io.engine.close()')).toHaveLength(warnings)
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
