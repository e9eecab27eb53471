/** @module-tag slow */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createServer, type IncomingMessage, request, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { PassThrough, Readable } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { Actor, type Interceptor, type ProxyCall, type UploadedFile } from '../../../src/index.ts'
import { startHosts } from '../../actors/hosts.ts'
import { failure } from '../../erlang/kernel/rpc/failure.ts'
import { clusterOf, knowsProviders, toArray } from '../support.ts'

type Source = AsyncIterable<unknown>

const ALREADY_READ = { code: 'ERR_CLOSED', message: expect.stringContaining('already been read') }

const textOf = async (source: Source) => (await toArray(source)).join('')
const letters = () => Readable.from(['ab', 'cd', 'ef'].map((it) => Buffer.from(it)))
const webLetters = () => ReadableStream.from(['ab', 'cd', 'ef'])
async function* generate() {
  yield* ['ab', 'cd', 'ef']
}

/** Its iterator bypasses its buffer, as a Mongoose cursor's does. */
function cursor(): Readable {
  const rows = generate()
  const stream: Readable = new Readable({
    objectMode: true,
    read: () => void rows.next().then(({ value }) => stream.push(value ?? null)),
  })
  return Object.assign(stream, { [Symbol.asyncIterator]: () => rows })
}

/** Resolves with a request as soon as its server has it. */
async function incomingRequest(body: string) {
  const server = createServer()
  onTestFinished(() => server.close().closeAllConnections())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const client = request({ host: '127.0.0.1', port: (server.address() as AddressInfo).port, method: 'POST' })
  client.setHeader('connection', 'keep-alive').on('error', () => {})
  client.write(body)
  const [req, res] = (await once(server, 'request')) as [IncomingMessage, ServerResponse]
  return { client, req, res }
}

const ROUTES = [
  'a remote upload',
  'a local upload',
  'an upload whose interceptor waits',
  'a remote result',
  'a local result',
  "an actor's result",
  "an async actor method's result",
] as const

/** Returns a function that sends a source, whose first read comes after `wait`, and resolves to what has arrived. */
async function setup(route: (typeof ROUTES)[number]) {
  let current: { open(): Source; wait(): Promise<unknown> }
  class Pipe extends Actor {
    give(): Source {
      return current.open()
    }
    async giveLater(): Promise<Source> {
      await nextTurn()
      return current.open()
    }
  }
  const intercept: Interceptor = async (_, next) => {
    const result = await next()
    await current.wait()
    return result
  }
  const { caller, host } = await startHosts({ Pipe }, route === "an actor's result" ? { intercept } : {})
  const pipe = { give: () => current.open(), take: (source: Source) => current.wait().then(() => textOf(source)) }
  host.expose({ pipe }, { intercept })
  await knowsProviders(caller)

  const options = route.endsWith('waits')
    ? { intercept: ((_, next) => current.wait().then(next)) as Interceptor<ProxyCall> }
    : {}
  const proxy = (route.includes('local') ? host : caller).proxy<typeof pipe>('pipe', { timeout: 60_000, ...options })
  const actor = caller.actor<Pipe>('Pipe', 'a')
  return (open: () => Source, wait: () => Promise<unknown> = nextTurn): Promise<string> => {
    current = { open, wait }
    if (route.includes('upload')) return proxy.take(open())
    if (!route.includes('actor')) return textOf(proxy.give())
    return textOf(route.includes('async') ? actor.giveLater() : actor.give())
  }
}

describe.each(ROUTES)('%s', (route) => {
  it('has every chunk of its source, however late it is read', async () => {
    const send = await setup(route)
    const [seen, copy] = [[] as unknown[], new PassThrough()]
    const sources: (() => Source)[] = [
      () => letters().on('data', (chunk) => seen.push(chunk)),
      () => letters().resume(),
      () => letters().pause(),
      () => {
        const source = letters()
        source.pipe(copy)
        return source
      },
      () => new PassThrough().end('abcdef'),
      () => new PassThrough({ encoding: 'hex' }).end(Buffer.from('abcdef', 'hex')).resume(),
      cursor,
      webLetters,
      generate,
    ]
    for (const open of sources) expect(await send(open), String(open)).toBe('abcdef')
    expect([seen.join(''), await textOf(copy)]).toEqual(['abcdef', 'abcdef'])
    expect(await send(() => new PassThrough().end())).toBe('')

    let exited: Promise<unknown>
    const stdout = (): Source => {
      const child = spawn(process.execPath, ['-e', 'process.stdout.write("abcdef")'])
      exited = once(child, 'exit').then(() => nextTurn())
      return child.stdout
    }
    expect(await send(stdout, () => exited)).toBe('abcdef')
  })

  it('fails if its source has been consumed or is unusable', async () => {
    const send = await setup(route)
    const [ended, web, canceled, generator] = [letters(), webLetters(), webLetters(), generate()]
    const flowing = new PassThrough().resume()
    flowing.write('ab')
    await Promise.all([toArray(ended), toArray(web), canceled.cancel(), send(() => generator)])
    const { req, res } = await incomingRequest('ab')
    await once(res.end(), 'close')
    for (const [i, source] of [ended, flowing, web, canceled, generator, req].entries()) {
      expect(await failure(send(() => source)), `source ${i}`).toMatchObject(ALREADY_READ)
    }
    expect(flowing.destroyed).toBe(true)

    const locked = webLetters()
    locked.getReader()
    await expect(send(() => locked)).rejects.toThrow('locked')
    if (!route.includes('upload')) await expect(send(() => new Blob(['ab']) as never)).rejects.toThrow('cannot be sent')
    await expect(send(() => letters().destroy())).rejects.toThrow('Premature close')
    await expect(send(() => letters().destroy(new Error('reset')))).rejects.toThrow('reset')
    const aborted = await incomingRequest('ab')
    aborted.client.destroy()
    await expect(send(() => aborted.req)).rejects.toThrow('aborted')
    expect(await send(letters)).toBe('abcdef')
  })

  it(
    route.includes('upload') ? 'fails if its source is partly read' : 'can be the rest of a paused stream',
    async () => {
      const send = await setup(route)
      const stream = new PassThrough().end('abcdef')
      stream.read(2)
      const rest = webLetters()
      for await (const _ of rest.values({ preventCancel: true })) break
      for (const source of [stream, rest]) {
        if (route.includes('upload')) expect(await failure(send(() => source))).toMatchObject(ALREADY_READ)
        else expect(await send(() => source)).toBe('cdef')
      }
    },
  )
})

