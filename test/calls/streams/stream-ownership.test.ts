/**
 * @module-tag isolated
 * @module-tag slow
 */
import { once } from 'node:events'
import { createReadStream } from 'node:fs'
import { Readable } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { Actor, currentCall, guardCall, type Interceptor, type ProxyCall } from '../../../src/index.ts'
import { startHosts } from '../../actors/hosts.ts'
import { failure } from '../../erlang/kernel/rpc/failure.ts'
import { subscribeToCalls } from '../../support/call-channels.ts'
import { clusterOf, knowsProviders, toArray } from '../support.ts'

const KINDS = ['value', 'generator', 'Node.js stream', 'web stream'] as const
const BEHAVIORS = ['pass', 'wrap', 'throw', 'replace', 'repeat'] as const
const ENDINGS = ['completion', 'error', 'cancellation', 'timeout', 'disconnection', 'leave'] as const

const eventually = (check: () => unknown) => vi.waitFor(check, { timeout: 20_000, interval: 1 })
const isStream = (value: unknown): value is AsyncIterable<unknown> => Symbol.asyncIterator in new Object(value)

/** A method that holds a resource until its result has ended, behind an interceptor that lends it a connection. */
function createService(kind: (typeof KINDS)[number], behavior: (typeof BEHAVIORS)[number], ending: string) {
  const counts = { resources: 0, lent: 0, released: 0, releasedEarly: 0 }
  const started = deferred()

  async function work(signal: AbortSignal): Promise<string> {
    if (ending === 'error') throw new Error('password rejected')
    // A result that is dropped or repeated must arrive first.
    const arrives = ending === 'completion' || (kind === 'value' && behavior !== 'pass' && behavior !== 'wrap')
    if (!arrives && !signal.aborted) await once(signal, 'abort')
    return 'item'
  }
  async function* generate(signal: AbortSignal) {
    counts.resources++
    try {
      yield await work(signal)
    } finally {
      await setImmediate()
      counts.resources--
    }
  }
  function open(): unknown {
    const { signal } = currentCall()
    started.resolve()
    if (kind === 'generator') return generate(signal)

    counts.resources++
    const close = (): void => void counts.resources--
    if (kind === 'value') return work(signal).finally(close)
    if (kind === 'Node.js stream') {
      const read = () => void work(signal).then((it) => stream.push(it) && stream.push(null), fail)
      const stream: Readable = new Readable({ objectMode: true, read }).on('close', close)
      const fail = (error: Error) => stream.destroy(error)
      return stream
    }
    let isOpen = true
    const closeOnce = (): void => {
      if (isOpen) close()
      isOpen = false
    }
    const pull = async (out: ReadableStreamDefaultController) => {
      out.enqueue(await work(signal).finally(closeOnce))
      out.close()
    }
    return new ReadableStream({ pull, cancel: closeOnce }, { highWaterMark: 0 })
  }

  const lend: Interceptor = async (_, next) => {
    await setImmediate()
    counts.lent++
    return guardCall(next, {
      mapError: () => new Error('hidden'),
      cleanup() {
        counts.released++
        if (kind === 'generator' && behavior !== 'repeat' && counts.resources > 0) counts.releasedEarly++
      },
    })
  }
  async function outer(_: unknown, next: () => Promise<unknown>): Promise<unknown> {
    const result = await next()
    if (ending === 'timeout' && !currentCall().signal.aborted) await once(currentCall().signal, 'abort')
    if (behavior === 'throw') throw new Error('denied')
    if (behavior === 'replace') return 'other'
    if (behavior === 'repeat') return next()
    if (behavior === 'pass' || !isStream(result)) return result
    return (async function* () {
      yield* result
    })()
  }
  return { counts, open, started: started.promise, intercept: [outer as Interceptor, lend] }
}

