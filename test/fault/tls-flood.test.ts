/** @module-tag long */
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, it } from 'vitest'
import { startNode } from '../../src/start/tsunagi.ts'
import { Authority } from '../support/certificates.ts'

const CONCURRENCY = 1000
/** The start of a ClientHello: a 512-byte record that is never completed. */
const PARTIAL_CLIENT_HELLO = Buffer.from('1603010200010001fc0303', 'hex')
const GARBAGE = Buffer.from('00144e0000000d07df7fbd00000001000a6576696c40686f7374', 'hex')

/** Memory in use, on and off the heap, in bytes. */
function memoryInUse(): number {
  setFlagsFromString('--expose-gc')
  runInNewContext('gc')()
  const { heapUsed, external } = process.memoryUsage()
  return heapUsed + external
}

it('10,000 half-open or garbage TLS handshakes use little memory and break no link', async () => {
  using authority = new Authority()
  const tls = { ...authority.issue(), ca: authority.ca }
  // Keep only the log text, because error objects would dominate memory use.
  const told: string[] = []
  let warnings = 0
  const tell = (data: object, message: string): void => void told.push(`${message} ${JSON.stringify(data)}`)
  const warn = (data: object, message: string): void => {
    warnings++
    tell(data, message)
  }
  const logger = { debug: tell, info: tell, warn, error: warn }
  const shared = { cookie: 'a cookie nobody sees', epmd: false, logger, mesh: false, tls } as const
  // Use one address with no failure limit, because this tests the bound on concurrent handshakes.
  const limits = { failedHandshakes: 1_000_000_000 }
  await using server = await startNode({ name: 'server@127.0.0.1', limits, ...shared })
  await using friend = await startNode({ name: 'friend@127.0.0.1', listen: false, ...shared })
  const { port } = server.listening as { port: number }
  await friend.connect(`server@127.0.0.1:${port}`)
  const lost: unknown[] = []
  server.on('nodedown', (...args) => lost.push(args))
  const flood = async (bytes: Buffer, connections: number): Promise<void> => {
    for (let done = 0; done < connections; done += CONCURRENCY) {
      const sockets: Socket[] = []
      for (let i = 0; i < CONCURRENCY; i++) {
        const socket = connect(port, '127.0.0.1')
        socket.on('error', () => {})
        socket.write(bytes)
        sockets.push(socket)
      }
      // Close the connections that were not evicted.
      await Promise.all(
        sockets.map(
          async (socket) => socket.connecting && (await Promise.race([once(socket, 'connect'), once(socket, 'close')])),
        ),
      )
      expect(await friend.ping('server@127.0.0.1')).toBe('pong')
      for (const socket of sockets) socket.destroy()
    }
  }
  await flood(PARTIAL_CLIENT_HELLO, CONCURRENCY)
  const before = memoryInUse()
  await flood(PARTIAL_CLIENT_HELLO, 10_000)
  await flood(GARBAGE, 2000)
  expect(memoryInUse() - before).toBeLessThan(16 * 1024 * 1024)
  expect(lost).toEqual([])
  // A legitimate peer can still connect.
  const late = connectTls({ port, host: '127.0.0.1', ca: authority.ca, cert: tls.cert, key: tls.key })
  await once(late, 'secureConnect')
  late.destroy()
  expect(told.join()).not.toContain('a cookie nobody sees')
  expect(told.join()).not.toContain('PRIVATE KEY')
  expect(warnings).toBeLessThan(20)
}, 120_000)
