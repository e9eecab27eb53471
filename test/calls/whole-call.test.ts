/** @module-tag slow */
// What depends on the whole lifetime of a call: retries of uploads, progress, stuck code, shutdown and balancing.

import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { PassThrough, Readable } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { silentLogger } from '../../src/base/logger.ts'
import { deferred } from '../../src/base/wait.ts'
import { type CallInfo, currentCall, guardCall, type Interceptor, type ProxyCall } from '../../src/index.ts'
import { internalsOf } from '../../src/node/internals.ts'
import { FakeClock } from '../../src/testing/index.ts'
import { clusterOf, knowsProviders, roundTrip, toArray } from './support.ts'

type Rows = AsyncIterable<unknown>
type Importer = { load(rows: Rows): Promise<unknown> }
const range = (length: number) => Array.from({ length }, (_, i) => i)

async function* wrap(rows: Rows | unknown[]) {
  yield* rows
}

describe.each(['proxy', 'provider'])("a %s's interceptor that runs a method with an upload twice", (side) => {
  async function load(intercept: Interceptor<CallInfo>): Promise<unknown> {
    const [node] = (await clusterOf(1)).nodes
    node.expose({ importer: { load: (rows: Rows) => toArray(rows) } }, side === 'provider' ? { intercept } : {})
    return node.proxy<Importer>('importer', side === 'proxy' ? { intercept } : {}).load(Readable.from([1, 2]))
  }
  const twice = <Result>(call: CallInfo, next: () => Promise<Result>, rows: Rows | unknown[]) => {
    const run = () => {
      call.args = [wrap(rows)]
      return next()
    }
    return run().then(run)
  }

  it.each<[string, Interceptor<CallInfo>]>([
    ['in sequence', (_, next) => next().then(next)],
    ['concurrently', async (_, next) => (await Promise.all([next(), next()]))[0]],
    ['with a new wrapper', (call, next) => twice(call, next, call.args[0] as Rows)],
  ])('fails %s', async (_, intercept) => {
    await expect(load(intercept)).rejects.toMatchObject({ code: 'ERR_UNSUPPORTED' })
  })

  it('succeeds if it has buffered the upload', async () => {
    expect(await load(async (call, next) => twice(call, next, await toArray(call.args[0] as Rows)))).toEqual([1, 2])
  })
})

it.each<[string, (rows: Readable) => Rows | Promise<Rows>]>([
  ['unchanged', (rows) => rows],
  ['in a generator', wrap],
  ['through a pipe', (rows) => rows.pipe(new PassThrough({ objectMode: true, highWaterMark: 100 }))],
  ['from a buffer', async (rows) => wrap(await toArray(rows))],
])('an upload that two hops pass on %s times out only when nobody reads it', async (how, transform) => {
  const clock = new FakeClock()
  const [node] = (await clusterOf(1, { clock })).nodes
  const proxy = (module: string) => node.proxy<Importer>(module, { timeout: 1000 })
  const forwardTo = (module: string) => ({ load: async (rows: Readable) => proxy(module).load(await transform(rows)) })
  async function load(rows: Rows): Promise<void> {
    for await (const ms of rows) {
      for (const _ of range(6)) await setImmediate()
      clock.advance(ms as number)
    }
  }
  node.expose({ a: forwardTo('b'), b: forwardTo('c'), c: { load } }, { context: how === 'from a buffer' })

  await proxy('a').load(Readable.from(range(80).fill(200)))
  await expect(proxy('a').load(Readable.from([200, 1100]))).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
})

it.each([true, false])('an upload keeps objectMode: %s, even if only its state declares it', async (objectMode) => {
  const [node] = (await clusterOf(1)).nodes
  node.expose({ importer: { load: async (rows: Readable) => [rows.readableObjectMode, await toArray(rows)] } })
  const items = objectMode ? ['ann', '', { id: 1 }] : [Buffer.from('ann')]
  const source = Object.defineProperty(Readable.from(items, { objectMode }), 'readableObjectMode', { value: undefined })
  expect(await node.proxy<Importer>('importer').load(source)).toEqual([objectMode, items])
})

