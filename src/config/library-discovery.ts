// The discovery settings of gen_cluster and KantanCluster.
import { dns, dnsSrv, epmd, localEpmd, staticNodes } from '../cluster/index.ts'
import { isAtom, isTuple } from '../erlang/term/index.ts'
import type { StartOptions } from '../start/start-options.ts'
import { withSource } from './config-error.ts'
import { libclusterTopologies, type LibclusterTopology as TopologyOptions } from './libcluster.ts'
import { type Setting, Settings } from './setting.ts'

/** Removes the settings that it uses, and adds nested ones that it leaves out to `unused`. */
type Reader = (settings: Settings, unused: Setting[]) => StartOptions

const READERS: Readonly<Record<string, Reader>> = { gen_cluster: readGenCluster, kantan_cluster: readKantanCluster }

/** The applications whose sections {@link libraryDiscovery} reads. */
export const LIBRARIES: readonly string[] = Object.keys(READERS)

/** Not `gen_cluster`, which a program may already use as a topology name. */
const TOPOLOGY_NAME = 'sys.config'

/** How much longer than its DNS query a lookup may take, as with the defaults of `dns` and of a topology. */
const LOOKUP_MARGIN_MS = 1000

/**
 * Converts one library's section to options, and lists the settings that it leaves out. These always include the name
 * and the cookie, which are the BEAM node's own.
 *
 * @throws ConfigError
 */
export function libraryDiscovery(library: string, section: Settings): { options: StartOptions; ignored: string[] } {
  const [settings, unused] = [new Settings(section), [] as Setting[]]
  const options = READERS[library]?.(settings, unused) ?? {}
  return { options, ignored: pathsOf([...unused, ...settings.values()]) }
}

export function pathsOf(settings: Iterable<Setting>): string[] {
  return Array.from(settings, ({ path }) => path)
}

/** Source: KantanCluster's README for 0.3, which has `connect_to`, and its 0.5 application, which has `topologies`. */
function readKantanCluster(settings: Settings): StartOptions {
  const [peers, topologies] = [settings.take('connect_to'), settings.take('topologies')]
  const list = peers && isAtom(peers.term) ? peers.with([peers.term]) : peers
  return {
    ...(list && { connectTo: list.nodes() }),
    ...(topologies && { topologies: libclusterTopologies(topologies) }),
  }
}

/** Source: gen_cluster's `gen_cluster.erl` and `gc_discover_*.erl`. */
function readGenCluster(settings: Settings, unused: Setting[]): StartOptions {
  // With any other module, such as Partisan's, the discovered nodes do not use the distribution protocol.
  const dist = settings.take('dist')
  if (dist !== undefined) (isTuple(dist.term) ? element(dist, 0) : dist).oneOf('gc_dist_erl')

  const discovery = settings.take('discovery')
  if (discovery === undefined) return {}
  const interval = settings.take('refresh_interval_ms')?.time()
  const found = withSource(discovery.source, () => toTopology(discovery, unused), discovery.path)
  const topology = { ...found, ...(interval !== undefined && { interval }) }
  return { topologies: { [TOPOLOGY_NAME]: topology } }
}

function toTopology(discovery: Setting, unused: Setting[]): TopologyOptions {
  const [module, config] = [element(discovery, 0).text().replace('gc_discover_', ''), element(discovery, 1)]
  if (module === 'static') return { strategy: staticNodes(config.nodes()) }
  if (!['epmd_all', 'dns', 'ip', 'dns_ip', 'dns_srv'].includes(module)) throw discovery.invalid('a built-in module')

  const settings = config.fields()
  const topology = module === 'epmd_all' ? takeEpmdAll(settings) : takeDns(module, settings)
  unused.push(...settings.values())
  return topology
}

function takeEpmdAll(settings: Settings): TopologyOptions {
  const hosts = settings.take('hosts')
  if (hosts === undefined) return { strategy: localEpmd() }
  return { strategy: epmd(hosts.list('a list of hosts').map((term) => hosts.with(term).address())) }
}

function takeDns(module: string, settings: Settings): TopologyOptions {
  const isSrv = module === 'dns' ? settings.take('record_type')?.oneOf('ip', 'srv') === 'srv' : module === 'dns_srv'
  const names = settings.take('host_type')?.oneOf('ip', 'hostname')
  const timeout = settings.take('lookup_timeout')?.time()
  const hasTimeout = timeout !== undefined && Number.isFinite(timeout)

  const strategy = (isSrv ? dnsSrv : dns)({
    query: settings.take('domain')?.text() ?? '',
    types: [settings.take('ipv6')?.boolean() ? 'AAAA' : 'A'],
    ...(names && { names }),
    ...(hasTimeout && { timeout }),
  })
  return { strategy, ...(hasTimeout && { timeout: timeout + LOOKUP_MARGIN_MS }) }
}

/** One half of a `{Module, Config}` tuple. */
function element(setting: Setting, index: 0 | 1): Setting {
  const { term } = setting
  if (!isTuple(term) || term.length !== 2) throw setting.invalid('{Module, Config}')
  return setting.with(term[index])
}
