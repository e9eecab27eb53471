/** @module-tag slow */
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { deferred } from '../../../src/base/wait.ts'
import { isRoleKey } from '../../../src/store/engine/role-rules.ts'
import type { LockHandle, Store } from '../../../src/store/index.ts'
import { storeInternals } from '../../../src/store/store.ts'
import { startCluster } from '../../../src/testing/index.ts'
import { describeEveryEngine, openDefaultStores } from '../every-engine.ts'

const WAIT = { timeout: 30_000 }
const LOST = 'ERR_LOCK_LOST'

const outcome = (write: Promise<unknown>) =>
  write.then(
    () => 'written',
    (error) => error.code,
  )

/** Removes a role's holder, as a loader or a server does. The holder finds out only when the promise resolves. */
function revoke(store: Store, name: string): Promise<unknown> {
  const { engine, table } = storeInternals(store).core
  const key = Array.from(table.entries(), ([key]) => key).find((key) => isRoleKey(key) && key.includes(`\0${name}\0`))
  return engine.submit({ kind: 'delete', key: key as string }, {})
}

const WRITES: Record<string, (store: Store) => Promise<unknown>> = {
  put: (store) => store.put('stock', 0),
  "put with `ttl: 'keep'`": (store) => store.put('stock', 0, { ttl: 'keep' }),
  putMany: (store) => store.putMany([['stock', 0]], { ttl: 'keep' }),
  update: (store) => store.update('stock', () => 0),
  increment: (store) => store.increment('stock'),
  expire: (store) => store.expire('stock', 0),
  take: (store) => store.take('stock'),
  delete: (store) => store.delete('stock'),
  deleteMany: (store) => store.deleteMany(['stock']),
  clear: (store) => store.clear(),
  namespace: (store) => store.namespace('shop').put('stock', 0),
}

describeEveryEngine('writes under a lock', (open) => {
  it.for([{}, { ttl: 600_000 }])('fail once it is revoked, before the holder knows (%o)', WAIT, async (options) => {
    await using scene = await open(options)
    const [first, , store] = scene.stores
    await first.put('stock', 10)

    for (const [name, write] of Object.entries(WRITES)) {
      const [, result] = await store.lock('sale', () => Promise.all([revoke(store, 'sale'), outcome(write(store))]))
      expect([name, result]).toEqual([name, LOST])
    }

    expect(await first.get('stock', { consistent: true })).toBe(10)
  })

  it('carry the tokens of all enclosing locks, and their own', WAIT, async () => {
    await using scene = await open()
    const [, store] = scene.stores

    for (const lost of ['none', 'outer', 'inner', 'handle']) {
      await using handle = await store.lock('handle')
      const write = () =>
        Promise.all([lost !== 'none' && revoke(store, lost), outcome(store.increment('n', 1, { fence: handle.fence }))])
      const [, result] = await store.lock('outer', () => store.lock('inner', write))
      expect([lost, result]).toEqual([lost, lost === 'none' ? 'written' : LOST])
    }

    expect(await store.get('n', { consistent: true })).toBe(1)
  })

  it('succeed while it is held, even if its function does not await them', WAIT, async () => {
    await using scene = await open()
    const [, , store] = scene.stores
    const addSlowly = async (n = 0) => (await setImmediate(n)) + 1

    const { writes } = await store.lock('sale', () => ({
      writes: [store.update<number>('n', addSlowly), store.increment('n'), store.update<number>('n', addSlowly)],
    }))

    expect(await Promise.all(writes.map(outcome))).toEqual(['written', 'written', 'written'])
    expect(await store.get('n', { consistent: true })).toBe(3)
  })
})

