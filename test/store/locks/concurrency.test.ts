/** @module-tag slow */
import { describe, expect, it, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { deferred } from '../../../src/base/wait.ts'
import type { AcquiredLock, Store } from '../../../src/store/index.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { startCluster } from '../../../src/testing/index.ts'
import { describeEveryEngine } from '../every-engine.ts'

const seen = (check: () => void) => vi.waitFor(check, { timeout: 25_000, interval: 10 })
const queued = (store: Store, waiting: number) => seen(() => expect(store.roles[0]?.waiting).toBe(waiting))

describeEveryEngine('a lock with a `concurrency`', (open) => {
  it('admits that many callers with their own fences, and then the others in order', async () => {
    await using scene = await open()
    const { stores } = scene
    const [a, b] = stores
    const options = { concurrency: 3 }
    const held: AcquiredLock[] = []
    for (const store of stores) held.push(await store.lock('api', { ...options, timeout: 0 }))
    await expect(b.lock('api', { ...options, timeout: 0 })).rejects.toMatchObject({
      code: 'ERR_TIMEOUT',
      message: expect.stringContaining('3 callers hold it'),
    })
    for (const { fence } of held.toReversed()) await a.put('last', fence, { fence })
    const listed = held.map(({ fence }) => ({ fence, concurrency: 3, waiting: 0 }))
    await seen(() => expect(a.roles).toMatchObject(listed))

    const order: number[] = []
    const waits: Promise<number>[] = []
    for (const [i, store] of [...stores, ...stores].entries()) {
      waits.push(store.lock('api', () => order.push(i), options))
      await queued(a, i + 1)
    }
    await held[1]?.release()
    await Promise.all(waits)

    expect(order).toEqual([0, 1, 2, 3, 4, 5])
    await expect(a.put('last', 0, { fence: held[1]?.fence })).rejects.toMatchObject({ code: 'ERR_LOCK_LOST' })
    await a.put('last', 0, { fence: held[2]?.fence })
    await Promise.all(held.map(({ release }) => release()))
  })

  it('makes a readers-writer lock, in which later readers wait behind the writer', async () => {
    await using scene = await open()
    const [a, b, c] = scene.stores
    const shared = { concurrency: 1000 }
    const readers = [await a.lock('doc', shared), await b.lock('doc', shared)]
    const writing = c.lock('doc')
    await queued(a, 1)
    const reading = [a.lock('doc', shared), b.lock('doc', shared)]
    await queued(a, 3)

    await Promise.all(readers.map(({ release }) => release()))
    const writer = await writing
    await seen(() => expect(a.roles).toMatchObject([{ fence: writer.fence, waiting: 2 }]))
    await writer.release()
    await Promise.all((await Promise.all(reading)).map(({ release }) => release()))
  })

  it("frees only a crashed node's places", { tags: ['long'], timeout: 60_000 }, async () => {
    await using scene = await open()
    const [a, b, c] = scene.stores
    const options = { concurrency: 3 }
    await using survivor = await a.lock('api', options)
    await Promise.all([c.lock('api', options), c.lock('api', options)])
    const next = [b.lock('api', options), b.lock('api', options)]
    await queued(a, 2)
    const last = a.lock('api', () => {}, options)
    await queued(a, 3)

    await scene.cluster.stop(scene.cluster.nodes[2] as (typeof scene.cluster.nodes)[0])
    const successors = await Promise.all(next)
    await seen(() =>
      expect(a.roles).toMatchObject([survivor, ...successors].map(({ fence }) => ({ fence, waiting: 1 }))),
    )
    expect(survivor.signal.aborted).toBe(false)
    await Promise.all([last, ...successors.map(({ release }) => release())])
  })
})

describe('the `concurrency` of a lock', () => {
  it.for([0, -1, 1.5, 1001, Number.POSITIVE_INFINITY, '5', null])('cannot be %o', async (concurrency) => {
    await using cluster = await startCluster(1)
    const attempt = cluster.nodes[0].store().lock('api', { concurrency: concurrency as number })
    await expect(attempt).rejects.toMatchObject({ name: 'OptionError', message: expect.stringMatching(/concurrency/) })
  })

  it('is not read from the name of the lock', async () => {
    await using cluster = await startCluster(1)
    const store = cluster.nodes[0].store()
    await using _held = await store.lock('pages/5')
    await expect(store.lock('pages/5', { timeout: 0 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
  })

  it('costs two writes per call, however many callers wait', async () => {
    await using cluster = await startCluster(1)
    const store = cluster.nodes[0].store()
    await store.ready()
    using submit = vi.spyOn(storeInternals(store).core.engine, 'submit')

    await Promise.all(Array.from({ length: 200 }, () => store.lock('api', () => {}, { concurrency: 50 })))
    expect(submit).toHaveBeenCalledTimes(400)
  })

  it('admits the callers behind a waiter that gives up', async () => {
    await using cluster = await startCluster(1)
    const store = cluster.nodes[0].store()
    const controller = new AbortController()
    await using _reader = await store.lock('doc', { concurrency: 2 })
    const writer = store.lock('doc', { signal: controller.signal }).catch(() => 'gave up')
    const reader = store.lock('doc', () => 'read', { concurrency: 2 })
    await queued(store, 2)

    controller.abort()
    expect(await Promise.all([writer, reader])).toEqual(['gave up', 'read'])
  })

  it('lets every holder on a leaving node use its `gracePeriod`', async () => {
    await using cluster = await startCluster(2)
    const [old, next] = [cluster.nodes[0].store(), cluster.nodes[1].store()]
    await Promise.all([old.ready({ nodes: 1 }), next.ready({ nodes: 1 })])
    const options = { concurrency: 2, gracePeriod: 600_000 }
    const finished = deferred()
    const first = await old.lock('api', options)
    const second = old.lock('api', ({ signal }) => finished.promise.then(() => signal.aborted), options)
    await seen(() => expect(next.roles).toHaveLength(2))

    const left = cluster.nodes[0].leave({ deadline: 1 })
    await first.release()
    await using _successor = await next.lock('api', { concurrency: 2 })
    await expect(next.lock('api', { concurrency: 2, timeout: 300 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
    finished.resolve()
    expect(await second).toBe(false)
    await left
  })

  it('does not blame one holder when waits time out', async () => {
    await using cluster = await startCluster(1)
    const [node] = cluster.nodes
    const take = (timeout: number) => node.store().lock('api', { concurrency: 2, timeout })
    await using _first = await take(25_000)
    await using _second = await take(25_000)
    using reported = vi.spyOn(node.conditions, 'reportFailure')

    await expect(take(200)).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
    const advice = expect.stringContaining('its holders finish')
    expect(reported.mock.calls).toMatchObject([[{ reason: '2 callers hold it', advice }]])
  })

  it('tells a reader that times out behind a waiting writer why the lock has no room', async () => {
    await using cluster = await startCluster(1)
    const store = cluster.nodes[0].store()
    const read = (timeout: number) => store.lock('catalog', { concurrency: 1000, timeout })
    const readers = [await read(25_000), await read(25_000)]
    const written = store.lock('catalog', () => {})
    await queued(store, 1)

    await expect(read(0)).rejects.toThrow(
      '2 callers hold it, and a holder or an earlier waiter has a lower `concurrency`',
    )
    await Promise.all([...readers.map(({ release }) => release()), written])
  })

  it('admits no caller on the smaller side of a partition, and counts its holder until that has stopped', async () => {
    await using cluster = await startCluster(3, { logger: silentLogger, store: { heartbeat: 200, lease: 2000 } })
    const [a, b, c] = cluster.nodes.map((node) => node.store()) as [Store, Store, Store]
    await Promise.all([a, b, c].map((store) => store.ready({ nodes: 2 })))
    const take = (store: Store) => store.lock('api', { concurrency: 2 })

    const cutOff = await take(c)

    cluster.partition([cluster.nodes[2]])
    const refused = expect(take(c)).rejects.toMatchObject({ code: 'ERR_NO_QUORUM' })
    const held = [...(await Promise.all([a, b].map(take))), cutOff]
    expect(held.map(({ signal }) => signal.aborted)).toEqual([false, false, true])
    await refused
    await cluster.heal()

    await Promise.all(held.map(({ release }) => release()))
    await seen(() => expect([a.roles, c.roles]).toEqual([[], []]))
  })
})
