import { existsSync } from 'node:fs'
import { userInfo } from 'node:os'
import { join } from 'node:path'
import type { ConnectionOptions } from 'node:tls'
import { homeFile } from '../../base/home-file.ts'
import { withoutUndefined } from '../../base/options.ts'
import type { PasswordFunction } from '../../base/password.ts'
import { rejectEscapedPem, withSeparatePemBlocks } from '../../base/pem.ts'
import { isAmbiguousUrl } from '../../base/redact.ts'
import { readSecretFile } from '../../base/secret-file.ts'
import { Passfile } from './postgres-passfile.ts'
import { invalidConnection, parseUrl, splitHostAndPort } from './postgres-url.ts'

/** The beginning of a PostgreSQL URL. Ecto has its own scheme. */
export const POSTGRES_URL = /^(?:postgres|postgresql|ecto):\/\//

/** A URL, or options for the `postgres` package. */
export type PostgresTarget = string | { readonly [option: string]: unknown } | undefined

/** One of the servers in a connection's host list. */
export interface DatabaseHost {
  /** A name or an IP address. `localhost` for a Unix socket. */
  readonly host: string
  readonly port: number
  /** The IP address of `host`, from `hostaddr` or a DNS lookup. */
  readonly address?: string
  /** The path of a Unix socket. */
  readonly path?: string
  /** The `password` option, or a lookup in the password file. It replaces the password in `options`. */
  readonly password?: PasswordFunction
}

/** The settings of a connection. */
export interface Database {
  /** The servers, in the order in which they are tried. */
  readonly hosts: readonly DatabaseHost[]
  /** Options for the `postgres` package, excluding the host. */
  readonly options: Readonly<Record<string, unknown>>
  /** Whether a server that refuses TLS is tried without it. */
  readonly isTlsOptional: boolean
  /** Whether a primary whose transactions are read-only is skipped. */
  readonly mustBeWritable: boolean
  /** The `lock_timeout` setting. It is not sent at startup, where PgBouncer would reject it. */
  readonly lockTimeout: string | undefined
  /** Whether the hosts and the database's name may be parts of a password, which errors must not quote. */
  readonly isAmbiguous: boolean
  /** Why a password file that the settings name gives no password. It matters only if the server refuses the login. */
  readonly passfileProblem: string | undefined
  /** Names of settings that are ignored. */
  readonly ignored: readonly string[]
  /** Settings for the connections that do not listen. By default there is one, without prepared statements. */
  readonly pool?: { readonly max: number; readonly prepare: boolean; readonly max_pipeline: number }
}

/** The libpq and `postgres` package environment variables for each setting. The first one that is set wins. */
const ENVIRONMENT: Readonly<Record<string, readonly string[]>> = {
  host: ['PGHOST'],
  hostaddr: ['PGHOSTADDR'],
  port: ['PGPORT'],
  dbname: ['PGDATABASE'],
  user: ['PGUSER', 'PGUSERNAME'],
  password: ['PGPASSWORD'],
  passfile: ['PGPASSFILE'],
  application_name: ['PGAPPNAME'],
  options: ['PGOPTIONS'],
  connect_timeout: ['PGCONNECT_TIMEOUT'],
  target_session_attrs: ['PGTARGETSESSIONATTRS'],
  keep_alive: ['PGKEEP_ALIVE'],
  sslmode: ['PGSSLMODE', 'PGSSL'],
  sslnegotiation: ['PGSSLNEGOTIATION'],
  sslrootcert: ['PGSSLROOTCERT'],
  sslcert: ['PGSSLCERT'],
  sslkey: ['PGSSLKEY'],
  ssl_min_protocol_version: ['PGSSLMINPROTOCOLVERSION'],
  ssl_max_protocol_version: ['PGSSLMAXPROTOCOLVERSION'],
  channel_binding: ['PGCHANNELBINDING'],
  require_auth: ['PGREQUIREAUTH'],
  requirepeer: ['PGREQUIREPEER'],
  sslcrl: ['PGSSLCRL'],
  sslcrldir: ['PGSSLCRLDIR'],
  sslcertmode: ['PGSSLCERTMODE'],
  gssencmode: ['PGGSSENCMODE'],
  service: ['PGSERVICE'],
}

/** Security settings that the `postgres` package does not support. Ignoring them would be unsafe, so they fail. */
const UNSUPPORTED_SETTINGS = /^(requirepeer|sslcrl|sslcrldir)(?==)|^(gssencmode|sslcertmode)=require$/

/**
 * libpq settings that the package does not support, and the package's pool settings, which are irrelevant for two
 * permanent connections.
 */
