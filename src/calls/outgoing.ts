import { captureContext, type RunInContext } from '../base/async-context.ts'
import { hasCode, TsunagiError } from '../base/errors.ts'
import { Pending } from '../base/pending.ts'
import { deferred, isTimeoutReason } from '../base/wait.ts'
import { type RpcTarget, refused, timedOut } from '../erlang/kernel/rpc/outcome.ts'
import { SchemaError } from '../erlang/kernel/rpc/schema.ts'
import type { DeadlineQueue, Expiring } from '../erlang/process/call-deadlines.ts'
import { OutgoingCall, type TracedCall, tracesOutgoing } from '../erlang/process/call-trace.ts'
import { outcomeOf, type TargetKind } from '../erlang/process/response-times.ts'
import {
  recordCallTimeout,
  recordMissingMethod,
  recordMissingProvider,
  TIMED_OUT_CALLS,
  TIMED_OUT_PROVIDER,
} from '../erlang/process/timed-out-calls.ts'
import { exact } from '../erlang/term/exact.ts'
import { type Atom, atom, EncodeError, type Term } from '../erlang/term/index.ts'
import { findTypeFailure } from '../erlang/term/opaque-value.ts'
import { asIterable, rejectWithCallerStack } from './call-promise.ts'
import type { CallSettings, InheritedDeadline } from './call-settings.ts'
import { encodeCallValue, explainUnsendable } from './call-values.ts'
import type { CallChannel, TrackedCall } from './channel.ts'
import { restoreError } from './errors.ts'
import { OpenStream } from './open-stream.ts'
import { isUpload, OutgoingUploads } from './outgoing-uploads.ts'
import type { OutlierDetector } from './outliers.ts'
import {
  CALL,
  CANCEL,
  copyPlainData,
  DELAYED,
  ERROR,
  EXPIRED,
  EXTEND,
  FROM_BEAM,
  onAnyAbort,
  PULL,
  REFUSED,
  RESULT,
  STREAM,
  splitSignals,
} from './wire.ts'

/** Decides where a call goes, and what happens when an attempt fails. Its methods must not throw. */
export interface CallRouter<Call> {
  /** Sends a new call to a node, now or later. */
  dispatch(call: Call): void
  /** The call did not run on `node`. */
  refused(call: Call, node: Atom, reason: Term): void
  /** The connection to `node` was lost, so the call may have run. */
  lost(call: Call, node: Atom): void
  /** An attempt has ended, for any reason. `isAnswered`: the node has replied. */
  released?(call: Call, node: Atom, isAnswered: boolean): void
  /** The call has its outcome. */
  settled?(call: Call): void
  /** Whether no connected node provides the call's module or class. */
  lacksProvider?(call: Call): boolean
  /** Returns a more specific error for a call that has timed out. */
  timeoutError?(call: Call, timeout: number): Error | undefined
}

/** One call of a method, from the caller's side. A router may send it several times. */
export class TypedCall extends Pending<unknown> implements TrackedCall, Expiring {
  queue: DeadlineQueue | undefined = undefined
  earlier: Expiring | undefined = undefined
  later: Expiring | undefined = undefined
  deadline = Number.POSITIVE_INFINITY
  /** The node that is handling the current attempt. */
  node: Atom | undefined = undefined
  /** The node of the latest attempt, even if that attempt has ended. */
  lastNode: Atom | undefined = undefined
  /** Whether the outcome of any attempt will do. Otherwise only the current attempt counts. */
  isIdempotent = false
  /** Why the current attempt has no reply yet, if its node has said so. */
  delayReason: string | undefined = undefined
  /** Learns the outcome, if the call has a choice of providers. */
  outliers: OutlierDetector | undefined = undefined
  readonly #channel: CallChannel
  readonly #router: CallRouter<TypedCall>
  readonly #name: string
  readonly #method: string
  readonly #arity: number
  /** A snapshot, because the application may change the arguments before the call is sent or sent again. */
  readonly #args: Term
  readonly #signalPositions: Term
  readonly #signals: readonly AbortSignal[]
  readonly #settings: CallSettings
  readonly #promise: Promise<unknown>
  /** The caller's async context, which holds the parent span. */
  readonly #inCallerContext: RunInContext | undefined
  #trace: OutgoingCall | undefined
  #uploads: OutgoingUploads | undefined
  #stopWatchingSignals: (() => void) | undefined
  #stopWatchingDeadline: (() => void) | undefined
  /** From the start of the call to its deadline. */
  #timeoutMs: number
  #startedAt = Number.NaN
  #id = 0
  /** When the latest attempt was sent, on the node's clock. Set only for `outliers`. */
  #sentAt = 0
  /** The nodes of earlier attempts that are still running, by id. */
  #earlierAttempts: Map<number, Atom> | undefined
  #delaysLeave = false

