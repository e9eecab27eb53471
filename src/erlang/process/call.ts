import { hasCode, OptionError, withStackOfCaller } from '../../base/errors.ts'
import { duration, rejectUnknownOptions } from '../../base/options.ts'
import { Pending } from '../../base/pending.ts'
import { isTimeoutReason } from '../../base/wait.ts'
import { type Atom, atom } from '../term/atom.ts'
import { EncodeError } from '../term/errors.ts'
import { Pid, Reference } from '../term/identifiers.ts'
import { checkTermOptions, type DecodeOptions, type Sendable, type Term } from '../term/term.ts'
import {
  type CallOptions,
  checkName,
  type Destination,
  nodeOf,
  type RegisteredName,
  toAddress,
  toSignalTarget,
} from './address.ts'
import type { DeadlineQueue, Expiring } from './call-deadlines.ts'
import { resultLabel } from './call-durations.ts'
import { CallError, callErrorFromExit, formatTarget, timeoutError } from './call-error.ts'
import { attachCarrier, OutgoingCall } from './call-trace.ts'
import { type ExitSource, NOCONNECTION, NOPROC } from './exit-reason.ts'
import { recordCallFailure, recordCallTimeout, TIMED_OUT_CALLS } from './failing-calls.ts'
import { callMessage, castMessage, GEN_CALL, isReply } from './gen.ts'
import type { ProcessTable } from './process-table.ts'
import type { ReferenceUse } from './references.ts'
import { type CallOutcome, isApplicationCall, KERNEL_SERVERS, outcomeOf } from './response-times.ts'
import type { MessageReceiver } from './router.ts'
import { forLocalReceiver, type Sender, sendMessage } from './send.ts'
import type { Watchable, Watcher, Watchers } from './watchers.ts'

const DEFAULT_TIMEOUT_MS = 5_000
const CALL_OPTIONS = ['timeout', 'signal', 'terms']
const CALLING_SELF = atom('calling_self')
/** The name under which all calls to pids are measured. */
const UNNAMED = '(pid)'

/** A process that makes calls and tracks the pending ones. */
export interface Caller extends Sender, Pick<MessageReceiver, 'terms' | 'receiveExit'> {
  addCall(pending: PendingCall): void
  forgetCall(pending: PendingCall): void
}

/**
 * Calls a server, like OTP's `gen:call`. One reference serves both as a monitor on the server and as the alias that the
 * reply is sent to. The call is settled by the reply, the monitor's `DOWN`, the timeout or the abort, whichever comes
 * first. Settling removes the monitor and the alias, so a late reply is dropped.
 */
export function call(
  caller: Caller,
  to: Destination,
  request: Term,
  options?: CallOptions,
  label: Atom = GEN_CALL,
  reportsFailures = true,
): Promise<Term> {
  const { table } = caller
  const { timeout = DEFAULT_TIMEOUT_MS, signal, terms } = options ?? {}

  try {
    rejectUnknownOptions(options, CALL_OPTIONS)
    checkTermOptions(terms, 'terms.')
    duration(timeout, 'timeout')
    signal?.throwIfAborted()
    const target = toAddress(to, table.router.nodeAtom)
    if (target instanceof Reference) throw new OptionError('to', to, 'a pid or a name: an alias cannot be monitored')

    const pending = new PendingCall(table, caller, target, terms ?? caller.terms)
    table.deadlines.add(pending, timeout)
    pending.startedAt = table.responseTimes.startOf(pending, timeout)
    if (label === GEN_CALL && isApplicationCall()) pending.measure(reportsFailures)
    pending.abortOn(signal)
    pending.send(label, request)
    return pending.reply
  } catch (error) {
    return Promise.reject(error)
  }
}

const rethrow = withStackOfCaller(CallError)

/**
 * Returns a promise that rejects with the stack of the code that awaits it. A call that fails is resolved with this
 * promise, so that a call that succeeds needs only one. The extra step gives the two promises time to be chained.
 */
function rejectWithCallerStack(error: unknown): Promise<never> {
  return Promise.resolve()
    .then(() => Promise.reject(error))
    .catch(rethrow)
}

/** A call that is waiting for its reply. */
export class PendingCall extends Pending<Term> implements Watcher, ReferenceUse, MessageReceiver, Expiring {
  queue: DeadlineQueue | undefined = undefined
  earlier: Expiring | undefined = undefined
  later: Expiring | undefined = undefined
  deadline = Number.POSITIVE_INFINITY
  list: Watchers | undefined = undefined
  previous: Watcher | undefined = undefined
  next: Watcher | undefined = undefined
  readonly ref: Reference
  /** This call's index in the caller's list of pending calls. */
  index = -1
  startedAt = Number.NaN
  readonly #table: ProcessTable
  readonly #caller: Caller
  readonly #to: Pid | RegisteredName
  readonly reply: Promise<Term>
  /** Decoding options for the reply. */
  readonly terms: DecodeOptions | undefined
  /** The monitored process or peer. Undefined if there is no monitor, or if it has already fired. */
  #target: Watchable | undefined
  /** Whether the server's node holds a monitor that this node must remove. */
  #hasRemoteMonitor = false
  /** Set if the monitor was piggybacked on the request. That node removes the monitor automatically when it replies. */
  #piggybackNode: Atom | undefined
  #outgoing: OutgoingCall | undefined
  /** The server's name in the response times. Undefined if the call is not the application's. */
  #measuredAs: string | undefined
  #reportsFailures = false

