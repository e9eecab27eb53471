// This file owns what the application sees of a call: its arguments and deadline, its promise or stream, and the
// accounting of its outcome. `call-attempts.ts` tracks the nodes that the call has been sent to.
//
// Invariants:
//
// - The promise settles once, when the call leaves `running`. Nothing is sent again after that.
// - A stream belongs to the attempt that has opened it, and fails if that attempt's connection is lost.
// - A call that has started is accounted for exactly once, when it finishes.
import { captureContext, type RunInContext } from '../../base/async-context.ts'
import { hasCode, TsunagiError } from '../../base/errors.ts'
import { type Deferred, deferred } from '../../base/wait.ts'
import { noConnection, type RpcTarget, refused, timedOut } from '../../erlang/kernel/rpc/outcome.ts'
import { SchemaError } from '../../erlang/kernel/rpc/schema.ts'
import type { DeadlineQueue, Expiring } from '../../erlang/process/call-deadlines.ts'
import { resultLabel } from '../../erlang/process/call-durations.ts'
import { OutgoingCall, type TracedCall, tracesOutgoing } from '../../erlang/process/call-trace.ts'
import { outcomeOf, type TargetKind } from '../../erlang/process/response-times.ts'
import * as timeouts from '../../erlang/process/timed-out-calls.ts'
import { exact } from '../../erlang/term/exact.ts'
import { type Atom, atom, EncodeError, type Term } from '../../erlang/term/index.ts'
import { findTypeFailure } from '../../erlang/term/opaque-value.ts'
import { noteCanceledCall } from '../context/cleanup-failures.ts'
import { remainingMsOf } from '../context/current-call.ts'
import { CANCELED, type CallEnd, SUCCEEDED } from '../protocol/call-scope.ts'
import { encodeCallValue, explainUnsendable } from '../protocol/call-values.ts'
import { noteCallFailure, restoreError } from '../protocol/errors.ts'
import * as wire from '../protocol/wire.ts'
import { StreamConsumer, WINDOW_BYTES, WINDOW_ITEMS } from '../streams/flow-control.ts'
import { alreadyRead } from '../streams/source-guards.ts'
import { CallIterator } from '../streams/streams.ts'
import { CallAttempts, type CallRouter } from './call-attempts.ts'
import { asIterable, rejectWithCallerStack } from './call-promise.ts'
import type { CallSettings, InheritedDeadline } from './call-settings.ts'
import type { CallerChannel } from './caller-channel.ts'
import { isUpload, OutgoingUploads } from './outgoing-uploads.ts'

/** A call on its caller; see `protocol/call-scope.ts`. A router may send it several times. */
export class TypedCall extends CallAttempts implements Expiring {
  queue: DeadlineQueue | undefined = undefined
  earlier: Expiring | undefined = undefined
  later: Expiring | undefined = undefined
  deadline = Number.POSITIVE_INFINITY
  /** Why the current attempt has no reply yet, if its node has said so. */
  delayReason: string | undefined = undefined
  /** Identifies the method for balancing, if the call has a choice of providers. */
  methodKey: string | undefined = undefined
  /** Whether the call's stream has delivered an item. A generator opens its stream before it has done any work. */
  #hasItems = false
  /** From the start of the call to its deadline. */
  #timeoutMs: number
  /** When the call was made, and when its latest attempt was sent, on the node's clock. */
  #startedAt = Number.NaN
  #sentAt = Number.NaN
  /** How long the call's stream took to open. */
  #openedAfterMs: number | undefined
  /** The module or class. */
  readonly module: string
  readonly method: string
  /** Set while the call is `running`. After that, the promise would keep an abandoned stream from being collected. */
  #result: Deferred<unknown> | undefined = deferred()
  #consumer: StreamConsumer | undefined
  /** The caller's async context, which holds the parent span. */
  readonly #inCallerContext: RunInContext | undefined
  #trace: OutgoingCall | undefined
  readonly #arity: number
  /** A snapshot, because the application may change the arguments before the call is sent or sent again. */
  readonly #args: Term
  readonly #signalPositions: Term
  readonly #signals: readonly AbortSignal[]
  readonly #settings: CallSettings
  #uploads: OutgoingUploads | undefined
  #delaysLeave = false

