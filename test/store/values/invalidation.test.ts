/** @module-tag slow */
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { deferred } from '../../../src/base/wait.ts'
import { Reads } from '../../../src/engines/database/reads.ts'
import { PendingRequests } from '../../../src/engines/embedded/pending-requests.ts'
import { Table } from '../../../src/engines/embedded/replication/log/table.ts'
import { Replica } from '../../../src/engines/embedded/replication/raft/replica.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import type { Store } from '../../../src/store/index.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { Computations } from '../../../src/store/values/computations.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { HeldComputation } from '../../support/conformance/store-checks/trial.ts'
import { describeEveryEngine, type OpenStores } from '../every-engine.ts'

const STRICT = { consistent: 'strict' } as const

function clears(open: OpenStores): void {
  it('removes results that arrive while it runs, and keeps later writes unless it scans a server', async () => {
    await using scene = await open({ heartbeat: 200 })
    const [web, ...admins] = scene.stores
    for (const [i, admin] of admins.entries()) {
      const page = new HeldComputation<string>()
      const read = web.get(`page${i}`, page.run)
      await page.begun.promise

      page.value.resolve('old')
      await Promise.all([admin.clear(), admin.put('later', i), read])
      expect(await admin.get(`page${i}`, STRICT)).toBeUndefined()
      if (storeInternals(admin).core.engine.remote === undefined) expect(await admin.get('later', STRICT)).toBe(i)
    }
  })
}

function failures(open: OpenStores): void {
  it.each([
    ['gets its error', () => {}, 'not found'],
    ['after a deletion does not get its error', (store: Store, key: string) => store.delete(key), 'ada'],
    ['after a clear does not get its error', (store: Store) => store.clear(), 'ada'],
  ])('a read that joins it %s', async (_, invalidate, expected) => {
    await using scene = await open({ heartbeat: 200 })
    for (const [i, web] of scene.stores.entries()) {
      const [key, query] = [`user${i}`, new HeldComputation<string>()]
      const before = web.get(key, query.run).catch(({ message }) => message)
      await query.begun.promise

      await invalidate(scene.stores[0], key)
      using joining = vi.spyOn(Computations.prototype, 'value')
      const after = web.get(key, () => 'ada', STRICT).catch(({ message }) => message)
      await vi.waitFor(() => expect(joining).toHaveBeenCalled())
      query.value.reject(new Error('not found'))
      expect(await Promise.all([before, after])).toEqual(['not found', expected])
    }
  })
}

describeEveryEngine('a computation that fails', failures)

describeEveryEngine('clear', (open) => {
  clears(open)

  it('stops earlier computations, but no later one, even if it never finishes', async () => {
    await using scene = await open({ heartbeat: 200 })
    const [web, admin] = scene.stores
    const page = new HeldComputation<string>()
    const read = web.get('page', page.run)
    await page.begun.promise

    using _scan = vi.spyOn(Reads.prototype, 'scan').mockImplementation(() => expect.unreachable())
    await admin.clear().catch(() => {})
    page.value.resolve('old')
    await read
    await web.get('page', () => 'new')
    expect(await admin.get('page', STRICT)).toBe('new')
  })
})

