import type { Actor, ActorOptions, RemoteActor } from '../actors/api/actor.ts'
import type { ConnectedActor } from '../actors/api/connected-actor.ts'
import type { ConnectionDataArgument } from '../actors/api/connection.ts'
import type { ActorSocket } from '../actors/caller/sockets/socket.ts'
import type { ActorClasses, HostActorsOptions } from '../actors/host/host-options.ts'
import type { ActorsReport } from '../actors/host/report.ts'
import { NodeActors } from '../actors/node-actors.ts'
import { withoutContext } from '../base/async-context.ts'
import { hasCode, OptionError, TsunagiError } from '../base/errors.ts'
import { rejectArgument, rejectUnknownOptions } from '../base/options.ts'
import { programName } from '../base/os-process.ts'
import { WAIT_OPTIONS, type WaitOptions, withTimeout } from '../base/wait.ts'
import { defaultNodeName, type NamedCluster, namedCluster } from '../cluster/named-cluster.ts'
import { checkoutFeatures, reportOtherCheckout } from '../cluster/other-checkouts.ts'
import { Topologies, type Topology } from '../cluster/topology.ts'
import type { TopologyOptions } from '../cluster/topology-options.ts'
import { mesh, provideStandIns } from '../engines/embedded/embedded-engine.ts'
import { foundingOf } from '../engines/embedded/founding/founding.ts'
import type { NodeResources } from '../erlang/peers/node-core.ts'
import type { ClusterMetadata, NodeOptions } from '../erlang/peers/node-options.ts'
import { internalsOf } from '../node/internals.ts'
import { LocalNodeImpl } from '../node/local-node-impl.ts'
import type { Dashboard } from '../observe/http/dashboard.ts'
import { type Observable, ReportService } from '../observe/report/report-service.ts'
import type { PubSub } from '../pubsub/pubsub.ts'
import type { PubSubOptions } from '../pubsub/pubsub-options.ts'
import { PubSubs } from '../pubsub/pubsubs.ts'
import { type ServiceClient, serviceClient } from '../store/services/service-client.ts'
import type { Store } from '../store/store.ts'
import type { StoreDefaults } from '../store/store-defaults.ts'
import type { StoreFallback } from '../store/store-fallback.ts'
import type { StoreOptions } from '../store/store-options.ts'
import { Stores } from '../store/stores.ts'
import { chooseFallback } from './choose-fallback.ts'
import { announceCleanExit } from './clean-exit.ts'
import { ReloadDetector } from './reload-detector.ts'
import { type StartOptions, splitOptions } from './start-options.ts'
import type { TsunagiNode } from './tsunagi-node.ts'
import { resolveStoreDefaults } from './tsunagi-store-url.ts'

/** What the CLI and test clusters tell a node about itself. */
interface StartMetadata extends ClusterMetadata {
  /** The node only runs a CLI command, and keeps no store. */
  readonly isVisitor?: boolean
}

/** How long `startNode` waits for the other nodes in its cluster. */
const FIRST_LOOKUP_TIMEOUT_MS = 2_000
/** How long a node stays without connections before it logs a hint. */
const NO_PEERS_HINT_DELAY_MS = 15_000

/** Advice for a node that finds no peers. */
const NO_PEERS_HINT =
  'On this machine, start another process with the same `cluster`, as the same user. ' +
  'For other machines or containers, set TSUNAGI_PEERS to a host name that resolves to them, and TSUNAGI_COOKIE to a shared secret.'

const TEST_RUN_HINT =
  'This process belongs to a test run or a build, so it finds only its own nodes: set TSUNAGI_APART=false to find others.'

function remotePeersHint(peers: readonly string[], epmdPort = 4369): string {
  const start = `At ${peers.join(', ')}, start another process with the same \`cluster\` and TSUNAGI_COOKIE.`
  const ports = `TCP port ${epmdPort} and the ports in TSUNAGI_PORTS, such as 4370-4379`
  return `${start} If there is a firewall, it must allow ${ports}.`
}

export class TsunagiNodeImpl extends LocalNodeImpl implements TsunagiNode {
  readonly #topologies: Topologies
  readonly #pubsubs: PubSubs
  readonly #stores: Stores
  readonly #actors: NodeActors = new NodeActors(this)
  #reloads: ReloadDetector | undefined
  #dashboard: Dashboard | undefined
  #closing: Promise<void> | undefined

