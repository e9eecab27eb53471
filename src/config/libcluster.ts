import { withoutUndefined } from '../base/options.ts'
import { dns, dnsSrv, erlangHosts, gossip, kubernetes, localEpmd, postgres, staticNodes } from '../cluster/index.ts'
import { equal, isAtom, parse, type Term } from '../erlang/term/index.ts'
import type { StartOptions } from '../start/start-options.ts'
import { ConfigError, withSource } from './config-error.ts'
import { type Setting, Settings } from './setting.ts'

/**
 * Converts libcluster's topologies, `{topologies, [{Name, [{strategy, Module}, {config, [...]}]}]}`.
 *
 * @throws ConfigError
 */
export function libclusterTopologies(topologies: Setting): LibclusterTopologies {
  return Object.fromEntries(Array.from(topologies.properties(), ([name, topology]) => [name, toTopology(topology)]))
}

function toTopology(topology: Setting): LibclusterTopology {
  const settings = topology.properties()
  const strategy = settings.get('strategy')
  if (strategy === undefined) throw topology.invalid("a topology with {strategy, 'Elixir.Cluster.Strategy…'}")

  for (const [key, setting] of settings) {
    if (Object.hasOwn(DEFAULTS, key) && setting.term !== null && !isDefault(key, setting.term)) {
      const message = `${setting.path}: only libcluster's default is supported: Tsunagi manages connections itself`
      throw new ConfigError(setting.source, message, { option: setting.path, value: setting.term })
    }
  }

  const name = strategyName(strategy.term)
  const reason = unsupported[name]
  if (reason !== undefined) {
    const message = `${strategy.path}: ${name} is not supported: ${reason}. You can also write your own strategy with custom()`
    throw new ConfigError(strategy.source, message, { option: strategy.path, value: strategy.term })
  }

  const translate = translations[name]
  if (translate === undefined) {
    const known = Object.keys(translations).join(', ')
    throw strategy.invalid(`one of ${known}`)
  }

  const config = settings.get('config')?.properties() ?? new Settings()
  for (const [key, { term }] of config) if (term === null) config.delete(key)
  const made = withSource(topology.source, () => translate(config), `${topology.path}.config`)
  for (const [key, { path, source, term }] of config) {
    if (UNSUPPORTED_OPTIONS[name]?.includes(key) !== true) continue
    const message = `${path}: this option of ${name} is not supported`
    throw new ConfigError(source, message, { option: path, value: term })
  }
  return made
}

/**
 * Options that libcluster reads and Tsunagi cannot apply. Any other leftover option is ignored, as libcluster ignores
 * it. Source: libcluster 3.5 and libcluster_postgres 0.2.
 */
const UNSUPPORTED_OPTIONS: Readonly<Record<string, readonly string[]>> = {
  'Elixir.Cluster.Strategy.DNSPoll': ['resolver'],
  'Elixir.Cluster.Strategy.Kubernetes.DNS': ['resolver'],
  'Elixir.Cluster.Strategy.Kubernetes.DNSSRV': ['resolver'],
  'Elixir.LibclusterPostgres.Strategy': ['ssl', 'ssl_opts', 'socket', 'socket_dir', 'socket_options', 'parameters'],
}

/** libcluster's README spells out these defaults, and many configurations copy them. */
const DEFAULTS: Readonly<Record<string, string>> = {
  connect: '{net_kernel, connect_node, []}',
  disconnect: '{erlang, disconnect_node, []}',
  list_nodes: '{erlang, nodes, [connected]}',
}

function isDefault(key: string, term: Term): boolean {
  const given = DEFAULTS[key]
  return given !== undefined && equal(term, parse(given))
}

function strategyName(term: Term): string {
  return isAtom(term) ? term.name : ''
}

export type LibclusterTopologies = NonNullable<StartOptions['topologies']>
export type LibclusterTopology = LibclusterTopologies[string]

type Translation = (config: Settings) => LibclusterTopology

