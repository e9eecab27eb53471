/** @module-tag long */
/** Runs the servers and clients of docs/messaging/stream-to-browsers.md as printed, each in its own process. */
import { once } from 'node:events'
import { mkdirSync, symlinkSync } from 'node:fs'
import { createServer, get } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { pipeline } from 'node:stream'
import { describe, expect, it, onTestFinished } from 'vitest'
import { Folder } from '../config/folder.ts'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'
import { blocksOf, top } from './pages.ts'

const WAIT = { timeout: 60_000 }
const LARGE_MESSAGE_BYTES = 16_384
const MESSAGES_PER_BATCH = 32
/** 64 MiB in all, which is far more than the guide's buffers and the kernel's can hold. */
const MAX_BATCHES = 128

const printedIn = (page: string): string[] => blocksOf(page).flatMap(({ hidden, text }) => (hidden ? [] : [text]))
const [setup, sseServer, sseClient, trpcServer, trpcClient, endStreams] = printedIn(
  'docs/messaging/stream-to-browsers.md',
)
const shutDown = printedIn('docs/operate/shutdown.md')
  .find((text) => text.includes('function shutDown'))!
  .replace('await node.leave', `${endStreams}\n$&`)

/** Goes in front of the page's request handler, as middleware would, and lets the test publish and count. */
const MIDDLEWARE = `
  import { setTimeout } from 'node:timers/promises'
  const [printedHandler] = server.listeners('request')
  const countSubscriptions = async () => (await pubsub.count('messages')).get(node.name)
  server.removeAllListeners('request').on('request', async (req, res) => {
    const { pathname, searchParams } = new URL(req.url, 'http://127.0.0.1')
    if (pathname === '/count') return res.end(JSON.stringify([await countSubscriptions(), streams.size]))
    if (pathname === '/peers') return res.end(String(pubsub.nodes().length))
    if (pathname === '/publish') {
      const message = searchParams.get('text').padEnd(Number(searchParams.get('bytes')))
      for (let n = 0; n < Number(searchParams.get('times')); n++) pubsub.broadcast('messages', message)
      return res.end('true')
    }
    if (pathname === '/until-unsubscribed') {
      console.log('holding')
      while (streams.size > 0) await setTimeout(10)
      return res.end('true')
    }
    if (req.headers['slow-session']) {
      console.log('holding')
      await new Promise((resolve) => res.once('close', resolve))
      await setTimeout(0)
      console.log('released')
    }
    printedHandler(req, res)
  })
  server.once('listening', () => console.log('listening'))`

/** What a page provides: an `EventSource` that resolves relative URLs, and the application's own functions. */
const BROWSER = `
  import { EventSource as NodeEventSource } from 'eventsource'
  globalThis.EventSource = class extends NodeEventSource {
    constructor(url, options) { super(new URL(url, process.env.ORIGIN), options) }
  }
  const reload = () => console.log('reload')
  const show = (message) => console.log(message.trimEnd())
  process.stdin.resume()`

class Server {
  readonly process: OsProcess
  readonly url: string

  constructor(process: OsProcess, port: number) {
    this.process = process
    this.url = `http://127.0.0.1:${port}`
  }

  async ask(path: string): Promise<unknown> {
    return await (await fetch(this.url + path)).json()
  }

  async publish(text: string, { bytes = 0, times = 1 } = {}): Promise<void> {
    await this.ask(`/publish?text=${text}&bytes=${bytes}&times=${times}`)
  }

  /** Waits until both the pub/sub and the page's `streams` hold this many. */
  async expectStreams(count: number): Promise<void> {
    await expect.poll(() => this.ask('/count'), WAIT).toEqual([count, count])
  }
}

/** A project with one of the page's servers and its client. Its processes end with the test. */
async function createProject(server: string, client: string) {
  const folder = new Folder({
    'server.mts': [setup, server, shutDown, MIDDLEWARE].join('\n'),
    'client.mts': [BROWSER, client].join('\n'),
  })
  onTestFinished(() => folder[Symbol.dispose]())
  mkdirSync(join(folder.path, 'node_modules'))
  symlinkSync(top, join(folder.path, 'node_modules/tsunagi'))
  for (const name of ['@trpc', 'eventsource', 'tsx'])
    symlinkSync(join(top, 'node_modules', name), join(folder.path, 'node_modules', name))
  const cluster = { ERL_EPMD_PORT: String(await freePort()), TMPDIR: folder.path, TSUNAGI_COOKIE: 'this-tests-cookie' }

  async function start(file: string, env: Record<string, string>, ready: RegExp): Promise<OsProcess> {
    const process = startNodeProcess(['--import', 'tsx', file], { cwd: folder.path, env: { ...cluster, ...env } })
    onTestFinished(() => process[Symbol.asyncDispose]())
    await process.waitForOutput(ready, WAIT)
    return process
  }

  return {
    async startServer(): Promise<Server> {
      const port = await freePort()
      return new Server(await start('server.mts', { PORT: String(port) }, /^listening$/), port)
    },
    startClient: (origin: string) => start('client.mts', { ORIGIN: origin }, /^reload$/),
  }
}

