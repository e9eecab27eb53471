/** @module-tag long */
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { PAGE_BYTES } from '../../../src/engines/database/driver.ts'
import type { Session } from '../../../src/engines/database/session.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import type { EngineFactory } from '../../../src/store/index.ts'
import { aborted } from '../../../src/store/locks/roles.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { FaultyProxy } from './faulty-proxy.ts'
import { describeServer, FAST_LEASE, holdLock, POSTGRES, REDIS, readyStores, VALKEY } from './servers.ts'
import { EVENTUALLY, Workload } from './workload.ts'

for (const kind of [POSTGRES, REDIS, VALKEY]) {
  describeServer(kind, 'faults', (server) => {
    const direct = (count: number): EngineFactory[] => Array.from({ length: count }, () => kind.engine(server().url))

    it.for([
      ['a restart', () => server().stop()],
      ['kill -9', () => server().kill()],
      ['a freeze', async () => server().freezeAll()],
    ] as const)(
      'applies every write once, and never has two lock holders, across %s of the server',
      async ([, fail]) => {
        await using nodes = await readyStores(direct(3))
        const workload = new Workload(nodes.stores)
        await workload.progress()

        await fail()
        await vi.waitUntil(() => nodes.stores.every(({ status }) => status.loader === undefined), EVENTUALLY)
        await server().resume()
        await workload.progress()
        await workload.verify()
      },
    )

    it('applies every write once while connections keep dropping', async () => {
      await using proxy = await FaultyProxy.to(server().url)
      await using nodes = await readyStores([0, 1, 2].map(() => kind.engine(proxy.url)))
      const workload = new Workload(nodes.stores)

      for (let i = 0; i < 5; i++) {
        await workload.progress()
        proxy.cut()
      }
      await workload.verify()
    })

    it('loses no write and has one valid fencing token during a partition between the nodes', async () => {
      await using proxy = await FaultyProxy.to(server().url)
      await using nodes = await readyStores([kind.engine(proxy.url), ...direct(2)])
      const [a] = nodes.cluster.nodes
      const workload = new Workload(nodes.stores)

      nodes.cluster.partition([a])
      await workload.progress()
      // The first node now loses the server as well.
      proxy.isolate()
      await workload.progress([1, 2])
      await vi.waitUntil(() => !nodes.stores[1].status.nodes.includes(a.name), EVENTUALLY)

      proxy.heal()
      await nodes.cluster.heal()
      await workload.progress()
      await workload.verify()
    })

    it("aborts an isolated holder's signal before its lock and ephemeral values pass on", async () => {
      await using proxy = await FaultyProxy.to(server().url)
      await using nodes = await readyStores([kind.engine(proxy.url), ...direct(1)])
      const [a, b] = nodes.stores
      const { fence, signal } = await holdLock(a, 'job')
      await a.put('presence', 1, { ephemeral: true })

      proxy.isolate()
      const late = a.put('result', 'late', { fence, timeout: 60_000 }).catch((error: unknown) => error)
      const [reason, nextFence] = await b.lock('job', (next) => [signal.reason, next.fence])
      expect(reason).toMatchObject({ code: 'ERR_LOCK_LOST' })
      expect(nextFence).toBeGreaterThan(fence)
      expect(b.has('presence')).toBe(false)

      proxy.heal()
      expect(await late).toMatchObject({ code: 'ERR_LOCK_LOST' })
      await expect.poll(() => b.status.nodes, EVENTUALLY).toHaveLength(2)
    })

    it('applies a commit once if its reply is lost, and still reports its result', async () => {
      await using proxy = await FaultyProxy.to(server().url)
      await using nodes = await readyStores([kind.engine(proxy.url)], { heartbeat: 20_000, lease: 60_000 })
      const [store] = nodes.stores
      const withLostReply = async <T>(write: () => Promise<T>): Promise<T> => {
        const [, result] = await Promise.all([proxy.loseReplyFor('doomed'), write()])
        return result
      }

      expect(await withLostReply(() => store.increment('doomed'))).toBe(1)
      expect(await withLostReply(() => store.delete('doomed'))).toBe(true)
      await withLostReply(() => store.put('doomed', 'first', { expected: 'absent' }))
      const version = await withLostReply(() => store.put('doomed', 'second'))
      expect(await store.getEntry('doomed')).toMatchObject({ value: 'second', version })
    })

    it('delivers changes and hands locks over although notifications are lost', async () => {
      await using proxy = await FaultyProxy.to(server().url)
      await using nodes = await readyStores([kind.engine(proxy.url), kind.engine(proxy.url), ...direct(1)])
      const [watcher, copy, writer] = nodes.stores
      await using watch = watcher.watch('k')
      await watch.next()

      proxy.losesNotifications = true
      const { next } = await writer.lock('job', async () => {
        const next = copy.lock('job', () => copy.peek('k'))
        await writer.put('k', 'written')
        return { next }
      })
      expect(await next).toBe('written')
      expect((await watch.next()).value).toMatchObject({ type: 'put', value: 'written' })
    })

    it('names the server while it is unreachable, and never sends a write that timed out before', async () => {
      await using nodes = await readyStores(direct(1))
      const [store] = nodes.stores
      const address = `127.0.0.1:${server().port}`
      await Promise.all([once(store, 'failed'), server().stop()])

      expect(store.status.missing).toContain(address)
      const timeout = { code: 'ERR_TIMEOUT', message: expect.stringContaining(address) }
      await expect(store.put('k', 1, { timeout: 50 })).rejects.toMatchObject(timeout)

      await Promise.all([once(store, 'recovered'), server().resume()])
      expect(await store.get('k')).toBeUndefined()
    })

    it('commits the pending writes of a node that leaves', async () => {
      await using proxy = await FaultyProxy.to(server().url)
      await using nodes = await readyStores([kind.engine(proxy.url), ...direct(1)], { lease: 60_000 })

      proxy.isolate()
      const written = nodes.stores[0].put('k', 1)
      await Promise.all([nodes.cluster.nodes[0].leave(), sleep(500).then(() => proxy.heal()), written])

      expect(await nodes.stores[1].get('k', { consistent: true })).toBe(1)
    })

    it('does not blame the server when a node without pending writes runs out of time to leave', async () => {
      await using nodes = await readyStores(direct(1))
      const [node] = nodes.cluster.nodes
      const cutShort = vi.spyOn(internalsOf(node).shutdown, 'cutShort')

      await node.leave({ deadline: 0 })

      expect(cutShort).not.toHaveBeenCalled()
    })

    it('pages the change log by size for a node that has fallen behind', async () => {
      await using proxy = await FaultyProxy.to(server().url)
      await using nodes = await readyStores([...direct(1), kind.engine(proxy.url)], { lease: 120_000 })
      const [writer, follower] = nodes.stores
      const { pool, ref } = storeInternals(writer).core.engine.session as Session
      const keys = ['large:a', 'large:b', 'large:c']

      proxy.isolate()
      const { sequence } = await writer.put('start', 1)
      for (const key of keys) await writer.put(key, 'x'.repeat(PAGE_BYTES / 2), { timeout: 60_000 })
      const page = await pool.request((connection) => connection.changes(ref, sequence, ['large:']))
      expect(page?.rows.map(({ key }) => key)).toEqual(['large:a', 'large:b'])
      expect(page?.hasMore).toBe(true)

      proxy.heal()
      await expect.poll(() => keys.every((key) => follower.has(key)), EVENTUALLY).toBe(true)
    })

    it('reads only after earlier watches are registered, so that no change falls between the two', async () => {
      await using nodes = await readyStores(direct(2), { lease: 60_000 })
      const [reader, writer] = nodes.stores
      const session = storeInternals(reader).core.engine.session as Session

      for (const [key, read] of Object.entries({ a: () => reader.get('a'), b: () => reader.count() })) {
        // The watch has to wait for this heartbeat before it can send its own.
        const renewed = session.renew()
        await using watch = reader.watch(key, { snapshot: false })
        await read()
        expect(session.isRegistered).toBe(true)

        const version = await writer.put(key, 1)
        expect((await watch.next()).value).toMatchObject({ type: 'put', version })
        await renewed
      }
    })

    it('closes while the server is frozen', async () => {
      const nodes = await readyStores(direct(1))
      const { signal } = await holdLock(nodes.stores[0], 'job')
      server().freezeAll()
      const pending = nodes.stores[0].put('k', 1, { timeout: 60_000 }).catch((error: unknown) => error)

      await aborted(signal)
      await nodes.cluster.close().finally(() => server().resume())
      expect(await pending).toMatchObject({ code: 'ERR_CLOSED' })
    })

    it('keeps a service whose start blocks the event loop for longer than the lease', async () => {
      await using nodes = await readyStores(direct(2))
      let starts = 0
      nodes.stores[0].service('slow', () => {
        if (++starts === 1) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, FAST_LEASE.lease + 200)
        return { handleCall: () => starts }
      })
      expect(await nodes.cluster.nodes[1].service('slow').call(null, { timeout: 60_000 })).toBe(1)
    })
  })
}
