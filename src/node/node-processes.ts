import { EventEmitter } from 'node:events'
import { NodeCore, type NodeResources } from '../erlang/peers/node-core.ts'
import type { LocalNodeEvents } from '../erlang/peers/node-reports.ts'
import type {
  CallOptions,
  CastOf,
  Destination,
  ReplyOf,
  RequestOf,
  UntypedDestination,
} from '../erlang/process/address.ts'
import type { MultiCallResult } from '../erlang/process/call.ts'
import type { ServerRef, ServerSource } from '../erlang/process/gen-server.ts'
import type { ProcessBody, SpawnOptions } from '../erlang/process/process.ts'
import type { ProcessInfo, ProcessSurvey, SurveyOptions } from '../erlang/process/process-info.ts'
import type { ProcessCounts } from '../erlang/process/process-system.ts'
import type { SupervisorOptions } from '../erlang/process/supervisor/options.ts'
import type { Supervisor } from '../erlang/process/supervisor/supervisor.ts'
import type { Pid, Sendable, Term } from '../erlang/term/index.ts'
import { fromCallResult, fromIncomingTerm, toOutgoingTerm } from '../erlang/term/json-values.ts'
import { NodeServices } from './node-services.ts'

/** The part of `LocalNode` that runs processes and sends messages to them. */
export abstract class NodeProcesses extends EventEmitter<LocalNodeEvents> {
  /** The node's full name, `alive@host`. */
  readonly name: string
  readonly #core: NodeCore
  readonly #services: NodeServices

  protected constructor(foundation: NodeResources) {
    super()
    this.name = foundation.options.name.full
    this.#core = new NodeCore(foundation, this)
    this.#services = new NodeServices(this.#core)
  }

  /** The node's connections and processes. */
  protected get core(): NodeCore {
    return this.#core
  }

  /** The services that every node runs. */
  protected get services(): NodeServices {
    return this.#services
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
