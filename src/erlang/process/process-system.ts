import type { Conditions } from '../../base/conditions.ts'
import { OptionError, TsunagiError } from '../../base/errors.ts'
import { fn } from '../../base/options.ts'
import { soon } from '../../base/turn.ts'
import { type Atom, atom, isAtom } from '../term/atom.ts'
import { Pid } from '../term/identifiers.ts'
import type { DecodeOptions, Sendable, Term } from '../term/term.ts'
import { type CallOptions, type CastOf, checkName, type Destination, type ReplyOf, type RequestOf } from './address.ts'
import { abcast, call, type MultiCallResult, multiCall } from './call.ts'
import type { CallTracer } from './call-trace.ts'
import { KILLED, SHUTDOWN } from './exit-reason.ts'
import type { ServerRef, ServerSource } from './gen-server.ts'
import { addPeerLink } from './links.ts'
import { ExternalCaller, LocalProcess, makeProcess } from './local-process.ts'
import { LocalServer, LocalServerRef, STOP_DELAY_MS } from './local-server.ts'
import { handleMonitor } from './monitors.ts'
import type { ProcessEntry } from './peer.ts'
import { PeerSignals } from './peer-signals.ts'
import type { ProcessBody, SpawnOptions } from './process.ts'
import type { ProcessInfo, ProcessSurvey, SurveyOptions } from './process-info.ts'
import { ProcessTable, type TableOptions } from './process-table.ts'
import { RemoteSpawn, type SpawnedBody, type SpawnListener, type SpawnRelations } from './remote-spawn.ts'
import type { Router } from './router.ts'
import { sendCast, sendExit, sendMessage } from './send.ts'
import { type ServiceHandler, ServiceProcess } from './service-process.ts'
import type { ChildFailureLog } from './supervisor/failures.ts'
import { resolveSupervisor, type SupervisorOptions } from './supervisor/options.ts'
import { type Supervisor, SupervisorImpl } from './supervisor/supervisor.ts'
import { type SupervisorInfo, SupervisorServer } from './supervisor/supervisor-server.ts'
import { ExitListener, whenExited } from './watchers.ts'

/** Counts for metrics, and for tests that check for leaks. */
export interface ProcessCounts {
  readonly processes: number
  readonly names: number
  /** References in use: monitors, aliases and calls. */
  readonly references: number
  /** Number of nodes with which there is a link, monitor or call. */
  readonly peers: number
}

/**
 * The processes of one node. Starts and finds processes, and sends messages for code that is not in a process. Signals
 * from other nodes go to {@link ProcessSystem.signalsFrom}.
 */
export class ProcessSystem {
  readonly #table: ProcessTable
  readonly #outside: ExternalCaller
  #closed: Promise<void> | undefined

  constructor(router: Router, options: TableOptions) {
    this.#table = new ProcessTable(router, options)
    this.#outside = new ExternalCaller(this.#table, {})
  }

