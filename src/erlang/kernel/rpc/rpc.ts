import { hasCode, OptionError, TsunagiError } from '../../../base/errors.ts'
import { checkNodeName } from '../../../base/node-name.ts'
import { duration, rejectUnknownOptions } from '../../../base/options.ts'
import { isTimeoutReason, WAIT_OPTIONS, type WaitOptions } from '../../../base/wait.ts'
import { DFLAG } from '../../link/flags.ts'
import type { Link } from '../../link/link.ts'
import type { NodeCore, NodeService } from '../../peers/node-core.ts'
import { resultLabel } from '../../process/call-durations.ts'
import { OutgoingCall } from '../../process/call-trace.ts'
import { NOCONNECTION } from '../../process/exit-reason.ts'
import { recordCallFailure, recordCallTimeout, TIMED_OUT_CALLS } from '../../process/failing-calls.ts'
import type { RemoteSpawn } from '../../process/remote-spawn.ts'
import { isApplicationCall, outcomeOf } from '../../process/response-times.ts'
import {
  type Atom,
  atom,
  type DecodeOptions,
  isTuple,
  Pid,
  type Reference,
  type Term,
  tuple,
} from '../../term/index.ts'
import { copyMessage } from '../../term/message-copy.ts'
import { checkTermOptions } from '../../term/term.ts'
import { ElixirTracing, TRACED_EXECUTE_CALL } from './elixir-tracing.ts'
import { checkAtom } from './exposed.ts'
import { GroupLeader, type InternalCall, LOSSLESS } from './group-leader.ts'
import { type RpcTarget, readRpcReply, timedOut } from './outcome.ts'
import { PendingPid, type PendingRequest, PendingResult } from './pending-request.ts'
import type { RpcInvocation, RpcRunner } from './rpc-server.ts'

/** Options for `node.rpc`. */
export interface RpcOptions extends WaitOptions {
  /** How the result is decoded. Default: the node's term options. */
  readonly terms?: DecodeOptions | undefined
}

const ERPC = atom('erpc')
const EXECUTE_CALL = [ERPC, atom('execute_call')] as const
const EXECUTE_CAST = [ERPC, atom('execute_cast')] as const
const REX = atom('rex')
const NOTSUP = atom('notsup')
/** The group leader in requests to `rex`: the peer's own `user` process. */
const USER = atom('user')
const MONITORED: Term = [atom('monitor')]

/** A call whose arguments have been validated. */
interface RpcRequest extends RpcTarget {
  readonly peer: Atom
  readonly args: readonly Term[]
  /** A module of the Elixir package whose `execute_call/4` replaces `erpc`'s. It also continues traces. */
  readonly wrapper?: Atom | undefined
}

/**
 * Calls functions on other nodes like OTP's `erpc`: it spawns and monitors a remote process, whose exit reason carries
 * the result. Peers that do not accept spawn requests are called through their `rex` server.
 */
export class Rpc implements NodeService {
  readonly #core: NodeCore
  readonly #runner: RpcRunner
  readonly #leader: GroupLeader
  readonly #elixirTracing: ElixirTracing
  readonly #pending = new Set<AnyPendingRequest>()

  constructor(core: NodeCore, runner: RpcRunner) {
    this.#core = core
    this.#runner = runner

    // These calls only support the application's own calls, so they are not traced.
    const call: InternalCall = (...request) => this.#call(checkRequest(...request), { terms: LOSSLESS }, false)
    this.#leader = new GroupLeader(core, call)
    this.#elixirTracing = new ElixirTracing(call)
    core.peers.probeMapSets = async ({ name }) => {
      const set = await this.#call(checkRequest(name, 'Elixir.MapSet', 'new', []), { terms: { maps: 'map' } }, false)
      return set instanceof Map && set.has(atom('version'))
    }
  }

