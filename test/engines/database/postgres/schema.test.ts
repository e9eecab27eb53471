/** @module-tag long */
import { spawnSync } from 'node:child_process'
import { expect, it } from 'vitest'
import { runCommand } from '../../../cli/support.ts'
import { connect, countStart, createOwnedDatabase } from '../postgres-admin.ts'
import { describeServer, POSTGRES } from '../servers.ts'
import { EVENTUALLY } from '../workload.ts'

const refusal = (message: RegExp) => ({ code: 'ERR_STORE_REFUSED', message: expect.stringMatching(message) })

describeServer(POSTGRES, 'an installation', (server) => {
  it('gets its own schema, which other roles can use only after a grant', async () => {
    await using db = await createOwnedDatabase(server())
    await db.sql.unsafe(`grant create on schema public to ${db.app}`)
    const starts = await Promise.all([0, 1, 2].map(() => countStart(db.url)))
    expect(starts.map(({ count }) => count).sort()).toEqual([1, 2, 3])
    expect(starts.map(({ logs }) => logs).join()).not.toContain('error:')

    await expect(countStart(db.appUrl)).rejects.toThrow(`tsunagi store schema --schema tsunagi --role ${db.app}`)
    await db.sql.unsafe((await runCommand(['store', 'schema', '--role', db.app])).text)
    expect(await countStart(db.appUrl)).toEqual({ count: 4, logs: expect.not.stringContaining('error:') })
    expect(await db.schemas()).toEqual(['tsunagi'])
  })

  it('is not exposed by default privileges', async () => {
    await using db = await createOwnedDatabase(server())
    await db.sql.unsafe(`alter default privileges grant all on tables to public, ${db.app}`)
    await countStart(db.url, { schema: 'public' })
    const exposed = db.sql`select from pg_tables
      where schemaname = 'public' and has_table_privilege(${db.app}::name, schemaname || '.' || tablename, 'select')`
    expect(await exposed).toHaveLength(0)
  })

  it.each([
    'alter default privileges grant select on tables',
    'alter default privileges in schema public grant select on tables',
    'create table public.orders (); grant select on all tables in schema public',
  ])('names a role that cannot read it, and the grant that lets it take a backup, after: %s', async (grant) => {
    await using db = await createOwnedDatabase(server())
    await db.sql.unsafe(`${grant} to ${db.app}`)
    const options = { schema: `100% "odd" o'clock` }
    const { logs } = await countStart(db.url, options)
    expect(logs).toContain(`no default access to these roles: ${db.app}.`)
    expect(spawnSync('pg_dump', [db.appUrl]).status).toBe(1)

    await db.sql.unsafe(`${/grant usage .*ROLE;/.exec(logs)}`.replaceAll('ROLE', db.app))
    expect(spawnSync('pg_dump', [db.appUrl]).status).toBe(0)
    expect((await countStart(db.url, options)).logs).not.toContain('default access')
  })

  it('does not warn about the role that `store schema --role` grants access', async () => {
    await using db = await createOwnedDatabase(server())
    await db.sql.unsafe(`alter default privileges grant select on tables to ${db.app}`)
    const input = (await runCommand(['store', 'schema', '--role', db.app])).text
    expect(spawnSync('psql', [db.url], { input, encoding: 'utf8' })).toMatchObject({ status: 0, stderr: '' })
  })

  it('names the remedy if a trigger forbids its upgrade', async () => {
    await using db = await createOwnedDatabase(server())
    await countStart(db.url)
    await using admin = connect(db.adminUrl)
    await admin.unsafe(`drop routine tsunagi.tsunagi_apply_v5, tsunagi.tsunagi_commit_v5;
      create function forbid() returns event_trigger language plpgsql as $$ begin raise 'frozen'; end $$;
      create event trigger guard on ddl_command_start execute function forbid()`)

    await expect(countStart(db.url)).rejects.toMatchObject(refusal(/\(frozen\).*tsunagi store schema/))
  })

  it('names the remedy if the role may not call a routine', async () => {
    await using db = await createOwnedDatabase(server())
    const { text: setup } = await runCommand(['store', 'schema', '--role', db.app])
    await db.sql.unsafe(`${setup}; revoke all on routine tsunagi.tsunagi_commit_v5 from public, ${db.app}`)

    await expect(countStart(db.appUrl)).rejects.toMatchObject(refusal(/tsunagi_commit_v5.*tsunagi store schema/))
    await db.sql.unsafe(setup)
    expect((await countStart(db.appUrl)).count).toBe(1)
  })

  it("waits for an administrator's open upgrade", async () => {
    await using db = await createOwnedDatabase(server())
    await countStart(db.url)
    await db.sql`drop routine tsunagi.tsunagi_apply_v5, tsunagi.tsunagi_commit_v5`
    const { text } = await runCommand(['store', 'schema'])

    const { starting } = await db.sql.begin(async (migration) => {
      await migration.unsafe(text)
      const starting = countStart(db.url)
      await expect.poll(() => db.sql`select from pg_locks where not granted`, EVENTUALLY).toHaveLength(1)
      return { starting }
    })
    expect((await starting).count).toBe(2)
  })

  it('is advised for a role that may create nothing', async () => {
    await using db = await createOwnedDatabase(server())
    await expect(countStart(db.appUrl)).rejects.toThrow(`store schema --schema tsunagi --role ${db.app}`)
  })

  it("stays in use when a schema with the role's name appears ahead of public", async () => {
    await using db = await createOwnedDatabase(server())
    await countStart(db.url)
    await db.sql`create schema authorization current_user`

    expect((await countStart(db.url)).count).toBe(2)
    expect(await db.schemas()).toEqual(['tsunagi'])
  })

  it('goes into the current schema, with a warning, if the role cannot create another', async () => {
    await using db = await createOwnedDatabase(server())
    await db.sql.unsafe(`grant create on schema public to ${db.app}`)
    expect((await countStart(db.appUrl)).logs).toContain('lacks CREATE on the database')
    expect(await db.schemas()).toEqual(['public'])
  })

  it("is chosen by the schema option or the search path, but not by Prisma's schema", async () => {
    await using db = await createOwnedDatabase(server())
    await db.sql.unsafe(`create schema orm; create schema ${db.app}; grant all on schema ${db.app} to ${db.app}`)
    const count = async (query: string, options = {}) => (await countStart(`${db.url}?${query}`, options)).count

    expect((await countStart(db.appUrl)).count).toBe(1)
    expect([await count(''), await count('schema=public')]).toEqual([1, 2])
    await expect(count('schema=orm')).rejects.toThrow('?schema= does not apply to stores')
    expect([await count('search_path=Shop'), await count('', { schema: 'shop' })]).toEqual([1, 2])
    expect(await count('', { schema: `It's "odd"` })).toBe(1)
    expect(await db.schemas()).toEqual([`It's "odd"`, 'shop', db.app, 'tsunagi'])
  })

  it('is not shared silently with a search path that starts with another schema', async () => {
    await using db = await createOwnedDatabase(server())
    const staging = `${db.url}?search_path=staging,public`
    await countStart(db.url)
    await expect(countStart(staging)).rejects.toThrow(/starts with staging.*`schema` option/)
    const quiet = expect.not.stringContaining('error:')
    expect(await countStart(`${db.url}?search_path=$user,public`)).toEqual({ count: 2, logs: quiet })

    // An installation from 0.5.0 may hold the data of the cluster with that path.
    await db.sql`alter table tsunagi.tsunagi_format drop column guards_path`
    expect(await countStart(staging)).toEqual({ count: 3, logs: expect.stringMatching(/error: .*starts with staging/) })
    expect(await countStart(staging, { schema: 'tsunagi' })).toEqual({ count: 4, logs: quiet })
    expect(await countStart(staging, { schema: 'staging' })).toEqual({ count: 1, logs: quiet })
    expect(await countStart(staging)).toEqual({ count: 2, logs: quiet })
  })

  it.for([
    ['drop table tsunagi_format, tsunagi_stores, tsunagi_entries, tsunagi_changes, tsunagi_sessions', 1, 'gone'],
    ['truncate tsunagi_format, tsunagi_stores, tsunagi_entries, tsunagi_changes, tsunagi_sessions', 1, 'gone'],
    ['drop sequence tsunagi_versions; drop type tsunagi_step cascade', 2, 'intact'],
  ] as const)('is repaired at startup after: %s', async ([damage, count, outcome]) => {
    await using db = await createOwnedDatabase(server())
    await countStart(db.url, { schema: 'public' })
    await db.sql.unsafe(damage)
    expect(await countStart(db.url)).toEqual({ count, logs: expect.stringMatching(`error: .*data is ${outcome}`) })
    expect(await db.schemas()).toEqual(['public'])
  })
})
