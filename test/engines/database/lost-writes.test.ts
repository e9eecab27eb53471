/**
 * The server rewinds while a write is pending.
 *
 * @module-tag long
 */
import { execFile, execFileSync } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, it, onTestFinished, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { postgres } from '../../../src/engines/database/postgres/index.ts'
import { redis } from '../../../src/engines/database/redis/index.ts'
import type { EngineFactory } from '../../../src/store/engine/engine.ts'
import type { Store } from '../../../src/store/store.ts'
import { PostgresServer } from '../../support/postgres-server.ts'
import { RedisServer } from '../../support/redis-server.ts'
import { connect, createOwnedDatabase } from './postgres-admin.ts'
import { connectionOf, describeServer, POSTGRES, QUIET, REDIS, readyStores, sessionOf } from './servers.ts'
import { EVENTUALLY } from './workload.ts'

const LOST = { status: 'rejected', reason: { code: 'ERR_TIMEOUT', message: expect.stringContaining('has rewound') } }
const WAIT = { timeout: 60_000 }

/** A server that can return to an earlier state. `save` returns the function that does so. */
interface Rewindable {
  readonly engine: EngineFactory
  save(): Promise<() => Promise<unknown>>
}

/**
 * Commits writes, and runs `meanwhile` before they are read back. The read-back is a separate request, as it is in a loop
 * or with a `statement_timeout`.
 */
async function beforeReadBack(store: Store, write: () => Promise<unknown>[], meanwhile: () => Promise<unknown>) {
  const [connection, polled, gate] = [connectionOf(store), deferred(), deferred()]
  const [commit, changes] = [connection.commit.bind(connection), connection.changes.bind(connection)]
  using _commits = vi
    .spyOn(connection, 'commit')
    .mockImplementation((...[ref, serial, steps]) => commit(ref, serial, steps))
  using _polls = vi.spyOn(connection, 'changes').mockImplementation(async (...args) => {
    polled.resolve()
    return gate.promise.then(() => changes(...args))
  })
  // A node that lost its connection would reconnect, and poll there.
  const { pool } = sessionOf(store)
  const retry = pool.retry.bind(pool)
  using _retries = vi
    .spyOn(pool, 'retry')
    .mockImplementation((attempt, signal) =>
      retry(() => attempt().catch((error) => gate.promise.then(() => Promise.reject(error))), signal),
    )

  const outcomes = Promise.allSettled(write())
  await polled.promise
  await meanwhile()
  gate.resolve()
  return await outcomes
}

async function expectLossDetected({ engine, save }: Rewindable): Promise<void> {
  await using nodes = await readyStores([engine], QUIET)
  const [store] = nodes.stores
  await store.put('k', 'saved')
  const rewind = await save()

  expect(await beforeReadBack(store, () => [store.put('k', 'lost', WAIT)], rewind)).toMatchObject([LOST])
  expect(nodes.cluster.nodes[0].conditions.has('store-rewound')).toBe(true)
  expect(store.peek('k')).toBe('saved')
  await store.put('k', 'next')
  expect(store.peek('k')).toBe('next')
}