  /**
   * Calls a function. On this node itself only exposed functions can be called.
   *
   * @throws RpcError; TsunagiError `ERR_ENCODE`, `ERR_LINK_FULL`, `ERR_CLOSED`; OptionError
   */
  async call(
    node: string,
    module: string,
    name: string,
    args: readonly Term[] = [],
    options: RpcOptions = {},
    wrapper?: Atom,
  ): Promise<Term> {
    checkCallOptions(options)
    const rpcRequest = { ...checkRequest(node, module, name, args), wrapper }
    const { peers, processes } = this.#core
    const isConnected = peers.linkTo(rpcRequest.peer) !== undefined
    const isBeam = isConnected && peers.find(rpcRequest.peer)?.ours !== true
    const result = this.#call(rpcRequest, options, isApplicationCall())
    if (isConnected && !isBeam && !processes.conditions.has('failing-rpc')) return await result
    return await this.#reportFailures(formatTarget(rpcRequest), node, result, isBeam)
  }

  /** Reports a function if all calls to it fail. @param isBeam whether the function's own errors count */
  async #reportFailures(target: string, peer: string, call: Promise<Term>, isBeam: boolean): Promise<Term> {
    const { conditions } = this.#core.processes
    try {
      const result = await call
      conditions.clear('failing-rpc', target)
      return result
    } catch (error) {
      const record = recordCallFailure.bind(undefined, conditions, 'failing-rpc', target, peer)
      if (hasCode(error, 'ERR_NOCONNECTION')) record('node-down')
      else if (isBeam && hasCode(error, 'ERR_RPC_UNDEF')) record('no-function')
      else if (isBeam && hasCode(error, 'ERR_RPC_EXCEPTION')) record('exception')
      throw error
    }
  }

  /** Like {@link Rpc.call}, and counts toward the response times. */
  measuredCall(
    node: string,
    module: string,
    name: string,
    args?: readonly Term[],
    options?: RpcOptions,
  ): Promise<Term> {
    const call = () => this.call(node, module, name, args, options)
    return isApplicationCall() ? this.measure(module, name, [options?.signal], call) : call()
  }

  /** Records the response time of `call`. @param signals those with which the caller can abort it */
  async measure(
    module: string,
    name: string,
    signals: readonly (AbortSignal | undefined)[],
    call: () => Promise<Term>,
  ): Promise<Term> {
    const { options, processes } = this.#core
    const startedAt = options.clock.now()
    try {
      const result = await call()
      processes.responseTimes.record('rpc', module, name, options.clock.now() - startedAt, 'ok')
      return result
    } catch (error) {
      // No call was made, and the names may not even be strings.
      if (error instanceof OptionError) throw error
      const isAborted = signals.some((signal) => signal?.aborted === true && signal.reason === error)
      const ms = options.clock.now() - startedAt
      processes.responseTimes.record('rpc', module, name, ms, outcomeOf(error, isAborted), error)
      throw error
    }
  }

  /** Makes an untraced call on Tsunagi's own behalf, which waits for as long as the connection lasts. */
  probe(node: string, module: string, name: string, args: readonly Term[]): Promise<Term> {
    const options = { timeout: Number.POSITIVE_INFINITY, terms: LOSSLESS }
    return this.#call(checkRequest(node, module, name, args), options, false)
  }

  async #call(rpcRequest: RpcRequest, options: RpcOptions, isTraced: boolean): Promise<Term> {
    const pending = new PendingResult(rpcRequest, options.terms)
    this.#track(pending, options)
    const trace = isTraced ? this.#startTrace(rpcRequest) : undefined
    const { outgoing } = this.#core.processes.durations
    const startedAt = isTraced && outgoing.isEnabled ? outgoing.clock.now() : undefined

    if (rpcRequest.peer === this.#core.self) {
      pending.try(() => {
        pending.abandon = this.#runner.call(this.#toLocalCall(rpcRequest, trace), (outcome) =>
          pending.try(() => pending.settle(outcome.kind === 'return' ? this.#copy(outcome) : outcome)),
        )
      })
    } else {
      const payload = [undefined, rpcRequest.module, rpcRequest.name, rpcRequest.args] as const
      this.#request(pending, rpcRequest, payload, (link, [, , , args]) => {
        const sent = args === rpcRequest.args ? rpcRequest : { ...rpcRequest, args }
        if (!supportsSpawn(link)) this.#callRex(pending, sent)
        else if (trace?.reachesBeam === true) this.#spawnTracedCall(link, pending, sent, trace)
        else this.#spawnCall(link, pending, sent, trace?.token)
      })
    }

    try {
      const result = await pending.result
      trace?.end()
      if (startedAt !== undefined) outgoing.record('rpc', outgoing.clock.now() - startedAt, 'ok')
      return result
    } catch (error) {
      trace?.end({ error })
      if (startedAt !== undefined) outgoing.record('rpc', outgoing.clock.now() - startedAt, resultLabel({ error }))
      throw error
    }
  }

  /**
   * Calls a function on several nodes concurrently. The results, including per-node errors, are in the order of
   * `nodes`.
   *
   * @throws OptionError
   */
  async multicall(
    nodes: readonly string[],
    module: string,
    name: string,
    args: readonly Term[] = [],
    options: RpcOptions = {},
  ): Promise<PromiseSettledResult<Term>[]> {
    if (!Array.isArray(nodes)) throw new OptionError('nodes', nodes, 'a list of node names')
    for (const node of nodes) checkRequest(node, module, name, args)
    checkCallOptions(options)

    // Failures are not reported, because only some of the nodes may be meant to have the function.
    const call = async (node: string): Promise<Term> => {
      const send = () => this.#call(checkRequest(node, module, name, args), options, true)
      return await this.measure(module, name, [options.signal], send)
    }
    return await Promise.allSettled(nodes.map(call))
  }

  /**
   * Calls a function without waiting for its result. Returns false when the link is over its high-water mark.
   *
   * @throws TsunagiError `ERR_ENCODE`, `ERR_LINK_FULL`, `ERR_CLOSED`; OptionError.
   */
  cast(node: string, module: string, name: string, args: readonly Term[] = []): boolean {
    const rpcRequest = checkRequest(node, module, name, args)
    const { peers, self } = this.#core
    const { peer } = rpcRequest
    if (peer === self) {
      this.#runner.spawn(this.#toLocalCall(rpcRequest))
      return true
    }

    const link = peers.linkTo(peer)
    if (link !== undefined) return this.#cast(link, rpcRequest)
    const { read } = peers.snapshot([rpcRequest.module, rpcRequest.name, args] as const)
    peers.hold(peer, (opened) => this.#cast(opened, { ...rpcRequest, args: read()[2] }))
    return true
  }

  /**
   * Spawns a process that runs a function, and resolves to its pid. The function's outcome is not reported.
   *
   * @throws the errors of {@link Rpc.call}, except those that the function raises
   */
  async spawn(
    node: string,
    module: string,
    name: string,
    args: readonly Term[] = [],
    options: WaitOptions = {},
  ): Promise<Pid> {
    rejectUnknownOptions(options, WAIT_OPTIONS)
    const rpcRequest = checkRequest(node, module, name, args)
    if (rpcRequest.peer === this.#core.self) return this.#runner.spawn(this.#toLocalCall(rpcRequest))

    const pending = new PendingPid(rpcRequest)
    this.#track(pending, options)
    this.#request(pending, rpcRequest, args, (link, sentArgs) => {
      if (!supportsSpawn(link)) return pending.refused(NOTSUP)
      this.#assertQueueSpace(link)
      const { ref } = this.#remote(pending, rpcRequest)
      this.#spawn(link, ref, [rpcRequest.module, rpcRequest.name], sentArgs, [])
    })

    return await pending.result
  }

  /** Rejects all pending calls. */
  close(): void {
    for (const pending of [...this.#pending]) pending.giveUp(new TsunagiError('ERR_CLOSED', 'the node is closed'))
  }

  #track(pending: AnyPendingRequest, { timeout = 5000, signal }: WaitOptions): void {
    duration(timeout, 'timeout')
    signal?.throwIfAborted()
    this.#pending.add(pending)

    const { target } = pending
    const { conditions } = this.#core.processes
    const { clock } = this.#core.options
    const startedAt = signal === undefined ? 0 : clock.now()
    let isTimedOut = false
    pending.onSettled = () => {
      this.#pending.delete(pending)
      if (signal?.aborted !== true) {
        if (!isTimedOut && conditions.has(TIMED_OUT_CALLS)) conditions.clear(TIMED_OUT_CALLS, formatTarget(target))
      } else if (isTimeoutReason(signal.reason)) {
        recordCallTimeout(conditions, formatTarget(target), clock.now() - startedAt, target.node)
      }
    }
    pending.expireAfter(timeout, clock, () => {
      isTimedOut = true
      recordCallTimeout(conditions, formatTarget(target), timeout, target.node)
      pending.giveUp(timedOut(target, timeout))
    })
    pending.abortOn(signal)
  }

  /** Sends a request once there is a link. `payload`: the part of the request that the application supplied. */
  #request<Result, Payload extends Term>(
    pending: PendingRequest<Result>,
    rpcRequest: RpcRequest,
    payload: Payload,
    send: (link: Link, payload: Payload) => void,
  ): void {
    const { peers } = this.#core
    const { peer } = rpcRequest
    const link = peers.linkTo(peer)
    pending.dialError = () => peers.find(peer)?.lastError
    pending.try(() => {
      if (link !== undefined) return send(link, payload)
      const { read } = peers.snapshot(payload)
      // Register the request first, so that a failed dial rejects it.
      this.#remote(pending, rpcRequest)
      peers.hold(peer, (opened) => pending.try(() => send(opened, read())))
    })
  }

  #remote<Result>(pending: PendingRequest<Result>, { peer }: RpcRequest): RemoteSpawn {
    if (pending.spawn === undefined) {
      const spawn = this.#core.processes.remoteSpawn(peer, pending)
      pending.spawn = spawn
      pending.abandon = () => spawn.abandon()
    }
    return pending.spawn
  }

  /** Runs the function through `Tsunagi.Trace` if the peer has that module, so that the function joins the trace. */
  #spawnTracedCall(link: Link, pending: PendingResult, rpcRequest: RpcRequest, trace: OutgoingCall): void {
    const { peers, processes } = this.#core
    if (peers.find(link.peer)?.ours === true) return this.#spawnCall(link, pending, rpcRequest, trace.token)

    // Register the request first, so that it is rejected if the connection is lost during the check.
    this.#remote(pending, rpcRequest)
    this.#elixirTracing.check(link, (isInstalled) => {
      const entry = isInstalled ? TRACED_EXECUTE_CALL : EXECUTE_CALL
      pending.try(() => this.#spawnCall(link, pending, rpcRequest, trace.tokenFrom(processes.pid), entry))
    })
  }

  #spawnCall(link: Link, pending: PendingResult, rpcRequest: RpcRequest, token: Term, entry = EXECUTE_CALL): void {
    this.#assertQueueSpace(link)
    const { ref } = this.#remote(pending, rpcRequest)
    const { module, name, args, wrapper = entry[0] } = rpcRequest
    this.#spawn(link, ref, [wrapper, entry[1]], [ref, module, name, args], MONITORED, token)
  }

  #spawn(
    link: Link,
    id: Reference,
    fn: readonly [Atom, Atom],
    args: readonly Term[],
    options: Term,
    token?: Term,
  ): boolean {
    const groupLeader = this.#core.options.forwardOutput ? this.#leader.pid : initProcessOf(link)
    return link.send.spawnRequest(id, this.#core.processes.pid, groupLeader, fn, args, options, token)
  }

  #cast(link: Link, { peer, module, name, args }: RpcRequest): boolean {
    const { processes } = this.#core
    if (!supportsSpawn(link))
      return processes.cast({ name: REX, node: peer }, tuple(atom('cast'), module, name, args, USER))
    this.#assertQueueSpace(link)
    const request = processes.remoteSpawn(peer, NO_LISTENER)
    // The reply is not needed.
    request.abandon()
    return this.#spawn(link, request.ref, EXECUTE_CAST, [module, name, args], [])
  }

  #callRex(pending: PendingResult, { peer, module, name, args }: RpcRequest): void {
    pending.abandon?.()
    const stop = new AbortController()

    pending.abandon = () => stop.abort()
    const options = { timeout: Number.POSITIVE_INFINITY, signal: stop.signal, terms: pending.terms }

    const request = tuple(atom('call'), module, name, args, USER)
    this.#core.processes.call({ name: REX, node: peer }, request, options).then(
      (reply) => pending.settle(readRpcReply(reply)),
      (error: unknown) => {
        if (hasCode(error, 'ERR_NOCONNECTION')) pending.down(NOCONNECTION)
        else pending.reject(error)
      },
    )
  }

  #startTrace({ node, module, name, arity }: RpcRequest): OutgoingCall | undefined {
    const { processes, self } = this.#core
    const target = () => `${module.name}:${name.name}/${arity}`
    return OutgoingCall.begin(processes.tracer, () => ({ kind: 'rpc', self: self.name, node, target: target() }))
  }

  /** Describes a call that this node makes to itself. */
  #toLocalCall({ module, name, args }: RpcRequest, trace?: OutgoingCall): RpcInvocation {
    const { processes, self } = this.#core
    return { caller: self.name, from: processes.pid, module, name, args: this.#copy(args), carrier: trace?.carrier }
  }

  #copy<Value extends Term>(value: Value): Value {
    return copyMessage(value, this.#core.options.terms) as Value
  }

  /** Applies the link's queue limit to requests, as for messages. */
  #assertQueueSpace({ peer, send }: Link): void {
    const { linkMax } = this.#core.options.limits
    if (send.queuedBytes <= linkMax) return
    throw new TsunagiError('ERR_LINK_FULL', `more than ${linkMax} bytes are queued for ${peer.name}`)
  }
}

