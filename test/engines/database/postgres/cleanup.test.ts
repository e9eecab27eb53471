/** @module-tag long */
import { randomUUID } from 'node:crypto'
import { expect, it, vi } from 'vitest'
import { postgres } from '../../../../src/engines/database/postgres/index.ts'
import type { Session } from '../../../../src/engines/database/session.ts'
import type { Store } from '../../../../src/store/store.ts'
import { storeInternals } from '../../../../src/store/store-impl.ts'
import { connect } from '../postgres-admin.ts'
import { describeServer, holdLock, POSTGRES, readyStores } from '../servers.ts'
import { EVENTUALLY } from '../workload.ts'

const sessionOf = (store: Store) => storeInternals(store).core.engine.session as Session

/** Resolves when the server has acknowledged this many more heartbeats. */
async function heartbeats(store: Store, count: number): Promise<void> {
  const session = sessionOf(store)
  for (let i = 0; i < count; i++) {
    const before = session.state
    await vi.waitUntil(() => session.state !== before, { ...EVENTUALLY, timeout: 20_000 })
  }
}

describeServer(POSTGRES, 'a cleanup', (server) => {
  const engines = (count: number) => Array.from({ length: count }, () => postgres(server().url))

  it.for(['an expired value', 'a new watch'])(
    "lets a node renew its lease during another node's write, despite %s",
    async (waiting) => {
      await using sql = connect(server().url)
      await using nodes = await readyStores(engines(1), { lease: 3000 })
      const [store] = nodes.stores
      const lock = await holdLock(store, 'job')
      if (waiting === 'an expired value') await store.put('k', 1, { ttl: 200 })

      const { watch } = await sql.begin(async (transaction) => {
        await transaction`select pg_advisory_xact_lock_shared(hashtext(${store.name}), 0)`
        const watch = waiting === 'a new watch' ? store.watch('k', { snapshot: false }) : undefined
        await heartbeats(store, 10)
        expect(sessionOf(store).isRegistered).toBe(watch === undefined)
        await vi.waitUntil(() => nodes.warnings.join().includes('lock (advisory) that backend'), EVENTUALLY)
        return { watch }
      })
      expect(lock.signal.aborted).toBe(false)

      const version = await store.put('k', 2)
      if (watch !== undefined) expect((await watch.next()).value).toMatchObject({ type: 'put', version })
    },
  )

  it('is not starved by writers that always share the lock', async () => {
    await using sql = connect(server().url)
    await using nodes = await readyStores(engines(1), { lease: 60_000 })
    const [store] = nodes.stores
    let isRunning = true
    const writers = [70, 110].map(async (ms) => {
      await using writer = connect(server().url)
      while (isRunning)
        await writer`select pg_advisory_xact_lock_shared(hashtext(${store.name}), 0), pg_sleep(${ms / 1000})`
    })

    await store.put('k', 1, { ttl: 300 })
    await expect
      .poll(() => sql`select from tsunagi_entries where store = ${store.name} and id = 'k'`, EVENTUALLY)
      .toHaveLength(0)
    isRunning = false
    await Promise.all(writers)
  })

  it('finds a value whose commit became visible long after it had expired', async () => {
    await using sql = connect(server().url)
    await using nodes = await readyStores(engines(1), { lease: 60_000 })
    const [store] = nodes.stores
    await heartbeats(store, 3)

    await sql.begin(async (transaction) => {
      await transaction`select pg_advisory_xact_lock_shared(hashtext(${store.name}), 0)`
      await transaction`insert into tsunagi_entries (store, id, version, value, expires_at)
        values (${store.name}, 'k', 1, '1', date_part('epoch', clock_timestamp()) * 1000)`
      await heartbeats(store, 5)
    })
    await expect
      .poll(() => sql`select from tsunagi_entries where store = ${store.name} and id = 'k'`, EVENTUALLY)
      .toHaveLength(0)
  })

  it('does not reread the rows that an open snapshot keeps, and neither does a heartbeat', async () => {
    await using sql = connect(server().url)
    await using nodes = await readyStores(engines(1), { keep: 'all', lease: 60_000 })
    const [store] = nodes.stores
    await using report = connect(server().url)
    await (await report.reserve()).unsafe('begin isolation level repeatable read; select 1')
    const entries = Array.from({ length: 5000 }, (_, i) => [`k${i}`, i] as const)
    await store.putMany(entries, { ttl: 1, timeout: 60_000 })
    const rows = () => sql`select from tsunagi_entries where store = ${store.name}
      union all select from tsunagi_changes where store = ${store.name}`
    // Only the node's own two keys remain.
    await expect.poll(rows, { ...EVENTUALLY, interval: 200 }).toHaveLength(2)

    // A backend publishes its statistics with a delay, so earlier work can spoil the first samples.
    const indexReads = async () => {
      const [row] = await sql`select sum(idx_tup_read) as reads from pg_stat_user_indexes
        where relname in ('tsunagi_entries', 'tsunagi_changes')`
      return Number(row?.reads)
    }
    const sample = async () => {
      const before = await indexReads()
      await heartbeats(store, 15)
      return (await indexReads()) - before
    }
    await expect.poll(sample, { ...EVENTUALLY, timeout: 30_000 }).toBeLessThan(entries.length)
  })

  it('leaves a joining node no ephemeral keys of sessions that expired while no node was running', async () => {
    await using sql = connect(server().url)
    await using _installer = await readyStores(engines(1))
    const name = randomUUID()
    await sql`insert into tsunagi_sessions values (${name}, 7, 1, null, true, 1, 1, 1, '{}', 1)`
    await sql`insert into tsunagi_entries (store, id, version, value, owner) values (${name}, 'k', 1, '1', 7)`

    await using nodes = await readyStores(engines(1), { name, keep: 'all' })
    expect(nodes.stores[0].has('k')).toBe(false)
  })

  /** The calls run in open transactions, which decides the race between a late renewal and the session's expiry. */
  it.for(['renewal', 'expiry'])('either renews or expires a session, if the %s is first', async (first) => {
    await using sql = connect(server().url)
    await using other = connect(server().url)
    await using _installer = await readyStores(engines(1))
    const store = randomUUID()
    const heartbeat = (id: number, serial: number) =>
      `select tsunagi_heartbeat_v4('${store}', ${id}, ${serial}, null, 60000, 0, '{}', 0)`
    for (const id of [1, 2]) await sql.unsafe(heartbeat(id, 1))
    await sql`insert into tsunagi_entries (store, id, version, value, owner) values (${store}, 'lock', 1, '1', 1)`
    await sql`update tsunagi_sessions set deadline = 1 where store = ${store} and id = 1`

    const cleanup = `select tsunagi_cleanup_v4('${store}', 0, 0, 0)`
    const [early, late] = first === 'renewal' ? [heartbeat(1, 2), cleanup] : [cleanup, heartbeat(1, 2)]
    const { outcome } = await sql.begin(async (transaction) => {
      await transaction.unsafe(early)
      const outcome = other.unsafe(late).then(
        () => 'done',
        ({ code }) => code,
      )
      await expect
        .poll(() => sql`select from pg_locks where locktype = 'transactionid' and not granted`, EVENTUALLY)
        .toHaveLength(1)
      return { outcome }
    })

    const isRenewed = first === 'renewal'
    expect(await outcome).toBe(isRenewed ? 'done' : '40001')
    const [state] = await sql`select is_live, exists (select from tsunagi_entries where store = ${store}) as has_lock
      from tsunagi_sessions where store = ${store} and id = 1`
    expect(state).toEqual({ is_live: isRenewed, has_lock: isRenewed })
  })
})