describe('a computation that outlasts its loader', () => {
  async function open(options = {}) {
    const cluster = await startCluster(2, { logger: silentLogger })
    const stores = cluster.nodes.map((node) => node.store({ heartbeat: 50, ...options }))
    await Promise.all(stores.map((store) => store.ready({ nodes: 1 })))
    const store = stores.find(({ status }) => status.role === 'follower') as Store
    const loader = cluster.nodes.find(({ name }) => name === store.status.loader) as TsunagiNode
    return { cluster, loader, store, [Symbol.asyncDispose]: () => cluster.close() }
  }

  /** Makes every node forget what it has seen of the log, as a snapshot does. */
  async function receiveSnapshot(store: Store): Promise<void> {
    using apply = vi.spyOn(Table.prototype, 'apply')
    await store.put('other', 1, { durability: 'all' })
    for (const table of apply.mock.contexts as Table[]) table.patch(table.state(), new Map())
  }

  it.each(['graceful handover', 'crash'])('stores its value after a %s', async (ending) => {
    await using scene = await open()
    const { loader, store } = scene
    const first = new HeldComputation<string>()
    const read = store.get('k', first.run)
    await first.begun.promise

    await (ending === 'crash' ? scene.cluster.stop(loader) : loader.leave())
    first.value.resolve('value')
    expect([await read, store.peek('k'), first.calls]).toEqual(['value', 'value', 1])
  })

  it.each(['before', 'after'])('does not store a value that is deleted just %s its new lease', async (when) => {
    await using scene = await open()
    const { loader, store } = scene
    const row = new HeldComputation<string>()
    const read = store.get('k', row.run)
    await row.begun.promise

    await loader.leave()
    using _lease = vi.spyOn(PendingRequests.prototype, 'lease').mockImplementationOnce(async function (
      this: PendingRequests,
      ...args
    ) {
      if (when === 'before') await store.delete('k')
      return this.lease(...args).finally(() => when === 'after' && store.delete('k'))
    })
    row.value.resolve('old')
    expect([await read, store.has('k'), row.calls]).toEqual(['old', false, 1])
  })

  it('does not store its value if its new lease overtakes a deletion', async () => {
    const options = { heartbeat: 50, loader: ['node1@127.0.0.1', 'node2@127.0.0.1'] }
    await using scene = await open(options)
    const { cluster, loader, store } = scene
    const third = await cluster.add()
    await third.store(options).put('joined', true, { durability: 'all' })
    const row = new HeldComputation<string>()
    const read = third.store().get('k', row.run)
    await row.begun.promise
    await loader.leave()

    using _lease = vi.spyOn(PendingRequests.prototype, 'lease').mockImplementationOnce(async function (
      this: PendingRequests,
      ...args
    ) {
      const { commitTo } = Replica.prototype
      let catchUp = () => {}
      using _lag = vi.spyOn(Replica.prototype, 'commitTo').mockImplementation(function (this: Replica, ...upTo) {
        if (this.options.self === third.name) catchUp = () => commitTo.apply(this, upTo)
        else commitTo.apply(this, upTo)
      })
      await store.delete('k')
      return await this.lease(...args).finally(() => void setImmediate().then(catchUp))
    })
    row.value.resolve('old')
    expect([await read, await store.get('k', STRICT), row.calls]).toEqual(['old', undefined, 1])
  })

  it('runs again after a snapshot, which may have hidden a deletion', async () => {
    await using scene = await open()
    const { cluster, loader, store } = scene
    const third = await cluster.add()
    await third.store({ heartbeat: 50 }).put('joined', true, { durability: 'all' })
    const first = new HeldComputation<string>()
    const read = store.get('k', (context) => (first.calls === 0 ? first.run(context) : 'new'))
    await first.begun.promise

    await receiveSnapshot(store)
    await loader.leave()
    first.value.resolve('old')
    expect([await read, store.peek('k'), store.stats.failed]).toEqual(['new', 'new', 0])
  })

  it.each(['before', 'after'])('does not store a memoized value that was deleted %s the handover', async (when) => {
    await using scene = await open()
    const { loader, store } = scene
    const row = new HeldComputation<string>()
    const read = store.get('k', row.run)
    await row.begun.promise

    if (when === 'before') await store.delete('k')
    await loader.leave()
    if (when === 'after') await store.delete('k')
    row.value.resolve('old')
    expect([await read, store.has('k')]).toEqual(['old', false])
  })

  it('does not store its value after a deletion that the loader has missed', async () => {
    await using scene = await open()
    const { cluster, loader, store } = scene
    const first = new HeldComputation<string>()
    const read = store.get('k', first.run)
    await first.begun.promise

    cluster.pause(loader)
    const deleted = store.delete('k')
    first.value.resolve('old')
    await setImmediate()
    await Promise.all([cluster.stop(loader), deleted])
    expect([await read, store.has('k'), store.stats.failed]).toEqual(['old', false, 0])
  })

  it("runs again with the latest caller's function", async () => {
    await using scene = await open()
    const { loader, store } = scene
    const first = new HeldComputation<string>()
    const before = store.get('k', first.run)
    await first.begun.promise

    await receiveSnapshot(store)
    await scene.cluster.stop(loader)
    const after = store.get('k', () => 'new')
    first.value.resolve('old')
    expect(await Promise.all([before, after])).toEqual(['new', 'new'])
  })

  it.each(['gives up', 'fails'])('gives its first result to an earlier caller if the second run %s', async (ending) => {
    await using scene = await open()
    const { loader, store } = scene
    const [first, second] = [new HeldComputation<string>(), new HeldComputation<string>()]
    const limit = new AbortController()
    const read = store.get('k', (context) => (first.calls === 0 ? first : second).run(context), {
      signal: limit.signal,
    })
    await first.begun.promise

    await receiveSnapshot(store)
    await scene.cluster.stop(loader)
    first.value.resolve('old')
    await second.begun.promise
    if (ending === 'fails') second.value.reject(new Error('the body was already read'))
    else limit.abort()
    expect([await read, store.has('k')]).toEqual(['old', false])
  })

  it('keeps its error from a later read', async () => {
    await using scene = await open()
    const { loader, store } = scene
    const query = new HeldComputation<string>()
    const before = store.get('user', query.run).catch(({ message }) => message)
    await query.begun.promise

    await loader.leave()
    await store.delete('user')
    const after = store.get('user', () => 'ada')
    query.value.reject(new Error('not found'))
    expect(await Promise.all([before, after])).toEqual(['not found', 'ada'])
  })

  it('gives its first result to an earlier caller that cannot wait for the second', { tags: ['long'] }, async () => {
    await using scene = await open()
    const { loader, store } = scene
    const [first, second] = [new HeldComputation<string>(), new HeldComputation<string>()]
    const get = () => store.get('k', (context) => (first.calls === 0 ? first : second).run(context), { timeout: 4000 })
    const early = get()
    await first.begun.promise
    const late = get().catch(({ code }) => code)

    await receiveSnapshot(store)
    await scene.cluster.stop(loader)
    first.value.resolve('old')
    expect([await early, await late, store.has('k')]).toEqual(['old', 'ERR_TIMEOUT', false])
  })
})