/** libcluster's strategies. The defaults match, except that Tsunagi repeats lookups that libcluster runs only once. */
export const translations: Readonly<Record<string, Translation>> = {
  'Elixir.Cluster.Strategy.Epmd': (config) => {
    const interval = takeInterval(config, 'timeout')
    const hosts = config.take('hosts')?.nodes() ?? []
    return { strategy: staticNodes(hosts), ...interval }
  },
  'Elixir.Cluster.Strategy.LocalEpmd': () => ({ strategy: localEpmd() }),
  'Elixir.Cluster.Strategy.ErlangHosts': (config) => ({ strategy: erlangHosts(), ...takeInterval(config, 'timeout') }),
  'Elixir.Cluster.Strategy.Gossip': (config) => ({ strategy: gossip(gossipOptions(config)) }),
  'Elixir.Cluster.Strategy.DNSPoll': (config) => ({
    strategy: dns({
      query: config.take('query')?.text() ?? '',
      ...withoutUndefined({ basename: config.take('node_basename')?.text() }),
    }),
    ...takeInterval(config, 'polling_interval'),
  }),
  'Elixir.Cluster.Strategy.Kubernetes': (config) => ({
    strategy: kubernetes(kubernetesOptions(config)),
    ...takeInterval(config, 'polling_interval'),
  }),
  'Elixir.Cluster.Strategy.Kubernetes.DNS': (config) => ({
    strategy: dns({
      query: config.take('service')?.text() ?? '',
      ...withoutUndefined({ basename: config.take('application_name')?.text() }),
    }),
    ...takeInterval(config, 'polling_interval'),
  }),
  'Elixir.Cluster.Strategy.Kubernetes.DNSSRV': (config) => {
    const service = `${config.take('service')?.text() ?? ''}.${config.take('namespace')?.text() ?? 'default'}`
    const query = `${service}.svc.${process.env.CLUSTER_DOMAIN || 'cluster.local.'}`
    return {
      strategy: dnsSrv({ query, ...withoutUndefined({ basename: config.take('application_name')?.text() }) }),
      ...takeInterval(config, 'polling_interval'),
    }
  },
  'Elixir.LibclusterPostgres.Strategy': (config) => ({ strategy: postgres(postgresOptions(config)) }),
}

/** libcluster strategies that have no equivalent, with the reason. */
export const unsupported: Readonly<Record<string, string>> = {
  'Elixir.Cluster.Strategy.Rancher':
    "it needs the metadata service of Rancher 1, which no longer exists. For Rancher 2, use 'Elixir.Cluster.Strategy.Kubernetes'",
}

function gossipOptions(config: Settings) {
  return withoutUndefined({
    port: config.take('port')?.integer(1, 65535),
    bind: config.take('if_addr')?.address(),
    address: config.take('multicast_addr')?.address(),
    interface: config.take('multicast_if')?.address(),
    ttl: config.take('multicast_ttl')?.integer(1, 255),
    broadcastOnly: config.take('broadcast_only')?.boolean(),
    secret: config.take('secret')?.text(),
  })
}

function kubernetesOptions(config: Settings) {
  // Has no effect: this strategy watches for changes instead of polling, with or without the cache.
  config.take('kubernetes_use_cached_resources')?.boolean()
  const domain = config.take('kubernetes_cluster_name')?.text()
  const server = config.take('kubernetes_master')?.text()
  return withoutUndefined({
    selector: config.take('kubernetes_selector')?.text(),
    service: config.take('kubernetes_service_name')?.text(),
    basename: config.take('kubernetes_node_basename')?.text(),
    namespace: config.take('kubernetes_namespace')?.text(),
    ipLookupMode: config.take('kubernetes_ip_lookup_mode')?.oneOf('endpoints', 'pods'),
    mode: config.take('mode')?.oneOf('ip', 'dns', 'hostname'),
    clusterDomain: domain === undefined ? undefined : `${domain}.local`,
    server: server === undefined ? undefined : `https://${server}`,
    serviceAccountPath: config.take('kubernetes_service_account_path')?.text(),
  })
}

function postgresOptions(config: Settings) {
  // Generated configurations spell out Postgrex's defaults, `ssl: false` and empty lists, which change nothing.
  for (const [key, { term }] of config) if (term === false || equal(term, [])) config.delete(key)

  const connection = withoutUndefined({
    host: config.take('hostname')?.text(),
    port: config.take('port')?.integer(1, 65535),
    database: config.take('database')?.text(),
    username: config.take('username')?.text(),
    password: config.take('password')?.text(),
  })
  // `postgres` rejects a missing channel, and its error names `channel_name`.
  const channel = config.take('channel_name')?.text() as string
  const heartbeatInterval = config.take('heartbeat_interval')?.integer(1, 2 ** 31)
  return { connection, channel, ...withoutUndefined({ heartbeatInterval }) }
}

/**
 * libcluster uses `infinity` for lists that never change. Repeating the lookup does no harm, so the default interval
 * applies.
 */
function takeInterval(config: Settings, key: string): { interval?: number } {
  const interval = config.take(key)?.time()
  return interval === undefined || interval === Number.POSITIVE_INFINITY ? {} : { interval }
}