  /**
   * Returns the handler for a peer's signals. `onSpawn` is called when the peer asks to spawn a process on this node.
   */
  signalsFrom<Request>(peer: Atom, onSpawn: (peer: Atom, request: Request) => void = () => {}): PeerSignals<Request> {
    return new PeerSignals(this.#table, peer, onSpawn)
  }

  /**
   * Called when the connection to `peer` is lost or could not be established. Breaks all links and fires all monitors
   * between the two nodes with `noconnection`, and rejects pending calls with `ERR_NOCONNECTION`. Other peers are not
   * affected.
   */
  linkDown(peer: Atom): void {
    const lost = this.#table.peers.get(peer)
    this.#table.peers.delete(peer)
    lost?.down()
  }

  /** The pid that represents code outside any process. Everything that this object sends comes from it. */
  get pid(): Pid {
    return this.#outside.pid
  }

  /** Traces the calls that this node makes and handles; see {@link CallTracer}. */
  get tracer(): CallTracer | undefined {
    return this.#table.tracer
  }

  set tracer(tracer: CallTracer | undefined) {
    this.#table.tracer = tracer
  }

  /** How long the application waits for its calls. */
  get responseTimes(): ProcessTable['responseTimes'] {
    return this.#table.responseTimes
  }

  /** The durations of all calls that this node sends and handles. */
  get durations(): ProcessTable['durations'] {
    return this.#table.durations
  }

  /** The recent failures of supervised processes on this node. */
  get failures(): ChildFailureLog {
    return this.#table.failures
  }

  /** See `node.conditions`. */
  get conditions(): Conditions {
    return this.#table.conditions
  }

  /** The supervisors among the first `scan` processes. */
  *supervisors(scan: number): Generator<SupervisorInfo> {
    for (const process of this.#table.processes) {
      if (scan-- <= 0) return
      const supervisor = asSupervisor(process)
      if (supervisor !== undefined) yield supervisor.info
    }
  }

  get counts(): ProcessCounts {
    const { names, peers, references, size } = this.#table
    return {
      processes: size - (this.#outside.ended ? 0 : 1),
      names: names.size,
      references: references.size,
      peers: peers.size,
    }
  }

  /**
   * Starts a process. Its body runs after this returns, so that the caller can link with it or monitor it first.
   *
   * @throws TsunagiError `ERR_NAME_TAKEN`, `ERR_CLOSED`; OptionError.
   */
  spawn(body: ProcessBody, options: SpawnOptions = {}): Pid {
    fn(body, 'body')
    const process = this.#createProcess(LocalProcess, options)
    soon(() => process.run(body))
    return process.pid
  }

  /**
   * Creates an internal process of the node; see {@link ServiceProcess}.
   *
   * @throws TsunagiError `ERR_NAME_TAKEN`, `ERR_CLOSED`
   */
  serve(name: string | undefined, terms: DecodeOptions, handler: ServiceHandler): ServiceProcess {
    const service = this.#createProcess(ServiceProcess, { name, terms })
    service.handler = handler
    return service
  }

  /**
   * Creates an internal fallback process that receives the messages peers send to `name` while the application has no
   * process registered under it. The name is not reserved, so applications that already use it keep working.
   */
  standIn(name: string, terms: DecodeOptions, handler: ServiceHandler): ServiceProcess {
    const service = this.serve(undefined, terms, handler)
    this.#table.names.standIn(atom(name), service)
    return service
  }

  /** Like {@link ProcessSystem.spawn}, at the request of the peer's process `from`. */
  spawnFor(from: Pid, ties: SpawnRelations, body: SpawnedBody): Pid {
    const process = this.#createProcess(LocalProcess, {})
    const { nodeAtom } = from
    if (ties.link) addPeerLink(process, this.#table.peer(nodeAtom), from)
    if (ties.monitor !== undefined) handleMonitor(this.#table, nodeAtom, from, process.pid, ties.monitor, ties)
    if (ties.ended !== undefined) process.watch(new ExitListener(process, ties.ended))
    soon(() => process.run((self) => body(self, (reason) => process.end(reason))))
    return process.pid
  }

  /** Prepares a request to spawn a process on another node. The caller sends it; see {@link RemoteSpawn}. */
  remoteSpawn(node: Atom, listener: SpawnListener): RemoteSpawn {
    if (this.#closed !== undefined) throw closedError()
    return new RemoteSpawn(this.#table, this.pid, this.#table.peer(node), listener)
  }

  /**
   * Starts a GenServer and resolves when its `init` has finished.
   *
   * @throws ExitError with `reason` and `cause` if `init` fails; TsunagiError `ERR_NAME_TAKEN`, `ERR_CLOSED`;
   *   OptionError.
   */
  async start<Request extends Sendable = Term, Reply extends Sendable = Term, Cast extends Sendable = Term>(
    source: ServerSource<Request, Reply, Cast>,
    options: SpawnOptions = {},
  ): Promise<ServerRef<Request, Reply, Cast>> {
    const server = this.#createProcess(LocalServer, options)
    // Peers can send any term; messages are not checked against the server's declared types.
    await server.begin(source as unknown as ServerSource)
    return new LocalServerRef(server, this.#outside) as unknown as ServerRef<Request, Reply, Cast>
  }

  /**
   * Starts a supervisor and its children, and resolves when all of them have started.
   *
   * @throws ExitError with reason `{shutdown, {failed_to_start_child, Id, Reason}}` if a child fails to start, with the
   *   child's error as `cause`; TsunagiError `ERR_NAME_TAKEN`, `ERR_CLOSED`; OptionError.
   */
  async supervise(options: SupervisorOptions = {}): Promise<Supervisor> {
    const resolved = resolveSupervisor(options)
    const process = this.#createProcess(LocalServer, resolved.spawn)
    await process.inOwnContext(() => process.begin(new SupervisorServer(process, resolved)))
    return new SupervisorImpl(process, this.#outside)
  }

  /**
   * Finds a local supervisor by its name or pid.
   *
   * @throws TsunagiError `ERR_NOPROC` if there is none.
   */
  supervisor(of: string | Pid): Supervisor {
    const process = of instanceof Pid ? this.#table.find(of) : this.#table.names.find(checkName(of))
    if (asSupervisor(process) !== undefined) return new SupervisorImpl(process as LocalServer, this.#outside)
    throw new TsunagiError('ERR_NOPROC', `${String(of)} is not a supervisor on this node`)
  }

  /** See `Process.send`. */
  send(to: Destination, message: Term): boolean {
    return sendMessage(this.#outside, to, message)
  }

  /** See `Process.cast`. */
  cast<To extends Destination>(to: To, message: CastOf<To>): boolean {
    return sendCast(this.#outside, to, message as Term)
  }

  /** See `Process.call`. */
  call<To extends Destination>(to: To, request: RequestOf<To>, options?: CallOptions): Promise<ReplyOf<To>> {
    if (this.#closed !== undefined) return Promise.reject(closedError())
    // A server can reply with any term; the reply is not checked against the declared type.
    return call(this.#outside, to, request as Term, options) as Promise<ReplyOf<To>>
  }

  /** See {@link multiCall}. */
  multiCall(nodes: readonly string[], name: string, request: Term, options?: CallOptions): Promise<MultiCallResult> {
    if (this.#closed !== undefined) return Promise.reject(closedError())
    return multiCall(this.#outside, nodes, name, request, options)
  }

  /** See {@link abcast}. */
  abcast(nodes: readonly string[], name: string, message: Term): boolean {
    return abcast(this.#outside, nodes, name, message)
  }

  /** Sends an exit signal to a process on any node. Does nothing if there is no such process. */
  exit(to: Pid | ServerRef, reason: Term): void {
    sendExit(this.#outside, to instanceof Pid ? to : to.pid, reason)
  }

  /**
   * Registers a name for a local process.
   *
   * @throws TsunagiError `ERR_NAME_TAKEN` if the name is taken or the process already has a name; `ERR_NOPROC` if there
   *   is no such process on this node; OptionError.
   */
  register(name: string, to: Pid | ServerRef): void {
    const pid = to instanceof Pid ? to : to?.pid
    if (!(pid instanceof Pid)) throw new OptionError('pid', to, 'a pid')
    const checked = checkName(name)
    const process = this.#table.find(pid)
    if (process === undefined) throw new TsunagiError('ERR_NOPROC', `there is no process ${pid} on this node`)
    this.#table.names.register(checked, process)
  }

  /** Unregisters a name. @throws TsunagiError `ERR_NOPROC` if it is not registered. */
  unregister(name: string): void {
    if (!this.#table.names.release(checkName(name))) {
      throw new TsunagiError('ERR_NOPROC', `no process is registered as ${name}`)
    }
  }

  /** The pid of the local process registered under a name. */
  whereis(name: string | Atom): Pid | undefined {
    return this.#table.names.find(isAtom(name) ? name : atom(name))?.pid
  }

  /** The names of all registered processes on this node. */
  registered(): string[] {
    return this.#table.names.list()
  }

  /** Returns a local process if it is alive. */
  find(pid: Pid): ProcessEntry | undefined {
    return this.#table.find(pid)
  }

  /** The pids of all processes on this node. */
  list(): Pid[] {
    return Array.from(this.#table.processes, ({ pid }) => pid).filter((pid) => !pid.equals(this.pid))
  }

  /** Information about a local process, or undefined if there is no such process. */
  info(pid: Pid): ProcessInfo | undefined {
    const process = this.#table.find(pid)
    return process === undefined ? undefined : describeProcess(process)
  }

  /** Scans the processes, including the node's internal ones; see {@link ProcessSurvey}. */
  survey({ top, scan }: SurveyOptions): ProcessSurvey {
    const candidates: ProcessEntry[] = []
    let messages = 0
    let seen = 0
    for (const process of this.#table.processes) {
      if (process === this.#outside) continue
      if (++seen > scan) break
      messages += process.mailbox.length
      // Most processes are idle and unnamed, and only the first few of those can make the list.
      if (seen <= top || process.mailbox.length > 0 || process.nameAtom !== undefined) candidates.push(process)
    }
    return { messages, whole: seen <= scan, top: candidates.sort(byBacklog).slice(0, top).map(describeProcess) }
  }

  /** Whether any local server is handling a message, has messages waiting, or owes a caller a reply. */
  get serving(): boolean {
    for (const process of this.#table.processes) if (process.serving) return true
    return false
  }

  /** Whether a local process is alive. */
  isAlive(pid: Pid): boolean {
    return this.#table.find(pid) !== undefined
  }

  /**
   * Terminates all processes with reason `shutdown`. Servers are stopped gracefully, so that `terminate` runs, and are
   * killed if that takes longer than `grace` ms (default 5000). Other processes exit immediately. Pending calls made
   * from outside a process reject with `ExitError`.
   */
  close({ grace = 5000, onKill }: { readonly grace?: number; onKill?(): void } = {}): Promise<void> {
    this.#closed ??= this.#terminateAll(grace, onKill)
    return this.#closed
  }

  /**
   * Stops the application's servers after their queued messages. `graceMs` does not apply to supervisors, whose children
   * have their own limits.
   */
  async stopServers(graceMs: number, onKill: () => void): Promise<void> {
    const roots = this.#roots().filter((process) => process instanceof LocalServer)
    const servers = roots.filter(({ name }) => name !== 'net_kernel')
    for (const server of servers) server.stopInOrder(SHUTDOWN)
    // A backlog that has outlasted the drain must not take the time for `terminate` too.
    const backlog = this.#table.clock.after(STOP_DELAY_MS, () => {
      for (const server of servers) server.stop(SHUTDOWN)
    })

    const workers = servers.filter((server) => asSupervisor(server) === undefined)
    await this.#awaitOrKill(workers, graceMs, onKill)
    await Promise.all(servers.map(whenExited))
    backlog.cancel()
  }

  async #terminateAll(grace: number, onKill?: () => void): Promise<void> {
    const roots = this.#roots()
    const servers = roots.filter((process) => process instanceof LocalServer)
    for (const server of servers) server.stop(SHUTDOWN)
    for (const process of roots) if (!(process instanceof LocalServer)) process.end(SHUTDOWN)
    await this.#awaitOrKill(servers, grace, onKill)

    // Kill the processes that servers spawned while stopping, and children that unlinked from their supervisor.
    for (const process of [...this.#table.processes]) if (process !== this.#outside) process.end(KILLED)
    this.#outside.end(SHUTDOWN)
  }

  /** The processes without a supervisor. The others are left to their supervisors, which stop them in the right order. */
  #roots(): ProcessEntry[] {
    const all = [...this.#table.processes]
    const supervised = new Set(all.flatMap(childrenOf))
    return all.filter((process) => process !== this.#outside && !supervised.has(process))
  }

  async #awaitOrKill(servers: readonly LocalServer[], graceMs: number, onKill?: () => void): Promise<void> {
    const kill = (process: ProcessEntry): void => {
      const children = childrenOf(process)
      process.end(KILLED)
      children.forEach(kill)
    }
    const expire = (): void => {
      onKill?.()
      servers.forEach(kill)
    }
    const timer = Number.isFinite(graceMs) ? this.#table.clock.after(graceMs, expire) : undefined
    await Promise.all(servers.map(whenExited))
    timer?.cancel()
  }

  #createProcess<P extends LocalProcess>(
    ProcessClass: new (table: ProcessTable, options: SpawnOptions) => P,
    options: SpawnOptions,
  ): P {
    if (this.#closed !== undefined) throw closedError()
    return makeProcess(this.#table, ProcessClass, options)
  }
}

function closedError(): TsunagiError {
  return new TsunagiError('ERR_CLOSED', 'the node is closed')
}

/**
 * Returns the supervisor that a process runs, if any. A supervisor is a `LocalServer` with `SupervisorServer` handlers.
 */
function asSupervisor(process: ProcessEntry | undefined): SupervisorServer | undefined {
  return process instanceof LocalServer && process.handlers instanceof SupervisorServer ? process.handlers : undefined
}

function childrenOf(process: ProcessEntry): ProcessEntry[] {
  return [...(asSupervisor(process)?.children ?? [])].flatMap((child) => child.process ?? [])
}

function describeProcess(process: ProcessEntry): ProcessInfo {
  return asSupervisor(process) === undefined ? process.info : { ...process.info, kind: 'supervisor' }
}

/** Orders processes by the length of their mailboxes. Named ones come first among equals. */
function byBacklog(a: ProcessEntry, b: ProcessEntry): number {
  return b.mailbox.length - a.mailbox.length || Number(b.nameAtom !== undefined) - Number(a.nameAtom !== undefined)
}
