import { lookup } from 'node:dns/promises'
import { readFile, stat } from 'node:fs/promises'
import { connect, isIP, isIPv6, type Socket } from 'node:net'
import { userInfo } from 'node:os'
import type { ConnectionOptions } from 'node:tls'
import { errorMessage, TsunagiError } from '../../base/errors.ts'
import { homeFile } from '../../base/home-file.ts'
import { loadOptional } from '../../base/optional-package.ts'
import { withoutUndefined } from '../../base/options.ts'
import { abortable, addAbortCallback } from '../../base/wait.ts'
import type { StrategyContext } from '../strategy.ts'
import { staggeredRace } from './staggered-race.ts'

/** A URL, or options for the `postgres` package. */
export type Connection = string | { readonly [option: string]: unknown } | undefined

/** One of the servers in a connection's host list. */
export interface DatabaseHost {
  /** A name or an IP address. `localhost` for a Unix socket. */
  readonly host: string
  readonly port: number
  /** The IP address of `host`, from `hostaddr` or a DNS lookup. */
  readonly address?: string
  /** The path of a Unix socket. */
  readonly path?: string
  /** The password from the password file. */
  readonly password?: string
}

/** The settings of a connection. */
export interface Database {
  /** The servers, in the order in which they are tried. */
  readonly hosts: readonly DatabaseHost[]
  /** Options for the `postgres` package, excluding the host. */
  readonly options: Readonly<Record<string, unknown>>
  /** Names of settings that are ignored. */
  readonly ignored: readonly string[]
  /** Settings for the connections that do not listen. By default there is one, without prepared statements. */
  readonly pool?: { readonly max: number; readonly prepare: boolean }
}

/** The libpq and `postgres` package environment variables for each setting. The first one that is set wins. */
const ENVIRONMENT: Readonly<Record<string, readonly string[]>> = {
  host: ['PGHOSTADDR', 'PGHOST'],
  port: ['PGPORT'],
  dbname: ['PGDATABASE'],
  user: ['PGUSERNAME', 'PGUSER'],
  password: ['PGPASSWORD'],
  passfile: ['PGPASSFILE'],
  application_name: ['PGAPPNAME'],
  options: ['PGOPTIONS'],
  connect_timeout: ['PGCONNECT_TIMEOUT'],
  target_session_attrs: ['PGTARGETSESSIONATTRS'],
  keep_alive: ['PGKEEP_ALIVE'],
  sslmode: ['PGSSL', 'PGSSLMODE'],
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
  service: ['PGSERVICE'],
}

/** Security settings that the `postgres` package does not support. Ignoring them would be unsafe, so they fail. */
const UNSUPPORTED_SETTINGS = ['require_auth', 'requirepeer', 'sslcrl', 'sslcrldir']

/**
 * libpq settings that the package does not support, and the package's pool settings, which are irrelevant for two
 * permanent connections.
 */
const IGNORED_SETTINGS = [
  ...['service', 'servicefile', 'client_encoding', 'replication', 'load_balance_hosts', 'tcp_user_timeout'],
  ...['keepalives_interval', 'keepalives_count', 'sslcompression', 'sslcertmode', 'sslsni', 'sslkeylogfile'],
  ...['gssencmode', 'gssdelegation', 'gsslib', 'krbsrvname', 'min_protocol_version', 'max_protocol_version'],
  ...['max', 'idle_timeout', 'max_lifetime', 'max_pipeline', 'backoff', 'prepare', 'debug', 'fetch_types'],
  'publications',
]

const TARGETS = ['any', 'read-write', 'primary', 'prefer-standby']

/** Each known setting is removed when it is read. The rest is sent to the server. */
type Settings = Map<string, string>

/**
 * Parses connection settings using libpq's rules, with environment variables as the fallback. Settings unknown to both
 * libpq and the `postgres` package, such as `search_path`, are passed to the server.
 *
 * Source: "Database Connection Control Functions" and the following pages in the documentation of libpq.
 *
 * @throws TsunagiError `ERR_DISCOVERY`. The message never includes values, which could contain a password
 */