/** A pending request of any result type. */
type AnyPendingRequest = Pick<PendingRequest<unknown>, 'expireAfter' | 'abortOn' | 'giveUp' | 'onSettled' | 'target'>

const NO_LISTENER = { terms: undefined, refused() {}, down() {} }

function checkRequest(node: string, module: string, name: string, args: readonly Term[]): RpcRequest {
  const peer = atom(checkNodeName(node, 'node').full)
  const [moduleAtom, nameAtom] = [atom(checkAtom(module, 'module')), atom(checkAtom(name, 'function'))]
  if (!Array.isArray(args) || isTuple(args)) throw new OptionError('args', args, 'an array of arguments')
  return { node, peer, module: moduleAtom, name: nameAtom, arity: args.length, args }
}

function formatTarget({ arity, module, name, node }: RpcTarget): string {
  return `${module.name}:${name.name}/${arity} on ${node}`
}

/**
 * The peer's `init` process, as a group leader that keeps output on the peer. It passes I/O requests on to `user`, and
 * unlike `user`, it has the same pid on every BEAM node, so a cast needs no lookup. Tsunagi peers ignore group leaders.
 */
function initProcessOf({ peer, peerCreation }: Link): Pid {
  return new Pid(peer, 0, 0, peerCreation)
}

/** Whether the peer accepts spawn requests. */
export function supportsSpawn(link: Link): boolean {
  return (link.flags & DFLAG.SPAWN) !== 0n
}

function checkCallOptions(options: RpcOptions): void {
  rejectUnknownOptions(options, [...WAIT_OPTIONS, 'terms'])
  checkTermOptions(options.terms, 'terms.')
}