  /** Use `startNode`, which also applies the environment's variables. Only the CLI and test clusters call this directly. */
  static start(options: StartOptions, about?: StartMetadata): Promise<TsunagiNode> {
    return withoutContext(() => TsunagiNodeImpl.#start(options, about))
  }

  static async #start(options: StartOptions, about: StartMetadata | undefined): Promise<TsunagiNode> {
    const { cluster, topologies, dashboard, observable, tracing, store, nodeOptions } = splitOptions(options)
    const tracer = await tracing?.open()
    const { inMemory: choseMemory = false, ...storeDefaults } = await resolveStoreDefaults(options.stores)
    const hasTopologies = Object.keys(topologies).length > 0
    const facts = { cluster, hasTopologies, choseMemory, isVisitor: about?.isVisitor === true }
    const make = (resources: NodeResources): TsunagiNodeImpl =>
      new TsunagiNodeImpl(resources, observable, storeDefaults, chooseFallback(resources.options, facts))
    const node = await (cluster === undefined
      ? LocalNodeImpl.startAs(nodeOptions, make, about)
      : startNamed(cluster, nodeOptions, (named, generated) =>
          LocalNodeImpl.startAs(named, make, { ...about, ...generated, imports: cluster.imports }),
        ))

    try {
      internalsOf(node).processes.tracer = tracer
      const hasDiscovery = Boolean(cluster ?? options.connectTo ?? options.syncNodes) || hasTopologies
      if (process.env.TSUNAGI_PEERS && !hasDiscovery && !facts.isVisitor && node.listening !== undefined) {
        // The node would look for no peers, and then found stores and grant locks on its own.
        const advice = "TSUNAGI_PEERS needs the `cluster` option: set that to the cluster's name, or unset the variable"
        throw new OptionError('cluster', undefined, '', advice)
      }
      for (const [name, topology] of Object.entries(topologies)) node.topology(name, topology)
      // With a fixed name, a reload fails instead, because the name is taken.
      if ((options.name ?? options.sname) === undefined) {
        node.#reloads = new ReloadDetector(node.name, cluster?.name, internalsOf(node))
        node.services.modules.reloads = node.#reloads
      }
      const open = async (): Promise<void> => {
        // A store that opened first would conclude that its node is alone, and the dashboard would report ready without it.
        if (cluster !== undefined) await node.#join(cluster)
        if (store !== undefined) node.store(store)
        if (dashboard === undefined) return
        const { openDashboard } = await import('../observe/dashboard.ts')
        node.#dashboard = await openDashboard(node, dashboard)
      }
      await (cluster === undefined ? open() : node.holdEvents(open()))
      return node
    } catch (error) {
      await node.close()
      throw error
    }
  }