export async function readDatabase(connection: Connection, env = process.env): Promise<Database> {
  const settings = new Map([...environment(env), ...(typeof connection === 'string' ? parseUrl(connection) : [])])
  const { host, hostname, port, path, user, username, pass, password, database, db, target_session_attrs, ...own } =
    typeof connection === 'object' ? connection : {}

  const refused = UNSUPPORTED_SETTINGS.find((name) => settings.has(name))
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
  const file = take(settings, 'passfile') ?? homeFile('.pgpass')
  const passwords = login.pass === undefined && file !== undefined ? await readPasswords(file) : []

  const ssl = await resolveTls(settings)
  const idle = seconds(settings, 'keepalives_idle')
  const keepAlive = seconds(settings, 'keep_alive') ?? idle ?? 60
  const ignored = IGNORED_SETTINGS.filter((name) => settings.delete(name))
  if (passwords === undefined) ignored.push(`${file} (readable by other users)`)

  return {
    hosts: hosts.map((it) => {
      const wanted = [it.host, it.port, login.database ?? login.user, login.user].map(String)
      const entry = passwords?.find((fields) => wanted.every((text, i) => fields[i] === '*' || fields[i] === text))
      return entry === undefined ? it : { ...it, password: entry[4] ?? '' }
    }),
    options: {
      ...login,
      ssl,
      sslnegotiation: take(settings, 'sslnegotiation'),
      connect_timeout: seconds(settings, 'connect_timeout') ?? 10,
      keep_alive: take(settings, 'keepalives') === '0' ? 0 : keepAlive,
      ...own,
      connection: {
        application_name: take(settings, 'fallback_application_name') ?? 'tsunagi',
        ...Object.fromEntries(settings),
        ...(own.connection as object | undefined),
      },
    },
    ignored,
  }
}

/** @throws TsunagiError */
function parseUrl(url: string): [string, string][] {
  const parts = /^postgres(?:ql)?:\/\/(?:([^/?]*)@)?([^/?]*)(?:\/([^?]*))?(?:\?(.*))?$/s.exec(url) ?? []
  const [login = '', host = '', dbname = '', query = ''] = parts.slice(1)
  const [user = '', password = ''] = login.split(/:(.*)/s)
  try {
    const written = Object.entries({ user, password, host, dbname }).map(([name, text]) => [
      name,
      decodeURIComponent(text),
    ])
    const more = [...new URLSearchParams(query)].map(([name, value]) => [name === 'ssl' ? 'sslmode' : name, value])
    return [...written, ...more].filter(([, value]) => value !== '') as [string, string][]
  } catch {
    throw invalidConnection('it contains a "%" without a percent-encoded character')
  }
}

