/** @module-tag slow */
// Sources that end normally although items are missing, and sources that have a second reader.
import { once } from 'node:events'
import { connect, createServer } from 'node:http2'
import type { AddressInfo } from 'node:net'
import { PassThrough, Readable, Writable } from 'node:stream'
import { expect, it, onTestFinished } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { currentCall, type Interceptor } from '../../../src/index.ts'
import { clusterOf, knowsProviders, roundTrip, toArray } from '../support.ts'

type Chunks = AsyncIterable<unknown>

async function setup(mayRead?: Promise<void>) {
  const [caller, provider] = (await clusterOf(2)).nodes
  const files = {
    save: (data: Chunks) => Promise.resolve(mayRead).then(() => toArray(data)),
    ignore(_data: Chunks) {},
    follow: (): Chunks => new PassThrough(),
  }
  provider.expose({ files })
  await knowsProviders(caller)
  return { caller, provider, files: caller.proxy<typeof files>('files', { timeout: 60_000 }) }
}

it.each(['web', 'forwarded', 'generator'] as const)(
  "a canceled %s stream fails an interceptor's loop",
  async (kind) => {
    const { caller, files, provider } = await setup()
    const sources = {
      web: () => new ReadableStream(),
      forwarded: () => files.follow(),
      async *generator() {
        yield* await once(currentCall().signal, 'abort').then(() => [])
      },
    }
    const outcome = deferred<unknown>()
    async function* collect(source: Chunks) {
      yield outcome.resolve(await toArray(source).catch((error: unknown) => error))
    }
    const intercept = (async (_, next) => collect((await next()) as Chunks)) as Interceptor
    provider.expose({ feed: { read: (): unknown => sources[kind]() } }, { intercept })

    await (await caller.proxy<{ read(): Chunks }>('feed').read()).return?.()
    expect(await outcome.promise).toMatchObject({ code: 'ERR_CLOSED' })
  },
)

it('an HTTP/2 request that is aborted before the method reads it fails the call', async () => {
  const mayRead = deferred()
  const { files } = await setup(mayRead.promise)
  const server = createServer()
  onTestFinished(() => void server.close())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const client = connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`)
  client
    .request({ ':method': 'PUT' })
    .on('error', () => {})
    .write('half')

  const [request] = await once(server, 'request')
  const call = files.save(request.on('close', mayRead.resolve))
  client.destroy()
  await expect(call).rejects.toMatchObject({ code: 'ERR_CLOSED' })
})

it("a multipart file fails at its parser's limit, and is drained if the method ignores it", async () => {
  const { files } = await setup()
  const createFile = (truncated: boolean) => Object.assign(new PassThrough().end('data'), { truncated })
  await expect(files.save(createFile(true))).rejects.toMatchObject({ code: 'ERR_LIMIT' })

  const file = createFile(false)
  await Promise.all([files.ignore(file), once(file, 'close')])
  expect(file.readableEnded).toBe(true)
})

it.each(['drains', 'closes'])('an upload waits until a pipe of its source %s', async (event) => {
  const { caller, files } = await setup()
  const source = Readable.from(new Array(100).keys())
  const copy = source.pipe(new PassThrough({ objectMode: true, highWaterMark: 2 }))
  copy.on('data', () => {}).pause()
  const call = files.save(source)
  for (let i = 0; i < 3; i++) await roundTrip(caller)
  expect(copy.writableLength).toBe(2)

  if (event === 'drains') copy.resume()
  else copy.destroy()
  expect(await call).toHaveLength(100)
})

it.each([1, 2])('an upload does not wait for a chain of %i Transforms that is read afterward', async (length) => {
  const { files } = await setup()
  const source = Readable.from(new Array(100).keys())
  let copy = source
  for (let i = 0; i < length; i++) copy = copy.pipe(new PassThrough({ objectMode: true, highWaterMark: 2 }))

  expect(await files.save(source)).toHaveLength(100)
  expect(await files.save(copy)).toHaveLength(100)
})

it('an upload waits for a slow destination behind a Transform', async () => {
  const { caller, files } = await setup()
  const [source, mayWrite] = [Readable.from(new Array(100).keys()), deferred()]
  const options = { objectMode: true, highWaterMark: 2 }
  const copy = source.pipe(new PassThrough(options))
  copy.pipe(new Writable({ ...options, write: (_chunk, _encoding, done) => mayWrite.promise.then(() => done()) }))
  const call = files.save(source)
  for (let i = 0; i < 3; i++) await roundTrip(caller)
  expect(copy.writableLength).toBeLessThanOrEqual(2)

  mayWrite.resolve()
  expect(await call).toHaveLength(100)
})

it.each(['read', 'closed', 'returned'])("a method cannot return a call's stream that has been %s", async (how) => {
  const [node] = (await clusterOf(1)).nodes
  const rows = (module: string) => node.proxy<{ rows(): Chunks }>(module).rows()
  node.expose({ db: { rows: () => Readable.from([1, 2]) } })
  const stream = await rows('db')
  node.expose({ hop: { rows: () => stream } })

  await (how === 'read' ? toArray(stream) : how === 'closed' ? stream.return?.() : rows('hop'))
  await expect(rows('hop')).rejects.toMatchObject({ code: 'ERR_CLOSED' })
})

it('a stream that never finishes closing gives up its slot', { tags: ['long'], timeout: 60_000 }, async () => {
  const [node] = (await clusterOf(1)).nodes
  const db = { rows: (): Chunks => new PassThrough({ destroy() {} }), ping: () => 'pong' }
  node.expose({ db }, { concurrency: 1 })
  const remote = node.proxy<typeof db>('db', { timeout: 20_000 })
  await (await remote.rows()).return?.()
  expect(await remote.ping()).toBe('pong')
})
