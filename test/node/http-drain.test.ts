/** @module-tag slow */
import { once } from 'node:events'
import * as http from 'node:http'
import * as https from 'node:https'
import { type AddressInfo, connect, createServer as createTcpServer } from 'node:net'
import { text } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'
import { describe, expect, it, onTestFinished } from 'vitest'
import { WebSocket, WebSocketServer } from 'ws'
import { silentLogger } from '../../src/base/logger.ts'
import { deferred } from '../../src/base/wait.ts'
import { startCluster } from '../../src/testing/index.ts'
import { makeCertificates } from '../support/certificates.ts'
import { describeTools } from '../support/tools.ts'
import { countPerTurn } from '../support/turns.ts'

const PATIENT = { deadline: Number.POSITIVE_INFINITY }
/** More than the kernel's socket buffers hold. */
const LARGE_BODY = Buffer.alloc(32_000_000)

async function serve(protocol: 'http' | 'https' = 'http') {
  const warnings: string[] = []
  const logger = { ...silentLogger, warn: (_: unknown, message: string) => void warnings.push(message) }
  const cluster = await startCluster(2, { logger })
  onTestFinished(() => cluster.close())
  await Promise.all(cluster.nodes.map((node) => node.store().ready({ nodes: 1, timeout: 30_000 })))

  const { ca, cert, key } = protocol === 'https' ? makeCertificates() : ({} as ReturnType<typeof makeCertificates>)
  const server = protocol === 'https' ? https.createServer({ cert, key }) : http.createServer()
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => server.close().closeAllConnections())

  const { port } = server.address() as AddressInfo
  const client = protocol === 'https' ? https : http
  const agent = new client.Agent({ ca, keepAlive: true })
  onTestFinished(() => agent.destroy())
  const url = `${protocol}://127.0.0.1:${port}`
  const get = async (): Promise<http.IncomingMessage> => (await once(client.get(url, { agent }), 'response'))[0]
  const [node, other] = cluster.nodes
  return { ca, get, node, other, port, server, url, warnings }
}

describe('a second leave()', () => {
  it('drains the servers that the first one was not given', async () => {
    const { get, node, server, warnings } = await serve()
    server.on('request', (_, response) => void pause(300).then(() => response.end('done')))
    const response = get()
    await once(server, 'request')

    await Promise.all([node.leave(PATIENT), node.leave({ servers: [server] }), node.leave({ servers: [server] })])

    expect([server.listening, await text(await response), warnings]).toEqual([false, 'done', []])
  })
})

describe('leave() with an http server', () => testDraining('http'))
describeTools('leave() with an https server', ['openssl'], () => testDraining('https'))

function testDraining(protocol: 'http' | 'https') {
  it('finishes its requests while the node works as usual, and then closes their connections', async () => {
    const { get, node, other, server, warnings } = await serve(protocol)
    const gate = deferred()
    server.on('request', async (_, response) => {
      await gate.promise
      response.end(String(await node.store().lock('visits', () => node.store().increment('visits'))))
    })
    const response = get()
    await once(server, 'request')

    const left = node.leave({ servers: [server], ...PATIENT })
    await pause(300)
    expect([server.listening, node.isReady(), other.nodes()]).toEqual([false, false, [node.name]])
    gate.resolve()

    expect(await text(await response)).toBe('1')
    await left
    expect(warnings).toEqual([])
  })

  it.for(['before', 'after'])('sends the whole of a large response that has ended %s the call', async (when) => {
    const { get, node, server, warnings } = await serve(protocol)
    const response = get()
    const [, unfinished] = await once(server, 'request')

    if (when === 'before') unfinished.end(LARGE_BODY)
    const left = node.leave({ servers: [server], ...PATIENT })
    if (when === 'after') unfinished.end(LARGE_BODY)
    await pause(300)

    expect((await text(await response)).length).toBe(LARGE_BODY.length)
    await left
    expect(warnings).toEqual([])
  })

  it('closes its WebSockets after the last request, and lets their listeners use the node', async () => {
    const { ca, get, node, other, server, url } = await serve(protocol)
    new WebSocketServer({ server }).on('connection', (socket) =>
      socket.on('close', () => pause(100).then(() => node.store().put('offline', true))),
    )
    const socket = new WebSocket(url, { ca })
    await once(socket, 'open')
    const response = get()
    const [, unfinished] = await once(server, 'request')

    const left = node.leave({ servers: [server], ...PATIENT })
    await pause(300)
    expect(socket.readyState).toBe(WebSocket.OPEN)
    unfinished.end('done')
    await Promise.all([response.then(text), once(socket, 'close'), left])

    expect(await other.store().get('offline', { consistent: true })).toBe(true)
  })
}

describe('leave() with servers', () => {
  it('ends many WebSockets over several turns', async () => {
    const { node, server, url } = await serve()
    const counts = countPerTurn()
    new WebSocketServer({ server }).on('connection', (_, { socket }) => socket.once('prefinish', counts.record))
    const clients = Array.from({ length: 250 }, () => new WebSocket(url))
    await Promise.all(clients.map((client) => once(client, 'open')))

    await Promise.all([node.leave({ servers: [server] }), ...clients.map((client) => once(client, 'close'))])

    expect([counts.total, counts.peak]).toEqual([250, 100])
  })

  it('cuts off a response that outlasts half of the deadline, and says so', async () => {
    const { get, node, server, warnings } = await serve()
    server.on('request', (_, response) => response.write('data: hello\n\n'))
    const body = text(await get()).catch((error) => error.code)

    await node.leave({ servers: [server], deadline: 1000 })

    expect([await body, warnings]).toEqual(['ECONNRESET', ['leave() cut work short: HTTP requests had not finished']])
  })

  it('says so if a client never reads what was sent to it', async () => {
    const { get, node, port, server, warnings } = await serve()
    server.on('request', (_, response) => response.end(LARGE_BODY))
    server.on('upgrade', (_, socket) => socket.write(LARGE_BODY))
    ;(await get()).on('error', () => {})
    const stalled = connect({ port, host: '127.0.0.1' }).on('error', () => {})
    onTestFinished(() => void stalled.destroy())
    stalled.write('GET / HTTP/1.1\r\nHost: shop\r\nConnection: Upgrade\r\nUpgrade: raw\r\n\r\n')
    await once(server, 'upgrade')

    await node.leave({ servers: [server], deadline: 4000 })

    expect(warnings).toEqual([
      expect.stringContaining('HTTP requests had not finished; upgraded sockets had unsent data'),
    ])
  })

  it('does not wait for a connection that never sends a request, or a client that never closes', async () => {
    const { node, port, server } = await serve()
    const [unused, stubborn] = [0, 1].map(() => connect({ port, host: '127.0.0.1', allowHalfOpen: true }).resume())
    onTestFinished(() => void [unused?.destroy(), stubborn?.destroy()])
    stubborn?.write('GET / HTTP/1.1\r\nHost: shop\r\nConnection: Upgrade\r\nUpgrade: raw\r\n\r\n')
    await once(server, 'upgrade')

    await Promise.all([node.leave({ servers: [server], ...PATIENT }), once(server, 'close')])

    expect(node.closed).toBe(true)
  })

  it('accepts a server that is already closed, and refuses anything else before it changes anything', async () => {
    const { node, server } = await serve()
    for (const servers of [server, [() => {}], [createTcpServer()]])
      await expect(node.leave({ servers } as never)).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION' })
    expect(node.isReady()).toBe(true)

    await once(server.close(), 'close')
    await node.leave({ servers: [server], ...PATIENT })
  })
})