it('logs a canceled call that does not stop, and reports it while it holds a slot', async () => {
  const [clock, warn, controller] = [new FakeClock(), vi.fn(), new AbortController()]
  const [node] = (await clusterOf(1, { clock, logger: { ...silentLogger, warn } })).nodes
  const stop = deferred()
  const shrink = vi.fn(() => stop.promise)
  node.expose({ limited: { shrink: () => shrink() } }, { concurrency: 1 })
  node.expose({ free: { shrink: () => shrink() } })
  const calls = ['limited', 'free'].map((module) => node.proxy(module, { signal: controller.signal }).shrink?.())
  await vi.waitFor(() => expect(shrink).toHaveBeenCalledTimes(2))
  controller.abort()
  await Promise.allSettled(calls)
  await setImmediate()

  clock.advance(9000)
  expect(warn).not.toHaveBeenCalled()
  clock.advance(120_000)
  expect(warn.mock.calls.map(([{ method }]) => method)).toEqual(['limited.shrink', 'free.shrink'])
  expect(node.conditions.list()).toMatchObject([{ kind: 'stuck-call', subject: 'limited.shrink' }])
  stop.resolve()
  await setImmediate()
  clock.advance(3000)
  expect(node.conditions.list()).toEqual([])
})

it('logs the fields of a thrown plain object', async () => {
  const warn = vi.fn()
  const [node] = (await clusterOf(1, { logger: { ...silentLogger, warn } })).nodes
  node.expose({ files: { stat: () => Promise.reject({ status_code: 404, body: 'not found' }) } })
  await expect(node.proxy('files').stat?.()).rejects.toThrow()
  expect(warn.mock.calls[0]?.[1]).toMatch(/^files.stat threw .*{ status_code: 404, body: 'not found' }$/)
})

it.each(['proxy', 'rpc'])('cancelRunning waits for the finally and cleanup of a call through %s', async (route) => {
  const [caller, provider] = (await clusterOf(2)).nodes
  const [started, steps] = [deferred(), [] as string[]]
  const step = (name: string) => setImmediate().then(() => steps.push(name))
  async function* follow() {
    try {
      started.resolve()
      yield await once(currentCall().signal, 'abort')
    } finally {
      await step('finally')
    }
  }
  provider.expose({ feed: { follow } }, { intercept: (_, next) => guardCall(next, { cleanup: () => step('cleanup') }) })
  const call = route === 'rpc' ? caller.rpc(provider.name, 'feed', 'follow') : caller.proxy('feed').follow?.()
  call?.catch(() => {})
  await started.promise

  const { calls } = internalsOf(provider)
  expect(calls.running).toEqual(['feed.follow'])
  await calls.cancelRunning()
  expect([steps, calls.running]).toEqual([['finally', 'cleanup'], []])
})

describe('balancing', () => {
  async function setup() {
    const clock = new FakeClock()
    const [caller, ...providers] = (await clusterOf(3, { clock })).nodes
    const reached: number[] = []
    const create = (i: number) => ({
      stat: () => i,
      write: () => (i === 0 ? Promise.reject(new Error('the disk is full')) : i),
      async *follow(signal: AbortSignal) {
        reached.push(i)
        if (i === 1) yield i
        await once(signal, 'abort')
      },
    })
    for (const [i, node] of providers.entries()) node.expose({ files: create(i) })
    await knowsProviders(caller)
    return { caller, clock, reached, files: caller.proxy<ReturnType<typeof create>>('files') }
  }

  it('ejects a provider only for the method that fails', async () => {
    const { files } = await setup()
    const [stats, writes] = [[] as unknown[], [] as unknown[]]
    for (const _ of range(30)) {
      stats.push(await files.stat())
      writes.push(await files.write().catch(() => 0))
    }
    expect([stats, writes].map((all) => all.filter((i) => i === 0).length)).toEqual([15, 5])
  })

  it.each([
    ['TimeoutError', 5],
    ['AbortError', 10],
  ])('after streams that end with %s before an item, sends their provider %i of 20', async (name, count) => {
    const { caller, clock, files, reached } = await setup()
    for (const _ of range(20)) {
      const controller = new AbortController()
      const read = Promise.allSettled([toArray(files.follow(controller.signal))])
      for (const _ of range(2)) await roundTrip(caller)
      clock.advance(10)
      controller.abort(new DOMException('stop', name))
      await read
    }
    expect(reached.filter((i) => i === 0)).toHaveLength(count)
  })

  it('sends new streams to the provider with the fewest open ones, and still spreads other calls', async () => {
    const { files, reached } = await setup()
    const streams: AsyncIterator<unknown>[] = []
    for (const _ of range(16)) {
      streams.push(await files.follow(new AbortController().signal))
      if (streams.length !== 12) continue
      for (const [i, stream] of streams.entries()) if (reached[i] === 0) await stream.return?.()
    }
    expect(reached.slice(12)).toEqual([0, 0, 0, 0])
    expect((await files.stat()) + (await files.stat())).toBe(1)
  })
})

