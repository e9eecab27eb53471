import { withoutUndefined } from '../base/options.ts'
import { dns, dnsSrv, erlangHosts, gossip, kubernetes, localEpmd, postgres, staticNodes } from '../cluster/index.ts'
import { equal, isAtom, parse } from '../erlang/term/index.ts'
import type { StartOptions } from '../start/start-options.ts'
import { withSource } from './config-error.ts'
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
    if (!Object.hasOwn(DEFAULTS, key) || setting.term === null) continue
    if (equal(setting.term, parse(DEFAULTS[key] as string))) continue
    throw setting.refused("only libcluster's default is supported: Tsunagi manages connections itself", setting.term)
  }

  const name = isAtom(strategy.term) ? strategy.term.name : ''
  const translate = translations[name]
  if (translate === undefined) throw strategy.invalid(`one of ${Object.keys(translations).join(', ')}`)

  const config = settings.get('config')?.properties() ?? new Settings()
  for (const [key, { term }] of config) if (term === null) config.delete(key)
  const made = withSource(topology.source, () => translate(config), `${topology.path}.config`)
  for (const [key, setting] of config) {
    if (UNSUPPORTED_OPTIONS[name]?.includes(key) !== true) continue
    throw setting.refused(`this option of ${name} is not supported`, setting.term)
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

export type LibclusterTopologies = NonNullable<StartOptions['topologies']>
export type LibclusterTopology = LibclusterTopologies[string]

type Translation = (config: Settings) => LibclusterTopology

/** libcluster's strategies. The defaults match, except that Tsunagi repeats lookups that libcluster runs only once. */
export const translations: Readonly<Record<string, Translation>> = {
  'Elixir.Cluster.Strategy.Epmd': (config) =>
    polled(config, staticNodes(config.take('hosts')?.nodes() ?? []), 'timeout'),
  'Elixir.Cluster.Strategy.LocalEpmd': () => ({ strategy: localEpmd() }),
  'Elixir.Cluster.Strategy.ErlangHosts': (config) => polled(config, erlangHosts(), 'timeout'),
  'Elixir.Cluster.Strategy.Gossip': (config) => ({ strategy: gossip(gossipOptions(config)) }),
  'Elixir.Cluster.Strategy.DNSPoll': (config) => polled(config, dns(dnsOptions(config, 'query', 'node_basename'))),
  'Elixir.Cluster.Strategy.Kubernetes': (config) => polled(config, kubernetes(kubernetesOptions(config))),
  'Elixir.Cluster.Strategy.Kubernetes.DNS': (config) =>
    polled(config, dns(dnsOptions(config, 'service', 'application_name'))),
  'Elixir.Cluster.Strategy.Kubernetes.DNSSRV': (config) => {
    const { query: service, basename } = dnsOptions(config, 'service', 'application_name')
    const namespace = config.take('namespace')?.text() ?? 'default'
    const query = `${service}.${namespace}.svc.${process.env.CLUSTER_DOMAIN || 'cluster.local.'}`
    return polled(config, dnsSrv({ query, basename }))
  },
  'Elixir.LibclusterPostgres.Strategy': (config) => ({ strategy: postgres(postgresOptions(config)) }),
}

function dnsOptions(config: Settings, queryKey: string, basenameKey: string) {
  return { query: config.take(queryKey)?.text() ?? '', basename: config.take(basenameKey)?.text() }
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
  return { connection, channel, heartbeatInterval: config.take('heartbeat_interval')?.integer(1, 2 ** 31) }
}

/**
 * Adds the interval under `key` to a strategy. libcluster uses `infinity` for lists that never change. Repeating the
 * lookup does no harm, so the default interval applies.
 */
function polled(
  config: Settings,
  strategy: LibclusterTopology['strategy'],
  key = 'polling_interval',
): LibclusterTopology {
  const interval = config.take(key)?.time()
  return interval === undefined || interval === Number.POSITIVE_INFINITY ? { strategy } : { strategy, interval }
}
