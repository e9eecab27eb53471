import { OptionError } from '../base/errors.ts'
import {
  boolean,
  duration,
  durationFrom,
  fn,
  instance,
  plainObject,
  type Resolved,
  required,
  resolveOptions,
  string,
} from '../base/options.ts'
import type { Answer, FoundNode, PullStrategy, Strategy, StrategyContext } from './strategy.ts'

/**
 * The context of `connect`, `disconnect` and `list`. The signal aborts when the call has timed out or the topology was
 * closed.
 */
export interface OwnFunctionContext {
  readonly signal: AbortSignal
}

/** Options for a topology. Times are in milliseconds. */
export interface TopologyOptions {
  /** Discovers nodes: a strategy from `tsunagi/cluster`, a custom strategy, or a function that returns names. */
  readonly strategy: Strategy | ((context: StrategyContext) => Promise<Answer> | Answer)
  /**
   * Delay between the end of one lookup and the start of the next. Default 5000. With `Infinity`, the topology looks up
   * and connects once, and after that only on request; lost connections are not restored.
   */
  readonly interval?: number | undefined
  /** Timeout for one lookup, or for the first answer from a watch. Default 5000. */
  readonly timeout?: number | undefined
  /**
   * Selects the nodes to connect to, using the name returned by `mapName`. A visible node also applies it to nodes that
   * it learns about from peers, and connects to any that a topology accepts. Default: all nodes.
   */
  readonly filter?: ((name: string, node: FoundNode) => boolean) | undefined
  /**
   * Converts a found name to the node's real name, for example `(name) => name.replace('@ip-', '@')`. Default: no
   * change.
   */
  readonly mapName?: ((name: string, node: FoundNode) => string) | undefined
  /** Whether to dial nodes that the strategy marks as hidden, such as C and Java nodes. Default false. */
  readonly hidden?: boolean | undefined
  /**
   * Whether to disconnect a previously discovered node once it has been missing from complete answers for `after` ms. A
   * failed or partial answer never prunes. A node is also kept while `connectTo`, `node.connect` or another topology
   * needs it. A node is disconnected only once: if it reconnects afterward, the new link stays open. Default `'never'`:
   * the link stays open, but is not reestablished if it is lost.
   */
  readonly prune?: 'never' | { readonly after: number } | undefined
  /**
   * Replaces Tsunagi's own connection logic, to support another distribution protocol. Requires `list`. Each refresh
   * calls it once for every node that `list` omits, with up to 32 concurrent calls and a limit of `timeout` ms each.
   * Throw or return false to signal failure.
   */
  readonly connect?: ((node: FoundNode, context: OwnFunctionContext) => unknown) | undefined
  /** Replaces Tsunagi's own disconnect logic for `prune`. Signals failure in the same way as `connect`. */
  readonly disconnect?: ((name: string, context: OwnFunctionContext) => unknown) | undefined
  /** Returns the names of the connected nodes instead of `node.nodes()`. */
  readonly list?: ((context: OwnFunctionContext) => Promise<Iterable<string>> | Iterable<string>) | undefined
}

/** Options to change. Setting an option to undefined resets it to its default. */
export type TopologyChanges = { readonly [K in keyof TopologyOptions]?: TopologyOptions[K] | undefined }

/** User-supplied functions that replace this node's own connection handling. */
export interface CustomFunctions {
  readonly connect: NonNullable<TopologyOptions['connect']>
  readonly disconnect: TopologyOptions['disconnect']
  readonly list: NonNullable<TopologyOptions['list']>
}

const RULES = {
  strategy: [checkStrategy, required],
  interval: [durationFrom(1), 5000],
  timeout: [durationFrom(1), 5000],
  filter: [fn<NonNullable<TopologyOptions['filter']>>],
  mapName: [fn<NonNullable<TopologyOptions['mapName']>>],
  hidden: [boolean, false],
  /** Milliseconds; `Infinity` means never. */
  prune: [checkPrune, Number.POSITIVE_INFINITY],
  connect: [fn<CustomFunctions['connect']>],
  disconnect: [fn<NonNullable<CustomFunctions['disconnect']>>],
  list: [fn<CustomFunctions['list']>],
} as const

/** {@link TopologyOptions} after validation, with defaults. */
export interface ResolvedTopologyOptions extends Omit<Resolved<typeof RULES>, keyof CustomFunctions> {
  readonly own: CustomFunctions | undefined
}

const EXPECTED = 'an object of topology options such as { strategy: localEpmd() }'

/** `path` is a prefix for option names in errors, such as `topologies.app.`. @throws OptionError */
export function resolveTopologyOptions(options: TopologyOptions, path = ''): ResolvedTopologyOptions {
  const what = path.slice(0, -1) || 'options'
  plainObject(options, what, EXPECTED)
  if (!('strategy' in options) && ('discover' in options || 'watch' in options)) {
    throw new OptionError(what, undefined, '', `${what}: expected ${EXPECTED}, got the strategy itself`)
  }

  const { connect, disconnect, list, ...resolved } = resolveOptions(options, EXPECTED, RULES, path)
  if (connect === undefined && list === undefined) {
    if (disconnect === undefined) return { ...resolved, own: undefined }
    throw new OptionError(`${path}disconnect`, disconnect, 'to be used together with connect and list')
  }

  const own = { connect: fn(connect, `${path}connect`), disconnect, list: fn(list, `${path}list`) } as CustomFunctions
  if (resolved.prune !== Number.POSITIVE_INFINITY) fn(disconnect, `${path}disconnect`)
  return { ...resolved, own }
}

/** Whether two sets of options are equal. Functions and strategies must be the same objects. */
export function sameOptions(a: TopologyOptions, b: TopologyOptions): boolean {
  const after = ({ prune }: TopologyOptions): unknown => (typeof prune === 'object' ? prune.after : (prune ?? 'never'))
  return (Object.keys(RULES) as (keyof typeof RULES)[]).every((key) =>
    key === 'prune' ? after(a) === after(b) : (a[key] ?? RULES[key][1]) === (b[key] ?? RULES[key][1]),
  )
}

function checkStrategy(given: unknown, option: string): Strategy {
  if (typeof given === 'function') return { name: given.name || 'custom', discover: given as PullStrategy['discover'] }
  const what = 'a strategy such as localEpmd(), or a function that returns node names'
  const value = instance<Strategy>(given, option, what, (it) => 'discover' in it !== 'watch' in it)
  string(value.name, `${option}.name`)
  if ('watch' in value) fn(value.watch, `${option}.watch`)
  else fn(value.discover, `${option}.discover`)
  return value
}

function checkPrune(prune: unknown, option: string): number {
  if (prune === 'never') return Number.POSITIVE_INFINITY
  return resolveOptions(prune, '"never" or { after: milliseconds }', { after: [duration, required] }, `${option}.`)
    .after
}
