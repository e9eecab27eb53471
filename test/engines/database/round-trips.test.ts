/**
 * A commit and its read-back are one request.
 *
 * @module-tag long
 */
import { setImmediate } from 'node:timers/promises'
import { crc32 } from 'node:zlib'
import { expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { postgres } from '../../../src/engines/database/postgres/index.ts'
import type { Store } from '../../../src/store/store.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { describeTools } from '../../support/tools.ts'
import { FaultyProxy } from './faulty-proxy.ts'
import { startPgBouncer } from './pgbouncer.ts'
import { connect, createOwnedDatabase } from './postgres-admin.ts'
import { connectionOf, describeServer, POSTGRES, QUIET, REDIS, readyStores, sessionOf } from './servers.ts'
import { EVENTUALLY } from './workload.ts'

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

/** Counts the round trips of a write, and of a read with `keep: 'none'`. */
async function measure(url: string, poolSize = 3) {
  await using proxy = await FaultyProxy.to(url)
  const engine = postgres(proxy.url, { poolSize })
  await using nodes = await readyStores([engine], QUIET)
  const [store] = nodes.stores
  const remote = nodes.cluster.nodes[0].store({ ...QUIET, name: 'remote', engine, keep: 'none' })
  await warmUp(remote)
  await warmUp(store)
  // Behind a pooler, the node's polls would add round trips at random.
  using _polls = vi.spyOn(connectionOf(store), 'hasNotifications', 'get').mockReturnValue(true)
  await Promise.all([store, remote].map((it) => it.get('k', { consistent: 'strict' })))

  const write = await countRoundTrips(proxy, () => store.put('k', 'new'))
  expect(store.peek('k')).toBe('new')
  const read = await countRoundTrips(proxy, async () => expect(await remote.get('k')).toBe('saved'))
  return { write, read, warnings: nodes.warnings.filter((text) => text.includes('store schema')) }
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

    it('needs no poll of its own if a poll was running when its reply arrived', async () => {
      await using nodes = await readyStores([kind.engine(server().url), kind.engine(server().url)], QUIET)
      const [store, other] = nodes.stores
      await warmUp(store)
      const [connection, poll] = [connectionOf(store), replyGate()]
      const changes = connection.changes.bind(connection)
      using polls = vi.spyOn(connection, 'changes').mockImplementation((...args) => poll.hold(changes(...args)))
      using commits = vi.spyOn(connection, 'commit')
      const seen: string[] = []
      store.on('change', ({ key }) => void seen.push(`${key}`))

      await other.put('other', 1)
      await poll.arrived
      const write = store.put('k', 2)
      await vi.waitUntil(() => commits.mock.settledResults[0]?.type === 'fulfilled', EVENTUALLY)
      await setImmediate()
      poll.release()

      await write
      expect(seen).toEqual(['other', 'k'])
      expect(polls).toHaveBeenCalledTimes(1)
    })

    it('does not apply its page if a poll has overtaken it', async () => {
      await using nodes = await readyStores([kind.engine(server().url), kind.engine(server().url)], QUIET)
      const [store, other] = nodes.stores
      await warmUp(store)
      const [connection, reply] = [connectionOf(store), replyGate()]
      const commit = connection.commit.bind(connection)
      using _commits = vi.spyOn(connection, 'commit').mockImplementationOnce((...args) => reply.hold(commit(...args)))
      const seen: unknown[] = []
      store.on('change', () => void seen.push(store.peek('k')))

      const write = store.put('k', 1)
      await reply.arrived
      await other.put('k', 2)
      await expect.poll(() => store.peek('k'), EVENTUALLY).toBe(2)
      reply.release()
      await write
      expect(seen).toEqual([1, 2])
    })

    it('reads back the same rows as a poll', async () => {
      await using nodes = await readyStores([kind.engine(server().url), kind.engine(server().url)], QUIET)
      const [store, other] = nodes.stores
      await warmUp(store)
      using polls = vi.spyOn(connectionOf(store), 'changes')
      const keys = ['plain', 'expiring', 'ephemeral', 'ü'.repeat(600), 'k']

      await store.put('plain', Buffer.alloc(100_000, 'x'))
      await store.put('expiring', 1, { ttl: 600_000, stale: 1000 })
      await store.put('ephemeral', 'mine', { ephemeral: true })
      await store.put(keys[3] as string, '')
      await store.delete('k')
      expect(polls).not.toHaveBeenCalled()

      await other.get('k', { consistent: 'strict' })
      const describe = (it: Store) =>
        keys.map((key) => {
          const entry = storeInternals(it).core.engine.read(key)
          return entry && [entry.version, entry.bytes, entry.staleAt, entry.expiresAt, entry.owner]
        })
      expect(describe(store)).toEqual(describe(other))
      expect(describe(store).map(Boolean)).toEqual([true, true, true, true, false])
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
  })
}

describeServer(POSTGRES, 'a read-back', (server) => {
  it("does not hold back other nodes' changes while its commit is blocked", async () => {
    await using sql = connect(server().url)
    await using nodes = await readyStores([postgres(`${server().url}?lock_timeout=0`), postgres(server().url)], QUIET)
    const [store, other] = nodes.stores
    await warmUp(store)
    using commits = vi.spyOn(connectionOf(store), 'commit')

    const { blocked } = await sql.begin(async (transaction) => {
      await transaction`select pg_advisory_xact_lock(hashtext(${store.name}), ${(crc32('k') >>> 2) + 3})`
      const blocked = store.put('k', 'late')
      await vi.waitUntil(async () => (await sql`select from pg_locks where not granted`).length > 0, EVENTUALLY)
      expect(commits.mock.calls[0]?.[3]).toBeDefined()

      await other.put('other', 1)
      await expect.poll(() => store.peek('other'), EVENTUALLY).toBe(1)
      return { blocked }
    })
    await blocked
    expect(store.peek('k')).toBe('late')
  })

  it("does not hold back this node's other writes while it waits for another node's commit", async () => {
    await using sql = connect(server().url)
    const patient = postgres(`${server().url}?lock_timeout=0`)
    await using nodes = await readyStores([patient, patient], { ...QUIET, keep: 'none' })
    const [store, other] = nodes.stores
    await other.put('slow', 0)
    await using _slow = await other.watch('slow')
    await Promise.all([store, other].map((it) => it.lock('warm', () => it.get('slow', { consistent: 'strict' }))))

    const { waiting } = await sql.begin(async (transaction) => {
      // The other node's commit has its version, and stays open until it gets this row.
      await transaction`select from tsunagi.tsunagi_entries where store = ${store.name} and id = 'slow' for update`
      const hasWaiters = (count: number) => async () =>
        (await sql`select from pg_locks where not granted`).length >= count
      const slow = other.put('slow', 1)
      await vi.waitUntil(hasWaiters(1), EVENTUALLY)
      const locked = store.lock('job', () => {})
      await vi.waitUntil(hasWaiters(2), EVENTUALLY)

      await store.put('unrelated', 1)
      return { waiting: Promise.all([slow, locked]) }
    })
    await waiting
    expect(await other.get('unrelated')).toBe(1)
  })

  it('does not fail or repeat its commit if it fails', async () => {
    await using db = await createOwnedDatabase(server())
    await using nodes = await readyStores([postgres(db.url)], QUIET)
    const [store] = nodes.stores
    await warmUp(store)
    const connection = connectionOf(store)
    const commit = connection.commit.bind(connection)
    using commits = vi.spyOn(connection, 'commit').mockImplementationOnce(async (...args) => {
      await db.sql`alter function tsunagi.tsunagi_changes_v2 rename to hidden`
      return commit(...args).finally(() => db.sql`alter function tsunagi.hidden rename to tsunagi_changes_v2`)
    })

    expect([await store.increment('n'), store.peek('n')]).toEqual([1, 1])
    expect(commits.mock.settledResults).toMatchObject([{ type: 'fulfilled', value: { page: undefined } }])
  })

  it('takes no round trip of its own if the pool has one connection', async () => {
    expect(await measure(server().url, 1)).toEqual({ write: 1, read: 1, warnings: [] })
  })

  describeTools('behind a pooler', ['pgbouncer'], () => {
    it('takes no round trip of its own', async () => {
      await using pooler = await startPgBouncer(server().port)
      expect(await measure(pooler.url)).toMatchObject({ write: 1, read: 1 })
    })

    it('is a separate request with a statement_timeout', async () => {
      await using sql = connect(server().url)
      await sql`alter role current_user set statement_timeout = '2min'`
      await using pooler = await startPgBouncer(server().port)
      const measuring = measure(pooler.url).finally(() => sql`alter role current_user reset statement_timeout`)
      expect(await measuring).toMatchObject({ write: 2, read: 1 })
    })
  })
})