function describeRewinds(open: () => Promise<Rewindable & AsyncDisposable>): void {
  it('rejects, and the loss is reported', async () => {
    await using server = await open()
    await expectLossDetected(server)
  })

  it('rejects for every kind of write, unless its condition has failed', async () => {
    await using server = await open()
    await using nodes = await readyStores([server.engine], QUIET)
    const [store] = nodes.stores
    await store.putMany([...'abcdef'].map((key) => [key, 1]))
    const rewind = await server.save()

    const write = () => [
      store.delete('a'),
      store.increment('b'),
      store.update<number>('c', (n = 0) => n + 1),
      store.take('d'),
      store.putMany([
        ['e', 2],
        ['new', 2],
      ]),
      store.put('mine', 2, { ephemeral: true }),
      store.put('f', 2, { expected: 'absent' }),
    ]
    const failedCheck = { status: 'rejected', reason: { code: 'ERR_VERSION' } }
    expect(await beforeReadBack(store, write, rewind)).toMatchObject([...new Array(6).fill(LOST), failedCheck])
    expect(Object.fromEntries([...store.keys()].map((key) => [key, store.peek(key)]))).toEqual({
      a: 1,
      b: 1,
      c: 1,
      d: 1,
      e: 1,
      f: 1,
    })
  })

  it('rejects if the node only watches the key', async () => {
    await using server = await open()
    await using nodes = await readyStores([server.engine], { ...QUIET, keep: 'none' })
    const [store] = nodes.stores
    await store.watch('k')[Symbol.asyncIterator]().next()
    const rewind = await server.save()

    expect(await beforeReadBack(store, () => [store.put('k', 'lost')], rewind)).toMatchObject([LOST])
  })

  it('resolves if it has survived, even under a later write of the same key', async () => {
    await using server = await open()
    await using nodes = await readyStores([server.engine], QUIET)
    const [store] = nodes.stores
    await store.put('old', 1)

    const write = () => [store.put('k', 1), store.increment('n'), store.increment('n'), store.delete('old')]
    const outcomes = await beforeReadBack(store, write, async () => {
      const rewind = await server.save()
      // The rewind loses only this heartbeat.
      await sessionOf(store).renew()
      await rewind()
    })
    expect(outcomes.map(({ status }) => status)).toEqual(new Array(4).fill('fulfilled'))
    expect(nodes.cluster.nodes[0].conditions.has('store-rewound')).toBe(true)
    expect([store.peek('k'), store.peek('n'), store.has('old')]).toEqual([1, 2, false])
  })

  it('does not reject the release of a lock, or a request for one', async () => {
    await using server = await open()
    await using nodes = await readyStores([server.engine], QUIET)
    const [store] = nodes.stores
    const lock = await store.lock('held')
    const rewind = await server.save()

    const outcomes = await beforeReadBack(store, () => [lock.release(), store.lock('free', () => 'ran')], rewind)
    expect(outcomes).toMatchObject([{ status: 'fulfilled' }, { value: 'ran' }])
  })

  it("does not hide the loss of another node's write if it is committed after the rewind", async () => {
    await using server = await open()
    await using nodes = await readyStores([server.engine, server.engine], QUIET)
    const [store, other] = nodes.stores
    const rewind = await server.save()
    await other.put('theirs', 'lost')
    await expect.poll(() => store.peek('theirs'), EVENTUALLY).toBe('lost')
    await rewind()

    await store.put('k', 'new')
    expect(nodes.cluster.nodes[0].conditions.has('store-rewound')).toBe(true)
    expect([store.peek('k'), store.peek('theirs')]).toEqual(['new', undefined])
  })
}

describeServer(POSTGRES, 'a write whose read-back follows a restore', (server) => {
  describeRewinds(async () => {
    const db = await createOwnedDatabase(server())
    const save = async () => {
      const backup = execFileSync('pg_dump', ['-Fc', '--schema=tsunagi', db.url])
      return () => {
        const restoring = promisify(execFile)('pg_restore', ['--clean', '--single-transaction', '-d', db.url])
        restoring.child.stdin?.on('error', () => {}).end(backup)
        return restoring
      }
    }
    return { engine: postgres(db.url), save, [Symbol.asyncDispose]: db[Symbol.asyncDispose] }
  })
})

describeServer(REDIS, 'a write whose read-back follows a restore that closes no connection', () => {
  describeRewinds(async () => {
    const server = await RedisServer.start({ settings: { 'enable-debug-command': 'local' } })
    const save = () => server.command('save').then(() => () => server.command('debug', 'reload', 'nosave'))
    return { engine: redis(server.url), save, [Symbol.asyncDispose]: () => server[Symbol.asyncDispose]() }
  })
})

describeServer(POSTGRES, 'a write whose read-back follows a failover', () => {
  it('rejects, and the loss is reported', async () => {
    await using primary = await PostgresServer.start()
    await using standby = await primary.standby()
    const save = async () => {
      await using sql = connect(primary.url)
      const caughtUp = () => sql`select from pg_stat_replication where flush_lsn >= pg_current_wal_flush_lsn()`
      await vi.waitUntil(async () => (await caughtUp()).length > 0, EVENTUALLY)
      await standby.stop()
      return async () => {
        await primary.kill()
        await standby.resume()
        await using promoted = connect(standby.url)
        await promoted`select pg_promote()`
      }
    }
    const url = primary.url.replace(/\/postgres\b(?!:)/, `,127.0.0.1:${standby.port}$&`)
    await expectLossDetected({ engine: postgres(url), save })
  })
})

describeServer(REDIS, 'a write whose read-back follows a failover', () => {
  it('rejects, and the loss is reported', async () => {
    await using primary = await RedisServer.start()
    const save = async () => {
      const replica = await primary.replica()
      onTestFinished(() => replica[Symbol.asyncDispose]())
      await replica.command('replicaof', 'no', 'one')
      return () => replica.replace(primary)
    }
    await expectLossDetected({ engine: redis(primary.url), save })
  })
})
