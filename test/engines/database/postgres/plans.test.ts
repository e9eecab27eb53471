/** @module-tag long */
import type { ReservedSql } from 'postgres'
import { expect, it } from 'vitest'
import { postgres } from '../../../../src/engines/database/postgres/index.ts'
import { createStatements } from '../../../../src/engines/database/postgres/statements.ts'
import { createDatabase } from '../../../support/store-server.ts'
import { connect } from '../postgres-admin.ts'
import { describeServer, POSTGRES, readyStores } from '../servers.ts'

async function statementsFor(sql: ReservedSql) {
  const [installation] = await sql<[{ schema: string; entriesOid: number }]>`
      select relnamespace::regnamespace as schema, oid as "entriesOid" from pg_class where relname = 'tsunagi_entries'`
  return createStatements(installation, undefined)
}

describeServer(POSTGRES, 'query plans', (server) => {
  it('reads only one page of a range, whether or not the table has statistics', async () => {
    await using _installer = await readyStores([postgres(server().url)])
    await using pool = connect(server().url)
    const sql = await pool.reserve()
    await sql`alter table tsunagi_entries set (autovacuum_enabled = off)`
    await sql`insert into tsunagi_entries
      select 'large', ('k' || i)::bytea, null, i, repeat('x', 200)::bytea from generate_series(1, 100000) i`

    const statements = await statementsFor(sql)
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

  it('looks up keys without scanning their store, whether statistics are missing, outdated or current', async () => {
    const url = await createDatabase(server())
    await using _installer = await readyStores([postgres(url)])
    await using pool = connect(url)
    const sql = await pool.reserve()
    await sql`alter table tsunagi_entries set (autovacuum_enabled = off)`
    const { get, getOne } = await statementsFor(sql)
    await sql.unsafe(`prepare several as ${get}; prepare one as ${getOne}`)
    const keys = Array.from({ length: 50 }, (_, i) => `k${i}`)

    for (const store of ['first', 'second']) {
      await sql`insert into tsunagi_entries
        select ${store}, ('k' || i)::bytea, null, i, repeat('x', 200)::bytea from generate_series(1, 1000) i`
      await expectLookups(store)
      await sql`analyze tsunagi_entries`
      await expectLookups(store)
    }

    async function expectLookups(store: string) {
      // The server can switch to a generic plan after five runs.
      for (let run = 0; run < 7; run++) {
        for (const call of [`several('${store}', '{${keys}}')`, `one('${store}', 'k1')`]) {
          expect((await sql.unsafe(`explain execute ${call}`).values()).join('\n')).toMatch(/Index Cond: .*\(id = /)
        }
      }
    }
  })

  it('does not plan the frequent statements again for each request', async () => {
    const url = await createDatabase(server())
    await using opened = await readyStores([postgres(url)], { heartbeat: 1000, lease: 30_000 })
    await using pool = connect(url)
    const sql = await pool.reserve()
    const [{ name }] = opened.stores
    await sql`insert into tsunagi_entries
      select ${name}, ('k' || i)::bytea, null, i, repeat('x', 200)::bytea from generate_series(1, 20000) i`
    await sql`analyze`

    const statements = await statementsFor(sql)
    const parameters = {
      getOne: `'k1'`,
      get: `'{k1,k2}'`,
      singlePut: `1, 1, 1, 1, 2, 3, 'k1', 'v', null, 0`,
      commit: `1, 1, 1, 1, 2, '{}', '{3}', false`,
      changes: `1, 1, 1, 1, 1, '{k}'`,
      heartbeat: `1, 1, 1, 1, 1, 2, 'channel', 5000, '{}', 0, 'k1', true`,
      cleanup: '1, 1, 1, 1, 1, 1',
      ranges: `'{k100}', '{k101}', 100`,
      scanValues: `'k100', 'k101', 500`,
    }
    for (const [statement, values] of Object.entries(parameters)) {
      await sql.unsafe(`prepare "${statement}" as ${statements[statement as keyof typeof parameters]}`)
      for (let run = 0; run < 7; run++) await sql.unsafe(`explain execute "${statement}"('${name}', ${values})`)
    }
    const replanned = await sql`select name from pg_prepared_statements where from_sql and generic_plans = 0`.values()
    expect(replanned.flat()).toEqual([])
  })
})