  constructor(table: ProcessTable, caller: Caller, to: Pid | RegisteredName, terms: DecodeOptions | undefined) {
    let resolve!: (reply: Term | Promise<never>) => void
    const reply = new Promise<Term>((settle) => {
      resolve = settle
    })
    super(resolve, (error) => resolve(rejectWithCallerStack(error)))
    this.terms = terms
    this.#table = table
    this.#caller = caller
    this.#to = to
    this.reply = reply
    this.ref = table.references.create(this)
    caller.addCall(this)
  }

  get target(): Watchable | undefined {
    return this.#target
  }

  get watcher(): this {
    return this
  }

  get receiver(): this {
    return this
  }

  /** Makes the call count toward the metrics and traces. */
  measure(reportsFailures: boolean): void {
    const name = this.#to instanceof Pid ? UNNAMED : this.#to.name.name
    if (KERNEL_SERVERS.has(name)) return
    this.#measuredAs = name
    this.#reportsFailures = reportsFailures
  }

  /** Monitors the server, then sends the request. */
  send(label: Atom, request: Term): void {
    try {
      const to = this.#to
      const node = nodeOf(to)
      const { router, tracer } = this.#table
      if (this.#measuredAs !== undefined) {
        this.#outgoing = OutgoingCall.begin(tracer, () => ({
          kind: 'call',
          self: router.nodeAtom.name,
          node: node.name,
          target: to instanceof Pid ? String(to) : to.name.name,
        }))
      }

      if (node === router.nodeAtom) this.#sendLocal(label, request)
      else this.#sendRemote(node, label, request)
    } catch (error) {
      this.fail(error)
    }
  }

  #sendLocal(label: Atom, request: Term): void {
    const message = callMessage(label, this.#caller.pid, this.ref, forLocalReceiver(this.#caller, request))
    const process = this.#table.lookUp(this.#to)
    if (process === undefined) return this.down(NOPROC)
    if (process.pid.equals(this.#caller.pid)) {
      // As in OTP, a process cannot call itself, because it would deadlock.
      throw new CallError('ERR_CALL_EXIT', `${process.pid} calls itself`, this.#to, CALLING_SELF)
    }

    this.#target = process
    process.watch(this)
    attachCarrier(message, this.#outgoing?.carrier)
    process.deliver(message, 0)
  }

  #sendRemote(node: Atom, label: Atom, request: Term): void {
    const { router } = this.#table
    const to = this.#to
    const { pid } = this.#caller
    const peer = this.#table.peer(node)
    this.#target = peer
    peer.watch(this)

    const target = toSignalTarget(to)
    const token = this.#outgoing?.tokenFrom(pid)
    if (token === undefined && label === GEN_CALL && router.bareCall?.(pid, node, target, this.ref, request)) {
      return this.#monitorPiggybacked(node)
    }

    try {
      this.#sendEnveloped(node, callMessage(label, pid, this.ref, request), token)
    } catch (error) {
      throw EncodeError.of(error, 2)
    }
  }

  #sendEnveloped(node: Atom, message: Term, token: Term): void {
    const { router } = this.#table
    const to = this.#to
    const { pid } = this.#caller
    const target = toSignalTarget(to)
    if (token === undefined && router.call(pid, node, target, this.ref, message)) return this.#monitorPiggybacked(node)

    router.monitor(pid, node, target, this.ref)
    this.#hasRemoteMonitor = true
    // The monitor may have fired already because the node cannot be reached.
    if (this.isSettled) return
    if (to instanceof Pid) router.sendToPid(pid, to, message, token, this)
    else router.sendToName(pid, node, to.name, message, token, this)
  }

  #monitorPiggybacked(node: Atom): void {
    this.#hasRemoteMonitor = true
    this.#piggybackNode = node
  }

  /** Receives the reply. It is sent to the alias, or to the caller's pid by servers that don't support aliases. */
  deliver(message: Term, _bytes?: number, peer?: Atom): void {
    if (isReply(message)) this.deliverReply(message[1], peer)
  }

  deliverReply(reply: Term, peer?: Atom): void {
    if (peer !== undefined && peer === this.#piggybackNode) this.#hasRemoteMonitor = false
    this.#account('ok')
    const { conditions } = this.#table
    if (conditions.has('failing-server')) conditions.clear('failing-server', formatTarget(this.#to))
    if (conditions.has(TIMED_OUT_CALLS)) conditions.clear(TIMED_OUT_CALLS, formatTarget(this.#to))
    this.resolve(reply)
  }

  #account(outcome: CallOutcome, failure?: { readonly error: unknown }): void {
    const { durations, responseTimes } = this.#table
    this.#outgoing?.end(failure)
    if (this.#measuredAs === undefined) return
    const ms = durations.outgoing.clock.now() - this.startedAt
    durations.outgoing.record('call', ms, resultLabel(failure))
    responseTimes.record('server', this.#measuredAs, '', ms, outcome)
  }

  timeOut(timeoutMs: number): void {
    this.#recordTimeout(timeoutMs)
    this.fail(timeoutError(this.#to, timeoutMs))
  }

  #recordTimeout(waitedMs: number): void {
    // Tsunagi's own calls would show names that mean nothing to an operator, and their callers report the failure.
    if (this.#measuredAs === undefined) return
    recordCallTimeout(this.#table.conditions, formatTarget(this.#to), waitedMs, nodeOf(this.#to).name)
  }

  /** An exit signal to the reference goes to the caller, since the reference is its alias. */
  receiveExit(source: ExitSource, from: Pid, reason: Term, bytes?: number): void {
    this.#caller.receiveExit(source, from, reason, bytes)
  }

  down(reason: Term): void {
    this.#target = undefined
    const { conditions, router } = this.#table
    const node = nodeOf(this.#to)
    if (this.#reportsFailures && (reason === NOCONNECTION || router.isForeign?.(node))) {
      const cause = reason === NOCONNECTION ? 'node-down' : reason === NOPROC ? 'no-process' : 'exit'
      recordCallFailure(conditions, 'failing-server', formatTarget(this.#to), node.name, cause)
    }
    this.fail(callErrorFromExit(this.#to, reason))
  }

  fail(error: unknown, isAborted = false): void {
    if (this.isSettled) return
    this.#account(outcomeOf(error, isAborted), { error })
    this.reject(error)
  }

  override giveUp(reason: unknown): void {
    if (!this.isSettled && isTimeoutReason(reason)) this.#recordTimeout(this.#table.clock.now() - this.startedAt)
    this.fail(reason, true)
  }

  /**
   * Called when the caller has exited. Its code may no longer be awaiting the call, so suppress the unhandled
   * rejection.
   */
  callerEnded(error: Error): void {
    this.reply.catch(() => {})
    this.fail(error, true)
  }

  /** Removes the alias and the monitor. */
  protected override settled(): void {
    const { references, router } = this.#table
    this.queue?.remove(this)
    references.drop(this.ref)
    this.#caller.forgetCall(this)
    this.#target?.unwatch(this)
    if (this.#target === undefined || !this.#hasRemoteMonitor) return
    router.demonitor(this.#caller.pid, nodeOf(this.#to), toSignalTarget(this.#to), this.ref)
  }
}

/** The result of calling the servers registered under one name on several nodes. */
export interface MultiCallResult<Reply extends Sendable = Term> {
  /** The replies by node. */
  readonly replies: Map<string, Reply>
  /**
   * The nodes that did not reply: the node is unreachable, the server doesn't exist or exited, or the call timed out.
   */
  readonly badNodes: string[]
}

/**
 * Calls the servers registered under one name on several nodes in parallel, like OTP's `gen_server:multi_call/4`.
 * Rejects only for errors that don't depend on the node: a request that cannot be encoded, or an abort.
 */
export async function multiCall(
  caller: Caller,
  nodes: readonly string[],
  name: string,
  request: Term,
  options?: CallOptions,
): Promise<MultiCallResult> {
  checkName(name)
  const uniqueNodes = [...new Set(nodes)]
  // Failures are not reported, because only some of the nodes may be meant to have the server.
  const calls = uniqueNodes.map((node) => call(caller, { name, node }, request, options, GEN_CALL, false))

  const replies = new Map<string, Term>()
  const badNodes: string[] = []
  for (const [index, outcome] of (await Promise.allSettled(calls)).entries()) {
    const node = uniqueNodes[index] as string
    if (outcome.status === 'fulfilled') replies.set(node, outcome.value)
    else if (isNodeFailure(outcome.reason)) badNodes.push(node)
    else throw outcome.reason
  }
  return { replies, badNodes }
}

/**
 * Casts to the servers registered under one name on several nodes, like OTP's `gen_server:abcast/3`. Returns false if a
 * connection is over its high-water mark, or so full that it rejected the message.
 */
export function abcast(from: Sender, nodes: readonly string[], name: string, message: Term): boolean {
  checkName(name)
  const cast = castMessage(message)

  let hasCapacity = true
  for (const node of new Set(nodes)) {
    try {
      hasCapacity = sendMessage(from, { name, node }, cast) && hasCapacity
    } catch (error) {
      if (!hasCode(error, 'ERR_LINK_FULL')) throw error
      hasCapacity = false
    }
  }
  return hasCapacity
}

/** Whether a call failed because of the node it was sent to. */
function isNodeFailure(error: unknown): boolean {
  return error instanceof CallError || hasCode(error, 'ERR_LINK_FULL')
}