function environment(env: NodeJS.ProcessEnv): [string, string][] {
  return Object.entries(ENVIRONMENT).flatMap(([name, variables]) => {
    const value = variables.map((variable) => env[variable]).find(Boolean)
    return value === undefined ? [] : [[name, value]]
  })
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
    // The directory of a Unix socket. Its name may contain colons, as with Cloud SQL.
    if (server.startsWith('/')) {
      const port = parsePort(common)
      return { host: 'localhost', port, path: `${server}/.s.PGSQL.${port}` }
    }

    const [, bracketed, plain, port] = /^(?:\[(.*)\]|([^:[\]]*))(?::(\d*))?$/.exec(server) ?? []
    const host = bracketed ?? plain ?? (isIPv6(server) ? server : undefined)
    if (host === undefined || (bracketed !== undefined && !isIPv6(bracketed))) {
      throw invalidConnection('a host or its port is invalid. Special characters in passwords must be percent-encoded')
    }
    const address = addresses[i]
    return { host: host || 'localhost', port: parsePort(port || common), ...(address === undefined ? {} : { address }) }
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
async function resolveTls(settings: Settings): Promise<ConnectionOptions | 'prefer' | false> {
  const [ca, cert, key] = ['sslrootcert', 'sslcert', 'sslkey'].map((name) => take(settings, name))
  const passphrase = take(settings, 'sslpassword')
  const minVersion = take(settings, 'ssl_min_protocol_version')
  const maxVersion = take(settings, 'ssl_max_protocol_version')

  const given = take(settings, 'sslmode') ?? (ca === 'system' ? 'verify-full' : 'prefer')
  // The package lacks channel binding, so verify the certificate instead, which also prevents man-in-the-middle
  // attacks.
  const mode = take(settings, 'channel_binding') === 'require' ? 'verify-full' : given
  if (mode === 'disable' || mode === 'false') return false
  if (mode === 'allow' || mode === 'prefer') return 'prefer'
  // `no-verify` is specific to the `pg` package, which often shares the same URL.
  if (!['no-verify', 'require', 'verify-ca', 'verify-full', 'true'].includes(mode))
    throw invalidConnection('unknown sslmode')

  const files = Object.entries({ ca: ca === 'system' ? undefined : ca, cert, key })
  const read = files.map(async ([name, file]) => (file === undefined ? [] : [[name, await readFile(file)]]))
  return {
    ...Object.fromEntries((await Promise.all(read)).flat()),
    ...withoutUndefined({ passphrase, minVersion, maxVersion }),
    // When a CA is given, `require` verifies the certificate chain but not the host name.
    rejectUnauthorized: mode !== 'no-verify' && (mode !== 'require' || ca !== undefined),
    ...(mode === 'require' || mode === 'verify-ca' ? { checkServerIdentity: () => undefined } : {}),
  }
}

/**
 * Returns the fields of each line in a password file: host, port, database, user, password. As in libpq, returns
 * undefined if other users may read the file.
 */
async function readPasswords(file: string): Promise<string[][] | undefined> {
  try {
    if (process.platform !== 'win32' && ((await stat(file)).mode & 0o077) !== 0) return undefined
    const lines = (await readFile(file, 'utf8')).split(/\r?\n/).filter((client) => !client.startsWith('#'))
    // A backslash escapes a colon or a backslash.
    return lines.map((client) => (client.match(/(?:\\.|[^\\:])+/g) ?? []).map((field) => field.replace(/\\(.)/g, '$1')))
  } catch {
    return []
  }
}

function invalidConnection(what: string): TsunagiError {
  return new TsunagiError('ERR_DISCOVERY', `the connection option: ${what}`)
}

/** Receives events from a {@link NotifyClient}. */
export interface NotifyListener {
  onPayload(payload: string): void
  /** The connection for notifications has closed. */
  onClose(): void
}

/**
 * The subset of the `postgres` client that is used here. Referring to the package's own type would break type checking
 * in projects that don't have it installed.
 */
export interface Sql {
  readonly options: object
  unsafe(text: string, parameters?: readonly unknown[], options?: { prepare: boolean }): { values(): Promise<SqlRows> }
  listen(channel: string, onPayload: (payload: string) => void): Promise<unknown>
  notify(channel: string, payload: string): Promise<unknown>
  end(options: { readonly timeout: number }): Promise<void>
}

/** A query's rows, and the process ID that the server announced for their connection. */
type SqlRows = readonly (readonly unknown[])[] & { readonly state: { readonly pid: number } }

/** How long to wait for a server before also trying the next one. */
const HEAD_START_MS = 1000

/**
 * Connects to the primary server. Like libpq, it tries the servers in order, and each IP address of a host name
 * separately. A slow attempt keeps running while the next one starts.
 *
 * @throws TsunagiError, or the signal's reason
 */
export async function openNotifyClient(
  { hosts, options: settings, pool }: Database,
  channels: readonly string[],
  listener: NotifyListener,
  { signal, clock }: Pick<StrategyContext, 'signal' | 'clock'>,
): Promise<NotifyClient> {
  const { default: postgres } = await loadOptional('postgres', 'a PostgreSQL connection', () => import('postgres'))
  // A pooler may not support prepared statements.
  const options: Database['options'] = { ...settings, max: 1, prepare: false, ...pool }
  const servers =
    options.socket === undefined ? await abortable(Promise.all(hosts.map(resolveAddresses)), signal) : [hosts]

  try {
    return await staggeredRace(servers.flat(), { headStart: HEAD_START_MS, clock, signal }, async (server, limit) => {
      const open = (given: Database['options']) => NotifyClient.open(postgres, server, given, channels, listener, limit)
      try {
        return await open(options)
      } catch (error) {
        if (options.ssl !== 'prefer' || !REFUSED_WITH_TLS.test((error as NodeJS.ErrnoException).code ?? '')) throw error
        // Fall back to plaintext, as libpq does. If that fails too, report both errors: either may be the useful one.
        return await open({ ...options, ssl: false }).catch((second) => {
          throw new AggregateError([error, second], 'with and without TLS')
        })
      }
    })
  } catch (error) {
    signal.throwIfAborted()
    throw toDiscoveryError(error)
  }
}

/** The TLS handshake failed, or (28000) the server has no rule that allows this connection with TLS. */
const REFUSED_WITH_TLS = /^(28000|ECONNRESET|EPROTO|ERR_SSL|ERR_TLS)/

/** Resolves a host to its IP addresses, each of which may be a different server. */
async function resolveAddresses(server: DatabaseHost): Promise<DatabaseHost[]> {
  if (server.path !== undefined || server.address !== undefined || isIP(server.host) !== 0) return [server]
  // If there are none, the connection attempt reports the error.
  const found = await lookup(server.host, { all: true }).catch(() => [])
  return found.length === 0 ? [server] : found.map(({ address }) => ({ ...server, address }))
}

/** The SQLSTATE with which a standby rejects `LISTEN`. */
const READ_ONLY_TRANSACTION = '25006'

/**
 * Creates a client that sends no internal queries. The package does not handle their rejection, so a connection that
 * closed during one would crash the process. With `target_session_attrs` it sends one to servers before PostgreSQL 14.
 */
function createClient(postgres: (options: object) => Sql, given: object): Sql {
  // Only parsed options can turn the setting off, because the package falls back to PGTARGETSESSIONATTRS.
  const { options } = postgres({ ...given, target_session_attrs: 'primary', fetch_types: false })
  return postgres({ ...options, target_session_attrs: null })
}

/**
 * Two connections to one server, as in libcluster_postgres. One listens, and is reconnected by the package when it
 * drops. The other sends notifications.
 */
export class NotifyClient {
  readonly #server: DatabaseHost
  readonly #sockets = new Set<Socket>()
  #sql: Sql | undefined
  #state: 'opening' | 'open' | 'closed' = 'opening'

  private constructor(server: DatabaseHost) {
    this.#server = server
  }

  /**
   * Resolves once the client is listening on all `channels`. The client closes when the signal aborts.
   *
   * @throws Error, or the signal's reason
   */
  static async open(
    postgres: (options: object) => Sql,
    server: DatabaseHost,
    options: Database['options'],
    channels: readonly string[],
    listener: NotifyListener,
    signal: AbortSignal,
  ): Promise<NotifyClient> {
    signal.throwIfAborted()
    const client = new NotifyClient(server)
    addAbortCallback(signal, () => void client.close())

    try {
      const sql = createClient(postgres, client.#options(options, listener))
      client.#sql = sql
      const listening = channels.map((channel) => sql.listen(channel, (payload) => listener.onPayload(payload)))
      await abortable(Promise.all(listening), signal)
      client.#state = 'open'
      return client
    } catch (error) {
      await client.close()
      const { host, port } = server
      if ((error as { code?: string }).code !== READ_ONLY_TRANSACTION) throw error
      throw new TsunagiError('ERR_DISCOVERY', `${host}:${port} is a standby, which supports neither LISTEN nor NOTIFY`)
    }
  }

  /** The client of the connections that do not listen. */
  get sql(): Sql {
    return this.#sql as Sql
  }

  /** @throws TsunagiError */
  async notify(channel: string, payload: string): Promise<void> {
    try {
      await this.sql.notify(channel, payload)
    } catch (error) {
      throw toDiscoveryError(error)
    }
  }

  /** Closes both connections, even if they hang. The package may leave a queued request unsettled. */
  async close(): Promise<void> {
    if (this.#state === 'closed') return
    this.#state = 'closed'
    await this.#sql?.end({ timeout: 0 }).catch(() => {
      // The sockets are destroyed below either way.
    })
    // Otherwise the package would keep waiting for an unresponsive server.
    for (const socket of this.#sockets) destroyWithTls(socket)
  }

  #options(given: Database['options'], listener: NotifyListener): object {
    const { host, port, path, password } = this.#server
    return {
      ...given,
      ...(password === undefined ? {} : { pass: password }),
      host: [host],
      port: [port],
      ...(path === undefined ? {} : { path, ssl: false }),
      // The connections are permanent.
      idle_timeout: null,
      max_lifetime: null,
      // By default, the package prints notices.
      onnotice: () => {},
      onclose: () => {
        if (this.#state === 'open') listener.onClose()
      },
      socket: (target: unknown) => this.#connect(target, given.socket),
    }
  }

  /**
   * Opens a socket as the package would, but keeps a reference so that {@link close} can destroy it. Like the package,
   * it returns before the socket has connected.
   */
  async #connect(target: unknown, own: unknown): Promise<Socket> {
    if (this.#state === 'closed') throw new TsunagiError('ERR_CLOSED', 'the strategy has been closed')
    for (const socket of this.#sockets) {
      if (!socket.destroyed) continue
      // Without this error, the package would reconnect immediately in an endless loop.
      if (this.#state === 'opening') throw new TsunagiError('ERR_DISCOVERY', 'the server closed the connection')
      this.#sockets.delete(socket)
    }

    const socket = typeof own === 'function' ? ((await own(target)) as Socket) : this.#dial()
    this.#sockets.add(socket)
    if ((this.#state as string) !== 'closed') return socket
    socket.destroy()
    throw new TsunagiError('ERR_CLOSED', 'the strategy has been closed')
  }

  #dial(): Socket {
    const { host, port, address = host, path } = this.#server
    const socket = connect(path === undefined ? { host: address, port } : { path })
    // The package verifies the certificate against `host`, and uses both in its errors.
    return Object.assign(
      socket.on('error', () => {}),
      { host, port },
    )
  }
}

/**
 * Destroys a socket, starting with the TLS socket that the package may have wrapped around it. Otherwise a pending TLS
 * write would fail after the package has removed its `error` listener, and crash the process.
 */
function destroyWithTls(socket: Socket): void {
  // The package does not expose the TLS socket, which destroys itself on this event.
  if (!socket.destroyed) socket.emit('close', false)
  // That event also makes the package remove all listeners, and fails any write that is waiting for the connection.
  socket.on('error', () => {}).destroy()
}

/**
 * Converts a driver error to a TsunagiError. The package attaches the query to its errors, including the channel name,
 * which may be the cookie. To avoid leaking it, the `cause` is a copy with only the message and code.
 */
function toDiscoveryError(error: unknown): Error {
  if (error instanceof TsunagiError) return error
  const { code: ownCode, message, errors } = error as { code?: string; message?: string; errors?: readonly Error[] }
  // If several servers failed, there are several errors. A code that they all share is kept.
  const parts = errors?.map(toDiscoveryError)
  const text =
    parts === undefined ? message || ownCode || String(error) : [...new Set(parts.map(errorMessage))].join('; ')
  const codes = new Set(parts?.map(({ cause }) => (cause as NodeJS.ErrnoException | undefined)?.code))
  const code = ownCode ?? (codes.size === 1 ? [...codes][0] : undefined)
  const cause = Object.assign(new Error(text), code === undefined ? {} : { code })
  return new TsunagiError('ERR_DISCOVERY', text, { cause })
}
