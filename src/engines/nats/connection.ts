import type { NatsConnection, NodeConnectionOptions, Status } from '@nats-io/transport-node'
import { Backoff } from '../../base/backoff.ts'
import type { Clock } from '../../base/clock.ts'
import { OptionError, TsunagiError } from '../../base/errors.ts'
import { loadOptional } from '../../base/optional-package.ts'
import { instance, plainObject, type Resolved, type Rules, resolveOptions, withoutNulls } from '../../base/options.ts'
import { isAmbiguousUrl, redactConnectError } from '../../base/redact.ts'
import { pause, withTimeout } from '../../base/wait.ts'
import { withCheckedTls } from './tls.ts'

/** Options that the engine sets itself, because it reconnects indefinitely and ignores its own messages. */
const ENGINE_CONTROLLED_OPTIONS = [
  'ignoreAuthErrorAbort',
  'maxReconnectAttempts',
  'noEcho',
  'reconnect',
  'reconnectDelayHandler',
  'reconnectJitter',
  'reconnectJitterTLS',
  'reconnectTimeWait',
  'waitOnFirstConnect',
] as const satisfies readonly (keyof NodeConnectionOptions)[]

/**
 * The `connect` options of `@nats-io/transport-node`, such as `servers`, `user`, `pass`, `token`, `authenticator` and
 * `tls`, without the options that limit reconnects. `timeout` defaults to 5,000 ms and `pingInterval` to 20,000 ms.
 */
export interface NatsConnectionOptions extends Omit<NodeConnectionOptions, (typeof ENGINE_CONTROLLED_OPTIONS)[number]> {
  /**
   * An existing connection to use instead of opening a new one. It cannot be combined with other connection options,
   * and the engine does not close it. Create it with `maxReconnectAttempts: -1`, and with `noEcho: true` unless other
   * code needs the echo.
   */
  readonly connection?: NatsConnection | undefined
}

const CONNECTION_OPTIONS = [
  'servers',
  'port',
  'name',
  'user',
  'pass',
  'token',
  'authenticator',
  'tls',
  'timeout',
  'pingInterval',
  'maxPingOut',
  'noRandomize',
  'ignoreClusterUpdates',
  'inboxPrefix',
  'noAsyncTraces',
  'resolve',
  'reconnectToServer',
  'debug',
  'pedantic',
  'verbose',
] as const satisfies readonly (keyof NatsConnectionOptions)[]

/** Where the engine gets its connection: from the caller, or else by connecting with the options. */
export interface ConnectionSource {
  readonly connection: NatsConnection | undefined
  readonly options: NodeConnectionOptions
}

/**
 * Validates the engine-specific options against `rules`, and the connection options. Error messages omit the values of
 * connection options, because some are secrets.
 *
 * @throws OptionError
 */
export function resolveNatsOptions<const R extends Rules>(
  options: NatsConnectionOptions,
  rules: R,
): Resolved<R> & ConnectionSource {
  const expected = 'an object such as { servers: "127.0.0.1:4222" }'
  plainObject(options, 'options', expected)
  for (const name of ENGINE_CONTROLLED_OPTIONS) {
    if (name in options)
      throw new OptionError(name, undefined, '', `${name}: cannot be set, because the engine reconnects automatically`)
  }

  const own = resolveOptions(withoutNulls(options), expected, rules, '', ['connection', ...CONNECTION_OPTIONS])
  const { connection, ...others } = options
  const rest = Object.fromEntries(Object.entries(others).filter(([name]) => !(name in rules)))
  if (connection === undefined) checkOptions(rest)
  else checkConnection(connection, rest)
  return { ...own, connection, options: rest }
}

function checkOptions({ servers, port }: NodeConnectionOptions): void {
  const all: unknown[] = servers === undefined ? [] : [servers].flat()
  if (all.some((server) => typeof server !== 'string' || server === '')) {
    throw new OptionError('servers', undefined, '', 'servers: expected a "host:port" string or an array of them')
  }
  if (servers !== undefined && port !== undefined) {
    throw new OptionError('port', port, '', 'port: not allowed with servers; put the port in each server address')
  }
}

function checkConnection(connection: NatsConnection, others: object): void {
  instance(connection, 'connection', 'a NatsConnection', (it) => 'publish' in it && 'subscribe' in it && 'status' in it)
  const [name] = Object.keys(others)
  if (name !== undefined) throw new OptionError(name, undefined, '', `${name}: not allowed with connection`)
}