const IGNORED_SETTINGS = [
  ...['servicefile', 'client_encoding', 'replication', 'load_balance_hosts', 'tcp_user_timeout'],
  ...['keepalives_interval', 'keepalives_count', 'sslcompression', 'sslsni', 'sslkeylogfile'],
  ...['gssencmode', 'gssdelegation', 'gsslib', 'krbsrvname', 'min_protocol_version', 'max_protocol_version'],
  ...['max', 'idle_timeout', 'max_lifetime', 'max_pipeline', 'backoff', 'prepare', 'debug', 'fetch_types'],
  ...['publications', 'min', 'queue_timeout', 'cancel_timeout'],
]

/**
 * The settings of clients that share the URL: Prisma, Ecto, pgx, Active Record, and then `pg` and hosting providers.
 * Discovery has no tables, and the store engine has checked Prisma's `schema` beforehand.
 */
const FOREIGN_SETTINGS = [
  ...['schema', 'pgbouncer', 'connection_limit', 'pool_timeout', 'socket_timeout', 'statement_cache_size'],
  ...['max_connection_lifetime', 'max_idle_connection_lifetime', 'single_use_connections'],
  ...['pool', 'pool_size', 'pool_count', 'timeout', 'queue_target', 'queue_interval', 'idle_interval'],
  ...['pool_max_conns', 'pool_min_conns', 'pool_min_idle_conns', 'pool_health_check_period', 'pool_ping_timeout'],
  ...['pool_max_conn_lifetime', 'pool_max_conn_lifetime_jitter', 'pool_max_conn_idle_time'],
  ...['statement_cache_capacity', 'description_cache_capacity', 'default_query_exec_mode'],
  ...['checkout_timeout', 'reaping_frequency', 'prepared_statements', 'advisory_locks'],
  ...['uselibpqcompat', 'query_timeout', 'supa', 'workaround', 'pool_mode'],
]

/** `no-verify` and the boolean aliases come from the `pg` package and Ecto. */
const SSL_MODES = ['disable', 'prefer', 'no-verify', 'require', 'verify-ca', 'verify-full']
const SSL_MODE_ALIASES: Readonly<Record<string, string>> = {
  allow: 'prefer',
  false: 'disable',
  0: 'disable',
  true: 'verify-full',
  1: 'verify-full',
}

const TARGETS = ['any', 'read-write', 'primary', 'prefer-standby']

const PASSFILE_OVERRIDDEN = 'The passfile is ignored, because the URL or PGPASSWORD has a password'

/** Each known setting is removed when it is read. The rest is sent to the server. */
type Settings = Map<string, string>

/**
 * Parses connection settings using libpq's rules, with environment variables as the fallback. Settings unknown to both
 * libpq and the `postgres` package, such as `search_path`, are passed to the server.
 *
 * Source: "Database Connection Control Functions" and the following pages in the documentation of libpq.
 *
 * @param currentPassword replaces the password of the connection, the environment and the password file
 * @throws TsunagiError `ERR_DISCOVERY`. The message never includes values, which could contain a password
 */
