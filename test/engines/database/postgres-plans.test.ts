/** @module-tag long */
import { expect, it } from 'vitest'
import { postgres } from '../../../src/engines/database/postgres/index.ts'
import { createStatements } from '../../../src/engines/database/postgres/statements.ts'
import { connect } from './postgres-admin.ts'
import { describeServer, POSTGRES, readyStores } from './servers.ts'

describeServer(POSTGRES, 'query plans', (server) => {
  it('reads only one page of a range, whether or not the table has statistics', async () => {
    await using _installer = await readyStores([postgres(server().url)])
    await using pool = connect(server().url)
    const sql = await pool.reserve()
    await sql`alter table tsunagi_entries set (autovacuum_enabled = off)`
    await sql`insert into tsunagi_entries
      select 'large', ('k' || i)::bytea, null, i, repeat('x', 200)::bytea from generate_series(1, 100000) i`

    const [installation] = await sql<[{ schema: string; entriesOid: number }]>`
      select relnamespace::regnamespace as schema, oid as "entriesOid" from pg_class where relname = 'tsunagi_entries'`
    const statements = createStatements(
      { ...installation, isParallel: true, avoidsLockedRows: true, separatesCleanup: true },
      undefined,
    )
    const [range, ranges] = [`'k', 'l'`, `'{k}', '{l}'`]
    const bounds = { scanValues: range, scanSizes: range, ranges, rangesBackward: ranges }

    async function expectOnePage() {
      for (const [name, parameters] of Object.entries(bounds)) {
        await sql.unsafe(`prepare page as ${statements[name as keyof typeof bounds]}`)
        const rows = await sql.unsafe(`explain analyze execute page('large', ${parameters}, 1000)`).values()
        await sql.unsafe('deallocate page')

        const plan = rows.join('\n')
        const rowsRead = Number(/ on tsunagi_entries .*actual.* rows=(\d+)/.exec(plan)?.[1])
        expect(rowsRead, plan).toBeLessThan(2000)
      }
    }

    await expectOnePage()
    await sql`analyze tsunagi_entries`
    await expectOnePage()
  })
})