/** Callbacks of a {@link NatsClient}. They must not throw. */
export interface NatsSessionListener {
  /** Called once connected. After a reconnect, `connection` is the same object and keeps its subscriptions. */
  up(connection: NatsConnection): void
  /** Called when disconnected, and again whenever a connection attempt fails for a different reason. */
  down(error: TsunagiError): void
  /** The server denied an operation. The connection stays open. */
  refused(error: NatsError, operation: string | undefined): void
}

const PACKAGE = '@nats-io/transport-node'
/** How long `close` waits for published messages to be flushed. */
const DRAIN_TIMEOUT_MS = 2000
/** Default timeout for one connection attempt. */
const CONNECT_TIMEOUT_MS = 5000
/**
 * Default ping interval. The connection is considered lost after two unanswered pings, which takes about as long as
 * detecting a dead connection between nodes.
 */
const PING_INTERVAL_MS = 20_000

/** A method that the return type of `status()` does not declare. */
interface Stoppable {
  stop(): void
}

/**
 * A NATS connection that reconnects indefinitely and reports why it fails. On its own, nats.js gives up if the first
 * attempt fails, after ten attempts, or after being rejected twice, and does not report why an attempt failed.
 *
 * A caller-supplied connection is used for as long as it is open, and the session never closes it.
 */
export class NatsClient {
  readonly #source: ConnectionSource
  readonly #clock: Clock
  readonly #listener: NatsSessionListener
  readonly #abort = new AbortController()
  readonly #backoff = new Backoff()
  #connection: NatsConnection | undefined
  #statuses: Stoppable | undefined
  #up = false
  /** A permanent failure: the package is missing, or the caller-supplied connection was closed. */
  failure: TsunagiError | undefined

  constructor(source: ConnectionSource, clock: Clock, listener: NatsSessionListener) {
    this.#source = source
    this.#clock = clock
    this.#listener = listener
    void this.#run()
  }

  /** Undefined while disconnected. */
  get connection(): NatsConnection | undefined {
    return this.#up ? this.#connection : undefined
  }