  /** @param name the module or class, for errors and traces @throws EncodeError */
  constructor(
    channel: CallChannel,
    router: CallRouter<never>,
    name: string,
    method: string,
    given: readonly unknown[],
    settings: CallSettings,
  ) {
    const { promise, resolve, reject } = deferred<unknown>()
    super(resolve, reject)
    this.#promise = promise
    this.#channel = channel
    this.#router = router as CallRouter<TypedCall>
    this.#name = name
    this.#method = method
    this.#settings = settings
    this.#timeoutMs = settings.timeout
    this.#inCallerContext = tracesOutgoing(channel.core.processes.tracer) ? captureContext() : undefined

    const copy = copyPlainData(given)
    const split = copy === undefined ? splitSignals(given) : undefined
    const args = split?.args ?? given
    this.#args = copy === undefined ? this.#encode(args) : exact(copy)
    this.#arity = args.length
    this.#signalPositions = settings.isFromBeam ? FROM_BEAM : split?.positions
    this.#signals = split === undefined ? settings.signals : [...settings.signals, ...split.signals]
  }

  #encode(args: readonly unknown[]): Term {
    const { core, transport } = this.#channel
    const { types } = core.options
    try {
      if (args.some((arg) => isUpload(arg, types))) {
        const owner = { progressed: () => this.#restartTimeout(), failed: (error: unknown) => this.giveUp(error) }
        this.#uploads = new OutgoingUploads(args, transport, types, owner)
        if (this.#settings.allowsUploads !== true) {
          const why = 'only the methods of a module can take a stream or a Blob as an argument'
          throw new TsunagiError('ERR_UNSUPPORTED', `${this.#name}.${this.#method} was not called: ${why}`)
        }
      }
      return encodeCallValue(this.#uploads?.args ?? args, types) as unknown as Term
    } catch (error) {
      this.#uploads?.close()
      throw explainUnsendable(error, `${this.#name}.${this.#method}`, 'arguments')
    }
  }

  get hasUploads(): boolean {
    return this.#uploads !== undefined
  }

  /** Describes the call for an `RpcError`. */
  get target(): RpcTarget {
    const node = this.lastNode?.name ?? 'any node'
    return { node, module: atom(this.#name), name: atom(this.#method), arity: this.#arity }
  }

  /**
   * Dispatches the call. The caller cannot know yet whether the method streams, so the promise is also an async
   * iterable.
   */
  start(): Promise<unknown> {
    const { core, deadlines, isClosed } = this.#channel
    const aborted = this.#signals.length === 0 ? undefined : this.#signals.find((signal) => signal.aborted)

    if (aborted !== undefined) this.reject(aborted.reason)
    else if (isClosed) this.reject(new TsunagiError('ERR_CLOSED', `the node ${core.self.name} is closed`))
    else {
      if (this.#signals.length > 0) this.#stopWatchingSignals = onAnyAbort(this.#signals, (why) => this.giveUp(why))
      this.#delaysLeave = this.#channel.callStarted()
      deadlines.add(this, this.#timeoutMs)
      this.#startedAt = core.processes.responseTimes.startOf(this, this.#timeoutMs)
      const { inherited } = this.#settings
      if (inherited !== undefined) this.#stopWatchingDeadline = inherited.watch(() => this.#extend(inherited))
      this.#router.dispatch(this)
    }
    return asIterable(this.#promise)
  }

  /** Starts an attempt, and lets the previous one run on. Returns false if the node is not connected. */
  sendTo(node: Atom, service: Atom, target: Term): boolean {
    const { transport } = this.#channel
    if (!transport.isConnected(node)) return false
    if (this.isSettled) return true

    this.#setAttemptAside()
    if (this.lastNode === undefined) this.#startTrace(node)
    this.node = node
    this.lastNode = node
    this.#id = this.#channel.track(this)
    this.delayReason = undefined
    if (this.outliers !== undefined) this.#sentAt = this.#channel.core.options.clock.now()

    const { meta } = this.#settings
    const timeout = this.#timeoutMs
    try {
      const obstacle = this.#explainUnsupported(node)
      if (obstacle !== undefined) {
        this.#channel.refuseUnsupported(node, this.#id, `${this.#label} was not sent to ${node.name}: ${obstacle}`)
        return true
      }

      const hasDeadline = timeout !== Number.POSITIVE_INFINITY
      const message = [
        CALL,
        this.#id,
        service,
        target,
        this.#method,
        this.#args,
        this.#signalPositions,
        // An absent value is sent as 0, which is cheaper than an atom.
        this.#trace?.token ?? 0,
        hasDeadline ? Math.ceil(this.deadline - timeout) : undefined,
        hasDeadline ? timeout : undefined,
        meta ?? 0,
      ]
      if (this.#uploads !== undefined) message.push(exact(this.#uploads.headers))
      transport.send(node, message)
    } catch (error) {
      this.#endAttempt(false)
      this.fail(EncodeError.of(error, 5))
    }
    return true
  }

  #explainUnsupported(node: Atom): string | undefined {
    const { transport } = this.#channel
    if (this.#settings.meta !== undefined && !transport.supportsContext(node)) {
      return 'the call has meta, which needs Tsunagi 0.5.0 on that node'
    }
    if (this.#uploads !== undefined && !transport.supportsUploads(node)) {
      return 'the call has an upload, which needs Tsunagi 0.6.0 on that node'
    }
    return transport.explainUnsupported(node, this.#args, this.#settings.meta)
  }

  /** Handles a message from the node of the current attempt. */
  receive(kind: Term, value: Term): void {
    if (kind === PULL) return this.#uploads?.pull(this.node as Atom, this.#id, value)
    if (kind === DELAYED && typeof value === 'string') this.delayReason = value
    // The call's own timer is about to report the timeout.
    if (kind === REFUSED && value === EXPIRED && this.#channel.core.options.clock.now() >= this.deadline) return
    if (kind !== RESULT && kind !== ERROR && kind !== REFUSED && kind !== STREAM) return
    const node = this.#endAttempt(true)
    if (kind === REFUSED && this.#uploads?.isRead === true) return this.fail(refused(this.target, value))
    if (kind === REFUSED) return this.#router.refused(this, node, value)

    const { conditions } = this.#channel.core.processes
    if (conditions.has(TIMED_OUT_CALLS)) conditions.clear(TIMED_OUT_CALLS, this.#label)
    if (conditions.has(TIMED_OUT_PROVIDER)) conditions.clear(TIMED_OUT_PROVIDER, this.labelOn(this.#label, node))

    if (kind === STREAM) return this.#openStream(node)
    if (kind === ERROR) {
      this.outliers?.failed(this.#name, this.#method, node, value)
      return this.fail(this.restoreError(value))
    }
    this.outliers?.succeeded(this.#name, this.#method, node, this.#sentAt)

    const failure = findTypeFailure(value)
    if (failure !== undefined) return this.fail(failure)
    this.#end()
    this.#countSuccess()
    this.resolve(value)
  }

  /** Restores an error that a provider has described. */
  restoreError(description: Term): unknown {
    return restoreError(description, this.#settings.errors, this.#channel.core.options.types)
  }

  /** Called when the connection to the node of the current attempt is lost. */
  disconnected(): void {
    this.#router.lost(this, this.#endAttempt(false))
  }

  /** Fails the call, and cancels the current attempt. The error gets the caller's stack trace. */
  fail(error: unknown): void {
    if (this.isSettled) return
    if (hasCode(error, 'ERR_RPC_UNDEF')) recordMissingMethod(this.#channel.core.processes.conditions, this.#label)
    this.#abandon(error, false)
    if (error instanceof Error) this.resolve(rejectWithCallerStack(error))
    else this.reject(error)
  }

  /** Fails the call with a signal's reason, which belongs to the application and is passed on unchanged. */
  override giveUp(reason: unknown): void {
    if (this.isSettled) return
    const isAborted = this.#signals.some((signal) => signal.aborted)
    if (isAborted && isTimeoutReason(reason))
      this.#noteTimeout(this.#channel.core.options.clock.now() - this.#startedAt)
    this.#abandon(reason, isAborted)
    this.reject(reason)
  }

  timeOut(): void {
    const timeoutMs = this.#timeoutMs
    this.#noteTimeout(timeoutMs)
    this.fail(this.#router.timeoutError?.(this, timeoutMs) ?? timedOut(this.target, timeoutMs))
  }

  /** Tells monitoring and the outlier detector that the caller has run out of time. */
  #noteTimeout(waitedMs: number): void {
    this.#recordTimeout(waitedMs)
    // A source that has stalled is not the provider's fault.
    if (this.node !== undefined && this.#uploads?.isWaitingForSource !== true) {
      this.outliers?.timedOut(this.#name, this.#method, this.node, this.#sentAt)
    }
  }

  protected override settled(): void {
    if (this.#earlierAttempts !== undefined) {
      for (const [id, node] of this.#earlierAttempts) this.#switchTo(id, node).#cancelAttempt()
    }
    this.queue?.remove(this)
    this.#stopWatchingSignals?.()
    this.#stopWatchingDeadline?.()
    this.#uploads?.close()
    if (this.#delaysLeave) this.#channel.callSettled()
    this.#router.settled?.(this)
  }

  /** The kind under which the call's response time is recorded, or undefined if Tsunagi makes it on its own behalf. */
  protected targetKind(_method: string): TargetKind | undefined {
    return 'module'
  }

  /** Narrows the method's label to the one provider or actor that an attempt has gone to. */
  protected labelOn(label: string, node: Atom): string {
    return `${label} on ${node.name}`
  }

  /** While a call uploads, its timeout limits inactivity. */
  #restartTimeout(): void {
    if (this.queue === undefined) return
    this.queue.remove(this)
    this.#channel.deadlines.add(this, this.#timeoutMs)
  }

  #extend(inherited: InheritedDeadline): void {
    const { core, deadlines, transport } = this.#channel
    const remainingMs = Math.ceil(inherited.remainingMs())
    const addedMs = core.options.clock.now() + remainingMs - this.deadline
    if (!(addedMs > 0)) return

    this.queue?.remove(this)
    this.deadline = Number.POSITIVE_INFINITY
    this.#timeoutMs = Math.round(this.#timeoutMs + addedMs)
    deadlines.add(this, remainingMs)
    if (this.node === undefined) return
    transport.notify(this.node, [EXTEND, this.#id, Number.isFinite(remainingMs) ? remainingMs : undefined])
  }

  #recordTimeout(timeoutMs: number): void {
    const { conditions } = this.#channel.core.processes
    const { lastNode, node } = this
    if (lastNode === undefined && this.#router.lacksProvider?.(this)) {
      return recordMissingProvider(conditions, this.#label, timeoutMs)
    }

    const isReported = recordCallTimeout(conditions, this.#label, timeoutMs, node?.name)
    if (node === undefined) return

    // A host that has explained the delay reports the stuck actor itself.
    const subject = this.labelOn(this.#label, node)
    if (isReported || this.delayReason !== undefined) conditions.clear(TIMED_OUT_PROVIDER, subject)
    else recordCallTimeout(conditions, subject, timeoutMs, node.name, TIMED_OUT_PROVIDER)
  }

  get #label(): string {
    return `${this.#name}:${this.#method}/${this.#arity}`
  }

  #openStream(node: Atom): void {
    const { errors } = this.#settings
    // The stream must not reference this call, whose promise would keep a dropped iterator alive.
    const trace = { end: endCall.bind(undefined, this.#channel, this.#trace, this.#startedAt) }
    const origin = { id: this.#id, node, target: this.target, signals: this.#signals, errors, trace }
    // A method can keep reading an upload while it streams its result.
    const stream = new OpenStream(
      this.#channel,
      { ...origin, sentAt: this.#sentAt, uploads: this.#uploads },
      this.outliers,
    )
    this.#uploads = undefined
    this.#channel.track(stream, this.#id)
    this.#countSuccess()
    this.resolve(stream.consumer.createIterator())
  }

  #end(failure?: { readonly error: unknown }): void {
    endCall(this.#channel, this.#trace, this.#startedAt, failure)
  }

  #countSuccess(): void {
    const kind = this.targetKind(this.#method)
    if (kind !== undefined)
      this.#channel.core.processes.responseTimes.succeeded(kind, this.#name, this.#method, this.#startedAt)
  }

  #countFailure(error: unknown, isAborted: boolean): void {
    const kind = this.targetKind(this.#method)
    // A call can fail before it starts, if an upload breaks.
    if (kind === undefined || Number.isNaN(this.#startedAt)) return
    const { options, processes } = this.#channel.core
    const isInvalid = error instanceof SchemaError && error.of === 'args'
    const isExpected = isInvalid || (error instanceof Error && options.types.errorTypes(error).length > 0)
    const outcome = isExpected && !isAborted ? 'expected' : outcomeOf(error, isAborted)
    processes.responseTimes.failed(kind, this.#name, this.#method, this.#startedAt, outcome, error)
  }

  #abandon(error: unknown, isAborted: boolean): void {
    this.#countFailure(error, isAborted)
    this.#cancelAttempt()
    // A call that never found a node is reported too.
    if (this.lastNode === undefined) this.#startTrace(this.#channel.core.self)
    this.#end({ error })
  }

  #setAttemptAside(): void {
    const { node } = this
    if (node === undefined) return
    const id = this.#id
    this.node = undefined
    this.#earlierAttempts = (this.#earlierAttempts ?? new Map()).set(id, node)

    const attempt: TrackedCall = {
      node,
      // A later attempt cannot be given the stream that this one has opened.
      receive: (kind, value) => (this.isIdempotent || kind === STREAM) && this.#switchTo(id, node).receive(kind, value),
      disconnected: () => this.isIdempotent && this.#switchTo(id, node).disconnected(),
      fail: (error) => this.fail(error),
    }
    this.#channel.untrack(id)
    this.#channel.track(attempt, id)
  }

  /** Makes an earlier attempt the current one. */
  #switchTo(id: number, node: Atom): this {
    this.#earlierAttempts?.delete(id)
    this.#setAttemptAside()
    this.#channel.untrack(id)
    this.#id = this.#channel.track(this, id)
    this.node = node
    this.lastNode = node
    return this
  }

  #cancelAttempt(): void {
    if (this.node === undefined) return
    this.#channel.transport.notify(this.node, [CANCEL, this.#id])
    this.#endAttempt(false)
  }

  /** Returns the attempt's node. */
  #endAttempt(isAnswered: boolean): Atom {
    const node = this.node as Atom
    this.node = undefined
    this.#channel.untrack(this.#id)
    this.#router.released?.(this, node, isAnswered)
    return node
  }

  #startTrace(node: Atom): void {
    const { processes, self } = this.#channel.core
    const describe = (): TracedCall => ({ kind: 'rpc', self: self.name, node: node.name, target: this.#label })
    this.#trace = this.#inCallerContext?.(() => OutgoingCall.begin(processes.tracer, describe))
  }
}

/** Ends a call for the tracer and the duration metric. A stream lasts until its last item. */
function endCall(
  channel: CallChannel,
  trace: OutgoingCall | undefined,
  startedAt: number,
  failure?: { readonly error: unknown },
): void {
  trace?.end(failure)
  if (!Number.isNaN(startedAt)) channel.core.processes.durations.outgoing.record('rpc', startedAt, failure)
}
