/** @module-tag long */
import { spawnSync } from 'node:child_process'
import { expect, it } from 'vitest'
import { runCommand } from '../../../cli/support.ts'
import { connect, countStart, createOwnedDatabase, startStore } from '../postgres-admin.ts'
import { describeServer, POSTGRES } from '../servers.ts'
import { EVENTUALLY } from '../workload.ts'

describeServer(POSTGRES, 'an installation', (server) => {
  it('gets its own schema, which other roles can use only after a grant', async () => {
    await using db = await createOwnedDatabase(server())
    await db.sql.unsafe(`grant create on schema public to ${db.app}`)
    const starts = await Promise.all([0, 1, 2].map(() => countStart(db.url)))
    expect(starts.map(({ count }) => count).sort()).toEqual([1, 2, 3])
    expect(starts.map(({ logs }) => logs).join()).not.toContain('error:')

    await expect(countStart(db.appUrl)).rejects.toThrow(`tsunagi store schema --schema tsunagi --role ${db.app}`)
    await db.sql.unsafe((await runCommand(['store', 'schema', '--role', db.app])).text)
    expect(await countStart(db.appUrl)).toEqual({ count: 4, logs: expect.not.stringContaining('slower') })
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

  it('cleans up in the heartbeat without the separate function, until a role that may add them starts', async () => {
    await using db = await createOwnedDatabase(server())
    await countStart(db.url)
    await db.sql.unsafe((await runCommand(['store', 'schema', '--role', db.app])).text)
    await db.sql`drop routine tsunagi.tsunagi_heartbeat_v4, tsunagi.tsunagi_cleanup_v4`

    await using limited = await startStore(db.appUrl)
    expect(limited.logs.join()).toMatch(/functions of 0\.7\.0.*tsunagi store schema/)
    await limited.store.put('k', 1, { ttl: 1 })
    await expect.poll(() => db.sql`select from tsunagi.tsunagi_entries where id = 'k'`, EVENTUALLY).toHaveLength(0)

    await countStart(db.url)
    expect(await countStart(db.appUrl)).toEqual({ count: 3, logs: expect.not.stringContaining('0.7.0') })
  })

  it.for([
    ...['P0001', 'XX000', '25006', '57014'].map((code) => `raise sqlstate '${code}'`),
    'perform pg_terminate_backend(pg_backend_pid()), pg_sleep(1)',
  ])('works without the newest functions if a trigger runs %s', async (guard) => {
    await using db = await createOwnedDatabase(server())
    await countStart(db.url)
    await using admin = connect(db.adminUrl)
    await admin.unsafe(`drop routine tsunagi.tsunagi_apply_v5, tsunagi.tsunagi_commit_v5;
      create function forbid() returns event_trigger language plpgsql as $$ begin ${guard}; end $$;
      create event trigger guard on ddl_command_start execute function forbid()`)

    expect(await countStart(db.url)).toEqual({ count: 2, logs: expect.stringContaining('tsunagi store schema') })
  })

  it('works without the newest functions while the transaction that adds them is open', async () => {
    await using db = await createOwnedDatabase(server())
    await countStart(db.url)
    await db.sql`drop routine tsunagi.tsunagi_apply_v5, tsunagi.tsunagi_commit_v5`
    const { text } = await runCommand(['store', 'schema'])

    await db.sql.begin(async (migration) => {
      await migration.unsafe(text)
      expect(await countStart(db.url)).toEqual({ count: 2, logs: expect.stringContaining('tsunagi store schema') })
    })
    expect(await countStart(db.url)).toEqual({ count: 3, logs: expect.not.stringContaining('tsunagi store schema') })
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
    expect([await count(''), await count('schema=orm')]).toEqual([1, 2])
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

  it('works without the functions of 0.6.0, until a role that may add them starts', async () => {
    await using db = await createOwnedDatabase(server())
    await countStart(db.url)
    await db.sql.unsafe((await runCommand(['store', 'schema', '--role', db.app])).text)
    await db.sql`drop routine tsunagi.tsunagi_apply_v3, tsunagi.tsunagi_commit_v3, tsunagi.tsunagi_heartbeat_v3`

    expect(await countStart(db.appUrl)).toEqual({ count: 2, logs: expect.stringContaining('functions of 0.5.0') })
    expect((await countStart(db.url)).logs).not.toContain('error:')
    expect(await countStart(db.appUrl)).toEqual({ count: 4, logs: expect.not.stringContaining('0.5.0') })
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
