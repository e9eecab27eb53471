/** @module-tag long */
import { once } from 'node:events'
import { Agent, createServer, get, type IncomingMessage } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import express from 'express'
import session from 'express-session'
import { Server } from 'socket.io'
import { io as connect } from 'socket.io-client'
import { describe, expect, it, onTestFinished } from 'vitest'
import { TsunagiSessionStore } from '../../src/adapters/express-session.ts'
import { createAdapter } from '../../src/adapters/socket.io.ts'
import { deferred } from '../../src/base/wait.ts'
import { Cluster } from '../support/cluster.ts'

const NEVER_MS = 600_000

/** A web server with sessions, a store and Socket.IO. Requests to `/slow` wait for `gate`. */
async function startShop(cluster: Cluster, name: string) {
  const node = await cluster.join(name)
  const store = node.store({ heartbeat: 50 })
  const sessions = new TsunagiSessionStore(node)
  const [arrived, gate] = [deferred(), deferred()]

  const app = express().use(session({ store: sessions, secret: 's', resave: false, saveUninitialized: true }))
  const server = createServer({ keepAliveTimeout: NEVER_MS }, app)
  const io = new Server(server, { adapter: createAdapter(node) })
  app.get('/:speed', async (request, response) => {
    if (request.params.speed === 'slow') {
      arrived.resolve()
      await gate.promise
      io.emit('sold', 'tea')
    }
    response.send(String(await store.increment('orders')))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => io.close())

  const shutDown = (deadline = NEVER_MS): Promise<void> => node.leave({ servers: [server], deadline })
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  return { node, store, sessions, url, arrived: arrived.promise, gate, shutDown }
}

async function openSocket(url: string, transport: string) {
  const socket = connect(url, { transports: [transport], reconnection: false, forceNew: true })
  onTestFinished(() => void socket.close())
  const next = (event: string) => new Promise((resolve) => socket.once(event, resolve))
  await next('connect')
  return { next }
}

function keepAliveClient() {
  const agent = new Agent({ keepAlive: true })
  onTestFinished(() => agent.destroy())
  return async (url: string) => {
    const response = await new Promise<IncomingMessage>((resolve, reject) =>
      get(url, { agent }, resolve).on('error', reject),
    )
    return { status: response.statusCode, body: await text(response) }
  }
}

describe('draining the HTTP server before the node leaves', () => {
  it.each(['websocket', 'polling'])('finishes requests despite keep-alive and %s connections', async (transport) => {
    await using cluster = await Cluster.create()
    const [leaving, staying] = [await startShop(cluster, 'a'), await startShop(cluster, 'b')]
    await staying.store.ready({ nodes: 1, timeout: 30_000 })
    const disconnected = (await openSocket(leaving.url, transport)).next('disconnect')
    const sold = (await openSocket(staying.url, transport)).next('sold')
    await keepAliveClient()(`${leaving.url}/idle`)
    const inFlight = keepAliveClient()(`${leaving.url}/slow`)
    await leaving.arrived

    const stopped = leaving.shutDown()
    // With this reason, Socket.IO clients reconnect automatically.
    expect(await disconnected).toMatch(/^transport (close|error)$/)
    leaving.gate.resolve()

    expect(await inFlight).toEqual({ status: 200, body: '2' })
    await stopped
    expect(await sold).toBe('tea')
    expect(await staying.store.increment('orders')).toBe(3)
    expect(await new Promise((resolve) => staying.sessions.length((_error, count) => resolve(count)))).toBe(2)
  })

  it('is not held up by a client that never stops sending requests', async () => {
    await using cluster = await Cluster.create()
    const shop = await startShop(cluster, 'a')
    const request = keepAliveClient()
    const statuses = new Set<number | undefined>()
    const first = request(`${shop.url}/slow`)
    await shop.arrived

    const stopped = shop.shutDown()
    shop.gate.resolve()
    const load = async (): Promise<never> => {
      for (let reply = await first; ; reply = await request(`${shop.url}/fast`)) statuses.add(reply.status)
    }
    await expect(load()).rejects.toMatchObject({ code: expect.stringMatching(/^ECONN(REFUSED|RESET)$/) })
    await stopped
    expect([...statuses]).toEqual([200])
  })

  it('gives up on a request that never finishes', async () => {
    await using cluster = await Cluster.create()
    const shop = await startShop(cluster, 'a')
    const stuck = keepAliveClient()(`${shop.url}/slow`).catch((error: unknown) => error)
    await shop.arrived

    await shop.shutDown(100)
    expect(await stuck).toMatchObject({ code: 'ECONNRESET' })
    expect(shop.store.closed).toBe(true)
  })
})
