/** @module-tag long */
import { expect, it, vi } from 'vitest'
import { postgres } from '../../../../src/engines/database/postgres/index.ts'
import { PostgresServer } from '../../../support/postgres-server.ts'
import { connect } from '../postgres-admin.ts'
import { describeServer, POSTGRES, readyStores } from '../servers.ts'
import { EVENTUALLY } from '../workload.ts'

const PATIENT = { timeout: 100_000 }

describeServer(POSTGRES, 'a synchronous standby', () => {
  it.for(['all', 'none'] as const)(
    'has every acknowledged write when it is promoted, despite a statement_timeout, with keep %s',
    async (keep) => {
      await using primary = await PostgresServer.start()
      await using standby = await primary.standby()
      await using sql = connect(primary.url)
      await sql`alter system set synchronous_standby_names = '*'`
      await sql`select pg_reload_conf()`
      const isSynchronous = async () => (await sql`select from pg_stat_replication where sync_state = 'sync'`).length
      await vi.waitUntil(isSynchronous, EVENTUALLY)

      const hosts = `127.0.0.1:${primary.port},127.0.0.1:${standby.port}`
      const url = `postgres://tsunagi@${hosts}/postgres?statement_timeout=1s`
      // No heartbeat is due, so it is the commit itself that waits for the standby.
      const options = { keep, heartbeat: 200_000, lease: 600_000 }
      await using nodes = await readyStores([postgres(url), postgres(url)], options)
      const [writer, reader] = nodes.stores
      for (let i = 0; i < 20; i++) await writer.increment('n')

      await standby.stop()
      const write = writer.increment('n', 1, PATIENT)
      const outlastsTimeout = async () => {
        const rows = await sql`select from pg_stat_activity
          where wait_event = 'SyncRep' and clock_timestamp() - query_start > '2 s'`
        return rows.length > 0 && 'waiting'
      }
      expect(await Promise.race([write, vi.waitUntil(outlastsTimeout, EVENTUALLY)])).toBe('waiting')

      await primary.kill()
      await standby.resume()
      await using promoted = connect(standby.url)
      await promoted`select pg_promote()`
      // The standby never received the waiting commit, so the node sends it again.
      expect(await write).toBe(21)
      expect(await reader.get('n', { consistent: 'strict', ...PATIENT })).toBe(21)
    },
  )
})
