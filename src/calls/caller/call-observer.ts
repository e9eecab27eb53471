import { captureContext, type RunInContext } from '../../base/async-context.ts'
import { timeoutTiming } from '../../base/conditions.ts'
import { hasCode } from '../../base/errors.ts'
import { resultLabel } from '../../erlang/process/call-durations.ts'
import { OutgoingCall, type TracedCall, tracesOutgoing } from '../../erlang/process/call-trace.ts'
import { recordCallTimeout, TIMED_OUT_CALLS, TIMED_OUT_PROVIDER } from '../../erlang/process/failing-calls.ts'
import type { Atom, Term } from '../../erlang/term/index.ts'
import { type CallEnd, SUCCEEDED } from '../protocol/call-scope.ts'
import type { Callee } from './call-settings.ts'
import type { CallerChannel } from './caller-channel.ts'

/** What a call was waiting for when it timed out. */
export interface CallDelay {
  readonly timeoutMs: number
  /** The node that owed a reply. */
  readonly node: Atom | undefined
  /** Whether that node has said why it had no reply yet. */
  readonly isExplained: boolean
  /** Whether that node was waiting for the source of an upload. */
  readonly isUploadStalled: boolean
  /** Whether no connected node provides the module or class. */
  readonly lacksProvider: boolean
}

/**
 * Hears the events of one outgoing call. It is the one place where a caller's traces, metrics, problem reports and
 * outlier detection learn about calls, and it never changes a call's outcome.
 */
export class CallObserver {
  readonly #channel: CallerChannel
  readonly #callee: Callee
  readonly #arity: number
  /** The caller's async context, which holds the parent span. */
  readonly #inCallerContext: RunInContext | undefined
  #trace: OutgoingCall | undefined
  /** When the call was made, and when its latest attempt was sent, on the node's clock. */
  readonly #startedAt: number
  #sentAt: number
  /** The node that was asked last, or that has answered. */
  #node: Atom | undefined
  /** How long the call's stream took to open. */
  #openedAfterMs: number | undefined
  /** Whether the call's stream has delivered an item. A generator opens its stream before it has done any work. */
  #hasItems = false

  constructor(channel: CallerChannel, callee: Callee, arity: number, now: number) {
    this.#channel = channel
    this.#callee = callee
    this.#arity = arity
    this.#inCallerContext = tracesOutgoing(channel.core.processes.tracer) ? captureContext() : undefined
    this.#startedAt = now
    this.#sentAt = now
  }