/** Starts a load balancer that forwards to `target`, or responds with 503 while it has none. */
async function startBalancer(target: Server | undefined) {
  const proxy = createServer((req, res) => {
    if (balancer.target === undefined) {
      balancer.rejected++
      return void res.writeHead(503).end()
    }
    get(balancer.target.url + req.url, { headers: req.headers, agent: false }, (response) => {
      pipeline(response, res.writeHead(response.statusCode!, response.headers), () => {})
    }).on('error', () => res.destroy())
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => proxy.close().closeAllConnections())

  const balancer = { url: `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`, target, rejected: 0 }
  return balancer
}

describe.each([
  { name: 'Server-Sent Events', path: '/events', programs: [sseServer!, sseClient!] as const },
  { name: 'tRPC', path: '/trpc/messages', programs: [trpcServer!, trpcClient!] as const },
])('streaming to browsers with $name', { timeout: 240_000, retry: 0 }, ({ path, programs }) => {
  it('releases the subscription of a client that disconnects, even before its request is handled', async () => {
    const project = await createProject(...programs)
    const server = await project.startServer()

    const impatient = get(server.url + path, { headers: { 'slow-session': 'true' } }).on('error', () => {})
    await server.process.waitForOutput(/^holding$/)
    impatient.destroy()
    await server.process.waitForOutput(/^released$/)

    const client = await project.startClient(server.url)
    await server.expectStreams(1)
    await server.publish('hello')
    await client.waitForOutput(/^hello$/)

    client.kill()
    await server.expectStreams(0)
  })

  it('drops a stalled client, which reloads when it resumes, and keeps serving the others', async () => {
    const project = await createProject(...programs)
    const server = await project.startServer()
    const [stalled, healthy] = await Promise.all([project.startClient(server.url), project.startClient(server.url)])
    await server.expectStreams(2)

    stalled.kill('SIGSTOP')
    const countSubscriptions = async () => ((await server.ask('/count')) as number[])[0]
    let sent = 0
    while (sent < MAX_BATCHES * MESSAGES_PER_BATCH && (await countSubscriptions()) === 2) {
      await server.publish('large', { bytes: LARGE_MESSAGE_BYTES, times: MESSAGES_PER_BATCH })
      sent += MESSAGES_PER_BATCH
      await healthy.waitUntil(() => healthy.output[sent], 'to catch up')
    }
    expect(await countSubscriptions()).toBe(1)

    stalled.kill('SIGCONT')
    await stalled.waitForOutput(/^reload$/, { from: 1, ...WAIT })
    await server.expectStreams(2)
    await server.publish('again')
    await Promise.all([stalled.waitForOutput(/^again$/), healthy.waitForOutput(/^again$/)])
    expect(healthy.output).toEqual(['reload', ...new Array(sent).fill('large'), 'again'])
  })

  it("ends a stalled client's stream when a shutdown starts", async () => {
    const project = await createProject(...programs)
    const server = await project.startServer()
    const stalled = await project.startClient(server.url)
    await server.expectStreams(1)
    stalled.kill('SIGSTOP')
    for (let batch = 0; batch < MAX_BATCHES && ((await server.ask('/count')) as number[])[0] === 1; batch++) {
      await server.publish('large', { bytes: LARGE_MESSAGE_BYTES, times: MESSAGES_PER_BATCH })
    }

    const drained = server.ask('/until-unsubscribed')
    await server.process.waitForOutput(/^holding$/)
    server.process.kill('SIGTERM')

    expect(await drained.finally(() => stalled.kill('SIGCONT'))).toBe(true)
  })

  it("moves a client to another server in a deploy, past a load balancer's 503", async () => {
    const project = await createProject(...programs)
    const [old, next] = await Promise.all([project.startServer(), project.startServer()])
    const balancer = await startBalancer(old)
    const client = await project.startClient(balancer.url)
    await expect.poll(() => next.ask('/peers'), WAIT).toBe(1)
    await next.publish('before')
    await client.waitForOutput(/^before$/)

    // This request succeeds only if the stream ends during the drain, since the drain's timeout would cut off both.
    const drained = old.ask('/until-unsubscribed')
    await old.process.waitForOutput(/^holding$/)
    balancer.target = undefined
    old.process.kill('SIGTERM')
    expect(await drained).toBe(true)
    expect(await old.process.exited).toEqual({ code: 0, signal: null })

    await expect.poll(() => balancer.rejected, WAIT).toBeGreaterThan(0)
    balancer.target = next
    await client.waitForOutput(/^reload$/, { from: 1, ...WAIT })
    await next.publish('after')
    await client.waitForOutput(/^after$/)
    expect(client.output).toEqual(['reload', 'before', 'reload', 'after'])
  })
})