export async function readDatabase(
  connection: PostgresTarget,
  env = process.env,
  currentPassword?: PasswordFunction,
): Promise<Database> {
  const settings = new Map([...environment(env), ...(typeof connection === 'string' ? parseUrl(connection) : [])])
  const { host, hostname, port, path, user, username, pass, password, database, db, target_session_attrs, ...own } =
    typeof connection === 'object' ? connection : {}

  for (const [name, value] of settings) if (value === '' || FOREIGN_SETTINGS.includes(name)) settings.delete(name)
  // A service can set the host, the port and the database, so ignoring it could lead to another environment's data.
  if (settings.has('service')) {
    throw invalidConnection('services are not supported: put the settings in the URL, without ?service= or PGSERVICE')
  }
  const refused = [...settings].map((setting) => UNSUPPORTED_SETTINGS.exec(setting.join('='))?.[0]).find(Boolean)
  if (refused !== undefined) throw invalidConnection(`the postgres package does not support ${refused}`)
  const target = target_session_attrs ?? take(settings, 'target_session_attrs') ?? 'any'
  if (!TARGETS.includes(target as string)) {
    throw invalidConnection(
      `target_session_attrs must be one of ${TARGETS.join(', ')}, because only a primary supports LISTEN and NOTIFY`,
    )
  }

  const ports = list(port ?? take(settings, 'port'))
  const addresses = list(take(settings, 'hostaddr'))
  const named = list(hostname ?? host ?? take(settings, 'host'))
  const hosts =
    typeof path === 'string' ? [{ host: 'localhost', port: 5432, path }] : parseHosts(named, addresses, ports)

  const login = {
    user: user ?? username ?? take(settings, 'user') ?? osUserName(),
    database: database ?? db ?? take(settings, 'dbname'),
    pass: pass ?? password ?? take(settings, 'password'),
  }
  // Variables that the object of options overrides have not been taken, and must not be sent to the server.
  for (const name of ['host', 'port', 'user', 'dbname', 'password', 'target_session_attrs']) settings.delete(name)
  const namedFile = take(settings, 'passfile')
  const file = namedFile ?? homeFile('.pgpass')
  const usesFile = (currentPassword ?? login.pass) === undefined && file !== undefined
  const passfile = usesFile ? await Passfile.read(file) : undefined
  const servers = hosts.map((it) => {
    const stored = passfile?.follow(it, String(login.database ?? login.user), String(login.user))
    return { ...it, ...withoutUndefined({ password: currentPassword ?? stored }) }
  })
  const isFileUnused =
    (namedFile !== undefined || passfile?.isMisencoded) && servers.every((it) => it.password === undefined)

  // The `ssl` option replaces these settings, so they need no files.
  if (own.ssl !== undefined) settings.set('sslmode', 'disable')
  const { ssl, isOptional } = await resolveTls(settings)
  const idle = seconds(settings, 'keepalives_idle')
  const keepAlive = seconds(settings, 'keep_alive') ?? idle ?? 60
  const lockTimeout = take(settings, 'lock_timeout')
  const ignored = IGNORED_SETTINGS.filter((name) => settings.delete(name))
  if (passfile?.isExposed) ignored.push(`${file} (readable by other users)`)

  return {
    hosts: servers,
    options: {
      ...login,
      ssl,
      channel_binding: take(settings, 'channel_binding'),
      require_auth: take(settings, 'require_auth'),
      sslnegotiation: take(settings, 'sslnegotiation'),
      connect_timeout: seconds(settings, 'connect_timeout') ?? 10,
      keep_alive: take(settings, 'keepalives') === '0' ? 0 : keepAlive,
      ...own,
      ...(own.ssl instanceof Object && { ssl: withSeparatePemBlocks(own.ssl) }),
      connection: {
        application_name: take(settings, 'fallback_application_name') ?? 'tsunagi',
        ...Object.fromEntries(settings),
        ...(own.connection as object | undefined),
      },
    },
    isTlsOptional: 'ssl' in own ? own.ssl === 'prefer' : isOptional,
    mustBeWritable: target === 'read-write',
    lockTimeout,
    // libpq gives `#` no special meaning.
    isAmbiguous: typeof connection === 'string' && isAmbiguousUrl(connection.replaceAll('#', '')),
    passfileProblem: isFileUnused ? (passfile?.problem ?? PASSFILE_OVERRIDDEN) : undefined,
    ignored,
  }
}

function environment(env: NodeJS.ProcessEnv): [string, string][] {
  const settings = Object.entries(ENVIRONMENT).flatMap(([name, variables]): [string, string][] => {
    const value = variables.map((variable) => env[variable]).find(Boolean)
    return value === undefined ? [] : [[name, value]]
  })
  // libpq still honors this deprecated variable, unless `sslmode` is set in another way.
  return env.PGREQUIRESSL?.startsWith('1') ? [['sslmode', 'require'], ...settings] : settings
}

function take(settings: Settings, name: string): string | undefined {
  const value = settings.get(name)
  settings.delete(name)
  return value
}

/** Zero means no limit. @throws TsunagiError */
function seconds(settings: Settings, name: string): number | undefined {
  const value = take(settings, name)
  if (value !== undefined && !/^[+-]?\d+$/.test(value)) throw invalidConnection(`${name} is not a number of seconds`)
  return value === undefined ? undefined : Math.max(0, Number(value))
}

function list(value: unknown): readonly string[] {
  if (value === undefined || value === '') return []
  return Array.isArray(value) ? value.map(String) : String(value).split(',')
}

/** @throws TsunagiError */
function parseHosts(names: readonly string[], addresses: readonly string[], ports: readonly string[]): DatabaseHost[] {
  const servers = names.length > 0 ? names : addresses.length > 0 ? addresses : ['localhost']
  if (addresses.length > 0 && addresses.length !== servers.length)
    throw invalidConnection('host and hostaddr have different numbers of entries')

  if (ports.length > 1 && ports.length !== servers.length)
    throw invalidConnection('the numbers of hosts and ports differ')
  return servers.map((server, i) => {
    const common = ports[i] ?? ports[0]
    const address = addresses[i] || undefined
    // The directory of a Unix socket. Its name may contain colons, as with Cloud SQL.
    if (server.startsWith('/')) {
      const port = parsePort(common)
      return { host: 'localhost', port, ...(address ? { address } : { path: `${server}/.s.PGSQL.${port}` }) }
    }

    // The package also accepts a port in `host`.
    const [host, port] = splitHostAndPort(server)
    return { host: host || 'localhost', port: parsePort(port || common), ...withoutUndefined({ address }) }
  })
}