  /** Names the call in problem reports. A pinned call has its own name, so that other providers' replies do not count. */
  get #label(): string {
    const { pinnedNode } = this.#callee
    return pinnedNode === undefined ? this.#signature : `${this.#signature} on ${pinnedNode}`
  }

  /** Narrows the label to the one provider or actor that the call has gone to. */
  get #providerLabel(): string {
    const { address } = this.#callee
    return `${this.#signature} ${address === undefined ? `on ${this.#node?.name}` : `of actor ${address}`}`
  }

  get #signature(): string {
    return `${this.#callee.module}:${this.#callee.method}/${this.#arity}`
  }

  get #now(): number {
    return this.#channel.core.options.clock.now()
  }

  /** An attempt is being sent. Returns its trace token. @param hasWaited false if the call has only just started */
  sending(node: Atom, hasWaited: boolean): Term {
    if (this.#node === undefined && this.#inCallerContext !== undefined) this.#startTrace(node)
    this.#node = node
    if (hasWaited) this.#sentAt = this.#now
    return this.#trace?.token
  }

  streamOpened(node: Atom): void {
    this.#node = node
    this.#openedAfterMs = this.#now - this.#startedAt
    this.#clearProblems()
  }

  /** A stream may never end, so its first item counts as a success. */
  itemsArrived(): void {
    if (this.#hasItems) return
    this.#hasItems = true
    const { methodKey } = this.#callee
    if (methodKey !== undefined) this.#channel.outliers.answered(methodKey, this.#node as Atom, this.#sentAt)
    this.#recordResponse(SUCCEEDED, 0)
  }

  /** @param node that of the latest attempt @param delay set if the call has timed out */
  ended(end: CallEnd, node: Atom | undefined, delay: CallDelay | undefined): void {
    const { core } = this.#channel
    const ms = this.#now - this.#startedAt
    this.#node = node
    if (!this.#hasItems) this.#recordResponse(end, ms)
    // An idle stream is no problem.
    if (this.#openedAfterMs === undefined) this.#reportProblem(end, ms, delay)
    core.processes.durations.outgoing.record('rpc', ms, resultLabel(end.failure))
    // A call that never found a node is traced too.
    if (node === undefined) this.#startTrace(core.self)
    else this.#judgeProvider(end, node, delay)
    this.#trace?.end(end.failure)
  }

  #recordResponse({ failure, outcome = 'error' }: CallEnd, ms: number): void {
    const { kind, method, module } = this.#callee
    const { responseTimes } = this.#channel.core.processes
    if (kind !== undefined)
      responseTimes.record(kind, module, method, this.#openedAfterMs ?? ms, outcome, failure?.error)
  }

  #reportProblem({ description, failure, outcome }: CallEnd, ms: number, delay: CallDelay | undefined): void {
    if (outcome === 'ok' || description !== undefined) return this.#clearProblems()
    if (hasCode(failure?.error, 'ERR_RPC_UNDEF')) {
      const advice = 'Check the name, and deploy the providers of a new method before its callers.'
      return this.#reportMissing('provider with that method', { advice })
    }
    if (delay === undefined) return

    const waitedMs = hasCode(failure?.error, 'ERR_TIMEOUT') ? delay.timeoutMs : ms
    if (!delay.lacksProvider) return this.#reportTimeout(waitedMs, delay)
    const advice = 'Check the name, and that a connected node passes it to expose() or hostActors().'
    this.#reportMissing('provider', { advice, ...timeoutTiming(waitedMs) })
  }

  #reportMissing(what: string, details: { readonly advice: string }): void {
    const subject = this.#label
    const message = `calls to ${subject} find no ${what}`
    this.#channel.core.processes.conditions.reportFailure({ kind: TIMED_OUT_CALLS, subject, message, ...details })
  }

  /** The provider is reported only while the method as a whole is not. */
  #reportTimeout(waitedMs: number, { isExplained, node }: CallDelay): void {
    const { conditions } = this.#channel.core.processes
    const { address, method, module } = this.#callee
    const name = `${module}.${method}()`
    recordCallTimeout(conditions, this.#label, waitedMs, node?.name, TIMED_OUT_CALLS, [module, name])
    if (node === undefined) return

    const provider = this.#providerLabel
    // A host that has explained the delay reports the stuck actor itself.
    if (isExplained || conditions.isReported(TIMED_OUT_CALLS, this.#label))
      conditions.clear(TIMED_OUT_PROVIDER, provider)
    else recordCallTimeout(conditions, provider, waitedMs, node.name, TIMED_OUT_PROVIDER, [address ?? node.name, name])
  }

  /** The checks keep a healthy call from building a label. */
  #clearProblems(): void {
    const { conditions } = this.#channel.core.processes
    if (conditions.has(TIMED_OUT_CALLS)) conditions.clear(TIMED_OUT_CALLS, this.#label)
    if (conditions.has(TIMED_OUT_PROVIDER)) conditions.clear(TIMED_OUT_PROVIDER, this.#providerLabel)
  }

  #judgeProvider({ description, outcome }: CallEnd, node: Atom, delay: CallDelay | undefined): void {
    const { outliers } = this.#channel
    const { methodKey } = this.#callee
    if (methodKey === undefined) return
    if (description !== undefined) outliers.failed(methodKey, node, description)
    // However the caller has ended the stream, the provider has worked for as long as it was wanted.
    else if (this.#hasItems) outliers.completed(methodKey, node)
    else if (outcome === 'ok') outliers.succeeded(methodKey, node, this.#sentAt)
    // An upload whose source has stalled is not the provider's fault.
    else if (delay?.node !== undefined && !delay.isUploadStalled) outliers.timedOut(methodKey, node, this.#sentAt)
  }

  #startTrace(node: Atom): void {
    const { processes, self } = this.#channel.core
    const describe = (): TracedCall => ({ kind: 'rpc', self: self.name, node: node.name, target: this.#signature })
    this.#trace = this.#inCallerContext?.(() =>
      OutgoingCall.begin(processes.tracer, describe, this.#now - this.#startedAt),
    )
  }
}