describe('a read that follows a deletion', () => {
  it("does not get the error of another node's older computation", async () => {
    await using cluster = await startCluster(2)
    const [web, admin] = cluster.nodes.map((node) => node.store({ heartbeat: 50 })) as [Store, Store]
    await Promise.all([web, admin].map((store) => store.ready({ nodes: 1 })))
    const query = new HeldComputation<string>()
    const before = web.get('user', query.run).catch(({ message }) => message)
    await query.begun.promise

    await admin.delete('user')
    const after = admin.get('user', () => 'ada')
    for (const roundTrip of [1, 2]) await admin.put('other', roundTrip)
    query.value.reject(new Error('not found'))
    expect(await Promise.all([before, after])).toEqual(['not found', 'ada'])
  })

  it('does not get a result whose write was still unacknowledged', async () => {
    await using cluster = await startCluster(1)
    const store = cluster.nodes[0].store()
    const { engine } = storeInternals(store).core
    const [stored, reply] = [deferred(), deferred()]
    const outcome = await engine.lease('k')
    if (outcome.kind !== 'lease') expect.unreachable()
    vi.spyOn(engine, 'lease').mockResolvedValueOnce(outcome)
    vi.spyOn(outcome.lease, 'complete').mockImplementationOnce((value) =>
      outcome.lease
        .complete(value)
        .finally(stored.resolve)
        .then((entry) => reply.promise.then(() => entry)),
    )

    const before = store.get('k', () => 'old')
    await stored.promise
    await store.delete('k')
    const after = store.get('k', () => 'new')
    reply.resolve()
    expect(await Promise.all([before, after])).toEqual(['old', 'new'])
  })

  it("does not get another node's result from a late reply or a late change event", async () => {
    await using cluster = await startCluster(1)
    const store = cluster.nodes[0].store()
    const { core } = storeInternals(store)
    const version = await store.put('k', 'old')
    const entry = core.engine.read('k') ?? expect.unreachable()
    await store.delete('k')

    vi.spyOn(core.engine, 'lease').mockResolvedValueOnce({ kind: 'entry', entry })
    const [, joined] = await store.getMany(['k', 'k'], () => 'new')
    await store.delete('k')
    const read = store.get('k', () => 'new')
    core.changed({ key: 'k', entry, previous: undefined, version, cause: 'put', source: '' })
    expect([joined, await read]).toEqual(['new', 'new'])
  })
})
