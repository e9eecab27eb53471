/** @module-tag long */
import { execFileSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { expect, it } from 'vitest'
import { countStart, createOwnedDatabase } from '../engines/database/postgres-admin.ts'
import { describeServer, POSTGRES } from '../engines/database/servers.ts'
import { restorePostgres } from './recordings.ts'

describeServer(POSTGRES, 'an installation by 0.4.0', (server) => {
  it('stays in the public schema', async () => {
    await using db = await createOwnedDatabase(server())
    restorePostgres('0.4.0', db.url)

    expect((await countStart(db.url)).count).toBe(1)
    expect(await db.schemas()).toEqual(['public'])
  })

  it('is reported if a newer installation exists beside it', async () => {
    await using db = await createOwnedDatabase(server())
    await countStart(db.url)
    await db.sql`drop type if exists public.tsunagi_format`
    restorePostgres('0.4.0', db.url)

    expect((await countStart(db.url)).logs).toMatch(/error: .*hold separate stores/)
  })

  it('stays separate if it is in a schema named tsunagi', async () => {
    await using db = await createOwnedDatabase(server())
    const dump = fileURLToPath(new URL('fixtures/0.4.0/postgres-in-schema.sql', import.meta.url))
    execFileSync('psql', ['-X', '-v', 'ON_ERROR_STOP=1', '-f', dump, db.url])

    expect((await countStart(db.url)).count).toBe(1)
    expect((await countStart(db.url, { schema: 'tsunagi' })).count).toBe(11)
  })
})
