/**
 * @module-tag isolated
 * @module-tag slow
 */
import { describe, expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import {
  Actor,
  currentCall,
  guardCall,
  type Interceptor,
  outsideCall,
  type ProxyCall,
  withOptions,
} from '../../../src/index.ts'
import { FakeClock, withCurrentCall } from '../../../src/testing/index.ts'
import { startHosts } from '../../actors/hosts.ts'
import { failure } from '../../erlang/kernel/rpc/failure.ts'
import { clusterOf, toArray } from '../support.ts'

const mirror = {
  meta: () => currentCall().meta,
  remaining: () => currentCall().deadline - Date.now(),
}

describe('a nested call that outlives its outer call', () => {
  async function setup() {
    const clock = new FakeClock()
    const [node] = (await clusterOf(1, { clock })).nodes
    const [started, release, background] = [deferred(), deferred<string>(), deferred<unknown>()]
    const call = (module: string, timeout: number) => node.proxy<{ run(): unknown }>(module, { timeout }).run()
    const outer = {
      run() {
        background.resolve(call('middle', 60_000).catch((error: Error) => error.message))
        return started.promise
      },
    }
    const inner = {
      run() {
        started.resolve()
        return release.promise
      },
    }
    node.expose({ outer, middle: { run: () => call('inner', 90_000) }, inner, mirror }, { context: true })
    await call('outer', 1000)
    await node.proxy<typeof mirror>('mirror').meta()
    return { background: background.promise, clock, release }
  }

  it('loses the inherited deadline, and so do its own nested calls', async () => {
    const { background, clock, release } = await setup()
    clock.advance(59_000)
    release.resolve('done')
    expect(await background).toBe('done')
  })

  it('keeps its own timeout', async () => {
    const { background, clock } = await setup()
    clock.advance(60_001)
    expect(await background).toContain('60000 ms')
  })
})

it('inherits nothing in outsideCall', async () => {
  const [node] = (await clusterOf(1)).nodes
  const remote = node.proxy<typeof mirror>('mirror')
  const later = () => Promise.resolve().then(() => remote.meta())
  node.expose({ mirror, outer: { run: () => Promise.all([outsideCall(later), later()]) } }, { context: true })

  expect(await withOptions(node.proxy<{ run(): unknown }>('outer'), { meta: { user: 'ada' } }).run()).toEqual([
    {},
    { user: 'ada' },
  ])
})

describe("the signal in a proxy's interceptor", () => {
  it("is disconnected from the proxy's signal when the call ends, but not while it streams", async () => {
    const [node] = (await clusterOf(1)).nodes
    const feed = {
      async *read() {
        yield await deferred().promise
      },
      ping() {},
    }
    node.expose({ feed })
    const [controller, signals] = [new AbortController(), [] as AbortSignal[]]
    const intercept: Interceptor<ProxyCall> = (call, next) => {
      signals.push(call.signal)
      return next()
    }
    const remote = node.proxy<typeof feed>('feed', { intercept, signal: controller.signal })

    await remote.ping()
    const stream = await remote.read()
    controller.abort()
    await failure(toArray(stream))
    expect(signals.map(({ aborted }) => aborted)).toEqual([false, true])
  })
})

describe('withOptions', () => {
  it('changes the timeout, and adds meta and a signal, for its own calls only', async () => {
    const [node] = (await clusterOf(1)).nodes
    node.expose({ mirror })
    const remote = node.proxy<typeof mirror>('mirror')
    const changed = withOptions(withOptions(remote, { meta: { a: 1, b: 1 } }), { timeout: 600_000, meta: { b: 2 } })

    expect(await changed.meta()).toEqual({ a: 1, b: 2 })
    expect(await changed.remaining()).toBeGreaterThan(500_000)
    await expect(withOptions(remote, { signal: AbortSignal.abort('stop') }).meta()).rejects.toBe('stop')
    expect(await remote.meta()).toEqual({})
  })

  it("applies to actors, within their limit on a call's timeout", async () => {
    class Mirror extends Actor {
      meta() {
        return currentCall().meta
      }
    }
    const { caller } = await startHosts({ Mirror })
    const actor = caller.actor<Mirror>('Mirror', 'a')

    expect(await withOptions(actor, { meta: { user: 'ada' } }).meta()).toEqual({ user: 'ada' })
    await expect(withOptions(actor, { timeout: Number.POSITIVE_INFINITY }).meta()).rejects.toThrow('timeout')
  })

  it('calls a mock, and rejects unknown options and proxies that use erpc', async () => {
    const [node] = (await clusterOf(1)).nodes
    expect(withOptions({ count: vi.fn(() => 3) }, { timeout: 1 }).count()).toBe(3)
    expect(() => withOptions(node.proxy('mirror'), { timout: 1 } as never)).toThrow('timout')
    expect(() => withOptions(node.proxy(node.name, 'mirror'), {})).toThrow('node.proxy(module)')
  })
})

it('runs a list of interceptors from the outside in, on both sides', async () => {
  const [node] = (await clusterOf(1)).nodes
  const mark =
    (name: string): Interceptor<Pick<ProxyCall, 'meta'>> =>
    (call, next) => {
      call.meta.path = `${call.meta.path ?? ''}${name}`
      return next()
    }
  node.expose({ mirror }, { intercept: [mark('c'), mark('d')] })

  expect(await node.proxy<typeof mirror>('mirror', { intercept: [mark('a'), mark('b')] }).meta()).toEqual({
    path: 'abcd',
  })
  expect(() => node.proxy('mirror', { intercept: [undefined as never] })).toThrow('a list of functions')
})

it('gives currentCall() a value in a unit test, even after an await', async () => {
  const meta = withCurrentCall({ meta: { user: 'ada' } }, () => Promise.resolve().then(mirror.meta))
  expect(await meta).toEqual({ user: 'ada' })
  expect(currentCall).toThrow('currentCall()')
})

it.each(['result', 'stream'])("a call in a guard's cleanup outlives the cancellation of a %s", async (kind) => {
  const [caller, provider] = (await clusterOf(2)).nodes
  const [started, released] = [deferred(), deferred<unknown>()]
  const quota = { release: () => currentCall().meta.user }
  const canceled = (): Promise<unknown> => {
    started.resolve()
    return new Promise((resolve) => currentCall().signal.addEventListener('abort', resolve))
  }
  async function* stream() {
    yield await canceled()
  }
  const cleanup = (): void => released.resolve(provider.proxy<typeof quota>('quota').release())
  caller.expose({ quota })
  provider.expose(
    { job: { run: kind === 'stream' ? stream : canceled } },
    { context: true, intercept: (_, next) => guardCall(next, { cleanup }) },
  )

  const controller = new AbortController()
  const job = withOptions(caller.proxy<{ run(): void }>('job'), { signal: controller.signal, meta: { user: 'ada' } })
  const outcome = Promise.allSettled([job.run()])
  await started.promise
  controller.abort()
  await outcome
  expect(await released.promise).toBe('ada')
})

it("an uploaded generator runs in its caller's context, including its cleanup", async () => {
  const [node] = (await clusterOf(1)).nodes
  const cleanedUp = deferred<unknown>()
  async function* rows() {
    try {
      for (;;) yield await node.proxy<typeof mirror>('mirror').meta()
    } finally {
      cleanedUp.resolve(Promise.resolve().then(() => currentCall().meta))
    }
  }
  const archive = { first: async (items: AsyncIterable<unknown>) => (await items[Symbol.asyncIterator]().next()).value }
  const outer = { run: () => node.proxy<typeof archive>('archive').first(rows()) }
  node.expose({ archive, mirror, outer }, { context: true })

  const meta = { tenant: 'acme' }
  expect(await withOptions(node.proxy<typeof outer>('outer'), { meta }).run()).toEqual(meta)
  expect(await cleanedUp.promise).toEqual(meta)
})

it('a method finds what an interceptor has stored under its call, and nested calls do not get it', async () => {
  const [node] = (await clusterOf(1)).nodes
  const connections = new WeakMap<object, () => string>()
  const intercept: Interceptor = (call, next) => {
    connections.set(call, () => 'row')
    return guardCall(next, {})
  }
  const run = async () => [await node.proxy<typeof mirror>('mirror').meta(), connections.get(currentCall())?.()]
  node.expose({ mirror, outer: { run } }, { context: true, intercept })
  expect(await node.proxy<{ run: typeof run }>('outer').run()).toEqual([{}, 'row'])
})

it("withOptions adds its signal to the proxy's", async () => {
  const [node] = (await clusterOf(1)).nodes
  node.expose({ mirror })
  const [live, aborted] = [new AbortController().signal, AbortSignal.abort('enough')]
  for (const [own, added] of [
    [aborted, live],
    [live, aborted],
  ]) {
    const proxy = node.proxy<typeof mirror>('mirror', { signal: own })
    await expect(withOptions(proxy, { signal: added }).meta()).rejects.toBe('enough')
  }
})
