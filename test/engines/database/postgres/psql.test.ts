/**
 * Compares what a URL means with a real `psql`: where it leads, which password it uses, and which server it trusts.
 *
 * @module-tag long
 */
import { spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, beforeEach, expect, it, vi } from 'vitest'
import { systemClock } from '../../../../src/base/clock.ts'
import { openNotifyClient } from '../../../../src/cluster/strategies/postgres-client.ts'
import { readDatabase } from '../../../../src/cluster/strategies/postgres-database.ts'
import { Authority } from '../../../support/certificates.ts'
import { PostgresServer } from '../../../support/postgres-server.ts'
import { connect } from '../postgres-admin.ts'
import { describeServer, POSTGRES } from '../servers.ts'

const WHERE = `select concat_ws(' ', current_setting('port'), current_database(), current_user, inet_server_addr())`
const REFUSED = 'refused'

type Variables = Readonly<Record<string, string>>

describeServer(POSTGRES, 'a URL, compared with psql', (server) => {
  let second: PostgresServer
  let company: Authority
  let stranger: Authority
  let home: string

  beforeAll(async () => {
    const { directory } = server() as PostgresServer
    company = new Authority()
    stranger = new Authority()
    second = await PostgresServer.start({ unix_socket_directories: directory })
    {
      await using admin = connect(second.url)
      await admin.unsafe(`create role shop login password 'a+b'`)
      await admin.unsafe('create database "a+b"')
      await admin.unsafe('create database tsunagi')
    }
    const rules = ['local all shop', 'host all shop 127.0.0.1/32'].map((it) => `${it} scram-sha-256`)
    writeFileSync(
      join(second.directory, 'pg_hba.conf'),
      [...rules, 'local all all trust', 'host all all 127.0.0.1/32 trust'].join('\n'),
    )
    second.secure({ ca: company.ca, ...company.issue() })
    await second.stop()
    await second.resume()
  }, 120_000)

  afterAll(async () => {
    await second?.[Symbol.asyncDispose]()
    for (const authority of [company, stranger]) authority?.[Symbol.dispose]()
  })

  beforeEach(() => {
    home = mkdtempSync(join(tmpdir(), 'tsunagi-home-'))
    vi.stubEnv('HOME', home)
  })

  afterEach(() => {
    vi.unstubAllEnvs()
    rmSync(home, { recursive: true })
  })

  const fill = (text: string): string =>
    text
      .replaceAll('FIRST', `${server().port}`)
      .replaceAll('SECOND', `${second.port}`)
      .replaceAll('SOCKETS', (server() as PostgresServer).directory)
      .replaceAll('COMPANY', company.at('ca.crt'))

  /** Connects with both clients. The first server stands in for the one on the default port. */
  async function compare(rest: string, variables: Variables = {}): Promise<{ psql: string; node: string }> {
    const url = `postgres://${fill(rest)}`
    const given = Object.entries({ PGPORT: 'FIRST', ...variables }).map(([name, value]) => [name, fill(value)])
    const env = { PATH: process.env.PATH, HOME: home, ...Object.fromEntries(given) }
    // The `postgres` package falls back to the process's own environment.
    for (const [name, value] of given) vi.stubEnv(name as string, value)
    const psql = spawnSync('psql', [url, '-wXAtc', WHERE], { env, encoding: 'utf8' }).stdout.trim() || REFUSED

    const closer = new AbortController()
    try {
      const listener = { onPayload() {}, onClose() {} }
      const context = { signal: closer.signal, clock: systemClock }
      const { sql } = await openNotifyClient(await readDatabase(url, env), ['probe'], listener, context)
      return { psql, node: String((await sql.unsafe(WHERE).values())[0]?.[0]) }
    } catch {
      return { psql, node: REFUSED }
    } finally {
      closer.abort()
    }
  }

  async function expectSame(isAccepted: boolean, rest: string, variables?: Variables): Promise<void> {
    const { psql, node } = await compare(rest, variables)
    expect([node, psql !== REFUSED]).toEqual([psql, isAccepted])
  }

  it.for<[string, Variables?]>([
    ['tsunagi@127.0.0.1/postgres'],
    ['tsunagi@localhost:SECOND/postgres?host=SOCKETS'],
    ['tsunagi@:SECOND/postgres?host=SOCKETS'],
    ['tsunagi@:SECOND/postgres', { PGHOST: 'SOCKETS' }],
    ['tsunagi@127.0.0.1:FIRST/postgres?port=SECOND'],
    ['tsunagi@localhost:SECOND/postgres?host=127.0.0.1'],
    ['tsunagi@/postgres?host=SOCKETS&port=SECOND&hostaddr=127.0.0.1'],
    ['tsunagi@/postgres?host=SOCKETS&port=SECOND', { PGHOSTADDR: '127.0.0.1' }],
    ['tsunagi@127.0.0.1:SECOND/postgres?dbname=a+b'],
    ['tsunagi@127.0.0.1:SECOND/postgres?dbname=', { PGDATABASE: 'postgres' }],
    ['127.0.0.1:SECOND/a%2Bb', { PGUSER: 'tsunagi', PGUSERNAME: 'shop' }],
    ['tsunagi@127.0.0.1:SECOND/postgres?user=shop&password=a+b'],
    ['tsunagi@127.0.0.1:SECOND/postgres?options=', { PGOPTIONS: '-c role=shop' }],
    ['tsunagi@127.0.0.1:SECOND/postgres', { PGREQUIRESSL: '1' }],
    ['tsunagi@127.0.0.1:FIRST/postgres', { PGREQUIRESSL: '0' }],
    ['tsunagi@127.0.0.1:FIRST/postgres?sslmode=prefer', { PGREQUIRESSL: '1' }],
  ])('%s leads to the same server, database and role, with %o', ([rest, variables]) =>
    expectSame(true, rest, variables),
  )

  it.for<[string, Variables?]>([
    ['tsunagi@127.0.0.1:SECOND/postgres?database=tsunagi'],
    ['tsunagi@127.0.0.1:SECOND/postgres?application_name=a%00database%00tsunagi'],
    ['shop@127.0.0.1:SECOND/postgres?password=', { PGPASSWORD: 'a+b' }],
    ['tsunagi@127.0.0.1:FIRST/postgres', { PGREQUIRESSL: '1' }],
  ])('%s is refused by both, with %o', ([rest, variables]) => expectSame(false, rest, variables))

  it.for<[string, Variables?]>([
    ['tsunagi@127.0.0.1:SECOND?service=staging'],
    ['tsunagi@127.0.0.1:SECOND', { PGSERVICE: 'staging' }],
  ])('%s is refused if a service applies, with %o', async ([rest, variables]) => {
    writeFileSync(join(home, '.pg_service.conf'), '[staging]\ndbname=a+b\n')
    expect(await compare(rest, variables)).toEqual({ psql: expect.stringContaining('a+b'), node: REFUSED })
  })

  it.for([
    ['localhost', 'host=SOCKETS', false],
    ['SOCKETS', 'host=SOCKETS', true],
    ['localhost', 'host=localhost&hostaddr=127.0.0.1', true],
  ] as const)("the password file's line for %s applies to %s: %s", ([host, query, isAccepted]) => {
    writeFileSync(join(home, '.pgpass'), fill(`${host}:SECOND:*:shop:a+b\n`), { mode: 0o600 })
    return expectSame(isAccepted, `shop@:SECOND/postgres?${query}`)
  })

  it.for([
    ['sslmode=require', 'none', true],
    ['sslmode=require', 'stranger', false],
    ['sslmode=verify-ca', 'none', false],
    ['sslmode=verify-ca', 'company', true],
    ['sslmode=verify-ca', 'stranger', false],
    ['sslmode=verify-full', 'company', true],
    ['sslmode=verify-ca&sslrootcert=COMPANY', 'stranger', true],
    ['sslmode=prefer', 'stranger', true],
  ] as const)('?%s with the default root certificate of %s is accepted: %s', ([query, root, isAccepted]) => {
    mkdirSync(join(home, '.postgresql'))
    if (root !== 'none') writeFileSync(join(home, '.postgresql', 'root.crt'), { company, stranger }[root].ca)
    return expectSame(isAccepted, `tsunagi@localhost:SECOND/postgres?hostaddr=127.0.0.1&${query}`)
  })
})
