/**
 * @module-tag long
 * @module-tag build
 */
import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { expect, it, onTestFinished } from 'vitest'
import { WebSocket } from 'ws'
import { WebsocketProvider } from 'y-websocket'
import * as Y from 'yjs'
import { describeServer, POSTGRES } from '../../engines/database/servers.ts'
import { startNodeProcess } from '../../support/child.ts'
import type { OsProcess } from '../../support/os-process.ts'
import { freePort } from '../../support/otp.ts'
import { range } from '../hosts.ts'

const SERVER = fileURLToPath(new URL('../../../examples/editor/server.mjs', import.meta.url))
const DOCUMENTS = ['a', 'b', 'c']
const WAIT = { timeout: 60_000 }

function openDocument(port: number, name: string) {
  const doc = new Y.Doc()
  // Without `disableBc`, the clients in this process would also sync directly.
  const options = { WebSocketPolyfill: WebSocket as never, disableBc: true, maxBackoffTime: 200 }
  const provider = new WebsocketProvider(`ws://127.0.0.1:${port}`, name, doc, options)
  const close = (): void => {
    provider.destroy()
    doc.destroy()
  }
  const client = { name, port, text: doc.getText(), connects: 0, close }
  provider.on('status', ({ status }) => status === 'connected' && client.connects++)
  onTestFinished(close)
  return client
}

async function editThroughFailures(store: Record<string, string>): Promise<void> {
  const env = { ...store, ERL_EPMD_PORT: String(await freePort()), TSUNAGI_COOKIE: 'a cookie for the editor example' }
  const ports = await Promise.all([freePort(), freePort(), freePort()])
  const servers = new Map<number, OsProcess>()
  async function start(port: number): Promise<void> {
    const server = startNodeProcess([SERVER, String(port)], { env })
    onTestFinished(() => server[Symbol.asyncDispose]())
    servers.set(port, server)
    await server.waitForOutput(/^listening/, WAIT)
  }
  for (const port of ports) await start(port)

  const clients = DOCUMENTS.flatMap((name) => ports.map((port) => openDocument(port, name)))
  let rounds = 0
  function type(): void {
    rounds++
    for (const [index, { text }] of clients.entries()) text.insert((rounds * 7) % (text.length + 1), String(index))
  }
  async function converged(): Promise<void> {
    const lengths = range(clients.length).fill(rounds * ports.length)
    await expect.poll(() => clients.map(({ text }) => text.length), WAIT).toEqual(lengths)
    expect(new Set(clients.map(({ text }) => text.toString())).size).toBe(DOCUMENTS.length)
  }
  async function restart(port: number, signal: NodeJS.Signals): Promise<void> {
    const server = servers.get(port) as OsProcess
    server.kill(signal)
    await expect.poll(() => server.exit, WAIT).toBeDefined()
    await start(port)
  }
  type()
  await converged()

  // Every process is replaced in both ways, so every document loses its host in both ways.
  for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
    for (const port of ports) {
      const typing = setInterval(type, 40)
      type()
      await restart(port, signal).finally(() => clearInterval(typing))
      await converged()
    }
  }
  // A client has reconnected only when its own server was replaced.
  expect(clients.map(({ connects }) => connects)).toEqual(range(clients.length).fill(3))

  // Without the clients' copies, the documents must come from storage.
  const texts = DOCUMENTS.map((name) => clients.find((client) => client.name === name)?.text.toString())
  for (const client of clients) client.close()
  for (const port of ports) await restart(port, 'SIGTERM')
  const readers = DOCUMENTS.map((name) => openDocument(ports[0], name))
  await expect.poll(() => readers.map(({ text }) => text.toString()), WAIT).toEqual(texts)
}

it('the editor example has at most 40 lines of server code', () => {
  expect(readFileSync(SERVER, 'utf8').trimEnd().split('\n').length).toBeLessThanOrEqual(40)
})

it('the editor example converges through a deploy and crashes', { timeout: 300_000 }, () => editThroughFailures({}))

describeServer(POSTGRES, 'the editor example', (server) => {
  it('converges through a deploy and crashes', { timeout: 300_000 }, () =>
    editThroughFailures({ TSUNAGI_STORE: server().url }),
  )
})
