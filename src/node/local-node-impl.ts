import { EventEmitter } from 'node:events'
import type { Server } from 'node:http'
import { inspect } from 'node:util'
import type { Clock } from '../base/clock.ts'
import type { Conditions } from '../base/conditions.ts'
import { OptionError, TsunagiError } from '../base/errors.ts'
import type { Logger } from '../base/logger.ts'
import { NODE_INTERNALS } from '../base/node-argument.ts'
import { checkNodeName, inDialOrder } from '../base/node-name.ts'
import {
  duration,
  integer,
  MIN_TIMESTAMP_MS,
  oneOf,
  rejectArgument,
  rejectUnknownOptions,
  withDefaults,
} from '../base/options.ts'
import { sharedListener } from '../base/process-events.ts'
import { setImmediate } from '../base/timers.ts'
import { abortable, until, WAIT_OPTIONS, type WaitOptions, withTimeout } from '../base/wait.ts'
import { createNodeProxy, type ProxyOptions, type RemoteModule } from '../calls/caller/rpc-proxy.ts'
import type { NodeSelector, SelectorProxyOptions } from '../calls/caller/selector.ts'
import type {
  ExposeModulesOptions,
  ModuleErrors,
  ModuleProxyOptions,
  ModulesExposure,
  ProviderOption,
} from '../calls/modules.ts'
import { withPlainInstances } from '../calls/protocol/call-values.ts'
import type { Remote, UntypedApi } from '../calls/types.ts'
import type { Global } from '../erlang/kernel/global/global.ts'
import type { PgScope } from '../erlang/kernel/pg/pg-scope.ts'
import type { ExposedFunctions, ExposeOptions, Exposure } from '../erlang/kernel/rpc/exposed.ts'
import { rethrowToCaller } from '../erlang/kernel/rpc/outcome.ts'
import type { RpcOptions } from '../erlang/kernel/rpc/rpc.ts'
import { ConnectError } from '../erlang/link/errors.ts'
import type { AcceptCounts } from '../erlang/link/listener.ts'
import type { OwnCertificate } from '../erlang/link/tls-credentials.ts'
import { type Cookie, checkCookie } from '../erlang/peers/access.ts'
import { closeNodeResources, NodeCore, type NodeResources, openNodeResources } from '../erlang/peers/node-core.ts'
import {
  type ClusterMetadata,
  type NodeOptions,
  type PeerAddress,
  parsePeer,
  resolveNodeOptions,
} from '../erlang/peers/node-options.ts'
import type { LocalNodeEvents, MonitorNodesOptions, NodeEvent } from '../erlang/peers/node-reports.ts'
import { type PeerInfo, peerInfo } from '../erlang/peers/peers.ts'
import { syncNodes } from '../erlang/peers/sync-nodes.ts'
import type { CallOptions, CastOf, Destination, ReplyOf, RequestOf } from '../erlang/process/address.ts'
import type { MultiCallResult } from '../erlang/process/call.ts'
import type { ServerRef, ServerSource } from '../erlang/process/gen-server.ts'
import type { ProcessBody, SpawnOptions } from '../erlang/process/process.ts'
import type { ProcessInfo, ProcessSurvey, SurveyOptions } from '../erlang/process/process-info.ts'
import type { ProcessCounts } from '../erlang/process/process-system.ts'
import { ONE_WAY_ADVICE } from '../erlang/process/send.ts'
import type { SupervisorOptions } from '../erlang/process/supervisor/options.ts'
import type { Supervisor } from '../erlang/process/supervisor/supervisor.ts'
import { type Atom, atom, type Pid, type Sendable, type Term } from '../erlang/term/index.ts'
import { fromCallResult, fromIncomingTerm, toOutgoingTerm } from '../erlang/term/json-values.ts'
import { withdrawNode } from './core-shutdown.ts'
import { checkServers, drainAtLeave, followHttpSockets } from './http-drain.ts'
import type { LinkInfo, LocalNode } from './local-node.ts'
import type { NodeInternals } from './node-internals.ts'
import { NodeServices } from './node-services.ts'
import { type ReadinessOptions, unreadyReason } from './readiness.ts'

