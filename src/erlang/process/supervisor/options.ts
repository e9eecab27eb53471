import { OptionError } from '../../../base/errors.ts'
import {
  boolean,
  type Check,
  duration,
  fn,
  integer,
  listOf,
  oneOf,
  plainObject,
  type Resolved,
  rejectUnknownOptions,
  resolveOptions,
} from '../../../base/options.ts'
import { type Atom, isAtom } from '../../term/atom.ts'
import { isPlainObject } from '../../term/type-guards.ts'
import { GenServer, type ServerSource } from '../gen-server.ts'
import { checkSpawnOptions, type ProcessBody, SPAWN_OPTIONS, type SpawnOptions } from '../process.ts'
import type { ResourceStart } from './resource.ts'

/** When a child is restarted. */
export type Restart = 'permanent' | 'transient' | 'temporary'

/**
 * Options for every kind of child. `name`, `trapExit`, `overflow` and `terms` have the same meaning as for
 * `node.spawn`.
 */
export interface ChildOptions extends SpawnOptions {
  /**
   * Identifies the child in requests to its supervisor. `'a'` and `atom('a')` are the same id. The BEAM sees a string
   * as a binary. A child without an id is identified by its pid, and removed when it exits and is not restarted. Use
   * this for dynamic children, as with Elixir's `DynamicSupervisor`.
   */
  readonly id?: string | Atom | undefined
  /**
   * When the child is restarted. `'permanent'` (default): always; `'transient'`: unless it exited with `normal`,
   * `shutdown` or `{shutdown, _}`; `'temporary'`: never, and the supervisor removes it.
   */
  readonly restart?: Restart | undefined
  /**
   * How the supervisor stops the child. A number is a timeout in milliseconds: the child is sent a `shutdown` exit
   * signal, and is killed if it is still running after the timeout. A GenServer's `terminate` runs even without
   * `trapExit`. `'brutal_kill'` kills the child immediately. Default 5000, or `Infinity` for a nested supervisor.
   */
  readonly shutdown?: number | 'brutal_kill' | undefined
  /**
   * Whether the child's exit can trigger {@link SupervisorOptions.autoShutdown}. Not allowed for permanent children.
   * Default false.
   */
  readonly significant?: boolean | undefined
}

/** A GenServer: its class, a function that returns one, or an object of handlers, which is copied for each start. */
export interface ServerChild extends ChildOptions {
  readonly server: ServerSource
}

/** A process that runs a function, like `node.spawn`. */
export interface ProcessChild extends ChildOptions {
  readonly process: ProcessBody
}

/** A nested supervisor. */
export interface SupervisorChild extends Omit<ChildOptions, 'name' | 'trapExit' | 'overflow' | 'terms'> {
  readonly supervisor: SupervisorOptions
}

/**
 * Any other resource that is started and closed, such as a topology, a store or an HTTP server. A wrapper process calls
 * `start` on startup and `close` on exit.
 */
export interface ResourceChild extends Omit<ChildOptions, 'trapExit'> {
  readonly start: ResourceStart
}

/**
 * How a supervisor starts, restarts and stops a child. Contains exactly one of `server`, `process`, `supervisor` and
 * `start`.
 */
export type ChildSpec = ServerChild | ProcessChild | SupervisorChild | ResourceChild

/** Options for `node.supervise`. */
export interface SupervisorOptions {
  /** The supervisor's registered name. */
  readonly name?: string | undefined
  /**
   * Which children are restarted when a child exits. `'one_for_one'` (default): only that child; `'one_for_all'`: all
   * children; `'rest_for_one'`: that child and those that were started after it.
   */
  readonly strategy?: 'one_for_one' | 'one_for_all' | 'rest_for_one' | undefined
  /**
   * If there are more restarts than this within `maxSeconds`, the supervisor exits with `shutdown`. Default 3, as in
   * Elixir.
   */
  readonly maxRestarts?: number | undefined
  /** The time window for `maxRestarts`, in seconds. Default 5. */
  readonly maxSeconds?: number | undefined
  /**
   * Whether the supervisor exits with `shutdown` when significant children exit and are not restarted. `'never'`
   * (default); `'any_significant'`: when any of them has exited; `'all_significant'`: when all of them have.
   */
  readonly autoShutdown?: 'never' | 'any_significant' | 'all_significant' | undefined
  /** The children, which are started in this order and stopped in reverse order. */
  readonly children?: readonly ChildSpec[] | undefined
}

/** A validated child specification with defaults filled in. */
export interface ResolvedChild {
  readonly id: string | Atom | undefined
  readonly type: 'worker' | 'supervisor'
  readonly restart: Restart
  readonly shutdown: number | 'brutal_kill'
  readonly significant: boolean
  readonly spawn: SpawnOptions
  readonly server?: ServerSource
  readonly process?: ProcessBody
  readonly supervisor?: ResolvedSupervisor
  readonly start?: ResourceStart
}

const seconds: Check<number> = (value, option) => {
  if (duration(value, option) === 0) throw new OptionError(option, value, 'a number of seconds greater than 0')
  return value as number
}