  /** @throws EncodeError */
  constructor(
    channel: CallerChannel,
    router: CallRouter<never>,
    module: string,
    method: string,
    given: readonly unknown[],
    settings: CallSettings,
  ) {
    super(channel, router)
    this.module = module
    this.method = method
    this.#timeoutMs = settings.timeout
    this.#inCallerContext = tracesOutgoing(channel.core.processes.tracer) ? captureContext() : undefined
    this.#settings = settings

    const copy = wire.copyPlainData(given)
    const split = copy === undefined ? wire.splitSignals(given) : undefined
    const args = split?.args ?? given
    this.#args = copy === undefined ? this.#encode(args) : exact(copy)
    this.#arity = args.length
    this.#signalPositions = settings.isFromBeam ? wire.FROM_BEAM : split?.positions
    this.#signals = split === undefined ? settings.signals : [...settings.signals, ...split.signals]
  }

  #encode(args: readonly unknown[]): Term {
    const { core, transport } = this.channel
    const { types } = core.options
    try {
      if (args.some((arg) => isUpload(arg, types))) {
        const owner = { progressed: () => this.#restartTimeout(), failed: (error: unknown) => this.#giveUp(error) }
        this.#uploads = new OutgoingUploads(args, transport, types, owner, this.#settings.readAheadBytes)
        if (this.#settings.allowsUploads !== true) {
          const why = 'only the methods of a module can take a stream or a Blob as an argument'
          throw new TsunagiError('ERR_UNSUPPORTED', `${this.module}.${this.method} was not called: ${why}`)
        }
      }
      return encodeCallValue(this.#uploads?.args ?? args, types) as unknown as Term
    } catch (error) {
      this.#uploads?.close()
      throw explainUnsendable(error, `${this.module}.${this.method}`, 'arguments')
    }
  }

  get hasUploads(): boolean {
    return this.#uploads !== undefined
  }

  /** Whether the caller's promise has its value. */
  get isSettled(): boolean {
    return this.scopeState !== 'running'
  }

  /** The kind under which the call's response time is recorded, or undefined if Tsunagi makes it on its own behalf. */
  get kind(): TargetKind | undefined {
    return 'module'
  }

  /** The only node that may take the call, if the caller has chosen one. */
  protected get pinnedNode(): string | undefined {
    return undefined
  }

  get #signature(): string {
    return `${this.module}:${this.method}/${this.#arity}`
  }

  /** Names the call in problem reports. A pinned call has its own name, so that other providers' replies do not count. */
  get label(): string {
    return this.pinnedNode === undefined ? this.#signature : `${this.#signature} on ${this.pinnedNode}`
  }

  /** Narrows the label to the one provider or actor that the call has gone to. */
  get providerLabel(): string {
    return `${this.#signature} on ${this.lastNode?.name}`
  }

