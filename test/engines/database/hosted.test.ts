/**
 * Reproduces what the proxies of hosted services do.
 *
 * @module-tag long
 */
import connect from 'postgres'
import { expect, it, onTestFinished, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { postgres } from '../../../src/engines/database/postgres/index.ts'
import { openInstallation } from '../../../src/engines/database/postgres/installation.ts'
import { PostgresConnection } from '../../../src/engines/database/postgres/postgres-connection.ts'
import { redis } from '../../../src/engines/database/redis/index.ts'
import type { Session } from '../../../src/engines/database/session.ts'
import type { Store } from '../../../src/store/store.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { FakeClock, startCluster } from '../../../src/testing/index.ts'
import { describeTools } from '../../support/tools.ts'
import { FaultyProxy } from './faulty-proxy.ts'
import { startPgBouncer } from './pgbouncer.ts'
import { countStart, createOwnedDatabase, startStore } from './postgres-admin.ts'
import { describeServer, POSTGRES, REDIS, readyStores } from './servers.ts'
import { EVENTUALLY } from './workload.ts'

const sessionOf = (store: Store) => storeInternals(store).core.engine.session as Session
const replacing = (text: string, replacement: string) => (data: Buffer) =>
  Buffer.from(data.toString('latin1').replace(text, replacement), 'latin1')
/** A server accepts and ignores a setting whose name has a dot. */
const dropSearchPath = replacing('search_path\0', 'search.path\0')
const BACKEND_KEY_DATA = Buffer.from([0x4b, 0, 0, 0, 12])

describeServer(POSTGRES, 'behind a proxy', (server) => {
  it('finds its tables on a pooled connection whose search path pg_dump has emptied', async () => {
    await using _nodes = await readyStores([postgres(server().url, { schema: 'app' })])
    const sql = connect(server().url, { max: 1, connection: { search_path: 'app' } })
    onTestFinished(() => sql.end())
    await sql`select set_config('search_path', '', false)`
    const location = { schema: undefined, searchPath: undefined }
    const found = await openInstallation((text) => sql.unsafe(text).values(), location, {} as never, {
      hasFailed: false,
    })
    expect(found.schema).toBe('app')
  })

  it('uses notifications if they arrive, although the process ID is made up', async () => {
    await using proxy = await FaultyProxy.to(server().url)
    proxy.rewriteReply = (data) => {
      const at = data.indexOf(BACKEND_KEY_DATA)
      if (at >= 0) data.writeInt32BE(2 ** 30, at + BACKEND_KEY_DATA.length)
      return data
    }
    await using nodes = await readyStores([postgres(proxy.url)])
    await vi.waitUntil(() => sessionOf(nodes.stores[0]).pool.connection?.hasNotifications, EVENTUALLY)

    const requests: string[] = []
    proxy.rewriteRequest = (data) => {
      requests.push(data.toString('latin1'))
      return data
    }
    for (let i = 0; i < 10; i++) await nodes.stores[0].get('k')
    // The statement is not prepared, so each request repeats its text.
    expect(requests.filter((text) => text.includes('store = $1 and id = $2')).length).toBeGreaterThanOrEqual(10)
  })

  describeTools('in transaction mode', ['pgbouncer'], () => {
    it('accepts a lock_timeout in the URL', async () => {
      await using pooler = await startPgBouncer(server().port)
      expect((await countStart(`${pooler.url}?lock_timeout=2s`)).count).toBe(1)
    })

    it('polls, less often while the store is idle', async () => {
      await using pooler = await startPgBouncer(server().port)
      const clock = new FakeClock()
      await using cluster = await startCluster(1, { clock, logger: silentLogger })
      const store = cluster.nodes[0].store({ engine: postgres(pooler.url), heartbeat: 200_000, lease: 600_000 })
      await store.ready()
      expect(sessionOf(store).pool.connection?.hasNotifications).toBe(false)

      using changes = vi.spyOn(PostgresConnection.prototype, 'changes')
      const pollsDuring = async (seconds: number): Promise<number> => {
        changes.mockClear()
        for (let i = 0; i < seconds * 10; i++) {
          clock.advance(100)
          await new Promise(setImmediate)
          await changes.mock.results.at(-1)?.value
        }
        return changes.mock.calls.length
      }
      clock.advance(50_000)
      await pollsDuring(12)
      expect(await pollsDuring(3)).toBe(3)
      await store.put('k', 1)
      expect(await pollsDuring(1)).toBeGreaterThan(5)
    })
  })

  it('creates no tables if the search_path is dropped, and keeps using tables that exist', async () => {
    await using db = await createOwnedDatabase(server())
    await using proxy = await FaultyProxy.to(db.url)
    proxy.rewriteRequest = (data) => replacing('search_path=staging', 'search.path=staging')(dropSearchPath(data))
    const staging = `${proxy.url}?search_path=staging`

    for (const url of [staging, `${proxy.url}?options=-c%20search_path%3Dstaging`]) {
      await expect(countStart(url)).rejects.toThrow(/search_path=staging did not reach.*`schema`/)
    }
    expect(await db.schemas()).toEqual([])

    expect((await countStart(`${proxy.url}?search_path=public`)).logs).not.toContain('error:')
    expect(await countStart(staging)).toEqual({ count: 2, logs: expect.stringMatching(/error: .*search_path=staging/) })
    expect(await countStart(staging, { schema: 'staging' })).toEqual({
      count: 1,
      logs: expect.not.stringContaining('error:'),
    })
  })

  it('keeps its schema if the search_path is dropped only after a reconnection', async () => {
    await using db = await createOwnedDatabase(server())
    await countStart(db.url)
    await using proxy = await FaultyProxy.to(db.url)
    await using staging = await startStore(`${proxy.url}?search_path=staging`)
    await staging.store.put('starts', 10)

    proxy.rewriteRequest = dropSearchPath
    proxy.cut()
    expect(await staging.store.increment('starts')).toBe(11)
  })

  it("connects with a URL that has other clients' pool settings", async () => {
    await using db = await createOwnedDatabase(server())
    expect((await countStart(`${db.url}?pool_max_conns=5&single_use_connections=true`)).count).toBe(1)
  })

  it('does not warn about fsync on Neon', async () => {
    await using db = await createOwnedDatabase(server())
    expect((await countStart(db.url)).logs).toContain('fsync is off')
    expect((await countStart(`${db.url}?neon.timeline_id=1`)).logs).not.toContain('fsync')
  })
})

describeServer(REDIS, 'behind a proxy', (server) => {
  it.for(['optimistic', 'allkeys-lr'])(
    'reports the policy %s with maxmemory 0, until it is changed',
    async (policy) => {
      await using proxy = await FaultyProxy.to(server().url)
      // The replacement must have the same length.
      proxy.rewriteReply = replacing('policy:noeviction', `policy:${policy}`)
      await using nodes = await readyStores([redis(proxy.url)])
      const { conditions } = nodes.cluster.nodes[0]
      expect(conditions.list()).toMatchObject([{ kind: 'store-evictable', message: expect.stringContaining(policy) }])

      proxy.rewriteReply = undefined
      proxy.cut()
      await nodes.stores[0].put('k', 1, { timeout: 60_000 })
      expect(conditions.list()).toEqual([])
    },
  )
})
