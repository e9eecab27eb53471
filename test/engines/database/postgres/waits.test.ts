/** @module-tag long */
import { expect, it, vi } from 'vitest'
import { postgres } from '../../../../src/engines/database/postgres/index.ts'
import { describeTools } from '../../../support/tools.ts'
import { FaultyProxy } from '../faulty-proxy.ts'
import { startPgBouncer } from '../pgbouncer.ts'
import { connect, countStart, createOwnedDatabase, startStore } from '../postgres-admin.ts'
import { describeServer, POSTGRES, readyStores } from '../servers.ts'
import { StatementProxy } from '../statement-proxy.ts'
import { EVENTUALLY } from '../workload.ts'

const PATIENT = { timeout: 100_000 }
/** No heartbeat runs automatically, so only commits wait. */
const QUIET = { keep: 'all', heartbeat: 200_000, lease: 600_000 } as const

describeServer(POSTGRES, 'a blocked node', (server) => {
  it('keeps its connections under a table lock, and names the blocking backend', async () => {
    await using sql = connect(server().url)
    await using nodes = await readyStores([postgres(`${server().url}?application_name=blocked`)])
    const [store] = nodes.stores
    const waiting = () =>
      sql`select pid from pg_stat_activity where application_name = 'blocked' and wait_event = 'relation'`

    await sql.begin(async (transaction) => {
      const [[pid] = []] = await transaction`select pg_backend_pid()`.values()
      await transaction`lock table tsunagi_entries`
      await vi.waitUntil(() => nodes.cluster.nodes[0].conditions.list().length > 0, EVENTUALLY)

      const reason = expect.stringContaining(`lock (relation) that backend ${pid} holds`)
      expect(nodes.cluster.nodes[0].conditions.list()).toMatchObject([{ kind: 'store-blocked', reason }])
      expect(store.status.missing).toEqual(reason)
      await expect(store.put('k', 1, { timeout: 50 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT', message: reason })
      expect((await waiting()).length).toBeLessThanOrEqual(3)
    })
    await store.put('k', 2, PATIENT)
    expect(nodes.warnings.join()).not.toContain('unreachable')
  })

  it.for(['all', 'none'] as const)(
    'does not hold up other nodes while its row is locked, with keep %s',
    async (keep) => {
      await using sql = connect(server().url)
      await using nodes = await readyStores([postgres(server().url), postgres(server().url)], { keep, lease: 120_000 })
      const [a, b] = nodes.stores
      await a.put('locked', 1)

      const { blocked } = await sql.begin(async (transaction) => {
        await transaction`select from tsunagi_entries where store = ${a.name} and id = 'locked' for update`
        const blocked = a.put('locked', 2, PATIENT)
        await vi.waitUntil(
          () => nodes.warnings.some((text) => /lock \(transactionid\) that backend/.test(text)),
          EVENTUALLY,
        )
        // A batch of this size needs the store's lock exclusively.
        await b.putMany(
          Array.from({ length: 100 }, (_, i) => [`k${i}`, i]),
          { timeout: 30_000 },
        )
        return { blocked }
      })
      await blocked
      expect(await b.get('locked', { consistent: 'strict' })).toBe(2)
    },
  )

  it.for(['all', 'none'] as const)('holds no lock while it waits for a row, with keep %s', async (keep) => {
    await using sql = connect(server().url)
    await using nodes = await readyStores([postgres(server().url)], { ...QUIET, keep })
    const [store] = nodes.stores
    await store.putMany(Object.entries({ free: 1, locked: 1 }))
    // The lock timeout would end a wait after 500 ms, so a wait that is this old is a long one.
    const longWaiter = sql`select pid from pg_stat_activity
      where wait_event = 'transactionid' and clock_timestamp() - query_start > '250 ms'`

    for (const write of [
      () => store.put('locked', 2, PATIENT),
      () => store.putMany(Object.entries({ free: 3, locked: 3 }), PATIENT),
    ]) {
      const { blocked } = await sql.begin(async (transaction) => {
        await transaction`select from tsunagi_entries where store = ${store.name} and id = 'locked' for update`
        const blocked = write()
        const locks = await vi.waitUntil(
          async () => {
            const rows = await sql`select locktype from pg_locks where pid in (${longWaiter})`.values()
            return rows.length > 0 && rows.flat()
          },
          { ...EVENTUALLY, interval: 10 },
        )
        expect(locks).not.toContain('advisory')
        await transaction`select from tsunagi_entries where store = ${store.name} and id = 'free' for update nowait`
        return { blocked }
      })
      await blocked
    }
    expect(await store.get('locked')).toBe(3)
  })

  it('removes the other expired and orphaned keys while some are locked, and those afterwards', async () => {
    await using sql = connect(server().url)
    await using proxy = await FaultyProxy.to(server().url)
    await using nodes = await readyStores([postgres(proxy.url), postgres(server().url)], { lease: 3000 })
    const [owner, survivor] = nodes.stores
    const stored = async () => {
      const rows = sql`select encode(id, 'escape') from tsunagi_entries
        where store = ${owner.name} and id like 'k:%' order by id`
      return (await rows.values()).flat()
    }
    for (const key of ['k:owned', 'k:owned-locked']) await owner.put(key, 1, { ephemeral: true })
    for (const key of ['k:ttl', 'k:ttl-locked']) await owner.put(key, 1, { ttl: 2000 })

    await sql.begin(async (transaction) => {
      await transaction`select from tsunagi_entries where store = ${owner.name} and id like 'k:%-locked' for update`
      await proxy[Symbol.asyncDispose]()
      await expect.poll(stored, EVENTUALLY).toEqual(['k:owned-locked', 'k:ttl-locked'])
      expect(await survivor.lock('job', () => survivor.increment('n'))).toBe(1)
    })
    await expect.poll(stored, EVENTUALLY).toEqual([])
    await expect.poll(() => survivor.has('k:owned-locked'), EVENTUALLY).toBe(false)
  })

  it.for([
    ['its own role', 'url', /\d+ seconds/],
    ['another role', 'appUrl', /\d+ transactions/],
  ] as const)('names an old snapshot of %s', async ([, role, age]) => {
    await using db = await createOwnedDatabase(server())
    await using node = await startStore(db.url)
    await using report = connect(`${db[role]}?application_name=report`)
    await (await report.reserve()).unsafe('begin isolation level repeatable read; select 1')
    await db.sql.unsafe('do $$ begin for i in 1..1000 loop perform txid_current(); commit; end loop; end $$')

    const { put } = await db.sql.begin(async (transaction) => {
      await transaction`select pg_advisory_xact_lock(hashtext(${node.store.name}), 0)`
      const put = node.store.put('k', 1, PATIENT)
      const reason = new RegExp(
        `\\(advisory\\).* \\(report\\) holds back vacuum with a snapshot that is ${age.source} old`,
      )
      await expect.poll(() => node.store.put('k', 1, { timeout: 50 }).catch(String), EVENTUALLY).toMatch(reason)
      return { put }
    })
    await put
  })

  it('names an old snapshot in its warning if a request is slow without waiting for a lock', async () => {
    await using db = await createOwnedDatabase(server())
    await countStart(db.url)
    await using report = connect(`${db.appUrl}?application_name=report`)
    await (await report.reserve()).unsafe('begin isolation level repeatable read; select 1')
    await db.sql.unsafe('do $$ begin for i in 1..1000 loop perform txid_current(); commit; end loop; end $$')
    await db.sql.unsafe(`create function slow() returns trigger language plpgsql as 'begin perform pg_sleep(5); return new; end';
      create trigger slow before insert on tsunagi.tsunagi_entries for each row when (new.id = 'k') execute function slow()`)

    await using node = await startStore(db.url)
    await node.store.put('k', 1, PATIENT)
    expect(node.logs.join()).toMatch(/a request is slow, while backend \d+ \(report\) holds back vacuum/)
  })

  describeTools('behind PgBouncer', ['pgbouncer'], () => {
    it('keeps waiting when the pooler has no connection left for its question', async () => {
      await using sql = connect(server().url)
      await using pooler = await startPgBouncer(server().port)
      await using nodes = await readyStores([0, 1, 2].map(() => postgres(pooler.url)))

      await sql.begin(async (transaction) => {
        await transaction`lock table tsunagi_entries`
        await vi.waitUntil(() => nodes.stores.every(({ status }) => status.missing?.includes('pooler')), EVENTUALLY)
      })
      expect(await nodes.stores[0].increment('n', 1, PATIENT)).toBe(1)
    })
  })

  /** To the primary, a standby that never connects looks the same as one that is cut off. */
  async function requireStandby(sql: ReturnType<typeof connect>): Promise<AsyncDisposable> {
    const set = async (names: string): Promise<void> => {
      await sql.unsafe(`alter system set synchronous_standby_names = '${names}'`)
      await sql`select pg_reload_conf()`
    }
    await set('standby')
    // The checkpointer applies the setting, so only a commit that waits shows that it is in effect.
    await vi.waitUntil(async () => {
      await using probe = connect(server().url)
      let isDone = false
      const done = () => (isDone = true)
      probe`select pg_logical_emit_message(true, 'probe', '')`.then(done, done)
      await vi.waitUntil(
        async () => isDone || (await sql`select from pg_stat_activity where wait_event = 'SyncRep'`).length > 0,
        EVENTUALLY,
      )
      return !isDone
    }, EVENTUALLY)
    return { [Symbol.asyncDispose]: () => set('') }
  }

  /** Returns what happens first: the write settles, or its node reports the wait. */
  async function firstEvent(write: Promise<unknown>, warnings: readonly string[]): Promise<string> {
    const reported = vi.waitUntil(() => warnings.some((text) => text.includes('synchronous standby')), EVENTUALLY)
    return await Promise.race([write.then(() => 'acknowledged'), reported.then(() => 'waiting')])
  }

  it.for(['before', 'after'])(
    'waits for a standby despite a statement_timeout that is set %s it connects',
    async (when) => {
      await using sql = connect(server().url)
      const setTimeoutTo = async (value: string): Promise<void> => {
        await sql.unsafe(`alter system set statement_timeout = '${value}'`)
        await sql`select pg_reload_conf()`
        await expect.poll(async () => (await sql`show statement_timeout`.values())[0], EVENTUALLY).toEqual([value])
      }
      await using _reset = { [Symbol.asyncDispose]: () => setTimeoutTo('0') }
      if (when === 'before') await setTimeoutTo('1s')
      await using nodes = await readyStores([postgres(server().url), postgres(server().url)], QUIET)
      await setTimeoutTo('1s')

      let write: Promise<unknown>
      {
        await using _standby = await requireStandby(sql)
        write = nodes.stores[0].put('k', 1, PATIENT)
        expect(await firstEvent(write, nodes.warnings)).toBe('waiting')
      }
      await write
      // No heartbeat is due, so only a notification can bring the change.
      await expect.poll(() => nodes.stores[1].peek('k'), EVENTUALLY).toBe(1)
    },
  )

  it('does not acknowledge a write when a commit or a heartbeat has its wait for the standby canceled', async () => {
    await using sql = connect(server().url)
    await using nodes = await readyStores([postgres(`${server().url}?application_name=canceled`)], QUIET)
    const waiting = sql`wait_event = 'SyncRep' and application_name = 'canceled'`
    const cancel = async () => (await sql`select pg_cancel_backend(pid) from pg_stat_activity where ${waiting}`).length

    let write: Promise<unknown>
    {
      await using _standby = await requireStandby(sql)
      write = nodes.stores[0].increment('n', 1, PATIENT)
      for (const _request of ['commit', 'heartbeat']) {
        await vi.waitUntil(cancel, EVENTUALLY)
        const seen = nodes.warnings.length
        const isBlocked = () => nodes.warnings.slice(seen).some((text) => text.includes('is waiting for a synchronous'))
        const blocked = vi.waitUntil(isBlocked, EVENTUALLY).then(() => 'waiting')
        expect(await Promise.race([write.then(() => 'acknowledged'), blocked])).toBe('waiting')
      }
    }
    expect(await write).toBe(1)
    expect(nodes.warnings.join()).toContain('was canceled')
  })

  it('acknowledges a resend only once the standby has the commit', async () => {
    await using sql = connect(server().url)
    await using proxy = await StatementProxy.to(`${server().url}?application_name=resent`)
    await using nodes = await readyStores([postgres(proxy.url)], QUIET)
    const waiting = sql`wait_event = 'SyncRep' and application_name = 'resent'`

    let write: Promise<unknown>
    {
      await using _standby = await requireStandby(sql)
      // The commit becomes visible without the standby, and the node is told only that its statement has failed.
      proxy.arm({ when: 'after', action: 'fail', error: '57014', only: /\bcall / }, 0)
      write = nodes.stores[0].increment('n', 1, PATIENT)
      const cancel = async () =>
        (await sql`select pg_cancel_backend(pid) from pg_stat_activity where ${waiting}`).length
      await vi.waitUntil(cancel, EVENTUALLY)
      expect(await firstEvent(write, nodes.warnings)).toBe('waiting')
    }
    expect(await write).toBe(1)
  })
})