describe('an upload', () => {
  async function expose<Api extends object>(api: Api, intercept?: Interceptor<ProxyCall>) {
    const [caller, provider] = (await clusterOf(2)).nodes
    provider.expose({ api: api as object })
    await knowsProviders(caller)
    return caller.proxy<Api>('api', { intercept: intercept ?? [], timeout: 60_000 })
  }

  it('has the whole body of a request that is answered before it is read', async () => {
    const answered = deferred()
    const remote = await expose({ take: (body: Source) => answered.promise.then(() => textOf(body)) })
    const { client, req, res } = await incomingRequest('a'.repeat(70_000))
    await vi.waitFor(() => expect(req.readableLength).toBeGreaterThanOrEqual(req.readableHighWaterMark))
    const text = remote.take(req)
    await once(res.end(), 'close')
    client.end('b'.repeat(1000))
    answered.resolve()
    expect((await text).length).toBe(71_000)
  })

  it('fails if Node.js has discarded the body of its request without emitting a chunk', async () => {
    const remote = await expose({ take: textOf })
    const { client, req, res } = await incomingRequest('')
    await once(res.end(), 'close')
    client.end('ab')
    expect(req.readableDidRead).toBe(false)
    expect(await failure(remote.take(req))).toMatchObject(ALREADY_READ)
  })

  it('cannot be passed on inside an object, where a file would lose its bytes', async () => {
    const remote: { forward(file: Blob, isCopy: boolean): Promise<unknown>; save(form: object): unknown } =
      (await expose({
        forward: (file: UploadedFile, isCopy: boolean) => remote.save({ file: isCopy ? { ...file, name: 'b' } : file }),
        save() {},
      })) as never
    for (const isCopy of [false, true]) {
      await expect(remote.forward(new Blob(['ab']), isCopy)).rejects.toThrow(/save was not called.*its own argument/)
    }
  })

  it('fails if another reader takes a chunk', async () => {
    const remote = await expose({ take: textOf })
    const source = new PassThrough().end('abcdef')
    const text = remote.take(source)
    source.read(2)
    expect(await failure(text)).toMatchObject(ALREADY_READ)
  })

  it.each([letters, generate])('keeps its source when a second call is given the same one', async (open) => {
    const remote = await expose({ take: textOf })
    const source = open()
    const [first, second] = [remote.take(source), failure(remote.take(source))]
    expect(await second).toMatchObject(ALREADY_READ)
    expect(await first).toBe('abcdef')
  })

  it('can be piped by an interceptor, whether it sends the copy or the original', async () => {
    for (const sendsCopy of [true, false]) {
      const remote = await expose({ take: textOf }, async (call, next) => {
        await nextTurn()
        const copy = (call.args[0] as Readable).pipe(new PassThrough())
        if (sendsCopy) call.args = [copy]
        return next()
      })
      expect(await remote.take(letters())).toBe('abcdef')
    }
  })

  it('cannot be the rest of a result', async () => {
    const remote = await expose({ give: generate, take: textOf })
    expect(await remote.take(await remote.give())).toBe('abcdef')
    const result = await remote.give()
    for await (const _ of result) break
    expect(await failure(remote.take(result))).toMatchObject(ALREADY_READ)
  })

  it('fails a second loop after its method has left the first one', async () => {
    const remote = await expose({
      async peek(source: Source) {
        for await (const _ of source) break
        return textOf(source)
      },
      twice: (file: UploadedFile) => textOf(file).then(() => textOf(file)),
    })
    for (const source of [generate(), new Blob(['ab']) as never]) {
      expect(await failure(remote.peek(source))).toMatchObject(ALREADY_READ)
    }
    expect(await failure(remote.twice(new Blob(['ab']) as never))).toMatchObject(ALREADY_READ)
  })

  it('reports its interruption to every loop', async () => {
    async function* broken() {
      yield 'ab'
      throw new Error('reset')
    }
    const retried = deferred<string>()
    const take = (source: Source) => textOf(source).catch(() => retried.resolve(textOf(source).catch(String)))
    const remote = await expose({ take })
    await expect(remote.take(broken())).rejects.toThrow('reset')
    expect(await retried.promise).toContain('interrupted')
  })

  it('keeps the strings of a stream that has an encoding', async () => {
    const remote = await expose({ take: (source: Source) => toArray(source) })
    expect(await remote.take(new PassThrough({ encoding: 'latin1' }).end(Buffer.of(0xe9)))).toEqual(['é'])
  })
})
