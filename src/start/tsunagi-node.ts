import type { Actor, ActorOptions, RemoteActor } from '../actors/api/actor.ts'
import type { ConnectedActor } from '../actors/api/connected-actor.ts'
import type { ConnectionDataArgument } from '../actors/api/connection.ts'
import type { ActorSocket } from '../actors/caller/sockets/socket.ts'
import type { ActorClasses, CheckedActors, HostActorsOptions } from '../actors/host/host-options.ts'
import type { ActorsReport } from '../actors/host/report.ts'
import { NodeActors } from '../actors/node-actors.ts'
import { withoutContext } from '../base/async-context.ts'
import { OptionError, TsunagiError } from '../base/errors.ts'
import { instance, plainObject, rejectArgument, rejectUnknownOptions } from '../base/options.ts'
import { programName } from '../base/os-process.ts'
import { yieldToEventLoop } from '../base/timers.ts'
import { WAIT_OPTIONS, type WaitOptions, withTimeout } from '../base/wait.ts'
import {
  type ClusterOptions,
  defaultNodeName,
  type NamedCluster,
  namedCluster,
  resolveCluster,
} from '../cluster/named-cluster.ts'
import { checkoutFeatures, reportOtherCheckout } from '../cluster/other-checkouts.ts'
import type { Topology } from '../cluster/topology.ts'
import { checkTopologies, Topologies } from '../cluster/topology.ts'
import type { TopologyOptions } from '../cluster/topology-options.ts'
import { mesh, provideStandIns } from '../engines/embedded/embedded-engine.ts'
import { foundingOf } from '../engines/embedded/founding/founding.ts'
import {
  type ClusterMetadata,
  NODE_OPTIONS,
  type NodeOptions,
  resolveNodeOptions,
} from '../erlang/peers/node-options.ts'
import type { Tracing } from '../erlang/process/call-trace.ts'
import type { Sendable } from '../erlang/term/index.ts'
import { internalsOf } from '../node/internals.ts'
import { type Foundation, LocalNode } from '../node/local-node.ts'
import type { Dashboard } from '../observe/http/dashboard.ts'
import { type DashboardOptions, resolveDashboardOptions } from '../observe/http/dashboard-options.ts'
import { checkObservable, type Observable, ReportService } from '../observe/report/report-service.ts'
import type { PubSub } from '../pubsub/pubsub.ts'
import type { PubSubOptions } from '../pubsub/pubsub-options.ts'
import { PubSubs } from '../pubsub/pubsubs.ts'
import { type ServiceClient, serviceClient, type TypedServiceClient } from '../store/services/service-client.ts'
import type { Store } from '../store/store.ts'
import { checkStoreDefaults, type StoreDefaults } from '../store/store-defaults.ts'
import type { StoreFallback } from '../store/store-fallback.ts'
import { resolveStoreOptions, type StoreOptions } from '../store/store-options.ts'
import { Stores } from '../store/stores.ts'
import { chooseFallback } from './choose-fallback.ts'
import { announceCleanExit } from './clean-exit.ts'
import { ReloadDetector } from './reload-detector.ts'
import { checkStoreUrl, resolveStoreDefaults } from './tsunagi-store-url.ts'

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