const RULES = {
  strategy: [oneOf('one_for_one', 'one_for_all', 'rest_for_one'), 'one_for_one'],
  maxRestarts: [integer(0, Number.MAX_SAFE_INTEGER), 3],
  maxSeconds: [seconds, 5],
  autoShutdown: [oneOf('never', 'any_significant', 'all_significant'), 'never'],
  children: [listOf((child) => child as ChildSpec, 'an array of child specifications'), []],
} as const

/** Validated supervisor options with defaults filled in. */
export interface ResolvedSupervisor extends Omit<Resolved<typeof RULES>, 'children'> {
  readonly spawn: SpawnOptions
  readonly children: readonly ResolvedChild[]
}

const CHILD_KINDS = ['server', 'process', 'supervisor', 'start'] as const

/** @throws OptionError with the name and value of the invalid option */
export function resolveSupervisor(options: SupervisorOptions): ResolvedSupervisor {
  const expected = 'options of a supervisor'
  const resolved = resolveOptions(plainObject(options, 'supervisor', expected), expected, RULES, '', ['name'])
  const { name } = options
  const spawn = { name, trapExit: true, terms: {} }
  checkSpawnOptions(spawn)

  const children = resolved.children.map((child) => resolveChild(child, resolved.autoShutdown))
  const keys = new Set<string>()
  for (const { id } of children) {
    if (id === undefined) continue
    if (keys.has(childKey(id))) throw new OptionError('id', id, 'an id that no other child has')
    keys.add(childKey(id))
  }

  return { ...resolved, spawn, children }
}

/** @throws OptionError with the name and value of the invalid option */
export function resolveChild(child: ChildSpec, autoShutdown: ResolvedSupervisor['autoShutdown']): ResolvedChild {
  if (typeof child !== 'object' || child === null) throw new OptionError('child', child, 'a child specification')
  rejectUnknownOptions(child, ['id', 'restart', 'shutdown', 'significant', ...SPAWN_OPTIONS, ...CHILD_KINDS], 'child.')

  const { server, process, supervisor, start } = child as Partial<
    ServerChild & ProcessChild & SupervisorChild & ResourceChild
  >
  const given = [server, process, supervisor, start].filter((kind) => kind !== undefined)
  if (given.length !== 1) throw new OptionError('child', child, `exactly one of ${CHILD_KINDS.join(', ')}`)

  const type = supervisor === undefined ? 'worker' : 'supervisor'
  const { id, restart = 'permanent', significant = false } = child
  const { shutdown = type === 'worker' ? 5000 : Number.POSITIVE_INFINITY } = child
  if (id !== undefined && !isAtom(id) && (typeof id !== 'string' || id === '')) {
    throw new OptionError('id', id, 'a non-empty string or an atom')
  }
  oneOf('permanent', 'transient', 'temporary')(restart, 'restart')
  if (shutdown !== 'brutal_kill') duration(shutdown, 'shutdown')
  boolean(significant, 'significant')
  if (significant && (restart === 'permanent' || autoShutdown === 'never')) {
    throw new OptionError(
      'significant',
      significant,
      'true only for a child that is not permanent, with autoShutdown set',
    )
  }

  const common = { id, type, restart, shutdown, significant } as const
  const spawn = Object.fromEntries(Object.entries(child).filter(([name]) => SPAWN_OPTIONS.includes(name as 'name')))
  if (supervisor !== undefined) {
    const [extra] = Object.keys(spawn)
    if (extra !== undefined)
      throw new OptionError(`child.${extra}`, undefined, '', `child.${extra}: set it in supervisor`)
    const resolved = resolveSupervisor(supervisor)
    return { ...common, supervisor: resolved, spawn: resolved.spawn }
  }

  checkSpawnOptions(spawn)
  if (server !== undefined) return { ...common, server: resolveServer(server, restart), spawn }
  if (process !== undefined) return { ...common, process: fn(process, 'process'), spawn }
  // The wrapper process must trap exits, or the resource would not be closed.
  return { ...common, start: fn(start, 'start'), spawn: { ...spawn, trapExit: true } }
}

/** The key of a child in the supervisor's maps: the id, whether string or atom. */
export function childKey(id: string | Atom): string {
  return isAtom(id) ? id.name : id
}

/** A restart must discard the state that may have caused the crash, so each start gets its own object of handlers. */
function resolveServer(server: ServerSource, restart: Restart): ServerSource {
  if (typeof server === 'function') return server
  if (!isObject(server) || server instanceof GenServer) {
    throw new OptionError('server', server, 'a class, a function that returns a server, or an object of handlers')
  }
  if (restart === 'temporary') return server
  // An object in a field may be the server's state or a shared resource, so it can be neither kept nor copied.
  if (isPlainObject(server) && !Object.values(server).some(isObject)) return () => ({ ...server })
  const message = 'server: this object would keep its state across restarts, so pass a function that returns a new one'
  throw new OptionError('server', undefined, '', message)
}

function isObject(value: unknown): boolean {
  return typeof value === 'object' && value !== null
}
