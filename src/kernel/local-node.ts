import { EventEmitter } from 'node:events'
import { inspect } from 'node:util'
import type { Clock } from '../base/clock.ts'
import type { Conditions } from '../base/conditions.ts'
import { OptionError, TsunagiError } from '../base/errors.ts'
import type { Logger } from '../base/logger.ts'
import { checkNodeName, inDialOrder } from '../base/node-name.ts'
import { duration, integer, oneOf, rejectUnknownOptions } from '../base/options.ts'
import { setImmediate } from '../base/timers.ts'
import { until, WAIT_OPTIONS, type WaitOptions, withTimeout } from '../base/wait.ts'
import type { CheckedModules, ExposeModulesOptions, ModuleProxyOptions, ModulesExposure } from '../calls/modules.ts'
import { createNodeProxy, type ProxyOptions, type RemoteModule } from '../calls/rpc-proxy.ts'
import type { NodeSelector, SelectorProxyOptions } from '../calls/selector.ts'
import type { Remote, UntypedApi } from '../calls/types.ts'
import type { LinkTls } from '../link/carrier.ts'
import { ConnectError } from '../link/errors.ts'
import type { LinkStats } from '../link/link.ts'
import type { AcceptCounts } from '../link/listener.ts'
import type { OwnCertificate } from '../link/tls-credentials.ts'
import { type Cookie, checkCookie } from '../node/access.ts'
import { closeNodeResources, NodeCore, type NodeResources, openNodeResources } from '../node/node-core.ts'
import {
  type ClusterMetadata,
  type NodeOptions,
  type PeerAddress,
  parsePeer,
  resolveNodeOptions,
} from '../node/node-options.ts'
import type { LocalNodeEvents, MonitorNodesOptions, NodeEvent } from '../node/node-reports.ts'
import { type PeerInfo, peerInfo } from '../node/peers.ts'
import { syncNodes } from '../node/sync-nodes.ts'
import type { CallOptions, CastOf, Destination, ReplyOf, RequestOf, UntypedDestination } from '../process/address.ts'
import type { MultiCallResult } from '../process/call.ts'
import type { ServerRef, ServerSource } from '../process/gen-server.ts'
import type { ProcessBody, SpawnOptions } from '../process/process.ts'
import type { ProcessInfo, ProcessSurvey, SurveyOptions } from '../process/process-info.ts'
import type { ProcessCounts } from '../process/process-system.ts'
import type { SupervisorOptions } from '../process/supervisor/options.ts'
import type { Supervisor } from '../process/supervisor/supervisor.ts'
import { type Atom, atom, type Pid, type Sendable, type Term } from '../term/index.ts'
import { fromCallResult, fromIncomingTerm, toOutgoingTerm } from '../term/json-values.ts'
import type { Global } from './global/global.ts'
import { Kernel } from './net-kernel.ts'
import type { PgScope } from './pg/pg-scope.ts'
import { type ReadinessOptions, unreadyReason } from './readiness.ts'
import { HANDOVER_TIMEOUT_MS } from './replicated-data.ts'
import type { ExposedFunctions, ExposeOptions, Exposure } from './rpc/exposed.ts'
import { rethrowToCaller } from './rpc/outcome.ts'
import type { RpcOptions } from './rpc/rpc.ts'
import type { ServiceHost } from './service-host.ts'

export type { NodeResources as Foundation } from '../node/node-core.ts'
export type { LocalNodeEvents } from '../node/node-reports.ts'

/** The state and the counters of one link. */
export interface LinkInfo extends LinkStats {
  readonly node: string
  readonly nodeType: 'visible' | 'hidden'
  readonly address: string | undefined
  /** Undefined when TLS is not used. */
  readonly tls: LinkTls | undefined
}

const CONNECT_TO = 'connectTo'
/** Upper limit on the time that GenServers get to terminate. */
const MAX_TERMINATE_GRACE_MS = 5000

/** A node of an Erlang-style cluster, in this process. Created by `startNode`. One process can run many nodes. */
export class LocalNode extends EventEmitter<LocalNodeEvents> implements AsyncDisposable {
  /** The node's full name, `alive@host`. */
  readonly name: string
  readonly #core: NodeCore
  readonly #kernel: Kernel
  #closed: Promise<void> | undefined
  #leaving: Promise<void> | undefined
  /** How long GenServers may take to terminate when the node closes, in milliseconds. */
  #terminateGraceMs: number | undefined

