import { OptionError } from '../../base/errors.ts'
import { isLoopbackHost } from '../../base/node-name.ts'
import {
  boolean,
  type Check,
  integer,
  listOf,
  oneOf,
  plainObject,
  port,
  type Resolved,
  resolveOptions,
  string,
} from '../../base/options.ts'

/** Endpoints that {@link DashboardAccess.open} can make available without the token. */
export type OpenEndpoint = 'alive' | 'ready' | 'metrics'

/** Options that control access to a dashboard. */
export interface DashboardAccess {
  /**
   * The secret that viewers need: 16 to 512 printable ASCII characters without spaces, for example from
   * `openssl rand -hex 16`. Default: `TSUNAGI_DASHBOARD_TOKEN`. A dashboard without a token must listen on loopback, and
   * hides keys, messages, error details, and the names of locks, actors, topics, processes and queues.
   */
  readonly token?: string | undefined
  /**
   * Allows viewers to run actions: connect and disconnect nodes; refresh, pause and resume topologies. Default false.
   */
  readonly actions?: boolean | undefined
  /** Allows viewers to read the messages of pub/sub topics, if there is a token. Default true. */
  readonly tail?: boolean | undefined
  /**
   * Additional host names of the dashboard, such as `'nodes.example.com'`. Loopback names, IP addresses and the name of
   * this machine are always allowed; requests for other hosts are refused to prevent DNS rebinding. Default: none.
   */
  readonly allowedHosts?: readonly string[] | undefined
  /**
   * Endpoints that need no token. Default: `['alive', 'ready']`, for Kubernetes probes; they reveal only the number of
   * connected nodes, and a reason for being unready that names no peers, hosts or server errors.
   * `/metrics` also reveals the names of nodes.
   */
  readonly open?: readonly OpenEndpoint[] | undefined
  /** The number of other nodes that must be connected for `/ready` to succeed. Default 0. */
  readonly readyNodes?: number | undefined
  /** The maximum number of open event streams, counting both dashboard pages and tails; 1 to 10,000. Default 100. */
  readonly viewers?: number | undefined
  /** Whether `/metrics` includes process metrics: CPU, memory, event loop and garbage collection. Default true. */
  readonly processMetrics?: boolean | undefined
}

/** Options of a dashboard with its own server. */
export interface DashboardOptions extends DashboardAccess {
  /** Default 0, which selects a free port. */
  readonly port?: number | undefined
  /** The address to listen on. Default `127.0.0.1`. Any address that other machines can reach requires a `token`. */
  readonly host?: string | undefined
}

/** Options of a dashboard mounted in an existing server. */
export interface MountOptions extends Omit<DashboardAccess, 'token'> {
  /** The path of the dashboard, such as `/cluster`. Default `/`. */
  readonly path?: string | undefined
  /**
   * Like {@link DashboardAccess.token}, or `false` if the application authenticates users itself. Required, because the
   * dashboard cannot know who can reach the application.
   */
  readonly token?: string | false | undefined
}

const setOf = <T>(check: Check<T>): Check<ReadonlySet<T>> => {
  const list = listOf(check)
  return (value, option) => new Set(list(value, option))
}

const ACCESS_OPTIONS = {
  token: [checkToken],
  actions: [boolean, false],
  tail: [boolean, true],
  allowedHosts: [setOf(checkHostName), new Set<string>()],
  open: [setOf(oneOf('alive', 'ready', 'metrics')), new Set<OpenEndpoint>(['alive', 'ready'])],
  readyNodes: [integer(0, 1_000_000), 0],
  viewers: [integer(1, 10_000), 100],
  processMetrics: [boolean, true],
} as const

/** {@link DashboardAccess} with defaults applied. Without a token, loopback or the application limits access. */
export type ResolvedAccess = Resolved<typeof ACCESS_OPTIONS>

const STANDALONE_OPTIONS = { ...ACCESS_OPTIONS, port: [port, 0], host: [string, '127.0.0.1'] } as const
/** {@link DashboardOptions} with defaults applied. */
export type ResolvedDashboardOptions = Resolved<typeof STANDALONE_OPTIONS>

const MOUNT_OPTIONS = { ...ACCESS_OPTIONS, path: [checkPathPrefix, ''] } as const
/** {@link MountOptions} with defaults applied. `path` has no trailing slash, and is empty for the root. */
export type ResolvedMountOptions = Resolved<typeof MOUNT_OPTIONS>

const EXPECTED = 'an object of dashboard options'

/** @throws OptionError that names the option and, unless it is secret, the invalid value */
export function resolveDashboardOptions(options: DashboardOptions, path = 'dashboard.'): ResolvedDashboardOptions {
  const resolved = resolveOptions(options, EXPECTED, STANDALONE_OPTIONS, path)
  const variable = process.env.TSUNAGI_DASHBOARD_TOKEN
  const { host, token = variable ? checkToken(variable, 'TSUNAGI_DASHBOARD_TOKEN') : undefined } = resolved
  if (token === undefined && !isLoopbackHost(host)) {
    const text = `${path}token: expected a token, because other machines can reach ${host}; or listen on 127.0.0.1, the default`
    throw new OptionError(`${path}token`, undefined, 'a token', text)
  }
  return { ...resolved, token }
}

/** @throws OptionError that names the option and, unless it is secret, the invalid value */
export function resolveMountOptions(given: MountOptions, path = ''): ResolvedMountOptions {
  const { token, ...options } = plainObject<MountOptions>(given, path.slice(0, -1) || 'options', EXPECTED)
  const resolved = resolveOptions(token === false ? options : { ...options, token }, EXPECTED, MOUNT_OPTIONS, path)
  if (token !== undefined) return resolved
  const text = `${path}token: expected a token, or false if the application authenticates users itself`
  throw new OptionError(`${path}token`, undefined, 'a token, or false', text)
}

/** The minimum length makes guessing hopeless at ten attempts per minute. Errors never contain the token. */
function checkToken(value: unknown, option: string): string {
  // A secret that is read from a file usually ends with a newline.
  if (typeof value === 'string' && /^[\x21-\x7e]{16,512}$/.test(value.trim())) return value.trim()
  const expected = '16 to 512 printable ASCII characters without spaces, for example from `openssl rand -hex 16`'
  const got = typeof value === 'string' ? `${value.length} characters` : `a value of type ${typeof value}`
  throw new OptionError(option, undefined, expected, `${option}: expected ${expected}, got ${got} (not shown)`)
}

function checkHostName(value: unknown, option: string): string {
  const name = string(value, option).toLowerCase()
  if (!/^[a-z0-9]([a-z0-9._-]*[a-z0-9])?$/.test(name)) {
    throw new OptionError(option, value, 'a host name without a port, such as "nodes.example.com"')
  }
  return name
}

function checkPathPrefix(value: unknown, option: string): string {
  const prefix = string(value, option).replace(/\/$/, '')
  if (!/^(\/[\w~-][\w.~-]*)*$/.test(prefix)) {
    throw new OptionError(option, value, 'a path such as "/cluster" (letters, digits, `-`, `.`, `_`, `~`)')
  }
  return prefix
}
