/** @module-tag long */
import { expect, it, vi } from 'vitest'
import { postgres } from '../../../../src/engines/database/postgres/index.ts'
import { runCommand } from '../../../cli/support.ts'
import { PostgresServer } from '../../../support/postgres-server.ts'
import { describeTools } from '../../../support/tools.ts'
import { startPgBouncer } from '../pgbouncer.ts'
import { connect } from '../postgres-admin.ts'
import { describeServer, openStores, POSTGRES, readyStores } from '../servers.ts'
import { EVENTUALLY, Workload } from '../workload.ts'

describeServer(POSTGRES, 'the driver', (server) => {
  it('explains missing privileges without the password, and recovers once they are granted', async () => {
    await using sql = connect(server().url)
    await sql`create role shop login`
    await sql`revoke create on schema public from public`
    await using nodes = await openStores([postgres(server().url.replace('tsunagi@', 'shop:hunter2@'))])
    const [store] = nodes.stores

    const refusal = {
      code: 'ERR_STORE_REFUSED',
      message: expect.stringMatching(/127\.0\.0\.1.*permission denied.*CREATE/),
    }
    await expect(store.ready({ timeout: 60_000 })).rejects.toMatchObject(refusal)
    await expect(store.put('k', 1)).rejects.toMatchObject(refusal)
    expect(JSON.stringify([nodes.warnings, store.status])).not.toContain('hunter2')

    await sql.unsafe((await runCommand(['store', 'schema', '--role', 'shop'])).text)
    await store.ready({ timeout: Number.POSITIVE_INFINITY })
    expect(await store.lock('job', () => store.increment('n'))).toBe(1)
  })

  it('warns about settings that can lose writes, and refuses other isolation levels', async () => {
    await using weak = await readyStores([postgres(`${server().url}?synchronous_commit=off`)])
    expect(weak.warnings).toContainEqual(expect.stringContaining('synchronous_commit is off'))

    await using strict = await openStores([postgres(`${server().url}?default_transaction_isolation=serializable`)])
    await expect(strict.stores[0].ready({ timeout: 60_000 })).rejects.toThrow(/set it to 'read committed'/)
  })

  it('rejects calls immediately if the database does not exist', async () => {
    await using nodes = await openStores([postgres(`${server().url}_missing`)])
    const refusal = { code: 'ERR_STORE_REFUSED', message: expect.stringContaining('does not exist') }
    await expect(nodes.stores[0].get('k')).rejects.toMatchObject(refusal)
  })

  it('refuses tables in a newer format', async () => {
    await using sql = connect(server().url)
    await sql`create schema newer create table tsunagi_format (version integer)`
    await sql`insert into newer.tsunagi_format values (2)`
    await using nodes = await openStores([postgres(`${server().url}?search_path=newer`)])
    await expect(nodes.stores[0].ready({ timeout: 60_000 })).rejects.toThrow(/format 2: upgrade Tsunagi/)
  })

  it('commits a put while the put of another key is blocked', async () => {
    await using sql = connect(server().url)
    const options = { keep: 'none', lease: 60_000 } as const
    await using nodes = await readyStores([postgres(server().url), postgres(server().url)], options)
    const [a, b] = nodes.stores
    await a.put('blocked', 1)

    const { blocked } = await sql.begin(async (transaction) => {
      await transaction`select from tsunagi_entries where store = ${a.name} and id = 'blocked' for update`
      const blocked = a.put('blocked', 2)
      await vi.waitUntil(async () => (await sql`select from pg_locks where not granted`).length > 0, EVENTUALLY)
      await b.put('free', 1)
      return { blocked }
    })
    await blocked
    expect(await b.getMany(['blocked', 'free'])).toEqual([2, 1])
  })

  it.for([0, 5000])('delivers commits in order although a later one finishes first, %i versions apart', async (gap) => {
    await using sql = connect(server().url)
    await using nodes = await readyStores(
      [0, 1, 2].map(() => postgres(`${server().url}?lock_timeout=0`)),
      { keep: 'all', lease: 120_000 },
    )
    const [a, b, reader] = nodes.stores
    await a.put('first', 1)
    await reader.get('first', { consistent: 'strict' })
    const seen: string[] = []
    reader.on('change', ({ key }) => seen.push(key))
    const waitFor = (count: number) =>
      vi.waitUntil(async () => (await sql`select from pg_locks where not granted`).length >= count, EVENTUALLY)

    const { puts } = await sql.begin(async (transaction) => {
      await transaction`select from tsunagi_entries where store = ${a.name} and id = 'first' for update`
      const first = a.put('first', 2)
      await waitFor(1)
      await sql`select count(nextval('tsunagi_versions')) from generate_series(1, ${gap})`
      const second = b.put('second', 2)
      // The second put has committed, and all three nodes wait for the first one before they read it.
      await waitFor(4)
      expect(await sql`select from tsunagi_entries where store = ${a.name} and id = 'second'`).toHaveLength(1)
      return { puts: [first, second] }
    })
    await Promise.all(puts)
    await expect.poll(() => seen, EVENTUALLY).toEqual(['first', 'second'])
  })

  it('moves its receipt to new keys, so that an open transaction cannot pile up versions of one row', async () => {
    await using sql = connect(server().url)
    await using nodes = await readyStores([postgres(server().url)])
    const [store] = nodes.stores
    for (let i = 0; i < 100; i++) await store.put(`k${i}`, i)

    const rows = await sql`select bucket > 2 as moved, s.last_commit = 0 as untouched
      from tsunagi_receipts join tsunagi_sessions s using (store, joined) where store = ${store.name}`
    expect([...rows]).toEqual([{ moved: true, untouched: true }])
  })

  it('leaves no expired values, change log or sessions behind', async () => {
    await using sql = connect(server().url)
    await using nodes = await readyStores([postgres(server().url), postgres(server().url)])
    const [{ name }] = nodes.stores
    const rows = async (table: string) => (await sql`select from ${sql(table)} where store = ${name}`).length

    await nodes.stores[0].putMany(
      Array.from({ length: 1200 }, (_, i) => [`k${i}`, i]),
      { ttl: 1 },
    )
    // Each node has two keys.
    await expect.poll(() => Promise.all(['tsunagi_entries', 'tsunagi_changes'].map(rows)), EVENTUALLY).toEqual([4, 0])
    await nodes.cluster.close()
    expect(await Promise.all(['tsunagi_entries', 'tsunagi_changes', 'tsunagi_sessions'].map(rows))).toEqual([0, 0, 0])
  })

  it('keeps fencing tokens rising and copies and services correct after a failover that loses writes', async () => {
    await using primary = await PostgresServer.start()
    await using _schema = await readyStores([postgres(primary.url)])
    await using standby = await primary.standby()
    const url = `postgres://tsunagi@127.0.0.1:${primary.port},127.0.0.1:${standby.port}/postgres`
    await using nodes = await readyStores([postgres(url), postgres(url)])
    const [a, b] = nodes.stores

    const counter = nodes.cluster.nodes[0].service('counter')
    a.service('counter', (state) => {
      let count = state.get<number>('count') ?? 0
      return { handleCall: () => state.set('count', ++count).get('count') }
    })
    await counter.call(null, { timeout: 60_000 })
    await using sql = connect(standby.url)
    const replicated = () => sql`select from tsunagi_entries where store = ${a.name} and id like '%count'`
    await expect.poll(replicated, EVENTUALLY).toHaveLength(1)

    await standby.stop()
    await counter.call(null)
    const before = await a.lock('job', ({ fence }) => fence)
    await b.put('lost', 1)
    await primary.kill()
    await standby.resume()
    await using promoted = connect(standby.url)
    await promoted`select pg_promote()`

    expect(await a.lock('job', ({ fence }) => fence)).toBeGreaterThan(before)
    await expect.poll(() => b.has('lost'), EVENTUALLY).toBe(false)
    expect(await counter.call(null, { timeout: 60_000 })).toBe(2)
  })

  describeTools('behind PgBouncer in transaction mode', ['pgbouncer'], () => {
    it('serves more stores than it has connections', async () => {
      await using pooler = await startPgBouncer(server().port)
      const engine = postgres(`${pooler.url}?pgbouncer=true`, { schema: 'pooled' })
      await using nodes = await readyStores([engine], { lease: 120_000 })
      const use = async (name: string): Promise<void> => {
        const store = nodes.cluster.nodes[0].store({ name, engine, keep: 'none', lease: 120_000 })
        for (let i = 0; i < 30; i++) {
          await store.put('k', i, { timeout: 25_000 })
          expect(await store.get('k', { timeout: 25_000 })).toBe(i)
        }
      }
      await Promise.all(Array.from('abcdefghij', use))
    })

    it('refuses writes once another client has changed the isolation level of its connections', async () => {
      await using pooler = await startPgBouncer(server().port)
      await using nodes = await readyStores([postgres(pooler.url)])

      // Overlapping transactions hold all of the pool's connections, so each gets the setting.
      const leak = async (connections: number): Promise<void> => {
        await using sql = connect(pooler.url)
        await sql.begin(async (transaction) => {
          await transaction.unsafe("set default_transaction_isolation = 'repeatable read'")
          if (connections > 1) await leak(connections - 1)
        })
      }
      await leak(3)
      await expect(nodes.stores[0].put('k', 1)).rejects.toThrow('read committed')
    })

    it('applies every write once, never has two lock holders, and delivers changes', async () => {
      await using pooler = await startPgBouncer(server().port)
      await using nodes = await readyStores([0, 1, 2].map(() => postgres(pooler.url)))
      await using watch = nodes.stores[2].watch('watched')
      await watch.next()
      const workload = new Workload(nodes.stores)

      await workload.progress()
      await server().kill()
      await server().resume()
      await workload.progress()
      await workload.verify()

      await nodes.stores[0].put('watched', 1)
      expect((await watch.next()).value).toMatchObject({ type: 'put', value: 1 })
    })
  })
})