/** @throws TsunagiError */
function parsePort(text = '5432'): number {
  const port = Number(text || 5432)
  if (Number.isInteger(port) && port > 0 && port < 65536) return port
  throw invalidConnection('a port is not a number from 1 to 65535')
}

/** Undefined if the system has no name for this user, as in some containers. */
function osUserName(): string | undefined {
  try {
    return userInfo().username
  } catch {
    return process.env.USER
  }
}

/** Builds the `postgres` package's `ssl` option. @throws TsunagiError */
async function resolveTls(
  settings: Settings,
): Promise<{ ssl: ConnectionOptions | 'prefer' | false; isOptional: boolean }> {
  const [root, sslcert, key, pfx] = ['sslrootcert', 'sslcert', 'sslkey', 'sslidentity'].map((name) =>
    take(settings, name),
  )
  // For Prisma, `sslcert` is the CA, and `sslidentity` holds the client's certificate and key.
  const [namedCa, cert] = key === undefined ? [root ?? sslcert] : [root, sslcert]
  const identity = take(settings, 'sslcertmode') === 'disable' ? {} : { cert, key, pfx }
  const given: Record<string, unknown> = withoutUndefined({
    passphrase: take(settings, 'sslpassword'),
    minVersion: take(settings, 'ssl_min_protocol_version'),
    maxVersion: take(settings, 'ssl_max_protocol_version'),
  })

  const mode = resolveSslMode(settings, namedCa === 'system' ? 'verify-full' : 'prefer')
  if (mode === 'disable') return { ssl: false, isOptional: false }

  const mustVerify = mode !== 'prefer' && mode !== 'no-verify'
  const ca = namedCa ?? (mustVerify ? findDefaultFile('root.crt') : undefined)
  // Anyone can get a certificate from a public CA, so without a check of the name, that would verify nothing.
  if (mode !== 'verify-full' && (ca === 'system' || (ca === undefined && mode === 'verify-ca'))) {
    const setting = ca === 'system' ? 'sslrootcert=system' : 'sslmode=verify-ca'
    throw invalidConnection(
      `${setting} would accept any public certificate: use sslmode=verify-full, or name your CA's file in sslrootcert`,
    )
  }
  const trust = ca === undefined || ca === 'system' ? {} : { ca, crl: findDefaultFile('root.crl') }
  for (const [name, file] of Object.entries({ ...trust, ...identity })) {
    if (file !== undefined) given[name] = await readSecretFile(file)
  }

  const isOptional = mode === 'prefer'
  if (isOptional && ca === undefined && Object.keys(given).length === 0) return { ssl: 'prefer', isOptional }
  // When a CA is given, `prefer` and `require` verify the certificate chain but not the host name.
  const rejectUnauthorized = mode.startsWith('verify') || (mode !== 'no-verify' && ca !== undefined)
  const anyName = mode === 'verify-full' ? {} : { checkServerIdentity: () => undefined }
  const ssl = withSeparatePemBlocks({ ...given, rejectUnauthorized, ...anyName })
  if (!isOptional) rejectEscapedPem(ssl)
  return { ssl, isOptional }
}

/** Returns the path of a file in libpq's folder for certificates, if the file exists. */
function findDefaultFile(name: string): string | undefined {
  const { APPDATA } = process.env
  const path =
    process.platform === 'win32' ? APPDATA && join(APPDATA, 'postgresql', name) : homeFile('.postgresql', name)
  return path && existsSync(path) ? path : undefined
}

/** Combines `sslmode` with the settings that make it stricter. @throws TsunagiError */
function resolveSslMode(settings: Settings, fallback: string): string {
  const written = take(settings, 'sslmode') ?? fallback
  const mode = SSL_MODE_ALIASES[written] ?? written
  const accept = take(settings, 'sslaccept')
  const binding = settings.get('channel_binding')
  if (!SSL_MODES.includes(mode)) throw invalidConnection('unknown sslmode')
  if (![undefined, 'strict', 'accept_invalid_certs'].includes(accept)) throw invalidConnection('unknown sslaccept')
  if (![undefined, 'disable', 'prefer', 'require'].includes(binding)) throw invalidConnection('unknown channel_binding')

  if (accept === 'strict' && mode !== 'disable') return 'verify-full'
  return binding === 'require' && (mode === 'disable' || mode === 'prefer') ? 'require' : mode
}
