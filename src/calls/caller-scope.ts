import { captureContext, type RunInContext } from '../base/async-context.ts'
import { hasCode } from '../base/errors.ts'
import { type Deferred, deferred } from '../base/wait.ts'
import { SchemaError } from '../erlang/kernel/rpc/schema.ts'
import { resultLabel } from '../erlang/process/call-durations.ts'
import { OutgoingCall, type TracedCall, tracesOutgoing } from '../erlang/process/call-trace.ts'
import { outcomeOf, type TargetKind } from '../erlang/process/response-times.ts'
import * as timeouts from '../erlang/process/timed-out-calls.ts'
import type { Atom, Term } from '../erlang/term/index.ts'
import { rejectWithCallerStack } from './call-promise.ts'
import { CANCELED, type CallEnd, CallScope, SUCCEEDED } from './call-scope.ts'
import type { CallChannel } from './channel.ts'
import { noteCallFailure } from './errors.ts'
import { StreamConsumer } from './flow-control.ts'
import { alreadyRead } from './source-guards.ts'
import { CallIterator } from './streams.ts'

/** A call on its caller; see `call-scope.ts`. It owns the promise, the result stream and the span, and does the accounting. */
export abstract class CallerScope extends CallScope {
  /** The node that is handling the current attempt, or sending the stream. */
  node: Atom | undefined = undefined
  /** The node of the latest attempt, even if that attempt has ended. */
  lastNode: Atom | undefined = undefined
  /** Why the current attempt has no reply yet, if its node has said so. */
  delayReason: string | undefined = undefined
  /** Identifies the method for balancing, if the call has a choice of providers. */
  methodKey: string | undefined = undefined
  /** Whether the call's stream has delivered an item. A generator opens its stream before it has done any work. */
  hasItems = false
  /** From the start of the call to its deadline. */
  timeoutMs: number
  /** When the call was made, and when its latest attempt was sent, on the node's clock. */
  startedAt = Number.NaN
  sentAt = Number.NaN
  /** The module or class. */
  readonly module: string
  readonly method: string
  /** Set while the call is `running`. After that, the promise would keep an abandoned stream from being collected. */
  protected result: Deferred<unknown> | undefined = deferred()
  protected consumer: StreamConsumer | undefined
  /** The caller's async context, which holds the parent span. */
  readonly #inCallerContext: RunInContext | undefined
  protected trace: OutgoingCall | undefined
  protected readonly channel: CallChannel
  protected abstract readonly arity: number
  protected abstract readonly isWaitingForProvider: boolean
  protected abstract readonly lacksProvider: boolean

  constructor(channel: CallChannel, module: string, method: string, timeoutMs: number) {
    super()
    this.channel = channel
    this.module = module
    this.method = method
    this.timeoutMs = timeoutMs
    this.#inCallerContext = tracesOutgoing(channel.core.processes.tracer) ? captureContext() : undefined
  }

  /** Whether the caller's promise has its value. */
  get isSettled(): boolean {
    return this.state !== 'running'
  }

  /** The kind under which the call's response time is recorded, or undefined if Tsunagi makes it on its own behalf. */
  get kind(): TargetKind | undefined {
    return 'module'
  }

  get label(): string {
    return `${this.module}:${this.method}/${this.arity}`
  }

  /** Narrows the label to the one provider or actor that the call has gone to. */
  get providerLabel(): string {
    return `${this.label} on ${this.lastNode?.name}`
  }

  /** Fails the call with an error, which gets the caller's stack trace. @param description see {@link CallEnd} */
  fail(error: unknown, description?: Term): void {
    const isInvalid = error instanceof SchemaError && error.of === 'args'
    const isRegistered = error instanceof Error && this.channel.core.options.types.errorTypes(error).length > 0
    if (error instanceof Error) this.result?.resolve(rejectWithCallerStack(error))
    const outcome = isInvalid || isRegistered ? 'expected' : outcomeOf(error, false)
    this.finish({ outcome, failure: { error }, description })
  }

