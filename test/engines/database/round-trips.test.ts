/**
 * A commit and its read-back share a round trip.
 *
 * @module-tag long
 */
import { execFile, execFileSync } from 'node:child_process'
import { setImmediate } from 'node:timers/promises'
import { promisify } from 'node:util'
import { crc32 } from 'node:zlib'
import { expect, it, onTestFinished, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { ChangeFeed } from '../../../src/engines/database/change-feed.ts'
import type { Pipeline } from '../../../src/engines/database/driver.ts'
import { postgres } from '../../../src/engines/database/postgres/index.ts'
import { PostgresConnection } from '../../../src/engines/database/postgres/postgres-connection.ts'
import { redis } from '../../../src/engines/database/redis/index.ts'
import { RedisConnection } from '../../../src/engines/database/redis/redis-connection.ts'
import type { Session } from '../../../src/engines/database/session.ts'
import { type Store, storeInternals } from '../../../src/store/store.ts'
import { describeRelease, describeReleased, requireReleased } from '../../released/build.ts'
import { Cluster } from '../../support/cluster.ts'
import { PostgresServer } from '../../support/postgres-server.ts'
import { RedisServer } from '../../support/redis-server.ts'
import { describeTools } from '../../support/tools.ts'
import { FaultyProxy } from './faulty-proxy.ts'
import { startPgBouncer } from './pgbouncer.ts'
import { connect, createOwnedDatabase } from './postgres-admin.ts'
import { describeServer, POSTGRES, REDIS, readyStores, type StoreCluster } from './servers.ts'
import { StatementProxy } from './statement-proxy.ts'
import { EVENTUALLY } from './workload.ts'

/** No heartbeat runs automatically, so all traffic belongs to the test's writes. */
const QUIET = { keep: 'all', heartbeat: 200_000, lease: 600_000 } as const

const sessionOf = (store: Store) => storeInternals(store).core.engine.session as Session

/**
 * Ends a store's reads, and prepares the statements of a write, which takes an extra round trip. It writes enough
 * keys that the next write to `k` does not look like a loop.
 */
async function warmUp(store: Store): Promise<void> {
  for (const key of ['k', ...'01234567']) {
    await store.put(key, 'saved')
    await store.get(key, { consistent: 'strict' })
  }
}

/** Counts how often a node sends requests after having waited for a reply. */
async function countRoundTrips(proxy: FaultyProxy, work: () => Promise<unknown>): Promise<number> {
  let [count, isAnswered] = [0, true]
  proxy.rewriteRequest = (data) => {
    if (isAnswered) count++
    isAnswered = false
    return data
  }
  proxy.rewriteReply = (data) => {
    isAnswered = true
    return data
  }
  await work()
  return count
}

/** Holds back replies that have arrived, until `release` is called. */
function replyGate() {
  const [arrived, released] = [deferred(), deferred()]
  const hold = async <T>(reply: Promise<T>): Promise<T> => {
    await reply
    arrived.resolve()
    await released.promise
    return reply
  }
  return { hold, arrived: arrived.promise, release: () => released.resolve() }
}

/** Lets the server lose a write between its commit and its read-back, and expects the node to notice. */
async function expectLossDetected(nodes: StoreCluster, proxy: StatementProxy, rewind: () => Promise<unknown>) {
  const [store] = nodes.stores
  const session = sessionOf(store)
  const [serial, gate] = [session.ref.acknowledged.commit, deferred()]

  proxy.holdAfterNextRequest(gate.promise)
  const write = store.put('k', 'lost')
  await vi.waitUntil(() => session.ref.acknowledged.commit > serial, EVENTUALLY)
  expect(store.peek('k')).toBe('saved')
  await rewind()
  gate.resolve()

  await write
  await session.retry(session.renew)
  expect(nodes.cluster.nodes[0].conditions.has('store-rewound')).toBe(true)
  expect(await store.get('k', { consistent: 'strict' })).toBe('saved')
  await store.put('k', 'next')
  expect(store.peek('k')).toBe('next')
}

/** Expects writes to be read back by a separate request. */
async function expectNoPipeline(url: string, poolSize = 3): Promise<void> {
  using pipeline = vi.spyOn(PostgresConnection.prototype, 'pipeline')
  await using nodes = await readyStores([postgres(url, { poolSize })], QUIET)
  const [store] = nodes.stores
  await warmUp(store)
  await store.put('k', 'new')

  expect(store.peek('k')).toBe('new')
  expect(new Set(pipeline.mock.results.map(({ value }) => value))).toEqual(new Set([undefined]))
}

for (const kind of [POSTGRES, REDIS]) {
  describeServer(kind, 'a write', (server) => {
    it('is committed and read back in one round trip, and a lock takes two', async () => {
      await using proxy = await FaultyProxy.to(server().url)
      await using nodes = await readyStores([kind.engine(proxy.url), kind.engine(server().url)], QUIET)
      const [store] = nodes.stores
      await warmUp(store)
      const keys = Array.from({ length: 10 }, (_, i) => `k${i}`)

      expect(await countRoundTrips(proxy, () => store.put('k', 1))).toBe(1)
      expect(store.peek('k')).toBe(1)
      expect(await countRoundTrips(proxy, () => Promise.all(keys.map((key) => store.increment(key))))).toBe(1)
      expect(keys.map((key) => store.peek(key))).toEqual(keys.map(() => 1))
      expect(await countRoundTrips(proxy, () => store.lock('job', () => {}))).toBe(2)
    })

    it.for([
      ['put', (store: Store) => store.put('n', 1), [1, 2, 2, 2]],
      ['increment', (store: Store) => store.increment('n'), [1, 2, 2, 2]],
      ['update', (store: Store) => store.update<number>('n', (n = 0) => n + 1), [1, 2, 2, 2]],
      ['puts to other keys too', (store: Store, i: number) => store.put(i % 2 ? `row${i}` : 'n', i), [1, 1, 2, 2]],
    ] as const)("takes two round trips in a loop of %s, to let other nodes' updates in", async ([, write, counts]) => {
      await using proxy = await FaultyProxy.to(server().url)
      await using nodes = await readyStores([kind.engine(proxy.url)], QUIET)
      const [store] = nodes.stores
      await warmUp(store)
      const { clock } = sessionOf(store).context
      const startedAt = clock.now()
      using now = vi.spyOn(clock, 'now').mockReturnValue(startedAt)
      const count = (i: number) => countRoundTrips(proxy, () => write(store, i))

      expect([await count(0), await count(1), await count(2), await count(3)]).toEqual(counts)
      now.mockReturnValue(startedAt + 1)
      expect(await count(4)).toBe(1)
    })

    it("shares one further round trip with another node's write that arrives during its read-back", async () => {
      await using nodes = await readyStores([kind.engine(server().url), kind.engine(server().url)], QUIET)
      const [store, other] = nodes.stores
      await warmUp(store)
      const [readBack, poll] = [replyGate(), replyGate()]
      let polls = 0

      const { readBehind } = ChangeFeed.prototype
      using readBacks = vi.spyOn(ChangeFeed.prototype, 'readBehind')
      readBacks.mockImplementationOnce(function (this: ChangeFeed, pipeline, ...rest) {
        const changes: Pipeline['changes'] = (...args) => readBack.hold(pipeline.changes(...args))
        readBehind.call(this, { commit: pipeline.commit, changes }, ...rest)
      })
      const connection: Pipeline = (kind === POSTGRES ? PostgresConnection : RedisConnection).prototype
      const { changes } = connection
      using reads = vi.spyOn(connection, 'changes')
      reads.mockImplementation(function (this: Pipeline, ...args) {
        const page = changes.apply(this, args)
        // A read-back passes a copy of the session's reference.
        if (args[0] !== sessionOf(store).ref) return page
        polls++
        return poll.hold(page)
      })

      const write = store.put('k', 1)
      await readBack.arrived
      await other.put('other', 2)
      await poll.arrived
      readBack.release()
      await setImmediate()
      poll.release()

      await write
      expect(store.peek('k')).toBe(1)
      await expect.poll(() => store.peek('other'), EVENTUALLY).toBe(2)
      expect(polls).toBe(1)
    })

    it('reaches another node only through the change log, not in a notification', async () => {
      await using proxy = await FaultyProxy.to(server().url)
      await using nodes = await readyStores([kind.engine(server().url), kind.engine(proxy.url)], QUIET)
      const [writer, reader] = nodes.stores
      await warmUp(writer)
      let received = ''
      proxy.rewriteReply = (data) => {
        received += data.toString('latin1')
        return data
      }

      await writer.put('k', 'secret')
      await expect.poll(() => reader.peek('k'), EVENTUALLY).toBe('secret')
      expect(received.match(new RegExp(`secret|${Buffer.from('secret').toString('hex')}`, 'g'))).toHaveLength(1)
    })

    it('needs no further connection when six stores are busy', async () => {
      await using proxy = await FaultyProxy.to(server().url)
      const engine = kind.engine(proxy.url)
      await using nodes = await readyStores([engine], QUIET)
      const stores = [...'abcdef'].map((name) => nodes.cluster.nodes[0].store({ name, engine, ...QUIET }))

      const writing = stores.map(async (store) => {
        for (let i = 1; i <= 20; i++) expect([await store.increment('n'), store.peek('n')]).toEqual([i, i])
      })
      await Promise.all(writing)
      // One connection listens for notifications.
      expect(proxy.connections).toBeLessThanOrEqual((kind === POSTGRES ? 3 : 1) + 1)
    })

    describeReleased('beside a released node', (released) => {
      it('is applied once and in order on both nodes', async () => {
        await using cluster = await Cluster.create()
        const stores = { stores: server().url }
        const nodes = [await cluster.start('new', stores), await cluster.start('old', stores, released.startNode)]
        const copies = nodes.map((node) => ({ store: node.store(QUIET), seen: [] as unknown[] }))
        for (const { store, seen } of copies) {
          await store.ready({ nodes: 1 })
          store.on('change', ({ key }) => void (key === 'n' && seen.push(store.peek('n'))))
        }

        const writing = copies.map(async ({ store }) => {
          for (let i = 0; i < 50; i++) expect(await store.increment('n')).toBeLessThanOrEqual(store.peek('n') as number)
        })
        await Promise.all(writing)
        const counts = Array.from({ length: 100 }, (_, i) => i + 1)
        for (const { seen } of copies) await expect.poll(() => seen, EVENTUALLY).toEqual(counts)
      })
    })
  })
}

describeServer(POSTGRES, 'a read-back', (server) => {
  it("does not hold back other nodes' changes while its commit is blocked", async () => {
    await using sql = connect(server().url)
    await using nodes = await readyStores([postgres(`${server().url}?lock_timeout=0`), postgres(server().url)], QUIET)
    const [store, other] = nodes.stores
    await warmUp(store)
    using pipeline = vi.spyOn(PostgresConnection.prototype, 'pipeline')

    const { blocked } = await sql.begin(async (transaction) => {
      await transaction`select pg_advisory_xact_lock(hashtext(${store.name}), ${(crc32('k') >>> 2) + 3})`
      const blocked = store.put('k', 'late')
      await vi.waitUntil(async () => (await sql`select from pg_locks where not granted`).length > 0, EVENTUALLY)
      expect(pipeline.mock.results[0]?.value).toBeDefined()

      await other.put('other', 1)
      await expect.poll(() => store.peek('other'), EVENTUALLY).toBe(1)
      return { blocked }
    })
    await blocked
    expect(store.peek('k')).toBe('late')
  })

  it('does not hide a restore that follows its commit', async () => {
    await using db = await createOwnedDatabase(server())
    await using proxy = await StatementProxy.to(db.url)
    await using nodes = await readyStores([postgres(proxy.url)], QUIET)
    await warmUp(nodes.stores[0])
    const backup = execFileSync('pg_dump', ['-Fc', '--schema=tsunagi', db.url])

    await expectLossDetected(nodes, proxy, () => {
      const restoring = promisify(execFile)('pg_restore', ['--clean', '--single-transaction', '-d', db.url])
      restoring.child.stdin?.on('error', () => {}).end(backup)
      return restoring
    })
  })

  it('does not hide a failover that follows its commit', async () => {
    await using primary = await PostgresServer.start()
    await using standby = await primary.standby()
    await using proxy = await StatementProxy.to(primary.url)
    const url = proxy.url.replace('/postgres?', `,127.0.0.1:${standby.port}/postgres?`)
    await using nodes = await readyStores([postgres(url)], QUIET)
    await warmUp(nodes.stores[0])
    await using sql = connect(primary.url)
    const caughtUp = () => sql`select from pg_stat_replication where flush_lsn >= pg_current_wal_flush_lsn()`
    await vi.waitUntil(async () => (await caughtUp()).length > 0, EVENTUALLY)
    await standby.stop()

    await expectLossDetected(nodes, proxy, async () => {
      await primary.kill()
      await standby.resume()
      await using promoted = connect(standby.url)
      await promoted`select pg_promote()`
    })
  })

  it('is a separate request if the pool has one connection', () => expectNoPipeline(server().url, 1))

  describeTools('behind a pooler', ['pgbouncer'], () => {
    it('is a separate request', async () => {
      await using pooler = await startPgBouncer(server().port)
      await expectNoPipeline(pooler.url)
    })
  })

  describeRelease('0.4.0', 'with version 3 of the client', () => {
    it('is a separate request', async () => {
      vi.doMock('postgres', () => ({ default: requireReleased('postgres', '0.4.0') }))
      onTestFinished(() => void vi.doUnmock('postgres'))
      await expectNoPipeline(server().url)
    })
  })
})

describeServer(REDIS, 'a read-back', (server) => {
  it('is discarded if a poll has overtaken it', async () => {
    await using nodes = await readyStores([redis(server().url), redis(server().url)], QUIET)
    const [store, other] = nodes.stores
    await warmUp(store)
    const seen: unknown[] = []
    store.on('change', () => void seen.push(store.peek('k')))
    const [{ changes }, read, gate] = [RedisConnection.prototype, deferred(), deferred()]
    using spy = vi.spyOn(RedisConnection.prototype, 'changes')
    spy.mockImplementation(async function (this: RedisConnection, ...args) {
      const page = await changes.apply(this, args)
      if (args[0].id !== sessionOf(store).ref.id) return page
      spy.mockImplementation(changes)
      read.resolve()
      return gate.promise.then(() => page)
    })

    const write = store.put('k', 1)
    await read.promise
    await other.put('k', 2)
    await expect.poll(() => store.peek('k'), EVENTUALLY).toBe(2)
    gate.resolve()
    await write
    expect(seen).toEqual([1, 2])
  })

  it('does not hide a restore that follows its commit and closes no connection', async () => {
    await using primary = await RedisServer.start({ settings: { 'enable-debug-command': 'local' } })
    await using proxy = await StatementProxy.to(primary.url)
    await using nodes = await readyStores([redis(proxy.url)], QUIET)
    await warmUp(nodes.stores[0])
    await primary.command('save')

    await expectLossDetected(nodes, proxy, () => primary.command('debug', 'reload', 'nosave'))
  })

  it('does not hide a failover that follows its commit', async () => {
    await using primary = await RedisServer.start()
    await using proxy = await StatementProxy.to(primary.url)
    await using nodes = await readyStores([redis(proxy.url)], QUIET)
    await warmUp(nodes.stores[0])
    await using replica = await primary.replica()
    await replica.command('replicaof', 'no', 'one')

    await expectLossDetected(nodes, proxy, () => replica.replace(primary))
  })
})
