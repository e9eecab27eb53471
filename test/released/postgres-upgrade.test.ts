/** @module-tag long */
import { execFileSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { expect, it } from 'vitest'
import { runCommand } from '../cli/support.ts'
import { countStart, createOwnedDatabase } from '../engines/database/postgres-admin.ts'
import { describeServer, POSTGRES } from '../engines/database/servers.ts'
import { expectRecording, restorePostgres } from './recordings.ts'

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

describeServer(POSTGRES, 'a role that cannot change the schema', (server) => {
  /** Restores a release's installation, and lets `app` use what is there. */
  async function restoreFor(version: string, schema: string) {
    const db = await createOwnedDatabase(server())
    restorePostgres(version, db.url)
    await db.sql.unsafe(`grant usage on schema ${schema} to ${db.app};
      grant select, insert, update, delete on all tables in schema ${schema} to ${db.app};
      grant usage on all sequences in schema ${schema} to ${db.app}`)
    return db
  }

  const routinesOf = async ({ sql }) => [
    ...(await sql`select proname, pg_get_function_arguments(oid), prosrc, proconfig::text from pg_proc
      where proname like 'tsunagi\\_%' order by 1`),
  ]

  it('opens an installation by 1.1.0, whose routines include all of a new one', async () => {
    await using db = await restoreFor('1.1.0', 'tsunagi')
    await expectRecording('1.1.0', db.appUrl)

    await using fresh = await createOwnedDatabase(server())
    await countStart(fresh.url)
    expect(await routinesOf(fresh)).toHaveLength(5)
    expect(await routinesOf(db)).toEqual(expect.arrayContaining(await routinesOf(fresh)))
  })

  it.for([
    ['0.4.0', 'public'],
    ['1.0.0', 'tsunagi'],
  ])('is refused by an installation by %s, until an administrator has upgraded it', async ([version, schema]) => {
    await using db = await restoreFor(version, schema)
    const before = await routinesOf(db)
    const command = ['store', 'schema', '--schema', schema, '--role', db.app]
    await expect(countStart(db.appUrl)).rejects.toMatchObject({
      code: 'ERR_STORE_REFUSED',
      message: expect.stringContaining(`tsunagi ${command.join(' ')}`),
    })

    await db.sql.unsafe((await runCommand(command)).text)
    await expectRecording(version, db.appUrl)
    expect(await routinesOf(db)).toEqual(expect.arrayContaining(before))
  })
})
