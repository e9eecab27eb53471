import { OptionError } from '../base/errors.ts'
import { instance, plainObject, rejectUnknownOptions } from '../base/options.ts'
import { type ClusterOptions, resolveCluster } from '../cluster/named-cluster.ts'
import { checkTopologies } from '../cluster/topology.ts'
import type { TopologyOptions } from '../cluster/topology-options.ts'
import { mesh } from '../engines/embedded/embedded-engine.ts'
import { NODE_OPTIONS, type NodeOptions, resolveNodeOptions } from '../erlang/peers/node-options.ts'
import type { Tracing } from '../erlang/process/call-trace.ts'
import { type DashboardOptions, resolveDashboardOptions } from '../observe/http/dashboard-options.ts'
import { checkObservable, type Observable } from '../observe/report/report-service.ts'
import { checkStoreDefaults, type StoreDefaults } from '../store/store-defaults.ts'
import { resolveStoreOptions, type StoreOptions } from '../store/store-options.ts'
import { checkStoreUrl } from './tsunagi-store-url.ts'

/** Options for `startNode`: the node's own options, plus options for the components that start with it. */
export interface StartOptions extends Omit<NodeOptions, 'cluster'> {
  /**
   * Finds and joins the other nodes that were started with the same name: `cluster: 'shop'`. On one machine nothing
   * else is needed. For several machines, set `TSUNAGI_PEERS` to a host name that resolves to them, and
   * `TSUNAGI_COOKIE`. `startNode` then resolves after the first lookup and its connections, or after 2 s. See
   * `docs/clusters/nodes.md`. Default: none.
   */
  readonly cluster?: string | ClusterOptions | undefined
  /** Discovery topologies, by name: `{ app: { strategy: localEpmd() } }`. See `docs/clusters/discovery.md`. Default: none. */
  readonly topologies?: Readonly<Record<string, TopologyOptions>> | undefined
  /**
   * Serves a web page that shows the whole cluster, health checks, and metrics, at `http://127.0.0.1:<port>`:
   * `{ port: 4040 }`. See `docs/operate/monitoring.md`. Default: none.
   */
  readonly dashboard?: DashboardOptions | undefined
  /**
   * Whether dashboards on other nodes can see this node's state: its connections, processes, topics and store keys, but
   * no messages or values. With `{ actions: true }` they can also act on it; with `false` they see nothing. See
   * `docs/operate/monitoring.md`. Default true.
   */
  readonly observable?: boolean | Observable | undefined
  /**
   * Traces the node's calls, with `openTelemetry()` from `tsunagi/observe`. See `docs/operate/monitoring.md`. Default: none.
   */
  readonly tracing?: Tracing | undefined
  /** Opens a store with the node, like `node.store`. Default: none. */
  readonly store?: StoreOptions | undefined
  /**
   * Where all stores of this node keep their data, including the adapters' stores: `{ engine: postgres(url) }`,
   * `{ directory }`, `{ members }`, or a `postgres://`, `redis://` or `file:` URL, or `memory:`. A store's own
   * options take precedence. Default: the URL in `TSUNAGI_STORE`, or else a directory in
   * `$XDG_STATE_HOME/tsunagi` or `~/.local/state/tsunagi`. Size-limited stores and tests default to memory.
   */
  readonly stores?: StoreDefaults | string | URL | undefined
}

/**
 * Checks options as `startNode` does, without starting a node.
 *
 * @throws OptionError (`ERR_INVALID_OPTION`) that names the option and its value
 */
export function checkStartOptions(options: StartOptions): void {
  resolveNodeOptions(splitOptions(options).nodeOptions)
}

/** Validates the options, and separates those of the node itself from those of its components. */
export function splitOptions(options: StartOptions) {
  plainObject(options, 'options', 'an object of node options')
  rejectUnknownOptions(options, [
    ...NODE_OPTIONS,
    'topologies',
    'dashboard',
    'observable',
    'tracing',
    'store',
    'stores',
  ])
  const { cluster, topologies = {}, dashboard, observable = true, tracing, store, stores, ...nodeOptions } = options
  checkTopologies(topologies)
  // A `URL` has no own properties, so it would pass for an empty object.
  if (typeof store === 'string' || store instanceof URL) {
    // The value is left out, because a URL may contain a password.
    const got = typeof store === 'string' ? 'a string' : 'a URL'
    throw new OptionError('store', undefined, '', `store: expected an object, got ${got} (did you mean stores?)`)
  }
  if (typeof stores === 'string' || stores instanceof URL) checkStoreUrl(String(stores), 'stores')
  else if (stores !== undefined) checkStoreDefaults(stores)
  // Support for `keep: 'none'` depends on the default engine, so it is checked only when the store opens.
  if (store !== undefined) resolveStoreOptions(store?.keep === 'none' ? { ...store, keep: 'all' } : store, {}, mesh())
  if (tracing !== undefined) instance(tracing, 'tracing', 'a tracer, such as openTelemetry()', (it) => 'open' in it)
  if (dashboard !== undefined) resolveDashboardOptions(dashboard)

  const named = cluster === undefined ? undefined : resolveCluster(cluster)
  if (named !== undefined && named.peers.length > 0 && nodeOptions.epmd === false)
    throw new OptionError('epmd', false, 'an EPMD, which `cluster` needs to find nodes at its `peers` or TSUNAGI_PEERS')
  return { cluster: named, topologies, dashboard, observable: checkObservable(observable), tracing, store, nodeOptions }
}