describe('a lost lock', () => {
  it("does not fence other callers' writes, other stores, subscribers, or what its function leaves behind", async () => {
    await using scene = await openDefaultStores()
    const [[store], [node]] = [scene.stores, scene.cluster.nodes]
    const [revoked, notified, settled] = [deferred(), deferred<string>(), deferred()]
    const outsider = revoked.promise.then(() => outcome(store.increment('n')))

    const { results, later } = await store.lock('sale', async () => {
      const onMessage = () => void outcome(store.put('seen', true)).then(notified.resolve)
      node?.pubsub('events').subscribe('sold', { onMessage })
      // Its update shares a queue with the outsider's.
      const slow = outcome(store.update('n', () => revoked.promise.then(() => 100)))
      await revoke(store, 'sale')
      revoked.resolve()
      node?.pubsub('events').broadcast('sold', 1)

      const elsewhere = outcome(node?.store({ name: 'other' }).put('n', 1) as Promise<unknown>)
      const later = settled.promise.then(() => outcome(store.put('later', true)))
      return { results: await Promise.all([slow, outsider, elsewhere, notified.promise]), later }
    })
    settled.resolve()

    expect([...results, await later]).toEqual([LOST, 'written', 'written', 'written', 'written'])
    expect(await store.get('n')).toBe(1)
  })

  it('does not fence the code that has acquired it as a handle', async () => {
    await using scene = await openDefaultStores()
    const [store] = scene.stores
    await using lock = await store.lock('sale')
    await revoke(store, 'sale')

    const writes = [store.put('n', 1), store.put('n', 2, { fence: lock.fence })]
    expect(await Promise.all(writes.map(outcome))).toEqual(['written', LOST])
  })
})

describe("a singleton's writes", () => {
  it.for(['lost', 'closed'])('fail in its leftover callbacks once it is %s', async (end) => {
    await using scene = await openDefaultStores()
    const [store] = scene.stores
    const [ended, leftover, cleanup] = [deferred(), deferred<string>(), deferred<string>()]
    const singleton = store.singleton('cron', () => {
      void ended.promise.then(() => outcome(store.put('n', 1))).then(leftover.resolve)
      return () => outcome(store.put('stopped', true)).then(cleanup.resolve)
    })
    await expect.poll(() => singleton.isRunning, WAIT).toBe(true)

    if (end === 'lost') await revoke(store, 'cron')
    await singleton.close()
    ended.resolve()

    expect([await cleanup.promise, await leftover.promise]).toEqual([end === 'lost' ? LOST : 'written', LOST])
  })
})

describe('a holder that resumes after its roles have passed on', () => {
  type Held = { leader: { isSelf: boolean }; singleton: { isRunning: boolean }; signals: AbortSignal[] }

  it.for<[string, (held: Held) => boolean]>([
    ['leader.isSelf', ({ leader }) => leader.isSelf],
    ['singleton.isRunning', ({ singleton }) => singleton.isRunning],
    ["a lock's signal", ({ signals }) => !signals[0]?.aborted],
    ["a singleton's signal", ({ signals }) => !signals[1]?.aborted],
  ])('learns that from %s before any timer has fired', WAIT, async ([, holds]) => {
    await using cluster = await startCluster(3, { logger: silentLogger, store: { heartbeat: 200, lease: 1000 } })
    const [other, , paused] = cluster.nodes
    await Promise.all(cluster.nodes.map((node) => node.store().ready({ nodes: 2, ...WAIT })))
    const store = paused.store()
    await using lock = await store.lock('job')
    const started = deferred<LockHandle>()
    const [leader, singleton] = [store.leader('billing'), store.singleton('cron', started.resolve)]
    const held = { leader, singleton, signals: [lock.signal, (await started.promise).signal] }
    await expect.poll(() => leader.isSelf && holds(held), WAIT).toBe(true)

    // A paused node's timers wait, as they do until a resumed process returns to its event loop.
    cluster.pause(paused)
    await other.store().lock('job', () => {}, WAIT)
    const claims = holds(held)
    cluster.resume(paused)

    expect(claims).toBe(false)
    expect(() => lock.signal.throwIfAborted()).toThrow(expect.objectContaining({ code: LOST }))
  })
})