  /** The server addresses for logs and errors, without credentials. */
  get servers(): string {
    const { connection } = this
    if (connection !== undefined) return connection.getServer()
    if (this.#source.connection !== undefined) return 'the connection that was passed in'
    const { servers = [], port } = this.#source.options
    const all = [servers].flat().map((server) => server.replace(/^.*@|^[a-z]+:\/\//i, ''))
    return all.length > 0 ? all.join(', ') : `127.0.0.1:${port ?? 4222}`
  }

  /** Flushes published messages and closes the connection, unless the caller supplied it. */
  async close(): Promise<void> {
    if (this.#abort.signal.aborted) return
    const connection = this.#connection
    const wasConnected = this.#up
    this.#up = false
    this.#abort.abort()
    this.#statuses?.stop()
    if (connection === undefined || this.#source.connection !== undefined) return

    // Do not wait for a server that is unreachable.
    const limits = { clock: this.#clock, timeout: DRAIN_TIMEOUT_MS }
    if (wasConnected) await withTimeout(limits, 'the connection did not drain', connection.drain()).catch(() => {})

    await connection.close()
  }

  async #run(): Promise<void> {
    const { signal } = this.#abort
    while (!signal.aborted) {
      try {
        await this.#monitor(await this.#connect())
      } catch (error) {
        if (signal.aborted) return
        this.#down(error as TsunagiError)
        if (this.failure !== undefined) return
      }
      await pause(this.#backoff.next(), this.#clock, signal).catch(() => {})
    }
  }

  /** @throws TsunagiError */
  async #connect(): Promise<NatsConnection> {
    if (this.#source.connection !== undefined) return this.#source.connection
    try {
      const { connect } = await loadOptional(PACKAGE, 'the nats engine', () => import('@nats-io/transport-node'))
      const connection = await connect({
        timeout: CONNECT_TIMEOUT_MS,
        pingInterval: PING_INTERVAL_MS,
        ...(await withCheckedTls(this.#source.options)),
        noEcho: true,
        maxReconnectAttempts: -1,
        ignoreAuthErrorAbort: true,
        reconnectDelayHandler: () => this.#backoff.next(),
      })

      if (this.#abort.signal.aborted) await connection.close()
      return connection
    } catch (error) {
      if ((error as TsunagiError).code !== 'ERR_PACKAGE_MISSING') {
        throw natsError(this.servers, withoutCredentials(error as Error, this.#source.options))
      }
      this.failure = error as TsunagiError
      throw error
    }
  }

  /** Reports status changes until the connection is closed permanently. @throws NatsError */
  async #monitor(connection: NatsConnection): Promise<never> {
    this.#connection = connection
    if (connection.isClosed()) throw await this.#closeReason(connection)

    const statuses = connection.status() as AsyncIterable<Status> & Stoppable
    this.#statuses = statuses
    if (this.#source.connection !== undefined) {
      // Only a round trip to the server shows whether the connection is up.
      connection.flush().then(
        () => this.#connected(connection),
        () => {},
      )
    } else {
      this.#connected(connection)
    }

    // The last error that the server reported before it closed the connection.
    let lastError: NatsError | undefined
    for await (const status of statuses) {
      if (this.#abort.signal.aborted) break
      if (status.type === 'reconnect') {
        lastError = undefined
        this.#connected(connection)
      } else if (status.type === 'disconnect') {
        const lost = `the connection to the NATS server at ${status.server} was lost`
        this.#down(lastError ?? new NatsError('lost', status.server, lost))
      } else if (status.type === 'staleConnection') {
        const silent = `the NATS server at ${this.servers} stopped responding`
        lastError = new NatsError('timeout', this.servers, silent)
      } else if (status.type === 'error') {
        const error = natsError(this.servers, status.error)
        const { name, operation } = status.error as Error & { operation?: string }
        if (name === 'PermissionViolationError') this.#listener.refused(error, operation)
        else if (this.#up) lastError = error
        else this.#down(error)
      }
    }

    throw await this.#closeReason(connection)
  }

  /** Returns the reason why the connection was closed. */
  async #closeReason(connection: NatsConnection): Promise<NatsError> {
    const cause = this.#abort.signal.aborted ? undefined : await connection.closed()
    const closed = 'the connection to NATS was closed'
    const error =
      cause instanceof Error ? natsError(this.servers, cause) : new NatsError('closed', this.servers, closed)
    if (this.#source.connection !== undefined) this.failure = error
    return error
  }

  #connected(connection: NatsConnection): void {
    if (this.#up || this.#abort.signal.aborted || connection.isClosed()) return
    this.#backoff.reset()
    this.#up = true
    this.#listener.up(connection)
  }

  #down(error: TsunagiError): void {
    this.#up = false
    if (!this.#abort.signal.aborted) this.#listener.down(error)
  }
}

/** The client does not expect credentials in `servers`, and attaches the address or parts of it to its errors. */
function withoutCredentials(error: Error, { servers = [] }: NodeConnectionOptions): Error {
  const withLogin = [servers].flat().filter((server) => server.includes('@'))
  if (withLogin.length === 0) return error
  if (withLogin.some(isAmbiguousUrl)) return redactConnectError(error)
  return Object.assign(new Error(error?.message), { name: error?.name })
}

/**
 * Why there is no connection to a NATS server. `unauthorized` requires a configuration change; the other reasons may be
 * transient.
 */
export type NatsErrorReason = 'closed' | 'lost' | 'refused' | 'timeout' | 'unauthorized' | 'failed'

/** There is no connection to NATS, or the server denied an operation. `code` is `ERR_ENGINE`. */
export class NatsError extends TsunagiError {
  readonly reason: NatsErrorReason
  /** The server, or all servers that were tried: `127.0.0.1:4222`. */
  readonly server: string

  constructor(reason: NatsErrorReason, server: string, message: string, cause?: unknown) {
    super('ERR_ENGINE', message, { cause })
    this.reason = reason
    this.server = server
  }

  static {
    NatsError.prototype.name = 'NatsError'
  }
}

/**
 * Translates a NATS client error. Compares names instead of classes, because several copies of the package may be
 * installed.
 */
export function natsError(server: string, cause: unknown): NatsError {
  const { name = '', message = String(cause) } = (cause ?? {}) as Partial<Error>
  const failed = (reason: NatsErrorReason, text: string) => new NatsError(reason, server, text, cause)
  switch (name) {
    case 'AuthorizationError':
    case 'UserAuthenticationExpiredError':
      return failed('unauthorized', `the NATS server at ${server} rejected this node: ${message}`)
    case 'PermissionViolationError':
      return failed('unauthorized', `the NATS server at ${server} denied permission: ${message}`)
    case 'TimeoutError':
      return failed('timeout', `the NATS server at ${server} is not responding`)
    case 'ClosedConnectionError':
    case 'DrainingConnectionError':
      return failed('closed', 'the connection to NATS was closed')
    default:
      if (message === 'connection refused') return failed('refused', `no NATS server is listening at ${server}`)
      return failed('failed', `cannot connect to the NATS server at ${server}: ${message}`)
  }
}
