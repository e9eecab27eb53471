/**
 * Behavior that does not depend on the driver. These tests use Redis, and change its answers where they need to.
 *
 * @module-tag long
 */
import { randomUUID } from 'node:crypto'
import { expect, it, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { NODE_PREFIX, PAGE_ROWS } from '../../../src/engines/database/driver.ts'
import { redis } from '../../../src/engines/database/redis/index.ts'
import { RedisConnection } from '../../../src/engines/database/redis/redis-connection.ts'
import type { Session } from '../../../src/engines/database/session.ts'
import type { Store } from '../../../src/store/store.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { FakeClock, startCluster } from '../../../src/testing/index.ts'
import { describeServer, REDIS, readyStores } from './servers.ts'
import { EVENTUALLY } from './workload.ts'

const { commit, scan } = RedisConnection.prototype
const sessionOf = (store: Store) => storeInternals(store).core.engine.session as Session

describeServer(REDIS, 'with any driver', (server) => {
  it('a command that makes the server refuse its group fails alone, and the others keep their order', async () => {
    await using nodes = await readyStores([redis(server().url)], { lease: 60_000 })
    const [store] = nodes.stores
    using spy = vi.spyOn(RedisConnection.prototype, 'commit')
    spy.mockImplementation(async function (this: RedisConnection, session, serial, steps) {
      if (steps.some(({ key }) => key === 'bad')) throw Object.assign(new Error('NOPERM bad'), { name: 'ReplyError' })
      return await commit.call(this, session, serial, steps)
    })

    const outcomes = await Promise.allSettled(['n', 'bad', 'n'].map((key) => store.increment(key)))
    expect(outcomes).toMatchObject([{ value: 1 }, { reason: { code: 'ERR_STORE_REFUSED' } }, { value: 2 }])
  })

  it('ready, reads and writes outlast the default timeout while a load makes progress, but not their own', async () => {
    await using seeder = await readyStores([redis(server().url)], { lease: 60_000 })
    await seeder.stores[0].putMany(Array.from({ length: 6 * PAGE_ROWS }, (_, i) => [`k${i}`, i]))
    const clock = new FakeClock()
    await using cluster = await startCluster(1, { clock, logger: silentLogger })
    using spy = vi.spyOn(RedisConnection.prototype, 'scan')
    spy.mockImplementation(async function (this: RedisConnection, ...args) {
      // The check for rivals scans during the first heartbeat, so it cannot wait for one.
      if (args[1] === NODE_PREFIX) return await scan.apply(this, args)
      await sessionOf(store).renew()
      clock.advance(20_000)
      return await scan.apply(this, args)
    })

    const store = cluster.nodes[0].store({ name: seeder.stores[0].name, engine: redis(server().url), lease: 60_000 })
    const impatient = expect(store.ready({ timeout: 70_000 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
    const [value] = await Promise.all([store.get('k1'), store.ready(), store.put('k', 1), impatient])
    expect(value).toBe(1)
  })

  it('nodes that share stores but stay unconnected are reported once, until they connect', async () => {
    const [clock, warn] = [new FakeClock(), vi.fn()]
    await using cluster = await startCluster(2, { clock, logger: { ...silentLogger, warn } })
    const [a] = cluster.nodes
    const options = { engine: redis(server().url, { prefix: randomUUID() }), lease: 30_000 }
    const stores = cluster.nodes.flatMap((node) => ['x', 'y'].map((name) => node.store({ name, ...options })))
    await Promise.all(stores.map((store) => store.ready({ nodes: 1 })))
    const problemsAfter = async (seconds: number) => {
      for (let i = 0; i < seconds; i++) {
        clock.advance(1000)
        await Promise.all(stores.map((store) => sessionOf(store).renew()))
      }
      return a.conditions.list()
    }

    expect(await problemsAfter(40)).toEqual([])
    cluster.partition([a])
    expect(await problemsAfter(25)).toEqual([])
    expect(await problemsAfter(100)).toMatchObject([{ advice: expect.stringContaining('TSUNAGI_PEERS') }])
    expect(warn.mock.calls.filter(([, text]) => text.includes('TSUNAGI_PEERS'))).toHaveLength(2)

    const healed = cluster.heal()
    await expect.poll(() => problemsAfter(5), EVENTUALLY).toEqual([])
    await healed
  })

  it('a range is read in both directions, past a page of expired keys', async () => {
    await using nodes = await readyStores([redis(server().url)], { heartbeat: 20_000, lease: 60_000 })
    const [store] = nodes.stores
    for (const key of 'abcdef') await store.put(key, 1, 'be'.includes(key) ? { ttl: Number.MIN_VALUE } : {})
    const read = (reverse: boolean) =>
      storeInternals(store).core.engine.remote?.range?.({ start: 'b', end: 'f', reverse, limit: 1 })
    expect(await Promise.all([false, true].map(read))).toMatchObject([[['c', {}]], [['d', {}]]])
  })
})
