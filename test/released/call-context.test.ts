/** @module-tag long */
import { expect, it } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import { currentCall, type Interceptor, type ProxyCall } from '../../src/index.ts'
import { Log } from '../actors/hosts.ts'
import { knowsProviders, schema } from '../calls/support.ts'
import { failure } from '../erlang/kernel/rpc/failure.ts'
import { Cluster } from '../support/cluster.ts'
import { describeRelease } from './build.ts'

const asAda: Interceptor<ProxyCall> = (call, next) => Object.assign(call.meta, { user: 'ada' }) && next()
const UNSUPPORTED = { code: 'ERR_UNSUPPORTED', message: expect.stringContaining('the call has meta') }

describeRelease('0.4.0', 'a node that knows neither meta nor deadlines', (released) => {
  it('gets no call with meta, which goes to a newer provider or fails', async () => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', {}, released.startNode)
    const app = { user: (): unknown => 'nobody' }
    old.expose({ app })
    const caller = await cluster.start('caller', { connectTo: old.name })
    const remote = caller.proxy<typeof app>('app', { intercept: asAda })

    expect(await failure(remote.user())).toMatchObject(UNSUPPORTED)
    expect(await caller.proxy<typeof app>('app', { intercept: (_, next) => next() }).user()).toBe('nobody')
    caller.expose({ app: { user: () => currentCall().meta.user } })
    for (let i = 0; i < 4; i++) expect(await remote.user()).toBe('ada')
  })

  it('runs only the calls without meta on its actors', async () => {
    await using cluster = await Cluster.create()
    class OldLog extends released.Actor {
      override state = { items: [] as unknown[] }
      add(item: unknown) {
        return this.state.items.push(item)
      }
    }
    const old = await cluster.start('old', {}, released.startNode)
    await old.hostActors({ Log: OldLog })
    const caller = await cluster.start('caller', { connectTo: old.name })
    const [plain, withMeta] = [caller.actor<Log>('Log', 'a'), caller.actor<Log>('Log', 'a', { intercept: asAda })]
    const burst = () => Promise.all([plain.add(1), failure(withMeta.add(0)), plain.add(1)])

    expect(await burst()).toMatchObject([1, UNSUPPORTED, 2])
    await caller.hostActors({ Log })
    expect(await burst()).toMatchObject([3, UNSUPPORTED, 4])
    for (const id of 'bcdefg')
      expect(await caller.actor<Log>('Log', id, { intercept: asAda }).where()).toBe(caller.name)
  })

  it('passes the interceptor, the schemas and the limits of a newer provider', async () => {
    await using cluster = await Cluster.create()
    const provider = await cluster.start('provider')
    const gate = deferred()
    const app = { hold: () => gate.promise, add() {}, checked() {}, deadline: () => `${currentCall().deadline}` }
    const intercept: Interceptor = (call, next) =>
      call.method === 'add' ? Promise.reject(new Error('denied')) : next()
    const schemas = { app: { checked: { args: schema<[]>(() => undefined) } } }
    provider.expose({ app }, { intercept, schemas, concurrency: 1, queue: 0 })
    await provider.hostActors({ Log }, { intercept })
    const old = await cluster.start('old', { connectTo: provider.name }, released.startNode)
    await knowsProviders(old)
    const remote = old.proxy<typeof app>('app')

    await expect(remote.add()).rejects.toThrow('denied')
    await expect(old.actor<Log>('Log', 'a').add(1)).rejects.toThrow('denied')
    await expect(remote.checked()).rejects.toThrow(released.SchemaError)
    expect(await remote.deadline()).toBe('Infinity')

    const held = remote.hold()
    await expect(remote.hold()).rejects.toThrow('was refused: overloaded')
    gate.resolve()
    await held
  })
})

describeRelease('0.5.0', 'a node that knows only atoms as keys, and fixed deadlines', (released) => {
  const app = { echo: (value: object) => value, long: () => ({ ['k'.repeat(256)]: 1 }) }

  it('gets no long key in either direction', async () => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', {}, released.startNode)
    const node = await cluster.start('new', { connectTo: old.name })
    old.expose({ onOld: app })
    node.expose({ onNew: app })

    const unsupported = { code: 'ERR_UNSUPPORTED', message: expect.stringContaining('0.6.0') }
    expect(await failure(node.proxy<typeof app>('onOld').echo(app.long()))).toMatchObject(unsupported)
    expect(await failure(old.proxy<typeof app>('onNew').long())).toMatchObject(unsupported)
    for (const remote of [node.proxy<typeof app>('onOld'), old.proxy<typeof app>('onNew')]) {
      expect(await remote.echo({ at: new Date(1) })).toEqual({ at: new Date(1) })
    }
  })

  it('gets no upload', async () => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', {}, released.startNode)
    const node = await cluster.start('new', { connectTo: old.name })
    old.expose({ app })

    const error = await failure(node.proxy<typeof app>('app').echo(new Blob(['a'])))
    expect(error).toMatchObject({ code: 'ERR_UNSUPPORTED', message: expect.stringContaining('has an upload') })
  })

  it('finishes a nested call whose deadline is extended', async () => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', {}, released.startNode)
    const node = await cluster.start('new', { connectTo: old.name })
    const [started, release, background] = [deferred(), deferred<string>(), deferred<string>()]
    const inner = {
      run() {
        started.resolve()
        return release.promise
      },
    }
    const outer = {
      run() {
        background.resolve(node.proxy<typeof inner>('inner', { timeout: 120_000 }).run())
        return started.promise
      },
    }
    old.expose({ inner })
    node.expose({ outer }, { context: true })

    await old.proxy<typeof outer>('outer', { timeout: 30_000 }).run()
    await node.ping(old.name)
    release.resolve('done')
    expect(await background.promise).toBe('done')
  })
})