function splitOptions(options: StartOptions) {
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

/** A node with its topologies, pub/subs, stores and dashboard. Created by `startNode`. */
export class TsunagiNode extends LocalNode {
  readonly #topologies: Topologies
  readonly #pubsubs: PubSubs
  readonly #stores: Stores
  readonly #actors: NodeActors = new NodeActors(this)
  #reloads: ReloadDetector | undefined
  #dashboard: Dashboard | undefined
  #closing: Promise<void> | undefined

  /** Use `startNode`, which also applies the environment's variables. Only the CLI and test clusters call this directly. */
  static override start(options: StartOptions, about?: StartMetadata): Promise<TsunagiNode> {
    return withoutContext(() => TsunagiNode.#start(options, about))
  }

  static async #start(options: StartOptions, about: StartMetadata | undefined): Promise<TsunagiNode> {
    const { cluster, topologies, dashboard, observable, tracing, store, nodeOptions } = splitOptions(options)
    const tracer = await tracing?.open()
    const { inMemory: choseMemory = false, ...storeDefaults } = await resolveStoreDefaults(options.stores)
    const hasTopologies = Object.keys(topologies).length > 0
    const facts = { cluster, hasTopologies, choseMemory, isVisitor: about?.isVisitor === true }
    const make = (foundation: Foundation): TsunagiNode =>
      new TsunagiNode(foundation, observable, storeDefaults, chooseFallback(foundation.options, facts))
    const node = await (cluster === undefined
      ? LocalNode.startAs(nodeOptions, make, about)
      : startNamed(cluster, nodeOptions, (named, generated) =>
          LocalNode.startAs(named, make, { ...about, ...generated, imports: cluster.imports }),
        ))

    try {
      internalsOf(node).processes.tracer = tracer
      const hasDiscovery = Boolean(cluster ?? options.connectTo ?? options.syncNodes) || hasTopologies
      if (process.env.TSUNAGI_PEERS && !hasDiscovery && !facts.isVisitor && node.listening !== undefined) {
        internalsOf(node).logger.warn(
          {},
          "TSUNAGI_PEERS has no effect without the `cluster` option: set it to the cluster's name",
        )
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
    foundation: Foundation,
    observable: Observable | undefined,
    storeDefaults: StoreDefaults = {},
    fallback: StoreFallback = 'memory',
  ) {
    super(foundation)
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

  /** The dashboard that was opened with the node: `node.dashboard?.url`. */
  get dashboard(): Dashboard | undefined {
    return this.#dashboard
  }

  /**
   * Returns one of this node's topologies, opening it first if `options` are given. If it is already open, the options
   * must match. The topology closes with the node.
   *
   * @throws OptionError (`ERR_INVALID_OPTION`) when there is no topology of that name, an option is invalid, or the
   *   options differ
   * @throws TsunagiError `ERR_CLOSED`
   */
  topology(name: string, options?: TopologyOptions): Topology {
    return this.#topologies.get(name, options)
  }

  /** The topologies that are open. */
  topologies(): Topology[] {
    return this.#topologies.list()
  }

  /**
   * Resolves to true when initial discovery is complete: the node has dialed each node in `connectTo`, in its
   * topologies and known to its peers once, waiting at most 2 s for them. The process groups and topics of all
   * connected nodes are then known locally. Before that, a broadcast can miss some nodes. Finding no other node is not
   * an error. Resolves to false after `timeout` ms (default 5000). Rejects only with the signal's reason.
   */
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

  /**
   * Publish-subscribe, shared with all nodes that use the same name: Tsunagi nodes, and Phoenix applications with a
   * `Phoenix.PubSub` of this name. Returns the same object each time. It closes with the node. See {@link PubSub}.
   *
   * @param name the name in the Phoenix application: `MyApp.PubSub`, or `Elixir.MyApp.PubSub`, which is equivalent
   * @throws OptionError when an option is invalid, or the pub/sub is already open with different options
   * @throws TsunagiError `ERR_NAME_TAKEN` when another process has a name that the pub/sub needs, `ERR_CLOSED`
   */
  pubsub(name: string, options?: PubSubOptions): PubSub {
    return this.#pubsubs.get(name, options)
  }

  /** The pub/subs that are open. */
  pubsubs(): PubSub[] {
    return this.#pubsubs.list()
  }

  /**
   * Values and functions, shared with all nodes that have a store of the same name. Returns the same object each time.
   * To get a store that is already open, pass just its name: `store({ name })`, or `store(name)` in JavaScript. It closes
   * with the node. See {@link Store}.
   *
   * @throws OptionError when an option is invalid, or the store is already open with different options
   * @throws TsunagiError `ERR_UNSUPPORTED` for an option that its engine does not support, `ERR_NAME_TAKEN`,
   *   `ERR_CLOSED`; StoreError `ERR_STORE_DISK` if its directory cannot be used
   */
  store(options?: StoreOptions): Store
  // The public signature has no string, because any wider type would break wrappers and fakes of this method.
  store(given?: StoreOptions | string, ignored?: unknown): Store {
    if (typeof given === 'string' && typeof ignored === 'object') {
      throw new OptionError('options', ignored, '', 'store() takes one argument: use store({ name, ...options })')
    }
    const options = typeof given === 'string' ? { name: given } : given
    return this.#stores.get(options)
  }

  /**
   * Returns the options with which `node.store(options)` opens a store, after applying `stores` and `TSUNAGI_STORE`. An
   * adapter can use the result to adapt to the engine.
   *
   * @throws OptionError
   */
  withStoreDefaults(options: StoreOptions = {}): StoreOptions {
    return this.#stores.withDefaults(options)
  }

  /** The stores that are open. */
  stores(): Store[] {
    return this.#stores.list()
  }

  /**
   * Returns a client for a singleton service, which runs on one of the nodes that have its store. This node does not
   * need the store. See `store.service`.
   *
   * @throws OptionError; TsunagiError `ERR_CLOSED`
   * @example
   * await node.service('stock').call({ take: 3 })
   */
  service(name: string): ServiceClient
  /** Returns a client whose requests and replies have the given types. */
  service<Request extends Sendable, Reply>(name: string): TypedServiceClient<Request, Reply>
  service(name: string, ignored?: unknown): ServiceClient {
    rejectArgument(ignored, 'node.service()', 'Pass `timeout` and `signal` to each call()')
    return serviceClient(this, name)
  }

  /**
   * Lets this node run actors of the given classes. Call it on each node that may host them. Resolves when the node
   * takes calls, which requires a writable store. See {@link Actor} and `docs/actors/actors.md`.
   *
   * @throws OptionError; TsunagiError `ERR_NAME_TAKEN`, `ERR_UNSUPPORTED` for a store without locks, `ERR_CLOSED`;
   *   StoreError `ERR_STORE_REFUSED` if the store's server cannot be used
   * @example
   * await node.hostActors({ Room })
   */
  hostActors<Classes extends ActorClasses>(
    classes: Classes & NoInfer<CheckedActors<Classes>>,
    options: NoInfer<HostActorsOptions<Classes>> = {},
  ): Promise<void> {
    return withoutContext(async () => {
      await this.#actors.host(classes, options as HostActorsOptions)
      if (options.replace !== true) return
      for (const [name, Class] of Object.entries(classes)) this.#reloads?.add(`the actor class ${name}`, [Class])
    })
  }

  /**
   * Returns a proxy for an actor, which starts on its first call. This node needs neither the class nor the store. A
   * call is sent again if its host fails, and changes the state once. This node's calls to one actor run in order.
   *
   * Calls reject with the method's error, or with TsunagiError `ERR_TIMEOUT` (the call may still take effect),
   * `ERR_RPC_UNDEF`, `ERR_ACTOR_CYCLE`, `ERR_LIMIT`, `ERR_SCHEMA`, `ERR_ENCODE` or `ERR_CLOSED`.
   *
   * @throws OptionError
   * @example
   * await node.actor<Room>('Room', 'lobby').join('ada')
   */
  actor<A extends Actor>(className: string, id: string, options?: ActorOptions): RemoteActor<A> {
    return this.#actors.proxy(className, id, options) as RemoteActor<A>
  }

  /**
   * Connects a WebSocket to a {@link ConnectedActor}, until either side closes it. The socket stays on this node, which
   * needs neither the class nor the store. If the id is invalid or the actor fails, the socket is closed and a warning
   * is logged. See `docs/actors/websockets.md`.
   *
   * @param data becomes the connection's `data`
   * @throws OptionError; TsunagiError `ERR_ENCODE`
   * @example
   * server.on('connection', (socket) => node.connectActor('Chat', 'lobby', socket, { user: 'ada' }))
   */
  connectActor<A extends Actor = ConnectedActor>(
    className: string,
    id: string,
    socket: ActorSocket,
    ...data: NoInfer<ConnectionDataArgument<A>>
  ): void {
    this.#actors.connect(className, id, socket, data[0])
  }

  /**
   * Iterates over the ids of a class's actors that are live or have stored data, in no particular order. It starts none
   * of them. A connected node must host the class.
   *
   * @throws OptionError; TsunagiError `ERR_TIMEOUT`, `ERR_NOCONNECTION`
   */
  listActors(className: string, options: ActorOptions = {}): AsyncGenerator<string, void, undefined> {
    return this.#actors.list(className, options)
  }

  /**
   * Stops an actor on whichever host has it, after the calls that are queued for it. A method that has run for 30 s is
   * aborted, so the default timeout is 60,000 ms. The next call starts the actor again.
   *
   * @throws OptionError; TsunagiError `ERR_TIMEOUT`
   */
  stopActor(className: string, id: string, options: ActorOptions = {}): Promise<void> {
    return this.#actors.stop(className, id, false, options)
  }

  /** Like `stopActor`, but also deletes the state, the storage, the alarm and all tasks. It does not run `onStart`. */
  deleteActor(className: string, id: string, options: ActorOptions = {}): Promise<void> {
    return this.#actors.stop(className, id, true, options)
  }

  /** The number of actors that this node hosts, by class, and the slowest of them. */
  actors(): ActorsReport {
    return this.#actors.report()
  }

  protected override async flush(): Promise<void> {
    // Adapters batch their messages until the end of the current event loop turn.
    await yieldToEventLoop()
    await this.#pubsubs.flush()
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
      const isTaken = error instanceof TsunagiError && error.code === 'ERR_NAME_TAKEN'
      if (!isTaken || given.name !== undefined || attempt === 100) throw error
    }
  }
}
