import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, describe, expect, it, vi } from 'vitest'
import { readDatabase } from '../../../src/cluster/strategies/postgres-database.ts'

const folder = mkdtempSync(join(tmpdir(), 'tsunagi-connection-'))
// The developer's own certificates and passwords must not apply.
vi.stubEnv('HOME', folder)
afterAll(() => {
  vi.unstubAllEnvs()
  rmSync(folder, { recursive: true })
})

function file(name: string, text: string | Buffer, mode = 0o600): string {
  const path = join(folder, name)
  writeFileSync(path, text, { mode })
  return path
}

describe('the postgres connection option', () => {
  const hosts = async (url: string): Promise<unknown> => (await readDatabase(url, {})).hosts

  it.each([
    ['postgres://h', [{ host: 'h', port: 5432 }]],
    ['postgresql://u:p@h:1/d', [{ host: 'h', port: 1 }]],
    ['postgres://', [{ host: 'localhost', port: 5432 }]],
    ['postgres:///d?host=h&port=1', [{ host: 'h', port: 1 }]],
    [
      'postgres://a:1,b:2/d',
      [
        { host: 'a', port: 1 },
        { host: 'b', port: 2 },
      ],
    ],
    [
      'postgres://a,b:2/d',
      [
        { host: 'a', port: 5432 },
        { host: 'b', port: 2 },
      ],
    ],
    [
      'postgres:///d?host=a,b&port=1',
      [
        { host: 'a', port: 1 },
        { host: 'b', port: 1 },
      ],
    ],
    [
      'postgres:///d?host=a,b&port=1,2',
      [
        { host: 'a', port: 1 },
        { host: 'b', port: 2 },
      ],
    ],
    [
      'postgres://[::1]:1,[fd00::2]/d',
      [
        { host: '::1', port: 1 },
        { host: 'fd00::2', port: 5432 },
      ],
    ],
    ['postgres://h/d?hostaddr=10.0.0.1', [{ host: 'h', port: 5432, address: '10.0.0.1' }]],
    ['postgres:///d?hostaddr=10.0.0.1', [{ host: '10.0.0.1', port: 5432, address: '10.0.0.1' }]],
    ['postgres://%2Frun%2Fpg/d', [{ host: 'localhost', port: 5432, path: '/run/pg/.s.PGSQL.5432' }]],
    [
      'postgres://u:p@/d?host=/cloudsql/a:b:c',
      [{ host: 'localhost', port: 5432, path: '/cloudsql/a:b:c/.s.PGSQL.5432' }],
    ],
  ])('%s: its hosts', async (url, expected) => {
    expect(await hosts(url)).toEqual(expected)
  })

  it.each([
    ['postgres://u:p%40%3A%2Fss@h/d', { user: 'u', pass: 'p@:/ss', database: 'd' }],
    ['postgres://u:a@b:c#d@h/d', { user: 'u', pass: 'a@b:c#d' }],
    ['postgres://h?user=u&password=p&dbname=d', { user: 'u', pass: 'p', database: 'd' }],
    [
      'postgres://u@h',
      { connect_timeout: 10, keep_alive: 60, ssl: 'prefer', connection: { application_name: 'tsunagi' } },
    ],
    ['postgres://u@h?connect_timeout=3&keepalives_idle=7', { connect_timeout: 3, keep_alive: 7 }],
    ['postgres://u@h?connect_timeout=0&keepalives=0', { connect_timeout: 0, keep_alive: 0 }],
    ['postgres://u@h?application_name=a&search_path=x', { connection: { application_name: 'a', search_path: 'x' } }],
    ['postgres://u@h?options=-c%20geqo%3Doff', { connection: { application_name: 'tsunagi', options: '-c geqo=off' } }],
    ['postgres://u@h?sslmode=disable', { ssl: false }],
    ['postgres://u@h?sslmode=allow', { ssl: 'prefer' }],
    ['postgres://u@h?sslmode=no-verify', { ssl: { rejectUnauthorized: false } }],
    ['postgres://u@h?sslmode=require', { ssl: expect.objectContaining({ rejectUnauthorized: false }) }],
    [
      'postgres://u@h?ssl=true&ssl_min_protocol_version=TLSv1.3',
      { ssl: { rejectUnauthorized: true, minVersion: 'TLSv1.3' } },
    ],
    ['postgres://u@h?sslrootcert=system', { ssl: { rejectUnauthorized: true } }],
    ['postgres://u@h?channel_binding=require', { ssl: expect.any(Object), channel_binding: 'require' }],
    ['postgres://u@h?require_auth=scram-sha-256', { require_auth: 'scram-sha-256' }],
    ['postgres://u@h?sslaccept=strict', { ssl: { rejectUnauthorized: true } }],
    ['postgres://u@h?ssl_min_protocol_version=TLSv1.3', { ssl: { minVersion: 'TLSv1.3' } }],
    ['ecto://u:p@h/d?ssl=true', { user: 'u', database: 'd', ssl: { rejectUnauthorized: true } }],
  ])('%s: its options', async (url, expected) => {
    expect((await readDatabase(url, {})).options).toMatchObject(expected)
  })

  it.each([
    'schema=shop&pgbouncer=true&connection_limit=1&pool_timeout=0&sslaccept=accept_invalid_certs',
    'connection_limit=1&max_idle_connection_lifetime=0&single_use_connections=true&socket_timeout=0',
    'pool_size=10&timeout=15000&queue_target=50',
    'pool_max_conns=10&pool_min_conns=1&pool_min_idle_conns=1&pool_health_check_period=1m&pool_ping_timeout=1s',
    'pool_max_conn_lifetime=1h&pool_max_conn_lifetime_jitter=1m&pool_max_conn_idle_time=30m',
    'statement_cache_capacity=0&description_cache_capacity=0&default_query_exec_mode=simple_protocol',
    'checkout_timeout=5&reaping_frequency=10&prepared_statements=false&advisory_locks=false',
    'sslmode=require&supa=base-pooler.x&uselibpqcompat=true',
  ])("neither sends nor reports other clients' settings in ?%s", async (query) => {
    const { options, ignored } = await readDatabase(`postgres://u@h?${query}`, {})
    expect([options.connection, ignored]).toEqual([{ application_name: 'tsunagi' }, []])
  })

  it("reads Prisma's certificate settings", async () => {
    const { options } = await readDatabase(`postgres://u@h?sslcert=${file('a', 'a')}&sslidentity=${file('b', 'b')}`, {})
    expect(options.ssl).toMatchObject({ ca: Buffer.from('a'), pfx: Buffer.from('b'), rejectUnauthorized: true })
  })

  it('uses environment variables for missing settings', async () => {
    const env = {
      PGHOST: 'a,b',
      PGPORT: '1',
      PGUSER: 'u',
      PGPASSWORD: 'p',
      PGDATABASE: 'd',
      PGAPPNAME: 'x',
      PGSSLMODE: 'prefer',
    }
    const login = { user: 'u', pass: 'p', database: 'd', ssl: 'prefer', connection: { application_name: 'x' } }
    const all = await readDatabase(undefined, {
      ...env,
      PGCONNECT_TIMEOUT: '4',
      PGOPTIONS: '-c geqo=off',
    })
    expect(all.hosts).toEqual([
      { host: 'a', port: 1 },
      { host: 'b', port: 1 },
    ])
    expect(all.options).toMatchObject({ ...login, connect_timeout: 4, connection: { options: '-c geqo=off' } })
    expect(await readDatabase('postgres://v@h/e', env)).toMatchObject({
      hosts: [{ host: 'h', port: 1 }],
      options: { ...login, user: 'v', database: 'e' },
    })
    const options = { host: 'h:2', username: 'v', db: 'e', password: () => 'token', ssl: { ca: 'x' }, types: {} }
    expect(await readDatabase(options, env)).toMatchObject({
      hosts: [{ host: 'h', port: 2 }],
      options: { user: 'v', database: 'e', pass: options.password, ssl: { ca: 'x' }, types: {} },
    })
    expect((await readDatabase(options, env)).options.connection).toEqual({ application_name: 'x' })
  })

  it('can use certificates and the password file', async () => {
    const [ca, cert, key] = ['ca', 'cert', 'key'].map((name) => file(name, name))
    const tls = await readDatabase(`postgres://u@h?sslmode=require&sslrootcert=${ca}&sslcert=${cert}&sslkey=${key}`, {})
    expect(tls.options.ssl).toMatchObject({
      ca: Buffer.from('ca'),
      cert: Buffer.from('cert'),
      key: Buffer.from('key'),
      rejectUnauthorized: true,
    })
    const passwords = file('pgpass', '# a:1:*:*:no\nb:*:d:v:no\na:1:*:u:one\\:\\\\two\n*:*:*:*:rest\n')
    const { hosts } = await readDatabase('postgres://u@a:1,b:2/d', { PGPASSFILE: passwords })
    expect(await Promise.all(hosts.map(({ password }) => password?.()))).toEqual(['one:\\two', 'rest'])
    const open = file('open', '*:*:*:*:rest', 0o644)
    const careless = await readDatabase('postgres://u@a', { PGPASSFILE: open })
    expect(careless).toMatchObject({ hosts: [{ host: 'a', port: 5432 }], ignored: [expect.stringContaining(open)] })
  })

  it('says that the default password file must be saved as UTF-8', async () => {
    const path = file('.pgpass', Buffer.from('\ufeff*:*:*:u:secret', 'utf16le'))
    const { passfileProblem } = await readDatabase('postgres://u@h', {}).finally(() => rmSync(path))
    expect(passfileProblem).toContain('save it as UTF-8')
  })

  it.each([
    ['CRLF', Buffer.from('*:*:*:u:pä ss\r\n')],
    ['a byte order mark', Buffer.from('\ufeff*:*:*:u:pä ss')],
    ['a comment in Latin-1', Buffer.concat([Buffer.from('# ä\n', 'latin1'), Buffer.from('*:*:*:u:pä ss')])],
  ])('reads a password file with %s', async (name, content) => {
    const { hosts } = await readDatabase('postgres://u@h', { PGPASSFILE: file(name, content) })
    expect(await hosts[0]?.password?.()).toBe('pä ss')
  })

  it.each([
    ['postgres://u:hunter2?@h/d', /percent-encoded/],
    ['postgres://u:hunter2%@h/d', /percent-encoded/],
    ['postgres://u:hunter2@h:x/d', /port/],
    ['postgres://u:hunter2@a,b,c/d?port=1,2', /ports/],
    ['postgres://u:hunter2@h/d?connect_timeout=soon', /connect_timeout/],
    ['postgres://u:hunter2@h/d?sslmode=full', /sslmode/],
    ['postgres://u:hunter2@h/d?sslmode=verify-ca', /any public certificate/],
    ['postgres://u:hunter2@h/d?sslmode=require&sslrootcert=system', /any public certificate/],
    ['postgres://u:hunter2@h/d?service=staging', /service/],
    ['postgres://u:hunter2@h/d?sslcrl=x', /sslcrl/],
    ['postgres://u:hunter2@h/d?gssencmode=require', /gssencmode/],
    ['postgres://u:hunter2@h/d?channel_binding=required', /channel_binding/],
    ['postgres://u:hunter2@h/d?target_session_attrs=standby', /target_session_attrs/],
  ])('rejects %s without showing its password', async (url, reason) => {
    const error = (await readDatabase(url, {}).catch((it: unknown) => it)) as Error
    expect(error).toMatchObject({ code: 'ERR_DISCOVERY', message: expect.stringMatching(reason) })
    expect(error.message).not.toContain('hunter2')
  })
})