  /** @param observable what other nodes may see and do; undefined allows nothing */
  protected constructor(
    resources: NodeResources,
    observable: Observable | undefined,
    storeDefaults: StoreDefaults,
    fallback: StoreFallback,
  ) {
    super(resources)
    this.#topologies = new Topologies(internalsOf(this))
    this.#pubsubs = new PubSubs(this)
    this.#stores = new Stores(this, storeDefaults, mesh(), fallback)
    const founding = foundingOf(this)
    // The CLI's TSUNAGI_STORE says nothing about the cluster that it visits.
    if (fallback !== 'visitor') {
      founding.placements = this.#stores
      provideStandIns(this, this.#stores)
    }
    const observe = async (): Promise<string> => (await import('../observe/relayed-problems.ts')).answerProblems(this)
    if (observable !== undefined) new ReportService(this, observable, observe)
    announceCleanExit(this, this.core, this.services)
  }

  get dashboard(): Dashboard | undefined {
    return this.#dashboard
  }

  topology(name: string, options?: TopologyOptions): Topology {
    return this.#topologies.get(name, options)
  }

  topologies(): Topology[] {
    return this.#topologies.list()
  }

  async discovered(options: WaitOptions = {}): Promise<boolean> {
    rejectUnknownOptions(options, WAIT_OPTIONS)
    const timeoutError = new TsunagiError('ERR_TIMEOUT', 'the first lookup did not finish')
    const limits = { clock: internalsOf(this).clock, ...options }
    return await withTimeout(limits, () => timeoutError, internalsOf(this).initialDiscovery.explore()).then(
      () => true,
      (error: unknown) => {
        if (error === timeoutError) return false
        throw error
      },
    )
  }

  pubsub(name: string, options?: PubSubOptions): PubSub {
    return this.#pubsubs.get(name, options)
  }

  pubsubs(): PubSub[] {
    return this.#pubsubs.list()
  }

  // The interface has no string, because any wider type would break wrappers and fakes of this method.
  store(given?: StoreOptions | string, ignored?: unknown): Store {
    if (typeof given === 'string' && typeof ignored === 'object') {
      throw new OptionError('options', ignored, '', 'store() takes one argument: use store({ name, ...options })')
    }
    const options = typeof given === 'string' ? { name: given } : given
    return this.#stores.get(options)
  }

  withStoreDefaults(options: StoreOptions = {}): StoreOptions {
    return this.#stores.withDefaults(options)
  }

  stores(): Store[] {
    return this.#stores.list()
  }

  service(name: string, ignored?: unknown): ServiceClient {
    rejectArgument(ignored, 'node.service()', 'Pass `timeout` and `signal` to each call()')
    return serviceClient(this, name)
  }

  hostActors(classes: ActorClasses, given: object = {}): Promise<void> {
    const options: HostActorsOptions = given
    return withoutContext(async () => {
      await this.#actors.host(classes, options)
      if (options.replace !== true) return
      for (const [name, Class] of Object.entries(classes)) this.#reloads?.add(`the actor class ${name}`, [Class])
    })
  }

  actor<A extends Actor>(className: string, id: string, options?: ActorOptions): RemoteActor<A> {
    return this.#actors.proxy(className, id, options) as RemoteActor<A>
  }

  connectActor<A extends Actor = ConnectedActor>(
    className: string,
    id: string,
    socket: ActorSocket,
    ...data: NoInfer<ConnectionDataArgument<A>>
  ): void {
    this.#actors.connect(className, id, socket, data[0])
  }

  listActors(className: string, options: ActorOptions = {}): AsyncGenerator<string, void, undefined> {
    return this.#actors.list(className, options)
  }

  stopActor(className: string, id: string, options: ActorOptions = {}): Promise<void> {
    return this.#actors.stop(className, id, false, options)
  }

  deleteActor(className: string, id: string, options: ActorOptions = {}): Promise<void> {
    return this.#actors.stop(className, id, true, options)
  }

  actors(): ActorsReport {
    return this.#actors.report()
  }

  protected override withdraw(): void {
    internalsOf(this).initialDiscovery.bootstrap.isAbandoned = true
    this.#topologies.close()
  }

  override close(): Promise<void> {
    this.withdraw()
    this.#closing ??= super.close().then(() => {
      this.#stores.close()
      foundingOf(this).close()
    })
    return this.#closing
  }

  /** Resolves when the nodes that the first lookup found are connected, or after {@link FIRST_LOOKUP_TIMEOUT_MS}. */
  async #join(cluster: NamedCluster): Promise<void> {
    reportOtherCheckout(internalsOf(this), cluster)
    const { clock, epmd, logger } = internalsOf(this)
    // Without EPMD, the name only keeps the cluster apart from others, and `connectTo` or a topology finds its nodes.
    if (epmd === undefined) return void (await this.discovered({ timeout: FIRST_LOOKUP_TIMEOUT_MS }))

    const otherClusters = new Set<string>()
    const topology = this.#topologies.get(`cluster:${cluster.name}`, { strategy: namedCluster(cluster, otherClusters) })
    const until = clock.now() + FIRST_LOOKUP_TIMEOUT_MS
    await topology.refresh({ timeout: FIRST_LOOKUP_TIMEOUT_MS }).catch(() => {})

    const others = this.nodes()
    if (others.length > 0) {
      // A peer sends its hello before any reply, so after a ping we can identify it even if it exits right away.
      const timeout = Math.max(0, until - clock.now())
      await Promise.all(others.map((name) => this.ping(name, { timeout }).catch(() => false)))
      return
    }

    const hint = clock.after(NO_PEERS_HINT_DELAY_MS, () => {
      if (this.closed) return
      const others = cluster.peers.length === 0 ? NO_PEERS_HINT : remotePeersHint(cluster.peers, epmd.port)
      const advice = cluster.apart ? TEST_RUN_HINT : others
      const found = otherClusters.size === 0 ? '' : ` Found nodes in other clusters: ${[...otherClusters].join(', ')}.`
      logger.warn({ cluster: cluster.name }, `the cluster ${cluster.name} has no other nodes yet.${found} ${advice}`)
    })
    this.once('nodeup', () => hint.cancel())
  }
}

/** Starts a node in a named cluster, generating an unused node name if none was given. */
async function startNamed<N>(
  cluster: NamedCluster,
  given: NodeOptions,
  start: (options: NodeOptions, about: ClusterMetadata) => Promise<N>,
): Promise<N> {
  const options = { ...given, cluster: cluster.mark }
  const features = checkoutFeatures(cluster)
  if (given.sname !== undefined || given.name?.includes('@') === true) {
    return await start(options, { features, peerHosts: cluster.database === undefined ? cluster.peers : [] })
  }

  const about = { features, program: given.name === undefined ? programName() : undefined }
  for (let attempt = 1; ; attempt++) {
    try {
      return await start({ ...options, name: await defaultNodeName(given, cluster, attempt) }, about)
    } catch (error) {
      if (!hasCode(error, 'ERR_NAME_TAKEN') || given.name !== undefined || attempt === 100) throw error
    }
  }
}