  /** Describes the call for an `RpcError`. */
  get target(): RpcTarget {
    const node = this.lastNode?.name ?? this.pinnedNode ?? 'any node'
    return { node, module: atom(this.module), name: atom(this.method), arity: this.#arity }
  }

  /**
   * Dispatches the call. The caller cannot know yet whether the method streams, so the promise is also an async
   * iterable.
   */
  start(): Promise<unknown> {
    const { core, deadlines, isClosed } = this.channel
    const aborted = this.#signals.length === 0 ? undefined : this.#signals.find((signal) => signal.aborted)

    const { promise } = this.#result as Deferred<unknown>

    if (aborted !== undefined) this.#giveUp(aborted.reason)
    else if (isClosed) this.#giveUp(new TsunagiError('ERR_CLOSED', `the node ${core.self.name} is closed`))
    else {
      if (this.#signals.length > 0) this.onEnd(wire.onAnyAbort(this.#signals, (why) => this.#giveUp(why, true)))
      this.#delaysLeave = !this.channel.isLeaving
      if (this.#delaysLeave) this.channel.callsToDrain++
      deadlines.add(this, this.#timeoutMs)
      this.#startedAt = core.processes.responseTimes.startOf(this, this.#timeoutMs)
      const { inherited } = this.#settings
      const stopWatching = inherited?.outer.watchDeadline?.(() => this.#extend(inherited))
      if (stopWatching !== undefined) this.onEnd(stopWatching)
      this.router.dispatch(this)
      this.#sentAt = this.#startedAt
    }
    return asIterable(promise)
  }

  /**
   * Starts an attempt, and lets the previous one continue. Returns false if the node is not connected.
   *
   * @param insists whether the node must queue the call, which it has refused as `busy` before
   */
  sendTo(node: Atom, service: Atom, target: Term, insists = false): boolean {
    const { transport } = this.channel
    if (!transport.isConnected(node)) return false
    if (this.isSettled) return true

    if (this.lastNode === undefined) this.#startTrace(node)
    this.beginAttempt(node)
    this.delayReason = undefined
    // An attempt that `start` sends needs no second reading of the clock.
    if (!Number.isNaN(this.#sentAt)) this.#sentAt = this.channel.core.options.clock.now()

    const { meta, readAhead, readAheadBytes } = this.#settings
    const timeout = this.#timeoutMs
    try {
      const hasDeadline = timeout !== Number.POSITIVE_INFINITY
      const message = [
        wire.CALL,
        this.attemptId,
        service,
        target,
        this.method,
        this.#args,
        this.#signalPositions,
        // An absent value is sent as 0, which is cheaper than an atom.
        this.#trace?.token ?? 0,
        hasDeadline ? Math.ceil(this.deadline - timeout) : undefined,
        hasDeadline ? timeout : undefined,
        meta ?? 0,
      ]
      if (this.#uploads !== undefined) message.push(exact(this.#uploads.headers))
      if (readAhead !== WINDOW_ITEMS || insists || readAheadBytes !== WINDOW_BYTES) {
        if (!this.hasUploads) message.push(0)
        message.push(readAhead, insists, readAheadBytes)
      }
      transport.send(node, message)
    } catch (error) {
      this.endAttempt(false)
      this.fail(EncodeError.of(error, wire.ARGS_FIELD))
    }
    return true
  }

  /** Handles a message from the node of the current attempt. */
  receive(message: wire.WireMessage, bytes: number): void {
    const kind = message[wire.KIND_FIELD]
    const value = message[wire.REPLY_FIELD]
    if (kind === wire.RESULT) {
      this.endAttempt(true)
      const failure = findTypeFailure(value)
      if (failure !== undefined) return this.fail(failure)
      this.#result?.resolve(value)
      return this.finish(SUCCEEDED)
    }
    if (kind === wire.ERROR) {
      this.endAttempt(true)
      return this.fail(this.restoreError(value), value)
    }
    if (kind === wire.ITEM) return this.#receiveItems(message.slice(wire.REPLY_FIELD), bytes)
    if (kind === wire.PULL) return this.#uploads?.pull(this.node as Atom, this.attemptId, value)
    if (this.isSettled) return

    if (kind === wire.STREAM) return this.#receiveStream(this.node as Atom)
    if (kind === wire.DELAYED && typeof value === 'string') this.delayReason = value
    // After the deadline, the call's own timer is about to report the timeout.
    if (value === wire.EXPIRED && this.channel.core.options.clock.now() >= this.deadline) return
    if (kind !== wire.REFUSED) return
    const node = this.endAttempt(true)
    if (this.#uploads?.isRead === true) this.fail(refused(this.target, value))
    else this.router.refused(this, node, value)
  }

  /** Restores an error that a provider has described. */
  restoreError(description: Term): unknown {
    return restoreError(description, this.#settings.errors, this.channel.core.options.types)
  }

  /** Called when the connection to the node of the current attempt is lost. */
  disconnected(): void {
    const node = this.endAttempt(false)
    // A stream that has started cannot be resumed on another node.
    if (this.isSettled) this.fail(noConnection(this.target, undefined))
    else this.router.lost(this, node)
  }

  /** Fails the call with an error, which gets the caller's stack trace. @param description see {@link CallEnd} */
  fail(error: unknown, description?: Term): void {
    const isInvalid = error instanceof SchemaError && error.of === 'args'
    const isRegistered = error instanceof Error && this.channel.core.options.types.knowsError(error)
    if (error instanceof Error) this.#result?.resolve(rejectWithCallerStack(error))
    const outcome = isInvalid || isRegistered ? 'expected' : outcomeOf(error, false)
    this.finish({ outcome, failure: { error }, description })
  }

  /** Fails the call with the error of a signal or a source, which belongs to the application and stays unchanged. */
  #giveUp(error: unknown, isAborted = false): void {
    // A call that was given a signal as an argument is meant to be canceled.
    const isInherited = this.#signalPositions === undefined && this.#signals.some(({ reason }) => reason === error)
    if (isInherited && !this.isSettled) noteCanceledCall(error, `${this.module}.${this.method}`)
    this.finish({ outcome: isAborted ? outcomeOf(error, true) : 'error', failure: { error } })
  }

  /** Cancels the call's stream. Unlike leaving the loop, this fails further reads. The call does not fail. */
  override interrupt(): void {
    if (!this.hasEnded) this.#consumer?.abort({ error: alreadyRead() })
    this.finish(CANCELED)
  }

  timeOut(): void {
    this.fail(this.router.timeoutError?.(this, this.#timeoutMs) ?? timedOut(this.target, this.#timeoutMs))
  }

  protected ended(end: CallEnd, wasStreaming: boolean): void {
    const { failure } = end
    if (failure !== undefined) this.#result?.reject(failure.error)
    this.#result = undefined
    this.#consumer?.end(failure && { error: noteCallFailure(failure.error) }, this.#signals)
    // A call that was aborted in advance has not started.
    if (!Number.isNaN(this.#startedAt)) this.#account(end)

    this.cancelAttempt(end.outcome !== 'canceled')
    this.#uploads?.close()
    if (!wasStreaming) this.settled()
  }

  /** Runs once, when the call leaves `running`, and releases what only that state needs. */
  protected settled(): void {
    this.cancelEarlierAttempts()
    this.queue?.remove(this)
    if (this.#delaysLeave) this.channel.callsToDrain--
    this.router.settled?.(this)
  }

  /** The one place where a caller's metrics, traces, problem reports and balancing learn how a call has ended. */
  #account(end: CallEnd): void {
    const { core, outliers } = this.channel
    const { lastNode, methodKey } = this
    const ms = core.options.clock.now() - this.#startedAt
    if (!this.#hasItems) this.#accountForResponse(end, ms)
    core.processes.durations.outgoing.record('rpc', ms, resultLabel(end.failure))
    // A call that never found a node is traced too.
    if (lastNode === undefined) this.#startTrace(core.self)
    this.#trace?.end(end.failure)

    if (methodKey === undefined || lastNode === undefined) return
    // An upload whose source has stalled is not the provider's fault.
    const isProviderLate = this.node !== undefined && this.#uploads?.isWaitingForSource !== true
    if (end.description !== undefined) outliers.failed(methodKey, lastNode, end.description)
    // However the caller has ended the stream, the provider has worked for as long as it was wanted.
    else if (this.#hasItems) outliers.completed(methodKey, lastNode)
    else if (end.outcome === 'ok') outliers.succeeded(methodKey, lastNode, this.#sentAt)
    else if (end.outcome === 'timeout' && isProviderLate) outliers.timedOut(methodKey, lastNode, this.#sentAt)
  }

  /** Records how long the caller has waited for its promise. A stream may never end, so its first item counts as success. */
  #accountForResponse({ description, failure, outcome = 'error' }: CallEnd, ms: number): void {
    const { conditions, responseTimes } = this.channel.core.processes
    const { kind, method, module, node } = this
    if (kind !== undefined)
      responseTimes.record(kind, module, method, this.#openedAfterMs ?? ms, outcome, failure?.error)
    // An idle stream is no problem.
    if (this.#openedAfterMs !== undefined) return

    if (outcome === 'ok' || description !== undefined) timeouts.clearTimeouts(conditions, this)
    else if (hasCode(failure?.error, 'ERR_RPC_UNDEF')) timeouts.recordMissingMethod(conditions, this.label)
    else if (outcome === 'timeout') {
      const isUnprovided = this.lastNode === undefined && this.router.lacksProvider?.(this)
      const waitedMs = hasCode(failure?.error, 'ERR_TIMEOUT') ? this.#timeoutMs : ms
      if (isUnprovided) timeouts.recordMissingProvider(conditions, this.label, waitedMs)
      else timeouts.recordTypedTimeout(conditions, this, waitedMs, node?.name)
    }
  }

  /** While a call uploads, its timeout limits inactivity. */
  #restartTimeout(): void {
    if (this.queue === undefined) return
    this.queue.remove(this)
    this.channel.deadlines.add(this, this.#timeoutMs)
  }

  #extend({ expiresAt, outer }: InheritedDeadline): void {
    const { core, deadlines, transport } = this.channel
    const remainingMs = Math.ceil(Math.min(expiresAt - core.options.clock.now(), remainingMsOf(outer)))
    const addedMs = core.options.clock.now() + remainingMs - this.deadline
    if (this.isSettled || !(addedMs > 0)) return

    this.queue?.remove(this)
    this.deadline = Number.POSITIVE_INFINITY
    this.#timeoutMs = Math.round(this.#timeoutMs + addedMs)
    deadlines.add(this, remainingMs)
    if (this.node === undefined) return
    transport.notify(this.node, [wire.EXTEND, this.attemptId, Number.isFinite(remainingMs) ? remainingMs : undefined])
  }

  #receiveStream(node: Atom): void {
    const acknowledge = (count: number): void => this.channel.transport.notify(node, [wire.ACK, this.attemptId, count])
    this.#consumer = new StreamConsumer({ acknowledge, cancel: () => this.finish(CANCELED) }, this.#settings.readAhead)
    const stream = new CallIterator(this.#consumer, this)
    this.#result?.resolve(stream)
    this.#result = undefined
    this.startStreaming(stream)
    this.#openedAfterMs = this.channel.core.options.clock.now() - this.#startedAt
    timeouts.clearTimeouts(this.channel.core.processes.conditions, this)

    this.router.released?.(this, node, true)
    if (this.router.streaming !== undefined) this.onEnd(this.router.streaming(this, node))
    this.settled()
  }

  #receiveItems(items: readonly Term[], bytes: number): void {
    const key = this.#hasItems ? undefined : this.methodKey
    if (key !== undefined) this.channel.outliers.answered(key, this.node as Atom, this.#sentAt)
    if (!this.#hasItems) this.#accountForResponse(SUCCEEDED, 0)
    this.#hasItems = true
    const error = this.#consumer?.push(items, bytes)
    if (error !== undefined) this.fail(error)
  }

  #startTrace(node: Atom): void {
    const { options, processes, self } = this.channel.core
    const describe = (): TracedCall => ({ kind: 'rpc', self: self.name, node: node.name, target: this.#signature })
    this.#trace = this.#inCallerContext?.(() =>
      OutgoingCall.begin(processes.tracer, describe, options.clock.now() - this.#startedAt),
    )
  }
}
