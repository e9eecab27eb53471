/**
 * @module-tag isolated
 * @module-tag slow
 */
import { AsyncLocalStorage } from 'node:async_hooks'
import { once } from 'node:events'
import { inspect } from 'node:util'
import { describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import {
  Actor,
  atom,
  type CallMeta,
  currentCall,
  type Interceptor,
  type ProxyCall,
  SchemaError,
  tuple,
} from '../../../src/index.ts'
import { Log, startHosts } from '../../actors/hosts.ts'
import { failure } from '../../erlang/kernel/rpc/failure.ts'
import { clusterOf, knowsProviders, roundTrip, schema, toArray } from '../support.ts'

function sending(meta: CallMeta): { intercept: Interceptor<ProxyCall>; timeout: number } {
  return { timeout: 60_000, intercept: (call, next) => Object.assign(call, { meta }) && next() }
}

const authenticate: Interceptor = async (call, next) => {
  await Promise.resolve()
  if (call.meta.token !== 'secret') throw new RangeError(`${call.module} ${call.actorId} ${call.method}: denied`)
  call.meta.user = 'ada'
  return next()
}

const mirror = {
  meta: (..._: string[]) => currentCall().meta,
  remaining: () => currentCall().deadline - Date.now(),
}

describe('an interceptor', () => {
  it('guards every route to a module, before its schemas', async () => {
    const [caller, provider] = (await clusterOf(2)).nodes
    const schemas = { mirror: { remaining: { args: schema<[]>(() => undefined) } } }
    provider.expose({ mirror }, { intercept: authenticate, schemas })

    const meta = { token: 'secret', at: new Date(1), id: 1n }
    expect(await caller.proxy<typeof mirror>('mirror', sending(meta)).meta()).toEqual({ ...meta, user: 'ada' })
    for (const node of [caller, provider]) {
      await expect(node.proxy<typeof mirror>('mirror').remaining()).rejects.toThrow(
        'mirror undefined remaining: denied',
      )
      await expect(node.rpc(provider.name, 'mirror', 'meta')).rejects.toThrow('denied')
      const applied = [atom('mirror'), atom('meta'), []]
      await expect(node.rpc(provider.name, 'erlang', 'apply', applied)).rejects.toThrow('denied')
    }
  })

  it('guards every route to an actor, and keeps its calls in order', async () => {
    const { caller, host } = await startHosts({ Log }, { intercept: authenticate })
    const log = caller.actor<Log>('Log', 'a:b', sending({ token: 'secret' }))
    const [first, denied, second] = [log.add(1), failure(caller.actor<Log>('Log', 'a:b').add(0)), log.add(2)]
    expect([await first, (await denied).message, await second]).toEqual([1, 'Log a:b add: denied', 2])

    const server = { name: 'tsunagi_actors', node: host.name }
    expect(inspect(await caller.call(server, tuple('Log', 'a:b', 'add', [0])))).toContain('denied')
    for (const meta of [{ token: 'secret' }, new Map([['token', 'secret']])]) {
      expect(await caller.call(server, tuple('Log', 'a:b', 'items', [], meta))).toEqual(tuple(atom('ok'), [1, 2]))
    }
  })

  it('can change the arguments and repeat the call, and does not show meta when it logs the call', async () => {
    const [node] = (await clusterOf(1)).nodes
    const seen: string[] = []
    let logged = ''
    const twice =
      (side: string): Interceptor<Pick<ProxyCall, 'args' | 'meta'>> =>
      async (call, next) => {
        call.meta.token = 'secret'
        logged += inspect(call) + JSON.stringify(call)
        await next()
        call.args = [`${call.args[0]} ${side}`]
        return next()
      }
    const list = { add: (item: string) => seen.push(item) }
    node.expose({ list }, { intercept: twice('provider') })

    expect(await node.proxy<typeof list>('list', { intercept: twice('proxy') }).add('a')).toBe(4)
    expect(seen).toEqual(['a', 'a provider', 'a proxy', 'a proxy provider'])
    expect(logged).not.toContain('secret')
  })

  it('gives its async context to a stream', async () => {
    const [node] = (await clusterOf(1)).nodes
    const tenant = new AsyncLocalStorage<unknown>()
    async function* read() {
      for (let i = 0; i < 100; i++) yield tenant.getStore()
    }
    const feed = { read, later: async () => read() }
    node.expose({ feed }, { intercept: (call, next) => tenant.run(call.meta.tenant, next) })

    const remote = node.proxy<typeof feed>('feed', sending({ tenant: 'acme' }))
    for (const stream of [remote.read(), remote.later()])
      expect(new Set(await toArray(stream))).toEqual(new Set(['acme']))
  })

  it('does not start the method if the caller has given up meanwhile', async () => {
    const [node] = (await clusterOf(1)).nodes
    const [controller, outcome] = [new AbortController(), deferred<unknown>()]
    const intercept: Interceptor = async (call, next) => {
      controller.abort()
      await once(call.signal, 'abort')
      const result = next()
      outcome.resolve(failure(result))
      return result
    }
    node.expose({ mirror }, { intercept })

    await failure(node.proxy<typeof mirror>('mirror', { signal: controller.signal }).meta())
    expect(await outcome.promise).toMatchObject({ name: 'AbortError' })
  })

  it('can shorten the deadline of a call', async () => {
    const [node] = (await clusterOf(1)).nodes
    node.expose({ mirror })
    const within = (ms: number): Promise<number> => {
      const intercept: Interceptor<ProxyCall> = (call, next) =>
        Object.assign(call, { deadline: Date.now() + ms }) && next()
      return node.proxy<typeof mirror>('mirror', { intercept, timeout: Number.POSITIVE_INFINITY }).remaining()
    }

    expect(await within(60_000)).toBeLessThan(120_000)
    await expect(within(-10)).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
  })
})

describe('meta', () => {
  it('fails the call if it exceeds the limit of either node', async () => {
    const cluster = await clusterOf(1)
    const provider = await cluster.add({ limits: { callMetaBytes: 1000 } })
    provider.expose({ mirror })
    const send = (token: unknown) =>
      cluster.nodes[0].proxy<typeof mirror>('mirror', sending({ token })).meta('x'.repeat(2000))

    await send('x'.repeat(900))
    await expect(send('x'.repeat(1000))).rejects.toThrow('the limit is 1000 (limits.callMetaBytes)')
    await expect(send(['é'.repeat(9000)])).rejects.toThrow('the limit is 16384')
    await expect(send(Symbol('secret'))).rejects.toThrow(/^a value cannot be sent, at meta.token$/)
  })
})

describe('a nested call', () => {
  it.each([true, false])('inherits meta and the deadline only with the context option (%s)', async (context) => {
    const [caller, provider] = (await clusterOf(2)).nodes
    caller.expose({ mirror })
    const inner = provider.proxy<typeof mirror>('mirror', { timeout: Number.POSITIVE_INFINITY })
    const outer = {
      run: async () => [await inner.meta(), (await inner.remaining()) < 120_000, context && currentCall().meta],
    }
    provider.expose({ outer }, { context })

    const metas = [{ tenant: 'a' }, { tenant: 'b' }]
    const results = await Promise.all(metas.map((meta) => caller.proxy<typeof outer>('outer', sending(meta)).run()))
    expect(results).toEqual(metas.map((meta) => (context ? [meta, true, meta] : [{}, false, false])))
  })

  it('is canceled with the outer call, unless it is made after that call has ended', async () => {
    const [caller, provider] = (await clusterOf(2)).nodes
    const [controller, aborted, later] = [new AbortController(), deferred(), deferred<unknown>()]
    const slow = {
      async wait() {
        controller.abort()
        await once(currentCall().signal, 'abort')
        aborted.resolve()
      },
    }
    const outer = {
      run() {
        const ended = aborted.promise.then(() => roundTrip(provider))
        later.resolve(ended.then(() => provider.proxy<typeof mirror>('mirror').meta()))
        return provider.proxy<typeof slow>('slow', { timeout: Number.POSITIVE_INFINITY }).wait()
      },
    }
    caller.expose({ mirror, slow })
    provider.expose({ outer }, { context: true })

    await failure(caller.proxy<typeof outer>('outer', { ...sending({ id: 1 }), signal: controller.signal }).run())
    expect(await later.promise).toEqual({ id: 1 })
  })

  it('passes meta from one actor to another, even in background work', async () => {
    const background = deferred<unknown>()
    class Relay extends Actor {
      async meta(): Promise<CallMeta> {
        await Promise.resolve()
        if (this.id === 'last') return currentCall().meta
        const last = this.node.actor<Relay>('Relay', 'last')
        this.runInBackground(() => background.resolve(last.meta()))
        return last.meta()
      }
    }
    const { caller } = await startHosts({ Relay }, { context: true })

    const calls = [1, 2].map((id) => caller.actor<Relay>('Relay', 'first', sending({ id })).meta())
    expect(await Promise.all([...calls, background.promise])).toEqual([{ id: 1 }, { id: 2 }, { id: 1 }])
  })
})

describe('a call that a schema rejects', () => {
  const upTo = (count: number) =>
    schema((args) => ((args as string[]).length <= count ? (args as string[]) : undefined))

  it('is tried on the other providers, and fails with the issues if all reject it', async () => {
    const [caller, old, updated] = (await clusterOf(3)).nodes
    old.expose({ mirror }, { schemas: { mirror: { meta: { args: upTo(1) } } } })
    updated.expose({ mirror }, { schemas: { mirror: { meta: { args: upTo(2) } } } })
    caller.expose({ mirror: { other() {} } })
    await knowsProviders(caller)
    const remote = caller.proxy<typeof mirror>('mirror')

    for (let i = 0; i < 3; i++) await remote.meta('a', 'b')
    const error = await failure(remote.meta('a', 'b', 'c'))
    expect(error).toBeInstanceOf(SchemaError)
    expect(error).toMatchObject({ of: 'args', issues: [{ message: 'invalid' }] })
  })

  it('is not confused with a method that has run and thrown such an error', async () => {
    const { nodes } = await clusterOf(2)
    let runs = 0
    const outer = { run: (..._: string[]) => Promise.reject(new SchemaError(`${++runs}`, 'args', [])) }
    for (const node of nodes) node.expose({ outer }, { schemas: { outer: { run: { args: upTo(0) } } } })
    await knowsProviders(nodes[0])

    await failure(nodes[0].proxy<typeof outer>('outer').run())
    expect(runs).toBe(1)
  })
})