const CONNECT_TO = 'connectTo'
const EARLY_EXIT_WARNING =
  'the process exited before leave() had finished, so running work and in-memory data may be lost. ' +
  'Await leave() before process.exit(), and check for other signal handlers that exit: Next.js needs NEXT_MANUAL_SIG_HANDLE=true'

// A buffering logger flushes in its own `exit` listener, so this one must run first.
const onExit = sharedListener('exit', 'first')

export class LocalNodeImpl extends EventEmitter<LocalNodeEvents> implements LocalNode {
  readonly name: string
  readonly #core: NodeCore
  readonly #services: NodeServices
  #closed: Promise<void> | undefined
  readonly #drainedServers = new WeakSet<Server>()
  #leaving: Promise<void> | undefined

  protected constructor(resources: NodeResources) {
    super()
    this.name = resources.options.name.full
    this.#core = new NodeCore(resources, this)
    this.#services = new NodeServices(this.#core)
  }

  /**
   * Starts a node of a subclass.
   *
   * @param about see `ResolvedNodeOptions`
   */
  protected static async startAs<N extends LocalNodeImpl>(
    given: NodeOptions,
    make: (resources: NodeResources) => N,
    about?: ClusterMetadata,
  ): Promise<N> {
    const options = resolveNodeOptions(given, about)
    followHttpSockets()
    let node: N | undefined
    const resources = await openNodeResources(options, {
      admits: (address) => (node === undefined ? false : node.#core.listener.admits(address)),
      accept: (carrier) => (node === undefined ? carrier.destroy() : node.#core.listener.accept(carrier)),
    })

    try {
      node = make(resources)
      for (const peer of inDialOrder(node.name, options.connectTo)) {
        if (peer.name !== node.name) node.#core.peers.connector(peer.name, peer.port).want(CONNECT_TO)
      }
      if (options.syncNodes !== undefined) await node.holdEvents(syncNodes(node.#core, options.syncNodes))
      return node
    } catch (error) {
      await (node === undefined ? closeNodeResources(resources) : node.close())
      throw error
    }
  }

  get global(): Global {
    return this.#services.global
  }

  get logger(): Logger {
    return this.#core.options.logger
  }

  get clock(): Clock {
    return this.#core.options.clock
  }

  get conditions(): Conditions {
    return this.#core.processes.conditions
  }

  /** See `internalsOf`. */
  get [NODE_INTERNALS](): NodeInternals {
    return this.#services.host
  }

  get cookie(): string {
    return this.#core.cookies.own
  }

  get cookieSource(): Cookie['source'] {
    return this.#core.cookies.source
  }

  get creation(): number {
    return this.#core.endpoint.creation
  }

  get listening(): { readonly host: string; readonly port: number } | undefined {
    return this.#core.endpoint.listening
  }

  get servesEpmd(): boolean {
    return this.#core.endpoint.servesEpmd
  }

  get visible(): boolean {
    return this.#core.options.visible
  }

  get secure(): boolean {
    return this.#core.tls !== undefined
  }

  certificates(): readonly OwnCertificate[] {
    return this.#core.tls?.credentials.settings.certificates ?? []
  }

  async reloadTls(): Promise<boolean> {
    return (await this.#core.tls?.credentials.reload()) ?? false
  }

  get age(): number {
    return this.#core.age
  }

  get closed(): boolean {
    return this.#closed !== undefined
  }

  nodes(kind: 'connected' | 'visible' | 'hidden' | 'known' = 'connected'): string[] {
    oneOf('connected', 'visible', 'hidden', 'known')(kind, 'kind')
    return this.#core.nodes(kind)
  }

  get acceptCounts(): AcceptCounts {
    return this.#core.listener.counts
  }

  links(): LinkInfo[] {
    return Array.from(this.#core.peers.links, (link) => ({
      node: link.peer.name,
      nodeType: link.hidden ? 'hidden' : 'visible',
      address: link.remoteAddress,
      tls: link.tls,
      ...link.stats,
    }))
  }

  peers(): PeerInfo[] {
    const now = this.#core.options.clock.now()
    return Array.from(this.#core.peers.connectors, (connector) => peerInfo(connector, now))
  }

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
    await withTimeout(withDefaults(options, { clock, timeout: 10_000 }), `${name} did not connect`, connected)
  }

  async disconnect(name: string): Promise<void> {
    const peer = atom(parsePeer(name, 'name').name)
    const connector = this.#core.peers.find(peer)
    this.#services.mesh.announceDisconnect(peer)
    connector?.disconnect()
    connector?.unwant(CONNECT_TO)
  }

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

  allow(names: readonly string[]): void {
    this.#core.peers.allowed.add(names)
  }

  setCookie(name: string, cookie: string): void {
    // If the cookie is missing, `name` is probably the cookie, which an error must not quote.
    if (cookie === undefined) {
      const usage = "for this node's own cookie, call node.setCookie(node.name, cookie)"
      throw new OptionError('cookie', undefined, 'a cookie', `cookie: expected a node name and a cookie; ${usage}`)
    }
    const checked = checkCookie(cookie, 'cookie')
    this.#core.cookies.set(checkNodeName(name, 'name').full, checked)
  }

  lastError(name: string): ConnectError | undefined {
    return this.#core.peers.find(atom(name))?.lastError
  }

  async ready(options: WaitOptions & { readonly nodes?: number | undefined } = {}): Promise<void> {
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

  monitorNodes(options?: MonitorNodesOptions): AsyncIterableIterator<NodeEvent> & AsyncDisposable {
    this.#assertOpen()
    return this.#core.reports.monitors.open(options, this.#core.options.limits)
  }

  pg(scope: string | Atom = 'pg', ignored?: never): PgScope {
    rejectArgument(ignored, 'pg()', 'A scope has no options')
    this.#assertOpen()
    return this.#services.pg.scope(scope)
  }

  async drained(name: string, options: WaitOptions = {}): Promise<void> {
    rejectUnknownOptions(options, WAIT_OPTIONS)
    const { drained, options: own, peers } = this.#core
    const peer = atom(name)
    if (name === this.name || peers.linkTo(peer)?.send.full === false) return

    const unlimited = withDefaults(options, { clock: own.clock, timeout: Number.POSITIVE_INFINITY })
    await withTimeout(unlimited, `the link to ${name} did not drain`, async (signal) => {
      const connector = peers.find(peer)
      if (connector?.pending) await abortable(Promise.allSettled([connector.connect()]), signal)
      const link = peers.linkTo(peer)
      const hasRoom = (): boolean => {
        if (link !== undefined && peers.linkTo(peer) === link) return !link.send.full
        throw new TsunagiError('ERR_NOCONNECTION', `there is no connection to ${name}`)
      }
      await until(hasRoom, (changed) => drained.add(changed), signal)
    })
  }

  isReady(options: ReadinessOptions = {}): boolean {
    return this.unreadyReason(options) === undefined
  }

  unreadyReason(options: ReadinessOptions = {}): string | undefined {
    const isLeaving = this.#leaving !== undefined || this.closed
    return unreadyReason(this.#services.host, { isLeaving, connected: this.nodes().length }, options)
  }

  async leave(
    options: { readonly deadline?: number | undefined; readonly servers?: readonly Server[] | undefined } = {},
  ): Promise<void> {
    rejectUnknownOptions(options, ['deadline', 'servers'])
    const deadline = options.deadline ?? undefined
    if (deadline !== undefined) checkDeadline(deadline)
    for (const server of checkServers(options.servers ?? [], 'servers')) {
      if (!this.#drainedServers.has(server)) drainAtLeave(server, this.#services.host.shutdown, this.clock)
      this.#drainedServers.add(server)
    }
    this.#leaving ??= this.#leave(deadline)
    await this.#leaving
  }

  expose(module: string, functions: ExposedFunctions, options?: ExposeOptions): Exposure
  expose<Modules extends object>(
    modules: Modules & ModuleErrors<Modules>,
    options?: NoInfer<ExposeModulesOptions<Modules>>,
  ): ModulesExposure
  expose(module: string | object, second?: object, options?: ExposeOptions): Exposure | ModulesExposure {
    this.#assertOpen()
    if (typeof module === 'object') return this.#services.modules.expose(module, second)
    return this.#services.exposed.expose(module, second as ExposedFunctions, options)
  }

  rpc(name: string, module: string, fn: string, args?: readonly Sendable[], options?: RpcOptions): Promise<Term> {
    return this.#rpc(name, module, fn, args, options).catch(rethrowToCaller)
  }

  async rpcMulticall(
    names: readonly string[],
    module: string,
    fn: string,
    args?: readonly Sendable[],
    options?: RpcOptions,
  ): Promise<PromiseSettledResult<Term>[]> {
    const results = await this.#services.rpc.multicall(names, module, fn, this.#toOutgoingArgs(args), options)
    const reading = options?.terms ?? this.#core.options.terms
    return results.map((it) => (it.status === 'rejected' ? it : { ...it, value: fromIncomingTerm(it.value, reading) }))
  }

  rpcCast(name: string, module: string, fn: string, args?: readonly Sendable[], ignored?: never): boolean {
    rejectArgument(ignored, 'rpcCast()', 'It does not wait. To pass options, use rpc()')
    return this.#services.rpc.cast(name, module, fn, this.#toOutgoingArgs(args))
  }

  spawnAt(name: string, module: string, fn: string, args?: readonly Sendable[], options?: WaitOptions): Promise<Pid> {
    const ask = () => this.#services.rpc.spawn(name, module, fn, this.#toOutgoingArgs(args), options)
    return fromCallResult(ask, {}).catch(rethrowToCaller) as Promise<Pid>
  }

  proxy<Api extends object = UntypedApi>(
    selector: NodeSelector,
    module: string,
    options?: SelectorProxyOptions<Api>,
  ): RemoteModule<Api>
  proxy<Api extends object = UntypedApi>(name: string, module: string, options?: ProxyOptions<Api>): RemoteModule<Api>
  proxy<Api extends object = UntypedApi>(
    module: string,
    options?: ModuleProxyOptions<Api> & ProviderOption,
  ): Remote<Api>
  proxy(first: string | NodeSelector, second?: string | object, options?: object): object {
    if (typeof first === 'object') return this.#services.host.selectors.proxy(first, second as string, options)
    if (typeof second !== 'string') return this.#services.modules.proxy(first, second)
    const toPlain = (arg: Term): Term => withPlainInstances(arg, this.#core.options.types) as Term
    return createNodeProxy(
      (node, module, fn, args, settings) => this.#rpc(node, module, fn, args.map(toPlain), settings),
      first,
      second,
      options,
    )
  }

  get counts(): ProcessCounts {
    return this.#core.processes.counts
  }

  spawn(body: ProcessBody, options?: SpawnOptions): Pid {
    return this.#core.processes.spawn(body, options)
  }

  start<Request extends Sendable, Reply extends Sendable, Cast extends Sendable>(
    source: ServerSource<Request, Reply, Cast>,
    options?: SpawnOptions,
  ): Promise<ServerRef<Request, Reply, Cast>> {
    return this.#core.processes.start(source, options)
  }

  supervise(options?: SupervisorOptions): Promise<Supervisor> {
    return this.#core.processes.supervise(options)
  }

  supervisor(of: string | Pid): Supervisor {
    return this.#core.processes.supervisor(of)
  }

  register(name: string, pid: Pid | ServerRef): void {
    this.#core.processes.register(name, pid)
  }

  unregister(name: string): void {
    this.#core.processes.unregister(name)
  }

  whereis(name: string): Pid | undefined {
    return this.#core.processes.whereis(name)
  }

  processes(): Pid[] {
    return this.#core.processes.list()
  }

  processInfo(pid: Pid): ProcessInfo | undefined {
    return this.#core.processes.info(pid)
  }

  survey(options: SurveyOptions): ProcessSurvey {
    return this.#core.processes.survey(options)
  }

  registered(): string[] {
    return this.#core.processes.registered()
  }

  send(to: Destination, message: Sendable, ignored?: never): boolean {
    rejectArgument(ignored, 'send()', ONE_WAY_ADVICE)
    return this.#core.processes.send(to, this.#toOutgoing(message))
  }

  call<To extends Destination>(to: To, request: RequestOf<To>, options?: CallOptions): Promise<ReplyOf<To>> {
    const { options: own, processes } = this.#core
    const ask = () => processes.call(to, this.#toOutgoing(request) as RequestOf<To>, options) as Promise<Term>
    return fromCallResult(ask, options?.terms ?? own.terms) as Promise<ReplyOf<To>>
  }

  cast<To extends Destination>(to: To, message: CastOf<To>, ignored?: never): boolean {
    rejectArgument(ignored, 'cast()', ONE_WAY_ADVICE)
    return this.#core.processes.cast(to, this.#toOutgoing(message) as CastOf<To>)
  }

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

  abcast(...args: [string, Sendable] | [readonly string[], string, Sendable]): boolean {
    const [nodes, name, message] = this.#withDefaultNodes(args)
    return this.#core.processes.abcast(nodes, name, this.#toOutgoing(message))
  }

  exit(pid: Pid | ServerRef, reason: Term): void {
    this.#core.processes.exit(pid, reason)
  }

  /** The node's connections and processes. */
  protected get core(): NodeCore {
    return this.#core
  }

  /** The services that every node runs. */
  protected get services(): NodeServices {
    return this.#services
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

  /** Called during a graceful shutdown, so that subclasses can stop discovery. */
  protected withdraw(): void {}

  close(): Promise<void> {
    const { shutdown } = this.#services.host
    shutdown.interrupt()
    this.#closed ??= this.#core.close(shutdown)
    return this.#closed
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  [inspect.custom](): string {
    return `LocalNode<${this.name}, ${this.closed ? 'closed' : `${this.nodes().length} connected`}>`
  }

  #leave(deadlineMs: number | undefined): Promise<void> {
    if (this.closed) return this.close()

    const { host: internals, mesh, pg } = this.#services
    const { shutdown } = internals
    // This participant is added last, so the peers' confirmation also covers what the others send in that phase.
    shutdown.during('withdraw', async () => {
      this.withdraw()
      await withdrawNode(this.#core, internals.calls, pg, mesh)
    })
    const leaving = shutdown.run(deadlineMs, () => this.close())
    return leaving.finally(onExit(() => internals.logger.warn({}, EARLY_EXIT_WARNING)))
  }

  #rpc(name: string, module: string, fn: string, args?: readonly Sendable[], options?: RpcOptions): Promise<Term> {
    const ask = () => this.#services.rpc.measuredCall(name, module, fn, this.#toOutgoingArgs(args), options)
    return fromCallResult(ask, options?.terms ?? this.#core.options.terms)
  }

  /** Converts arguments individually, because JSON arrays cannot contain `undefined`. */
  #toOutgoingArgs(args: readonly Sendable[] | undefined): readonly Term[] | undefined {
    const { terms } = this.#core.options
    return terms.values === 'json' && Array.isArray(args)
      ? args.map((each) => toOutgoingTerm(each, terms))
      : (args as Term[])
  }

  /** @throws TsunagiError `ERR_CLOSED` */
  #assertOpen(): void {
    if (this.closed) throw new TsunagiError('ERR_CLOSED', `the node ${this.name} is closed`)
  }

  /** Normalizes the arguments of a multi-node call. The node list defaults to this node and all connected nodes. */
  #withDefaultNodes<A extends unknown[]>(
    args: [string, ...A] | [readonly string[], string, ...A],
  ): [readonly string[], string, ...A] {
    if (Array.isArray(args[0])) return args as [readonly string[], string, ...A]
    return [[this.name, ...this.#core.nodes('connected')], ...(args as [string, ...A])]
  }

  #toOutgoing(value: unknown): Term {
    return toOutgoingTerm(value, this.#core.options.terms)
  }
}

/** @throws OptionError, also for a timestamp. Larger numbers, such as `Number.MAX_SAFE_INTEGER`, are meant as no limit. */
function checkDeadline(given: unknown): void {
  const ms = duration(given, 'deadline')
  if (ms < MIN_TIMESTAMP_MS || ms >= 10 * MIN_TIMESTAMP_MS) return
  throw new OptionError('deadline', ms, 'the milliseconds to wait, such as 5000, rather than a timestamp')
}
