import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'
import { afterEach, describe, expect, test } from 'vitest'
import { systemClock } from '../../../src/base/clock.ts'
import { listNames } from '../../../src/erlang/epmd/client.ts'
import { probeNodeName, readName } from '../../../src/erlang/epmd/discovery-scope.ts'
import { addressesFor } from '../../../src/erlang/epmd/listener.ts'
import { EpmdServer } from '../../../src/erlang/epmd/server.ts'
import { encodeMark } from '../../../src/erlang/epmd/wire.ts'
import { describeWithProc, describeWithSecondLoopback } from '../../support/system.ts'
import { UNKNOWN_HOST } from '../../support/unknown-host.ts'
import { reachFound } from './node-process.ts'
import { alive, entry } from './wire-peer.ts'

const never = new AbortController().signal
async function serve(): Promise<EpmdServer> {
  const server = new EpmdServer({ port: 0 })
  await server.listen()
  return server
}

const sockets: Socket[] = []
afterEach(() => {
  for (const socket of sockets.splice(0)) socket.destroy()
})

/** A listener in place of a node. It replies to each connection with `bytes`, or sends nothing. */
async function listener(host: string, bytes?: Uint8Array): Promise<{ port: number } & AsyncDisposable> {
  const server = createServer((socket) => {
    sockets.push(socket)
    socket.on('error', () => {})
    if (bytes !== undefined) socket.end(bytes)
  }).listen(0, host)
  await once(server, 'listening')
  const { port } = server.address() as { port: number }
  return { port, [Symbol.asyncDispose]: async () => void server.close() }
}

describe('asking a node for its name', () => {
  test('returns nothing if the node sends anything else, or stops sending', async () => {
    await using http = await listener('127.0.0.1', Buffer.from('HTTP/1.1 400 Bad Request\r\n\r\n'))
    expect(await probeNodeName('127.0.0.1', http.port, systemClock, never)).toBeUndefined()
    await using refusing = await listener('127.0.0.1', Buffer.from('\0\x0csnot_allowed', 'latin1'))
    expect(await probeNodeName('127.0.0.1', refusing.port, systemClock, never)).toBeUndefined()
    await using mute = await listener('127.0.0.1', Buffer.alloc(0))
    expect(await probeNodeName('127.0.0.1', mute.port, systemClock, never)).toBeUndefined()
  })

  test('reads a status and a challenge that are split anywhere, and no further bytes', () => {
    const challenge = Buffer.concat([
      Buffer.from([0, 22, 0x4e]),
      Buffer.alloc(16),
      Buffer.from([0, 3]),
      Buffer.from('a@b'),
    ])
    const bytes = Buffer.concat([Buffer.from('\0\x03sok', 'latin1'), challenge])
    expect(readName(bytes)).toBe('a@b')
    for (let cut = 0; cut < bytes.length; cut++) expect(readName(bytes.subarray(0, cut))).toBe('more')
    const wrong = Buffer.from(bytes)
    wrong[25] = 200
    expect(readName(wrong)).toBeUndefined()
  })
})

describe('the addresses on which the server listens', () => {
  describeWithProc(() => {
    test('stay loopback for a node that listens only on loopback, without connecting to it', async () => {
      await using server = await serve()
      await using node = await listener('127.0.0.1')
      const reach = reachFound(server, 'bound')
      sockets.push((await alive(server.port, entry('bound', { port: node.port }))).socket)
      expect(await reach).toBe('loopback')
      expect(sockets).toHaveLength(1)
    })
  })

  test('are all addresses for a C node that listens everywhere, without a connection to it', async () => {
    await using server = await serve()
    await using node = await listener('0.0.0.0')
    const reach = reachFound(server, 'cnode')
    sockets.push((await alive(server.port, entry('cnode', { port: node.port, nodeType: 104 }))).socket)
    expect(await reach).toBe('everywhere')
    expect(sockets).toHaveLength(1)
  })

  test('are all addresses for a node that does not send its name', async () => {
    await using server = await serve()
    await using node = await listener('0.0.0.0', Buffer.from([21, 3, 3, 0, 2, 2, 10]))
    const reach = reachFound(server, 'tls')
    sockets.push((await alive(server.port, entry('tls', { port: node.port }))).socket)
    expect(await reach).toBe('everywhere')
  })

  test('immediately follow the host that a Tsunagi node has registered', async () => {
    await using server = await serve()
    const near = reachFound(server, 'near')
    const mark = (host: string) => encodeMark({ host, data: new Uint8Array() })
    sockets.push((await alive(server.port, entry('near', { extra: mark('127.0.0.1') }))).socket)
    expect(await near).toBe('loopback')
    const far = reachFound(server, 'far')
    sockets.push((await alive(server.port, entry('far', { extra: mark('altair.example') }))).socket)
    expect(await far).toEqual({ host: 'altair.example' })
  })

  describeWithSecondLoopback(() => {
    test('are fixed if they are configured, without a connection to any node', async () => {
      await using server = new EpmdServer({ port: 0, address: ['127.0.0.2'] })
      await server.listen()
      await using node = await listener('0.0.0.0')
      sockets.push((await alive(server.port, entry('asked', { port: node.port }))).socket)
      const extra = encodeMark({ host: 'altair.example', data: new Uint8Array() })
      sockets.push((await alive(server.port, entry('marked', { extra }))).socket)
      expect(await listNames({ port: server.port })).toHaveLength(2)
      expect(server.addresses).toEqual(['127.0.0.1', '::1', '127.0.0.2'])
      expect(sockets).toHaveLength(2)
    })
  })

  test('are all addresses for a host name that resolves to loopback, because other machines may resolve it differently', async () => {
    expect(await addressesFor('loopback')).toEqual([])
    expect(await addressesFor({ host: UNKNOWN_HOST })).toEqual(await addressesFor('everywhere'))
  })
})