  protected constructor(foundation: NodeResources) {
    super()
    this.name = foundation.options.name.full
    this.#core = new NodeCore(foundation, this)
    this.#kernel = new Kernel(this.#core)
  }

  /** Use `startNode`. */
  static start(given: NodeOptions): Promise<LocalNode> {
    return LocalNode.startAs(given, (foundation) => new LocalNode(foundation))
  }

  /**
   * Starts a node of a subclass.
   *
   * @param about see `ResolvedNodeOptions`
   */
  protected static async startAs<N extends LocalNode>(
    given: NodeOptions,
    make: (foundation: NodeResources) => N,
    about?: ClusterMetadata,
  ): Promise<N> {
    const options = resolveNodeOptions(given, about)
    let node: N | undefined
    const foundation = await openNodeResources(options, {
      admits: (address) => (node === undefined ? false : node.#core.listener.admits(address)),
      accept: (carrier) => (node === undefined ? carrier.destroy() : node.#core.listener.accept(carrier)),
    })

    try {
      node = make(foundation)
      for (const peer of inDialOrder(node.name, options.connectTo)) {
        if (peer.name !== node.name) node.#core.peers.connector(peer.name, peer.port).want(CONNECT_TO)
      }
      if (options.syncNodes !== undefined) await node.holdEvents(syncNodes(node.#core, options.syncNodes))
      return node
    } catch (error) {
      await (node === undefined ? closeNodeResources(foundation) : node.close())
      throw error
    }
  }

  /** How many processes, names and references there are on this node, for metrics and for tests that look for leaks. */
  get counts(): ProcessCounts {
    return this.#core.processes.counts
  }

  /** Runs a function as a process; see `Process`. */
  spawn(body: ProcessBody, options?: SpawnOptions): Pid {
    return this.#core.processes.spawn(body, options)
  }

  /**
   * Starts a GenServer from a class, a function that returns an instance, an object of handlers, or an instance.
   * Resolves when its `init` has completed.
   */
  start<Request extends Term = Term, Reply extends Term = Term, Cast extends Term = Term>(
    source: ServerSource<Request, Reply, Cast>,
    options?: SpawnOptions,
  ): Promise<ServerRef<Request, Reply, Cast>>
  // Overload for servers whose message types are interfaces. Untyped parameters match the first overload as terms.
  start<Request extends Sendable, Reply extends Sendable, Cast extends Sendable>(
    source: ServerSource<Request, Reply, Cast>,
    options?: SpawnOptions,
  ): Promise<ServerRef<Request, Reply, Cast>>
  start<Request extends Sendable, Reply extends Sendable, Cast extends Sendable>(
    source: ServerSource<Request, Reply, Cast>,
    options?: SpawnOptions,
  ): Promise<ServerRef<Request, Reply, Cast>> {
    return this.#core.processes.start(source, options)
  }

  /**
   * Starts a supervisor and its children, in order. Resolves when all have started. They are stopped in reverse order
   * by the supervisor's `close`, and when the node closes.
   *
   * @throws ExitError with reason `{shutdown, {failed_to_start_child, Id, Reason}}` and a `cause`; TsunagiError
   *   `ERR_NAME_TAKEN`; OptionError
   */
  supervise(options?: SupervisorOptions): Promise<Supervisor> {
    return this.#core.processes.supervise(options)
  }

  /** The supervisor on this node with this name or pid. @throws TsunagiError `ERR_NOPROC` */
  supervisor(of: string | Pid): Supervisor {
    return this.#core.processes.supervisor(of)
  }

  /** Registers a process of this node under a name. @throws TsunagiError `ERR_NAME_TAKEN`, `ERR_NOPROC` */
  register(name: string, pid: Pid | ServerRef): void {
    this.#core.processes.register(name, pid)
  }

  /** Removes a registered name. @throws TsunagiError `ERR_NOPROC` when no process has it */
  unregister(name: string): void {
    this.#core.processes.unregister(name)
  }

  /** The pid of the process that is registered under a name; undefined when there is none. */
  whereis(name: string): Pid | undefined {
    return this.#core.processes.whereis(name)
  }

  /** The pids of all processes on this node, including its internal services. */
  processes(): Pid[] {
    return this.#core.processes.list()
  }

  /** Details of a local process, such as its mailbox length; undefined if it has exited. */
  processInfo(pid: Pid): ProcessInfo | undefined {
    return this.#core.processes.info(pid)
  }

  /** An overview of all processes, for monitoring: see {@link ProcessSurvey}. */
  survey(options: SurveyOptions): ProcessSurvey {
    return this.#core.processes.survey(options)
  }

  /** All names registered on this node. */
  registered(): string[] {
    return this.#core.processes.registered()
  }

  /**
   * Sends a message to a pid, an alias, a registered name, or `{ name, node }`. A node that is not connected is dialed
   * first. Returns true, or false when the link is over its high-water mark: then wait for `node.drained`.
   *
   * @throws TsunagiError `ERR_LINK_FULL`, `ERR_ENCODE` or `ERR_NOPROC` (a bare name that is not registered); in these
   *   cases nothing is sent
   */
  send(to: Destination, message: Sendable): boolean {
    return this.#core.processes.send(to, this.#toOutgoing(message))
  }

  /**
   * Calls a GenServer on any node. The reply is a {@link Term} unless you specify its type: `await
   * node.call<Sale>('shop', 'last')`, which is not checked at run time.
   *
   * @throws CallError `ERR_TIMEOUT`, `ERR_NOPROC`, `ERR_NOCONNECTION`, `ERR_CALL_EXIT`
   */
  call<Reply extends Sendable = Term>(to: UntypedDestination, request: Sendable, options?: CallOptions): Promise<Reply>
  call<To extends Destination>(to: To, request: RequestOf<To>, options?: CallOptions): Promise<ReplyOf<To>>
  call<To extends Destination>(to: To, request: RequestOf<To>, options?: CallOptions): Promise<ReplyOf<To>> {
    const { options: own, processes } = this.#core
    const ask = () => processes.call(to, this.#toOutgoing(request) as RequestOf<To>, options) as Promise<Term>
    return fromCallResult(ask, options?.terms ?? own.terms) as Promise<ReplyOf<To>>
  }

  /** Casts to a GenServer on any node. */
  cast<To extends Destination>(to: To, message: CastOf<To>): boolean {
    return this.#core.processes.cast(to, this.#toOutgoing(message) as CastOf<To>)
  }

  /**
   * Calls the GenServers registered under a name on several nodes concurrently, like OTP's `gen_server:multi_call/4`.
   * Resolves when each node has replied or is known not to reply. Late replies are dropped.
   *
   * `nodes`: by default this node and all connected ones.
   *
   * @param options `timeout` applies to the whole call (ms, default 5000).
   * @throws OptionError; EncodeError for a request that is not a term; the signal's reason
   */
  multiCall(name: string, request: Sendable, options?: CallOptions): Promise<MultiCallResult>
  multiCall(nodes: readonly string[], name: string, request: Sendable, options?: CallOptions): Promise<MultiCallResult>
  async multiCall(
    ...args:
      | [string, Sendable, (CallOptions | undefined)?]
      | [readonly string[], string, Sendable, (CallOptions | undefined)?]
  ): Promise<MultiCallResult> {
    const [nodes, name, request, options] = this.#withDefaultNodes(args)
    const { replies, badNodes } = await this.#core.processes.multiCall(nodes, name, this.#toOutgoing(request), options)
    for (const [node, reply] of replies)
      replies.set(node, fromIncomingTerm(reply, options?.terms ?? this.#core.options.terms))
    return { replies, badNodes }
  }

  /**
   * Casts to the GenServers registered under a name on several nodes, like OTP's `gen_server:abcast/3`. Returns false
   * when one of the links is over its high-water mark. A node whose link is full does not get the message.
   *
   * `nodes`: by default this node and all connected ones.
   */
  abcast(name: string, message: Sendable): boolean
  abcast(nodes: readonly string[], name: string, message: Sendable): boolean
  abcast(...args: [string, Sendable] | [readonly string[], string, Sendable]): boolean {
    const [nodes, name, message] = this.#withDefaultNodes(args)
    return this.#core.processes.abcast(nodes, name, this.#toOutgoing(message))
  }

  /** Sends an exit signal, like Erlang's `exit/2`. */
  exit(pid: Pid | ServerRef, reason: Term): void {
    this.#core.processes.exit(pid, reason)
  }

  /** Global names and locks, for visible nodes; see {@link Global}. */
  get global(): Global {
    return this.#kernel.global
  }

  /** The node's logger, for adapters and other code that should log alongside the node. */
  get logger(): Logger {
    return this.#core.options.logger
  }

  /** The node's monotonic clock and timers. An application's fake timers do not affect them. */
  get clock(): Clock {
    return this.#core.options.clock
  }

  /** Reports stalled work to `tsunagi status` and the dashboard; see {@link Conditions}. */
  get conditions(): Conditions {
    return this.#core.processes.conditions
  }

  /**
   * The internals on which Tsunagi's own layers are built.
   *
   * @deprecated In applications and adapters, use {@link logger}, {@link clock} and the node's events.
   */
  get serviceHost(): ServiceHost {
    return this.#kernel.host
  }

  /** @deprecated The former name of {@link serviceHost}. */
  get discovery(): ServiceHost {
    return this.#kernel.host
  }

  /** The node's cookie, which other nodes need to connect to it. Secret. */
  get cookie(): string {
    return this.#core.cookies.own
  }

  /** The source of the cookie. */
  get cookieSource(): Cookie['source'] {
    return this.#core.cookies.source
  }

  /** The number that identifies this incarnation of the node, an unsigned 32-bit integer. */
  get creation(): number {
    return this.#core.endpoint.creation
  }

  /** The address and port on which the node listens; undefined if it does not listen. */
  get listening(): { readonly host: string; readonly port: number } | undefined {
    return this.#core.endpoint.listening
  }

  /** Whether this process runs the EPMD. False if another process runs it or the node uses no EPMD. */
  get servesEpmd(): boolean {
    return this.#core.endpoint.servesEpmd
  }

  /** Whether the node is a visible member of the cluster. */
  get visible(): boolean {
    return this.#core.options.visible
  }

  /** Whether the node's connections use TLS. */
  get secure(): boolean {
    return this.#core.tls !== undefined
  }

  /** The node's certificates and their issuing CA certificates. Empty when TLS is not used. */
  certificates(): readonly OwnCertificate[] {
    return this.#core.tls?.credentials.settings.certificates ?? []
  }

  /**
   * Reloads the certificates now instead of at the next `tls.reloadInterval`. Existing links are not affected.
   *
   * @returns whether the certificates for new connections have changed. Errors are logged, and the old certificates
   *   stay in use.
   */
  async reloadTls(): Promise<boolean> {
    return (await this.#core.tls?.credentials.reload()) ?? false
  }

  /** Milliseconds since the node was started. */
  get age(): number {
    return this.#core.age
  }

  /** Whether the node is closed, or closing. */
  get closed(): boolean {
    return this.#closed !== undefined
  }

  /**
   * The names of other nodes: all connected nodes (default), only the visible or hidden ones, or all `known` nodes,
   * which also includes nodes that this node is dialing or trying to stay connected to.
   */
  nodes(kind: 'connected' | 'visible' | 'hidden' | 'known' = 'connected'): string[] {
    oneOf('connected', 'visible', 'hidden', 'known')(kind, 'kind')
    return this.#core.nodes(kind)
  }

  /** The outcomes of incoming connection attempts since the node started, for metrics. */
  get acceptCounts(): AcceptCounts {
    return this.#core.listener.counts
  }

  /** All links, with their counters. */
  links(): LinkInfo[] {
    return Array.from(this.#core.peers.links, (link) => ({
      node: link.peer.name,
      nodeType: link.hidden ? 'hidden' : 'visible',
      address: link.remoteAddress,
      tls: link.tls,
      ...link.stats,
    }))
  }

  /** The state of every known node: connected, being dialed, wanted, or disconnected by `disconnect`. */
  peers(): PeerInfo[] {
    const now = this.#core.options.clock.now()
    return Array.from(this.#core.peers.connectors, (connector) => peerInfo(connector, now))
  }

  /**
   * Connects to a node, or to several, and stays connected until `disconnect` is called: a lost connection is
   * reestablished automatically. Resolves when all are connected. A name may contain a port: `'b@host:9100'`. In a
   * list, this node's own name is skipped.
   *
   * @throws ConnectError whose `code`, `reason` and `node` explain why the first attempt failed. The node keeps
   *   retrying.
   * @throws TsunagiError `ERR_TIMEOUT` after `timeout` ms (default 10000)
   */
  async connect(name: string | readonly string[], options: WaitOptions = {}): Promise<void> {
    this.#assertOpen()
    rejectUnknownOptions(options, WAIT_OPTIONS)
    if (this.#leaving !== undefined) throw new TsunagiError('ERR_CLOSED', `the node ${this.name} is leaving`)

    const peers = Array.isArray(name) ? name.map((each, i) => parsePeer(each, `name[${i}]`)) : [parsePeer(name, 'name')]
    options.signal?.throwIfAborted()
    const others = peers.filter((peer) => peer.name !== this.name)
    if (others.length === 0 && typeof name === 'string') {
      throw new ConnectError('ERR_CONNECT_SELF', name, `${name} is this node itself`)
    }

    await Promise.all(inDialOrder(this.name, others).map((peer) => this.#connect(peer, options)))
  }

  async #connect({ name, port }: PeerAddress, options: WaitOptions): Promise<void> {
    const connector = this.#core.peers.connector(name, port)
    const connected = connector.connect()
    connector.want(CONNECT_TO)
    const { clock } = this.#core.options
    await withTimeout({ clock, timeout: 10_000, ...options }, `${name} did not connect`, connected)
  }

  /** Disconnects from a node, and does not redial it until `connect(name)`. The peer can still connect to us. */
  async disconnect(name: string): Promise<void> {
    const peer = atom(parsePeer(name, 'name').name)
    const connector = this.#core.peers.find(peer)
    this.#kernel.mesh.announceDisconnect(peer)
    connector?.disconnect()
    connector?.unwant(CONNECT_TO)
  }

  /**
   * Whether a node can be reached and accepts this one, `'pong'` or `'pang'`, like `net_adm:ping/1`. Connects if
   * needed.
   */
  async ping(name: string, options: WaitOptions = {}): Promise<'pong' | 'pang'> {
    this.#assertOpen()
    rejectUnknownOptions(options, WAIT_OPTIONS)
    const peer = parsePeer(name, 'name')
    options.signal?.throwIfAborted()
    if (peer.name === this.name) return 'pong'

    const connector = this.#core.peers.connector(peer.name, peer.port)
    const { clock } = this.#core.options
    try {
      await withTimeout({ clock, ...options }, `${name} did not connect`, connector.connect())
      return (await this.#core.ping(atom(peer.name), options)) ? 'pong' : 'pang'
    } catch (error) {
      if (options.signal?.aborted === true || error instanceof OptionError) throw error
      return 'pang'
    }
  }

  /**
   * Allows these nodes to connect, in either direction. Unless the `allow` option was set, the first call blocks all
   * other nodes. Like `net_kernel:allow/1`, it leaves existing links up.
   *
   * @throws OptionError
   */
  allow(names: readonly string[]): void {
    this.#core.peers.allowed.add(names)
  }

  /**
   * Sets the cookie for one peer from the next handshake on, like `erlang:set_cookie/2`. With this node's own name, it
   * sets the cookie for all peers without a per-node cookie.
   *
   * @throws OptionError
   */
  setCookie(name: string, cookie: string): void {
    this.#core.cookies.set(checkNodeName(name, 'name').full, checkCookie(cookie, 'cookie'))
  }

  /** Why the last dial to a node failed; undefined if it succeeded, or if the node is not known. */
  lastError(name: string): ConnectError | undefined {
    return this.#core.peers.find(atom(name))?.lastError
  }

  /**
   * Resolves when at least `nodes` other nodes are connected (default 1).
   *
   * @throws TsunagiError `ERR_TIMEOUT`
   */
  async ready(options: WaitOptions & { readonly nodes?: number } = {}): Promise<void> {
    rejectUnknownOptions(options, ['nodes', ...WAIT_OPTIONS])
    const { nodes = 1 } = options
    integer(0, Number.MAX_SAFE_INTEGER)(nodes, 'nodes')

    const { options: own, reports } = this.#core
    const enough = (): boolean => this.nodes().length >= nodes || this.closed
    const { timeout = 5000 } = options
    const timeoutError = (): TsunagiError => {
      const text = `fewer than ${nodes} other nodes were connected within ${Math.round(timeout)} ms`
      const [first, ...others] = Array.from(this.#core.peers.connectors, (connector) =>
        connector.link === undefined ? connector.lastError : undefined,
      ).filter((error) => error !== undefined)
      if (first === undefined) return new TsunagiError('ERR_TIMEOUT', text)
      const more = others.length === 0 ? '' : ` (and ${others.length} more: see node.peers())`
      return new TsunagiError('ERR_TIMEOUT', `${text}: ${first.reason}${more}`, { cause: first })
    }

    const follow = (changed: () => void): (() => void) => reports.follow(changed)
    await withTimeout({ clock: own.clock, ...options }, timeoutError, (signal) => until(enough, follow, signal))
    this.#assertOpen()
  }

  /** Iterates over nodes that connect and disconnect from now on. Buffers up to 1,000 events for a slow reader. */
  monitorNodes(options?: MonitorNodesOptions): AsyncIterableIterator<NodeEvent> & AsyncDisposable {
    this.#assertOpen()
    return this.#core.reports.monitors.open(options)
  }

  /**
   * The process groups of a scope, which all nodes with a scope of this name share, including BEAM nodes with OTP's
   * `pg`. Returns the same object each time. See {@link PgScope}.
   *
   * @param scope default `pg`, as in OTP
   * @throws TsunagiError `ERR_NAME_TAKEN` when another process of this node has the name, `ERR_CLOSED`
   */
  pg(scope: string | Atom = 'pg'): PgScope {
    this.#assertOpen()
    return this.#kernel.pg.scope(scope)
  }

  /**
   * Lets any node call the methods of these objects through `proxy(name)`, until the returned object is closed. They
   * can also be called through `rpc` and `erpc`. Only `#name` hides a method: `private` does not.
   *
   * @throws TsunagiError `ERR_NAME_TAKEN` when one of the modules is already exposed, `ERR_CLOSED`; OptionError
   * @example
   * node.expose({ pricing, orders: new Orders(db) })
   */
  expose<Modules extends object>(
    modules: Modules & NoInfer<CheckedModules<Modules>>,
    options?: NoInfer<ExposeModulesOptions<Modules>>,
  ): ModulesExposure
  /**
   * Lets peers call these functions under a module name (`'Elixir.Math'` for an Elixir module), until the returned
   * object is closed. Peers cannot call any other functions. The arity of a function is its `length`; for functions
   * with default or rest parameters, see {@link ExposedWithArity}.
   *
   * @throws TsunagiError `ERR_NAME_TAKEN` when one of them is already exposed, `ERR_CLOSED`; OptionError
   * @example
   * node.expose('Elixir.Math', { add: (a, b) => a + b })
   */
  expose(module: string, functions: ExposedFunctions, options?: ExposeOptions): Exposure
  expose(module: string | object, second?: object, options?: ExposeOptions): Exposure | ModulesExposure {
    this.#assertOpen()
    if (typeof module === 'object') return this.#kernel.modules.expose(module, second)
    return this.#kernel.exposed.expose(module, second as ExposedFunctions, options)
  }

  /**
   * Calls a function on a node, like `erpc:call`, and resolves to its result. On this node itself only exposed
   * functions can be called.
   *
   * @throws RpcError `ERR_RPC_EXCEPTION`, `ERR_RPC_UNDEF`, `ERR_RPC_REFUSED`, `ERR_CALL_EXIT`, `ERR_NOCONNECTION`,
   *   `ERR_TIMEOUT`; TsunagiError `ERR_LINK_FULL`, `ERR_ENCODE`, `ERR_CLOSED`; OptionError
   * @example
   * await node.rpc('b@host', 'lists', 'sum', [[1, 2, 3]]) // 6
   */
  rpc(name: string, module: string, fn: string, args?: readonly Sendable[], options?: RpcOptions): Promise<Term> {
    return this.#rpc(name, module, fn, args, options).catch(rethrowToCaller)
  }

  /**
   * Calls a function on several nodes concurrently, like `erpc:multicall`. The results are in the order of the nodes,
   * and have the form that `Promise.allSettled` returns.
   */
  async rpcMulticall(
    names: readonly string[],
    module: string,
    fn: string,
    args?: readonly Sendable[],
    options?: RpcOptions,
  ): Promise<PromiseSettledResult<Term>[]> {
    const results = await this.#kernel.rpc.multicall(names, module, fn, this.#toOutgoingArgs(args), options)
    const reading = options?.terms ?? this.#core.options.terms
    return results.map((it) => (it.status === 'rejected' ? it : { ...it, value: fromIncomingTerm(it.value, reading) }))
  }

  /**
   * Calls a function on a node without waiting for its result, like `erpc:cast`. Returns false when the link is over
   * its high-water mark.
   *
   * @throws TsunagiError `ERR_LINK_FULL`, `ERR_ENCODE`; OptionError
   */
  rpcCast(name: string, module: string, fn: string, args?: readonly Sendable[]): boolean {
    return this.#kernel.rpc.cast(name, module, fn, this.#toOutgoingArgs(args))
  }

  /**
   * Spawns a process on a node that runs a function, like `erlang:spawn/4`, and resolves to its pid. The process can be
   * linked, monitored and sent to like any other.
   *
   * @throws RpcError `ERR_RPC_REFUSED`, `ERR_NOCONNECTION`, `ERR_TIMEOUT`; TsunagiError `ERR_LINK_FULL`, `ERR_ENCODE`
   */
  spawnAt(name: string, module: string, fn: string, args?: readonly Sendable[], options?: WaitOptions): Promise<Pid> {
    const ask = () => this.#kernel.rpc.spawn(name, module, fn, this.#toOutgoingArgs(args), options)
    return fromCallResult(ask, {}).catch(rethrowToCaller) as Promise<Pid>
  }

  /**
   * Returns a proxy for a module that other nodes, or this one, have passed to `expose({ name: object })`. Each call
   * goes to the least loaded of them, and waits until there is one.
   *
   * @throws OptionError; TsunagiError `ERR_CLOSED`. Calls reject with the method's error; RpcError `ERR_TIMEOUT`,
   *   `ERR_NOCONNECTION`, `ERR_RPC_UNDEF`, `ERR_RPC_REFUSED`; SchemaError; or TsunagiError `ERR_ENCODE`, `ERR_CLOSED`
   * @example
   * const prices = node.proxy<typeof pricing>('pricing')
   * await prices.quote('tea')
   */
  proxy<Api extends object = UntypedApi>(module: string, options?: ModuleProxyOptions<Api>): Remote<Api>
  /**
   * Returns a proxy for a module on any connected node that matches a pattern. Use it for BEAM nodes, which do not
   * announce their modules.
   *
   * @throws OptionError; calls reject like {@link LocalNode.rpc}, or with SchemaError `ERR_SCHEMA`
   * @example
   * const accounts = node.proxy<Accounts>({ nodes: 'my_app@*' }, 'Elixir.MyApp.Accounts')
   */
  proxy<Api extends object = UntypedApi>(
    selector: NodeSelector,
    module: string,
    options?: SelectorProxyOptions<Api>,
  ): RemoteModule<Api>
  /**
   * Returns a proxy for a module on a node, whose methods call the remote functions: `await math.add(1, 2)`. `Api`
   * declares the functions, and their names are used unchanged. With `schemas`, arguments and results are validated at
   * run time.
   *
   * @throws OptionError; calls reject like {@link LocalNode.rpc}, or with SchemaError `ERR_SCHEMA`
   * @example
   * const math = node.proxy<{ add(a: number, b: number): number }>('b@host', 'Elixir.Math')
   * await math.add(1, 2) // 3
   */
  proxy<Api extends object = UntypedApi>(name: string, module: string, options?: ProxyOptions<Api>): RemoteModule<Api>
  proxy(first: string | NodeSelector, second?: string | object, options?: object): object {
    if (typeof first === 'object') return this.#kernel.host.selectors.proxy(first, second as string, options)
    if (typeof second !== 'string') return this.#kernel.modules.proxy(first, second)
    return createNodeProxy((...call) => this.#rpc(...call), first, second, options)
  }

  /**
   * Resolves when the link to a node is below its high-water mark.
   * @throws TsunagiError `ERR_NOCONNECTION` without a link
   */
  async drained(name: string, options: WaitOptions = {}): Promise<void> {
    rejectUnknownOptions(options, WAIT_OPTIONS)
    const peer = atom(name)
    const link = this.#core.peers.linkTo(peer)
    if (link === undefined && name !== this.name) {
      throw new TsunagiError('ERR_NOCONNECTION', `there is no connection to ${name}`)
    }

    if (link === undefined || !link.send.full) return
    const { drained, options: own, peers } = this.#core
    const hasRoom = (): boolean => {
      if (peers.linkTo(peer) === link) return !link.send.full
      throw new TsunagiError('ERR_NOCONNECTION', `the connection to ${name} is gone`)
    }
    const unlimited = { clock: own.clock, timeout: Number.POSITIVE_INFINITY, ...options }
    await withTimeout(unlimited, `the link to ${name} did not drain`, (signal) =>
      until(hasRoom, (changed) => drained.add(changed), signal),
    )
  }

  /**
   * Whether the node can serve traffic, for readiness probes. It has connected to another node or found that it is the
   * first, and every open store without `members` has caught up once. False while the node is leaving or closed.
   *
   * @throws OptionError
   */
  isReady(options: ReadinessOptions = {}): boolean {
    return this.unreadyReason(options) === undefined
  }

  /**
   * Explains why {@link LocalNode.isReady} is false, such as `store sessions is still catching up`. Undefined if the
   * node is ready.
   *
   * @throws OptionError
   */
  unreadyReason(options: ReadinessOptions = {}): string | undefined {
    const isLeaving = this.#leaving !== undefined || this.closed
    return unreadyReason(this.#kernel.host, { isLeaving, connected: this.nodes().length }, options)
  }

  /**
   * Shuts the node down gracefully, so that it can be replaced under load. Its processes leave their `pg` groups and
   * lose their global names, it frees its name and port, and it tells its peers that it is leaving. It stays connected
   * until incoming calls have finished and a node that is staying has confirmed the data of every store without
   * `members`. Then it closes. If it has to give up on the data, it logs an error. Idempotent.
   *
   * @param options `deadline`: milliseconds in total, or `Infinity`. By default, calls get 5 s and a running copy 25 s.
   * @throws OptionError
   */
  async leave(options: { readonly deadline?: number } = {}): Promise<void> {
    rejectUnknownOptions(options, ['deadline'])
    const deadline = duration(options.deadline ?? 5000, 'deadline')
    this.#leaving ??= this.#leave(deadline, options.deadline ?? HANDOVER_TIMEOUT_MS)
    await this.#leaving
  }

  /** Buffers node events during `work`, because the application cannot add listeners until `startNode` resolves. */
  protected async holdEvents(work: Promise<void>): Promise<void> {
    const { reports } = this.#core
    reports.hold()
    try {
      await work
    } finally {
      setImmediate(() => reports.release())
    }
  }

  /** Resolves when all messages that were waiting for discovery have been sent. */
  protected async flush(): Promise<void> {}

  /** Called during a graceful shutdown, so that subclasses can stop discovery. */
  protected withdraw(): void {}

  /** Disconnects from all nodes, stops all processes, and releases the node's name and port. Idempotent. */
  close(): Promise<void> {
    this.#closed ??= this.#core.close(this.#terminateGraceMs)
    return this.#closed
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  [inspect.custom](): string {
    return `LocalNode<${this.name}, ${this.closed ? 'closed' : `${this.nodes().length} connected`}>`
  }

  async #leave(deadlineMs: number, handoverMs: number): Promise<void> {
    if (!this.closed) {
      const { clock } = this.#core.options
      const startedAt = clock.now()
      const left = (limitMs: number): number => Math.max(0, startedAt + limitMs - clock.now())

      await withTimeout({ clock, timeout: deadlineMs }, 'not all was sent', this.flush()).catch(() => {})
      this.withdraw()
      this.#terminateGraceMs = Math.min(
        MAX_TERMINATE_GRACE_MS,
        await this.#core.leave(left(deadlineMs), left(handoverMs)),
      )
      if (!this.closed) this.#kernel.host.data.handoverEndsAt = startedAt + handoverMs
    }
    await this.close()
  }

  /** Normalizes the arguments of a multi-node call. The node list defaults to this node and all connected nodes. */
  #withDefaultNodes<A extends unknown[]>(
    args: [string, ...A] | [readonly string[], string, ...A],
  ): [readonly string[], string, ...A] {
    if (Array.isArray(args[0])) return args as [readonly string[], string, ...A]
    return [[this.name, ...this.#core.nodes('connected')], ...(args as [string, ...A])]
  }

  #rpc(name: string, module: string, fn: string, args?: readonly Sendable[], options?: RpcOptions): Promise<Term> {
    const ask = () => this.#kernel.rpc.call(name, module, fn, this.#toOutgoingArgs(args), options)
    return fromCallResult(ask, options?.terms ?? this.#core.options.terms)
  }

  #toOutgoing(value: unknown): Term {
    return toOutgoingTerm(value, this.#core.options.terms)
  }

  /** Converts arguments individually, because JSON arrays cannot contain `undefined`. */
  #toOutgoingArgs(args: readonly Sendable[] | undefined): readonly Term[] | undefined {
    const { terms } = this.#core.options
    return terms.values === 'json' && Array.isArray(args)
      ? args.map((each) => toOutgoingTerm(each, terms))
      : (args as Term[])
  }

  #assertOpen(): void {
    if (this.closed) throw new TsunagiError('ERR_CLOSED', `the node ${this.name} is closed`)
  }
}
