/** @module-tag slow */
import { once } from 'node:events'
import { createReadStream } from 'node:fs'
import { Agent, createServer, type IncomingMessage, request } from 'node:http'
import type { AddressInfo } from 'node:net'
import { PassThrough, Readable } from 'node:stream'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { OVERLOADED } from '../../../src/calls/protocol/wire.ts'
import { IncomingCall } from '../../../src/calls/provider/incoming.ts'
import { type Interceptor, type ProxyCall, type UploadedFile, withOptions } from '../../../src/index.ts'
import { FakeClock } from '../../../src/testing/index.ts'
import { Log, startHosts } from '../../actors/hosts.ts'
import { failure } from '../../erlang/kernel/rpc/failure.ts'
import { clusterOf, knowsProviders, roundTrip, toArray } from '../support.ts'

const eventually = (check: () => unknown) => vi.waitFor(check, { timeout: 20_000, interval: 1 })

const files = {
  async read(items: AsyncIterable<unknown>) {
    const kind = items instanceof Readable ? 'node' : items instanceof ReadableStream ? 'web' : 'other'
    return { kind, items: await toArray(items) }
  },
  async describe(_folder: string, file: UploadedFile) {
    const chunks = await toArray(file)
    return [file.name, file.type, file.size, Buffer.concat(chunks).length, chunks.length]
  },
  async *double(items: AsyncIterable<number>) {
    for await (const item of items) yield 2 * item
  },
  async first(items: AsyncIterable<unknown>): Promise<unknown> {
    for await (const item of items) return item
    return undefined
  },
  ignore(_items: AsyncIterable<unknown>, _other?: unknown) {},
}

async function setup(options = {}) {
  const cluster = await clusterOf(2, options)
  const [caller, provider] = cluster.nodes
  provider.expose({ files })
  await knowsProviders(caller)
  return { caller, cluster, provider, remote: caller.proxy<typeof files>('files', { timeout: 60_000 }) }
}

const numbers = Array.from({ length: 200 }, (_, i) => i)
async function* generate() {
  yield* numbers
}