  /** Fails the call with the error of a signal or a source, which belongs to the application and stays unchanged. */
  protected giveUp(error: unknown, isAborted = false): void {
    if (isAborted) this.consumer?.abort({ error })
    this.finish({ outcome: isAborted ? outcomeOf(error, true) : 'error', failure: { error } })
  }

  /** Cancels the call's stream. Unlike leaving the loop, this fails further reads. It is no failure of the call. */
  interrupt(): void {
    if (!this.hasEnded) this.consumer?.abort({ error: alreadyRead() })
    this.finish(CANCELED)
  }

  protected openStream(readAhead: number, acknowledge: (count: number) => void): void {
    this.consumer = new StreamConsumer({ acknowledge, cancel: () => this.finish(CANCELED) }, readAhead)
    const stream = new CallIterator(this.consumer, this)
    this.result?.resolve(stream)
    this.result = undefined
    this.startStreaming(stream)
    this.#accountForResponse(SUCCEEDED, this.channel.core.options.clock.now() - this.startedAt)
  }

  protected receiveItems(items: readonly Term[], bytes: number): void {
    const { hasItems, methodKey } = this
    if (!hasItems && methodKey !== undefined) this.channel.outliers.answered(methodKey, this.node as Atom, this.sentAt)
    this.hasItems = true
    const error = this.consumer?.push(items, bytes)
    if (error !== undefined) this.fail(error)
  }

  protected startTrace(node: Atom): void {
    const { processes, self } = this.channel.core
    const describe = (): TracedCall => ({ kind: 'rpc', self: self.name, node: node.name, target: this.label })
    this.trace = this.#inCallerContext?.(() => OutgoingCall.begin(processes.tracer, describe))
  }

  protected ended(end: CallEnd, wasStreaming: boolean): void {
    const { failure } = end
    if (failure !== undefined) this.result?.reject(failure.error)
    this.result = undefined
    this.consumer?.end(failure && { error: noteCallFailure(failure.error) })
    // A call that was aborted in advance has not started.
    if (!Number.isNaN(this.startedAt)) this.#account(end, wasStreaming)
  }

  /** The one place where a caller's metrics, traces, problem reports and balancing learn how a call has ended. */
  #account(end: CallEnd, wasStreaming: boolean): void {
    const { core, outliers } = this.channel
    const { lastNode, methodKey, sentAt } = this
    const ms = core.options.clock.now() - this.startedAt
    if (!wasStreaming) this.#accountForResponse(end, ms)
    core.processes.durations.outgoing.record('rpc', ms, resultLabel(end.failure))
    // A call that never found a node is traced too.
    if (lastNode === undefined) this.startTrace(core.self)
    this.trace?.end(end.failure)

    if (methodKey === undefined || lastNode === undefined) return
    if (end.description !== undefined) outliers.failed(methodKey, lastNode, end.description)
    // However the caller has ended the stream, the provider has worked for as long as it was wanted.
    else if (this.hasItems) outliers.completed(methodKey, lastNode)
    else if (end.outcome === 'ok') outliers.succeeded(methodKey, lastNode, sentAt)
    else if (end.outcome === 'timeout' && this.isWaitingForProvider) outliers.timedOut(methodKey, lastNode, sentAt)
  }

  /** Records how long the caller has waited for its promise. A stream may never end, so it does this when it opens. */
  #accountForResponse({ description, failure, outcome = 'error' }: CallEnd, ms: number): void {
    const { conditions, responseTimes } = this.channel.core.processes
    const { kind, node } = this
    if (kind !== undefined) responseTimes.record(kind, this.module, this.method, ms, outcome, failure?.error)

    if (outcome === 'ok' || description !== undefined) timeouts.clearTimeouts(conditions, this)
    else if (hasCode(failure?.error, 'ERR_RPC_UNDEF')) timeouts.recordMissingMethod(conditions, this.label)
    else if (outcome === 'timeout') {
      const waitedMs = hasCode(failure?.error, 'ERR_TIMEOUT') ? this.timeoutMs : ms
      if (this.lacksProvider) timeouts.recordMissingProvider(conditions, this.label, waitedMs)
      else timeouts.recordTypedTimeout(conditions, this, waitedMs, node?.name)
    }
  }
}