it('open streams on a healthy provider do not send every call to broken ones', async () => {
  const [caller, healthy, ...broken] = (await clusterOf(4, { clock: new FakeClock() })).nodes
  const follow = async () => new PassThrough()
  healthy.expose({ feed: { follow } })
  const feed = caller.proxy<{ follow: typeof follow }>('feed')
  const streams = [await feed.follow()]
  for (const node of broken) node.expose({ feed: { follow: () => Promise.reject(new Error('no database')) } })
  await knowsProviders(caller)

  for (const _ of range(100))
    await feed.follow().then(
      (stream) => streams.push(stream),
      () => {},
    )
  expect(streams.length).toBeGreaterThan(70)
})

it('an upload from readline keeps the lines that arrive while an interceptor waits', async () => {
  const [node] = (await clusterOf(1)).nodes
  node.expose({ importer: { load: (rows: Rows) => toArray(rows) } })
  const input = new PassThrough()
  const intercept: Interceptor<CallInfo> = async (_, next) => {
    input.write('a\n')
    await setImmediate()
    const result = next()
    input.end('b\n')
    return result
  }
  expect(await node.proxy<Importer>('importer', { intercept }).load(createInterface({ input }))).toEqual(['a', 'b'])
})

it('an abort stops a stream that has arrived whole', async () => {
  const [caller, provider] = (await clusterOf(2)).nodes
  const [controller, list] = [new AbortController(), () => wrap([1, 2, 3])]
  provider.expose({ feed: { list } })
  const stream = await caller.proxy<{ list: typeof list }>('feed', { signal: controller.signal }).list()
  await stream.next()
  await roundTrip(caller)
  controller.abort('stop')
  await expect(stream.next()).rejects.toBe('stop')
})

it('a stream that times out before its first item is no success on either side', async () => {
  const [caller, provider] = (await clusterOf(2)).nodes
  const controller = new AbortController()
  provider.expose({ feed: { follow: () => new PassThrough() } })
  await caller.proxy('feed', { signal: controller.signal }).follow?.()
  controller.abort(new DOMException('too late', 'TimeoutError'))
  await roundTrip(caller)
  expect(internalsOf(caller).calls.core.processes.responseTimes.report()).toMatchObject([{ ok: 0, timeout: 1 }])
  expect(internalsOf(provider).calls.stats.report()).toMatchObject([{ ok: 0, canceled: 1 }])
})

it('a method that an interceptor has given up on keeps its slot, and its signal aborts', async () => {
  const [node] = (await clusterOf(1)).nodes
  const [aborted, stop] = [deferred(), deferred()]
  function query(): Promise<void> {
    currentCall().signal.onabort = () => aborted.resolve()
    return stop.promise
  }
  const intercept: Interceptor = (_, next) => Promise.race([next(), Promise.reject(new Error('too slow'))])
  node.expose({ db: { query } }, { intercept, concurrency: 1, queue: 0 })
  const db = node.proxy<{ query: typeof query }>('db')

  await expect(db.query()).rejects.toThrow('too slow')
  await expect(db.query()).rejects.toMatchObject({ code: 'ERR_OVERLOADED' })
  await aborted.promise
  stop.resolve()
  await setImmediate()
  await expect(db.query()).rejects.toThrow('too slow')
})

it('a stream that is returned as a list keeps each state of a reused item', async () => {
  const [caller, provider] = (await clusterOf(2)).nodes
  async function* list() {
    for (const item = { done: 0.5 }; item.done < 2; item.done++) yield item
  }
  provider.expose({ feed: { list } })
  expect(await caller.rpc(provider.name, 'feed', 'list')).toEqual([{ done: 0.5 }, { done: 1.5 }])
})