describe('an upload', () => {
  it('arrives as the same kind of stream, on another node or the same one', async () => {
    const { provider, remote } = await setup()
    for (const proxy of [remote, provider.proxy<typeof files>('files')]) {
      const [web, bytes] = [Readable.toWeb(Readable.from(numbers)), new PassThrough().end('tea')]
      expect(await proxy.read({ [Symbol.asyncIterator]: generate })).toEqual({ kind: 'other', items: numbers })
      expect(await proxy.read(Readable.from(numbers))).toEqual({ kind: 'node', items: numbers })
      expect(await proxy.read(bytes)).toEqual({ kind: 'node', items: [Buffer.from('tea')] })
      expect(await proxy.read(web)).toEqual({ kind: 'web', items: numbers })
      const file = new File([new Uint8Array(300_000)], 'a.png', { type: 'image/png' })
      expect(await proxy.describe('images', file)).toEqual(['a.png', 'image/png', 300_000, 300_000, 3])
      expect(await toArray(proxy.double(generate()))).toEqual(numbers.map((it) => 2 * it))
    }
  })

  it('stays about 1 MiB ahead of the method', async () => {
    const { caller, provider } = await setup()
    const [hasRead, release] = [deferred(), deferred()]
    let produced = 0
    async function* endless() {
      for (;;) yield new Uint8Array(256 * 1024).fill(produced++)
    }
    const slow = {
      async read(chunks: AsyncIterable<Uint8Array>) {
        await chunks[Symbol.asyncIterator]().next()
        hasRead.resolve()
        await release.promise
      },
    }
    provider.expose({ slow })

    const call = caller.proxy<typeof slow>('slow', { timeout: 60_000 }).read(endless())
    await hasRead.promise
    for (let i = 0; i < 3; i++) await roundTrip(caller)
    expect(produced).toBe(4)
    release.resolve()
    await call
  })

  it('times out only after a period of inactivity', async () => {
    const clock = new FakeClock()
    const [node] = (await clusterOf(1, { clock })).nodes
    node.expose({ files })
    const remote = node.proxy<typeof files>('files', { timeout: 1000 })
    async function* slow(pauseMs: number) {
      for (const item of [1, 2, 3]) {
        clock.advance(pauseMs)
        yield item
      }
    }

    expect((await remote.read(slow(900))).items).toEqual([1, 2, 3])
    await expect(remote.read(slow(1100))).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
  })

  it('is closed however the call ends', async () => {
    const { caller, remote } = await setup()
    const through = (intercept: Interceptor<ProxyCall>) => caller.proxy<typeof files>('files', { intercept })
    const twice: Interceptor<ProxyCall> = (_, next) => next().then(next)
    const endings: ((source: Readable) => Promise<unknown>)[] = [
      (source) => remote.first(source),
      (source) => remote.ignore(source),
      (source) => remote.double(source).then((stream) => stream.return?.()),
      (source) => failure(remote.ignore(source, Symbol())),
      (source) => failure(withOptions(remote, { signal: AbortSignal.abort() }).read(source)),
      (source) => failure(withOptions(remote, { meta: { bad: Symbol() } }).read(source)),
      (source) => failure(caller.proxy<typeof files>('missing', { timeout: 1 }).read(source)),
      (source) => failure(through(() => Promise.reject(new Error('denied'))).read(source)),
      (source) => expect(through(twice).first(source)).rejects.toThrow('already been sent'),
    ]

    for (const end of endings) {
      const source = new PassThrough({ objectMode: true })
      source.write(1)
      await end(source)
      await eventually(() => expect(source.destroyed, String(end)).toBe(true))
    }
  })

  it("fails the call with its source's error, even if that comes while an interceptor waits", async () => {
    const { caller, remote } = await setup()
    await expect(remote.read(createReadStream('no-such-file.txt'))).rejects.toMatchObject({ code: 'ENOENT' })

    const source = createReadStream('no-such-file.txt')
    const closed = new Promise<void>((resolve) => source.on('close', resolve))
    const waiting = caller.proxy<typeof files>('files', { intercept: (_, next) => closed.then(next) })
    await expect(waiting.read(source)).rejects.toMatchObject({ code: 'ENOENT' })
  })

  it.each(['source', 'provider'])('never looks complete, and is not retried, if the %s fails', async (side) => {
    const { caller, cluster, provider } = await setup()
    const [started, outcome, source] = [deferred(), deferred<unknown>(), new PassThrough()]
    const read = vi.fn((items: AsyncIterable<unknown>) => {
      const all = toArray(items)
      started.resolve()
      outcome.resolve(failure(all))
      return all
    })
    provider.expose({ disk: { read } })
    const call = failure(caller.proxy<typeof files>('disk', { idempotent: true, timeout: 60_000 }).read(source))
    await started.promise
    caller.expose({ disk: { read } })

    const closed = once(source, 'close').catch(() => {})
    if (side === 'source') source.destroy(new Error('reset'))
    else await cluster.stop(provider)
    expect(await call).toMatchObject(side === 'source' ? { message: 'reset' } : { code: 'ERR_NOCONNECTION' })
    expect(await outcome.promise).toMatchObject({ code: 'ERR_CLOSED' })
    await closed
    expect(read).toHaveBeenCalledOnce()
  })

  it('goes to another provider if the first one refuses the call', async () => {
    const { caller, remote } = await setup()
    caller.expose({ files: { other() {} } })
    for (let i = 0; i < 2; i++) expect((await remote.read(generate())).items).toEqual(numbers)
  })

  it('is not sent again if a provider refuses the call after it has started to read', async () => {
    const { caller, provider } = await setup()
    const read = vi.fn(async (items: AsyncIterable<unknown>) => {
      await items[Symbol.asyncIterator]().next()
    })
    // No provider of this version refuses so late.
    using runs = vi.spyOn(IncomingCall.prototype, 'run')
    const intercept: Interceptor = async (_, next) => {
      const result = await next()
      ;(runs.mock.contexts.at(-1) as IncomingCall).refuse(OVERLOADED)
      return result
    }
    for (const node of [caller, provider]) node.expose({ disk: { read } }, { intercept })
    await knowsProviders(caller)

    await expect(caller.proxy<typeof files>('disk').read(generate())).rejects.toMatchObject({ code: 'ERR_RPC_REFUSED' })
    expect(read).toHaveBeenCalledOnce()
  })

  it('leaves an HTTP server able to respond if the method does not read the whole request', async () => {
    const { remote } = await setup()
    const server = createServer((req, res) => void remote.first(req).then(() => res.writeHead(413).end()))
    onTestFinished(() => server.close().closeAllConnections())
    await once(server.listen(0, '127.0.0.1'), 'listening')

    const client = request({ host: '127.0.0.1', port: (server.address() as AddressInfo).port, method: 'POST' })
    client.write('the start of a long body')
    const [response] = (await once(client, 'response')) as [IncomingMessage]
    client.on('error', () => {}).destroy()
    expect(response.statusCode).toBe(413)
  })

  it("leaves an HTTP client's connection usable for its next request", async () => {
    const { remote } = await setup()
    const server = createServer((req, res) => void remote.first(req).then(() => res.end()))
    const agent = new Agent({ keepAlive: true, maxSockets: 1 })
    onTestFinished(() => server.close().closeAllConnections())
    await once(server.listen(0, '127.0.0.1'), 'listening')

    const target = { host: '127.0.0.1', port: (server.address() as AddressInfo).port, method: 'POST', agent }
    const requests = [Buffer.alloc(4_000_000), 'next'].map((body) => request(target).end(body))
    for (const client of requests) {
      const [response] = (await once(client, 'response')) as [IncomingMessage]
      await once(response.resume(), 'end')
    }
    expect(requests[1]?.socket).toBe(requests[0]?.socket)
  })

  it('is rejected by an actor', async () => {
    const { caller } = await startHosts({ Log })
    const source = new PassThrough()
    await expect(caller.actor<Log>('Log', 'a').add(source)).rejects.toMatchObject({ code: 'ERR_UNSUPPORTED' })
    expect(source.destroyed).toBe(true)
  })
})

it('a file that a method passes on keeps its name, type and size', async () => {
  const [caller, provider] = (await clusterOf(2)).nodes
  const gateway = { forward: (file: UploadedFile) => caller.proxy<typeof files>('files').describe('inbox', file) }
  provider.expose({ files, gateway })

  const file = new File(['abc'], 'a.txt', { type: 'text/plain' })
  expect(await caller.proxy<typeof gateway>('gateway').forward(file)).toEqual(['a.txt', 'text/plain', 3, 3, 1])
})