describe.each(ENDINGS)('a call that ends by %s', (ending) => {
  it('closes every kind of result and releases every connection, whatever the interceptors do', async () => {
    const cluster = await clusterOf(2)
    const [caller, provider] = cluster.nodes
    const controller = new AbortController()
    const cases = KINDS.flatMap((kind) =>
      BEHAVIORS.map((behavior) => ({ name: `${kind} ${behavior}`, ...createService(kind, behavior, ending) })),
    )
    for (const { intercept, name, open } of cases) provider.expose({ [name]: { open } }, { intercept, context: true })
    await knowsProviders(caller)

    const outcomes = cases.map(async ({ name }) => {
      const options = { signal: controller.signal, timeout: ending === 'timeout' ? 500 : 60_000 }
      const result: unknown = await caller.proxy<{ open(): unknown }>(name, options).open()
      return isStream(result) ? await toArray(result) : result
    })
    const settled = Promise.allSettled(outcomes)
    if (ending !== 'timeout') await Promise.all(cases.map(({ started }) => started))
    if (ending === 'cancellation') controller.abort()
    if (ending === 'disconnection') await cluster.stop(caller)
    if (ending === 'leave') await provider.leave({ deadline: 50 })

    const messages = (await settled).map((it) => (it.status === 'rejected' ? it.reason.message : String(it.value)))
    expect(messages.join()).not.toContain('password')
    const passed = messages.filter((_, i) => /pass|wrap/.test(cases[i]?.name ?? ''))
    if (ending === 'completion') expect(new Set(passed)).toEqual(new Set(['item']))
    if (ending === 'error') expect(new Set(passed)).toEqual(new Set(['hidden']))
    await eventually(() => {
      for (const { counts, name } of cases) {
        expect(counts, name).toEqual({ resources: 0, lent: counts.lent, released: counts.lent, releasedEarly: 0 })
      }
    })
  })
})

describe('a stream that fails before its first read', () => {
  function createMissingFile() {
    const failed = deferred()
    const read = () => createReadStream('no-such-file.txt').on('close', failed.resolve)
    const intercept: Interceptor = async (_, next) => {
      const result = await next()
      await failed.promise
      return result
    }
    return { read, intercept }
  }

  it('fails the call to a module', async () => {
    const [node] = (await clusterOf(1)).nodes
    const { intercept, read } = createMissingFile()
    node.expose({ files: { read } }, { intercept })
    await expect(toArray(node.proxy<{ read: typeof read }>('files').read())).rejects.toMatchObject({ code: 'ENOENT' })
  })

  it('fails the call to an actor', async () => {
    const { intercept, read } = createMissingFile()
    class Files extends Actor {
      async open() {
        return read()
      }
    }
    const { caller } = await startHosts({ Files }, { intercept })
    await expect(toArray(caller.actor<Files>('Files', 'a').open())).rejects.toMatchObject({ code: 'ENOENT' })
  })
})

describe('a stream that an interceptor drops', () => {
  const deny = async (_: unknown, next: () => Promise<unknown>): Promise<never> => {
    await next()
    throw new Error('denied')
  }
  const idle = () => new Readable({ read() {} })

  it('is closed for a caller that uses erpc, and by an actor', async () => {
    const [first, second] = [idle(), idle()]
    class Feed extends Actor {
      read() {
        return second
      }
    }
    const { caller, host } = await startHosts({ Feed }, { intercept: deny })
    host.expose({ feed: { read: () => first } }, { intercept: deny })

    await failure(caller.rpc(host.name, 'feed', 'read'))
    await failure(caller.actor<Feed>('Feed', 'a').read())
    expect([first.destroyed, second.destroyed]).toEqual([true, true])
  })

  it('is closed by a proxy, which runs the cleanup of inner interceptors', async () => {
    const [node] = (await clusterOf(1)).nodes
    const [source, cleanup] = [idle(), vi.fn()]
    node.expose({ feed: { read: () => source } })

    const guard: Interceptor<ProxyCall> = (_, next) => guardCall(next, { cleanup })
    await failure(node.proxy<{ read(): Readable }>('feed', { intercept: [deny, guard] }).read())
    await eventually(() => expect([source.destroyed, cleanup.mock.calls.length]).toEqual([true, 1]))
  })
})

it("ends a provider's span when the stream ends, with its error", async () => {
  const [node] = (await clusterOf(1)).nodes
  const [reported, release] = [deferred<unknown>(), deferred()]
  onTestFinished(subscribeToCalls('serve', ({ error }) => reported.resolve(error)))
  async function* read() {
    yield 1
    await release.promise
    throw new Error('late')
  }
  node.expose({ feed: { read } })

  const stream = await node.proxy<{ read: typeof read }>('feed').read()
  await stream.next()
  release.resolve()
  await failure(stream.next())
  expect(await reported.promise).toMatchObject({ message: 'late' })
})

it('guardCall cleans up if its own interceptor then drops the stream', async () => {
  const cluster = await clusterOf(1)
  const [node] = cluster.nodes
  const cleanup = vi.fn()
  const intercept: Interceptor = async (_call, next) => {
    await guardCall(next, { cleanup })
    throw new Error('the audit failed')
  }
  const db = { rows: () => Readable.from([1, 2, 3]) }
  node.expose({ db }, { intercept })

  await expect(toArray(node.proxy<typeof db>('db').rows())).rejects.toThrow('the audit failed')
  await vi.waitFor(() => expect(cleanup).toHaveBeenCalledOnce())
})