it('a canceled generator can read a stream to clean up, but cannot keep one open', async () => {
  const clock = new FakeClock()
  const [node] = (await clusterOf(1, { clock })).nodes
  const outcome = deferred<unknown[]>()
  const feed = { follow: (): Rows => new PassThrough(), list: () => wrap([1]) }
  const remote = node.proxy<typeof feed>('feed')
  async function* follow() {
    await once(currentCall().signal, 'abort')
    const [listed, idle] = [await toArray(remote.list()), await remote.follow()]
    clock.advance(3000)
    yield outcome.resolve([listed, await idle.next().catch(({ code }) => code)])
  }
  node.expose({ feed, hop: { follow } }, { context: true })

  await (await node.proxy<{ follow: typeof follow }>('hop').follow()).return?.()
  expect(await outcome.promise).toEqual([[1], 'ERR_CLOSED'])
})

it('a canceled method that is still running keeps a stream that has its own signal', async () => {
  const clock = new FakeClock()
  const [node] = (await clusterOf(1, { clock })).nodes
  const [controller, outcome, source] = [
    new AbortController(),
    deferred<unknown>(),
    new PassThrough({ objectMode: true }),
  ]
  const intercept: Interceptor<ProxyCall> = (call, next) => {
    call.signal = new AbortController().signal
    return next()
  }
  async function drain(): Promise<void> {
    controller.abort()
    if (!currentCall().signal.aborted) await once(currentCall().signal, 'abort')
    const rows = await node.proxy<{ follow(): Rows }>('feed', { intercept }).follow()
    clock.advance(3000)
    source.end(1)
    outcome.resolve(await toArray(rows).catch(({ code }) => code))
  }
  node.expose({ feed: { follow: () => source }, hop: { drain } }, { context: true })

  await expect(node.proxy<{ drain(): void }>('hop', { signal: controller.signal }).drain()).rejects.toThrow('abort')
  expect(await outcome.promise).toEqual([1])
})

it('cleanup waits until a canceled Node.js stream has closed', async () => {
  const [node] = (await clusterOf(1)).nodes
  const source = new PassThrough({ destroy: (_, done) => void setImmediate(null).then(done) })
  const wasClosed = deferred<boolean>()
  const intercept: Interceptor = (_, next) => guardCall(next, { cleanup: () => wasClosed.resolve(source.closed) })
  node.expose({ feed: { follow: () => source } }, { intercept })
  await (await node.proxy<{ follow(): Rows }>('feed').follow()).return?.()
  expect(await wasClosed.promise).toBe(true)
})

it('a provider counts a stream that times out after an item as canceled, and one that is left as ok', async () => {
  const [caller, provider] = (await clusterOf(2)).nodes
  provider.expose({ feed: { follow: () => wrap(range(1000)) } })
  for (const name of ['TimeoutError', 'AbortError']) {
    const controller = new AbortController()
    await (await caller.proxy<{ follow(): Rows }>('feed', { signal: controller.signal }).follow()).next()
    controller.abort(new DOMException('stop', name))
  }
  await roundTrip(caller)
  expect(internalsOf(provider).calls.stats.report()).toMatchObject([{ ok: 1, canceled: 1 }])
})

it('treats an error with a registered codec as expected', async () => {
  class NotFound extends Error {}
  const types = {
    NotFound: { is: (it: unknown) => it instanceof NotFound, encode: () => 0, decode: () => new NotFound() },
  }
  const logged: unknown[] = []
  const log = (_: unknown, message: string) => void logged.push(message)
  const [node] = (await clusterOf(1, { types, logger: { debug() {}, info() {}, warn: log, error: log } })).nodes
  node.expose({ users: { get: () => Promise.reject(new NotFound()) } })

  await expect(node.proxy<{ get(): void }>('users').get()).rejects.toBeInstanceOf(NotFound)

  expect(internalsOf(node).calls.core.processes.responseTimes.report()).toMatchObject([{ expected: 1, error: 0 }])
  expect(internalsOf(node).calls.stats.report()).toMatchObject([{ expected: 1, error: 0 }])
  expect(logged).toEqual([])
})
