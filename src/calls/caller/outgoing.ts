// A call on its caller, in the order of its life: `start`, `sendTo`, `receive` and `finish`. This file owns the promise
// or the stream that the application gets. Each other concern is a part with its own state:
//
//   CallRequest   the arguments, signals and uploads    CallScope     the state, and the cleanups
//   CallDeadline  the timer                             CallRouter    which node gets the next attempt
//   CallAttempts  the nodes that have the call          CallObserver  traces, metrics and problem reports
//
// Invariants:
//
// - The promise settles once, when the call leaves `running`. Nothing is sent again after that.
// - A stream belongs to the attempt that has opened it, and fails if that attempt's connection is lost.
// - The observer of a call that has started hears exactly once that it has ended.
import { TsunagiError } from '../../base/errors.ts'
import { type Deferred, deferred } from '../../base/wait.ts'
import { noConnection, type RpcTarget, refused, timedOut } from '../../erlang/kernel/rpc/outcome.ts'
import { SchemaError } from '../../erlang/kernel/rpc/schema.ts'
import { outcomeOf } from '../../erlang/process/response-times.ts'
import { type Atom, atom, EncodeError, type Term } from '../../erlang/term/index.ts'
import { findTypeFailure } from '../../erlang/term/opaque-value.ts'
import { noteCanceledCall } from '../context/cleanup-failures.ts'
import {
  CANCELED,
  type CallEnd,
  CallScope,
  cancelWhenAbandoned,
  type StreamOwner,
  SUCCEEDED,
} from '../protocol/call-scope.ts'
import { noteCallFailure, restoreError } from '../protocol/errors.ts'
import * as wire from '../protocol/wire.ts'
import { StreamConsumer } from '../streams/flow-control.ts'
import { alreadyRead } from '../streams/source-guards.ts'
import { CallIterator } from '../streams/streams.ts'
import { budgetFor } from '../streams/window.ts'
import { CallAttempts, type CallRouter } from './call-attempts.ts'
import { CallDeadline } from './call-deadline.ts'
import { type CallDelay, CallObserver } from './call-observer.ts'
import { asIterable, rejectWithCallerStack } from './call-promise.ts'
import { CallRequest, type Destination } from './call-request.ts'
import type { Callee, CallSettings, InheritedDeadline } from './call-settings.ts'
import type { Attempt, CallerChannel } from './caller-channel.ts'

/** A call to a module or an actor. `Routed` is its router's record of it, which also names the callee. */
export class TypedCall<Routed extends Callee = Callee> implements StreamOwner {
  /** Why the current attempt has no reply yet, if its node has said so. */
  delayReason: string | undefined = undefined
  /** Runs just before a call without a result fails, while its node and its router still have it. */
  onFailing: ((error: unknown) => void) | undefined = undefined
  readonly #channel: CallerChannel
  readonly #router: CallRouter<Routed>
  readonly #routed: Routed
  readonly #settings: CallSettings
  readonly #scope = new CallScope()
  readonly #request: CallRequest
  readonly #deadline: CallDeadline
  readonly #attempts: CallAttempts<Routed>
  /** Set once the call has started. */
  #observer: CallObserver | undefined
  /** Set while the call is `running`. After that, the promise would keep an abandoned stream from being collected. */
  #result: Deferred<unknown> | undefined = deferred()
  #consumer: StreamConsumer | undefined
  #delaysLeave = false
  /** Whether `start` has returned. */
  #hasWaited = false

  /** @throws EncodeError */
  constructor(
    channel: CallerChannel,
    router: CallRouter<Routed>,
    routed: Routed,
    args: readonly unknown[],
    settings: CallSettings,
  ) {
    this.#channel = channel
    this.#router = router
    this.#routed = routed
    this.#settings = settings
    this.#deadline = new CallDeadline(channel, settings.timeout, this)
    this.#attempts = new CallAttempts(channel, router, routed)
    this.#request = new CallRequest(channel, routed, args, settings, this)
  }

  get hasUploads(): boolean {
    return this.#request.uploads !== undefined
  }

  /** Whether the caller's promise has its value. */
  get isSettled(): boolean {
    return this.#scope.state !== 'running'
  }

  get hasEnded(): boolean {
    return this.#scope.hasEnded
  }

  /** Describes the call for an `RpcError`. */
  get target(): RpcTarget {
    const { method, module, pinnedNode } = this.#routed
    const node = this.#attempts.lastNode?.name ?? pinnedNode ?? 'any node'
    return { node, module: atom(module), name: atom(method), arity: this.#request.arity }
  }

  onEnd(cleanup: () => unknown): void {
    this.#scope.onEnd(cleanup)
  }

  // Sending

  /**
   * Hands the call to its router. The caller cannot know yet whether the method streams, so the promise is also an async
   * iterable.
   */
  start(): Promise<unknown> {
    const { core, isClosed } = this.#channel
    const { promise } = this.#result as Deferred<unknown>
    const { signals } = this.#request
    const aborted = signals.length === 0 ? undefined : signals.find((signal) => signal.aborted)

    if (aborted !== undefined) this.#giveUp(aborted.reason)
    else if (isClosed) this.#giveUp(new TsunagiError('ERR_CLOSED', `the node ${core.self.name} is closed`))
    else this.#dispatch()
    return asIterable(promise)
  }

  #dispatch(): void {
    const channel = this.#channel
    const { arity, signals } = this.#request
    const { inherited } = this.#settings
    this.#observer = new CallObserver(channel, this.#routed, arity, this.#deadline.start())
    this.#delaysLeave = !channel.isLeaving
    if (this.#delaysLeave) channel.callsToDrain++

    if (signals.length > 0 || inherited !== undefined) this.#watch(signals, inherited)
    this.#router.dispatch(this.#routed)
    this.#hasWaited = true
  }

  /** Follows whatever can end the call early, or move its deadline. */
  #watch(signals: readonly AbortSignal[], inherited: InheritedDeadline | undefined): void {
    if (signals.length > 0) this.onEnd(wire.onAnyAbort(signals, (reason) => this.#giveUp(reason, true)))
    const stopWatching = inherited?.outer.watchDeadline?.(() => this.#extendDeadline(inherited))
    if (stopWatching !== undefined) this.onEnd(stopWatching)
  }

  /** Starts an attempt, and lets the previous one continue. Returns false if the node is not connected. */
  sendTo(node: Atom, destination: Destination): boolean {
    const { transport } = this.#channel
    if (!transport.isConnected(node)) return false
    if (this.isSettled) return true

    const traceToken = this.#observer?.sending(node, this.#hasWaited)
    const attempt = this.#attempts.begin(node, this)
    this.delayReason = undefined
    try {
      transport.send(node, this.#request.toMessage(attempt.id, destination, this.#deadline, traceToken))
    } catch (error) {
      this.#attempts.end(attempt, false)
      this.fail(EncodeError.of(error, wire.ARGS_FIELD))
    }
    return true
  }

  #extendDeadline(inherited: InheritedDeadline): void {
    const remainingMs = this.isSettled ? undefined : this.#deadline.extend(inherited)
    const { current } = this.#attempts
    if (remainingMs === undefined || current === undefined) return
    this.#channel.transport.notify(current.node, [
      wire.EXTEND,
      current.id,
      Number.isFinite(remainingMs) ? remainingMs : undefined,
    ])
  }

  /** While a call uploads, its timeout limits inactivity. */
  uploadProgressed(): void {
    this.#deadline.restart()
  }

  uploadFailed(error: unknown): void {
    this.#giveUp(error)
  }

  // Receiving

  /** Handles a message from the node of an attempt. */
  receive(attempt: Attempt, message: wire.WireMessage, bytes: number): void {
    const kind = message[wire.KIND_FIELD]
    const value = message[wire.REPLY_FIELD]
    // A later attempt cannot be given the stream that an earlier one has opened.
    if (!this.#attempts.accepts(attempt, this.#routed.isIdempotent === true || kind === wire.STREAM)) return

    if (kind === wire.RESULT) return this.#receiveResult(attempt, value)
    if (kind === wire.ERROR) {
      this.#attempts.end(attempt, true)
      return this.fail(this.restoreError(value), value)
    }
    if (kind === wire.ITEM) return this.#receiveItems(message.slice(wire.REPLY_FIELD), bytes)
    if (kind === wire.BLOCKED) return this.#consumer?.blocked(value)
    if (kind === wire.PULL) return this.#request.uploads?.pull(attempt.node, attempt.id, value)
    if (this.isSettled) return

    if (kind === wire.STREAM) this.#receiveStream(attempt)
    else if (kind === wire.REFUSED) this.#receiveRefusal(attempt, value)
    else if (kind === wire.DELAYED && typeof value === 'string') this.delayReason = value
  }

  #receiveResult(attempt: Attempt, value: Term): void {
    this.#attempts.end(attempt, true)
    const failure = findTypeFailure(value)
    if (failure !== undefined) return this.fail(failure)
    this.#result?.resolve(value)
    this.finish(SUCCEEDED)
  }

  #receiveRefusal(attempt: Attempt, reason: Term): void {
    // After the deadline, the call's own timer is about to report the timeout.
    if (reason === wire.EXPIRED && this.#deadline.hasPassed) return
    this.#attempts.end(attempt, true)
    if (this.#request.uploads?.isRead === true) this.fail(refused(this.target, reason))
    else this.#router.refused(this.#routed, attempt.node, reason)
  }

  #receiveStream(attempt: Attempt): void {
    const { id, node } = attempt
    const { core, transport } = this.#channel
    const control = {
      acknowledge: (count: number, grant: number) => transport.notify(node, [wire.ACK, id, count, grant]),
      cancel: () => this.finish(CANCELED),
    }
    this.#consumer = new StreamConsumer(control, budgetFor(core, node), this.#settings.readAhead)
    const stream = new CallIterator(this.#consumer, this)
    this.#result?.resolve(stream)
    this.#result = undefined
    this.#scope.startStreaming()
    cancelWhenAbandoned(stream, this)
    this.#observer?.streamOpened(node)

    this.#attempts.keepForStream(attempt)
    if (this.#router.streaming !== undefined) this.onEnd(this.#router.streaming(this.#routed, node))
    this.#leaveRunning()
  }

  #receiveItems(items: readonly Term[], bytes: number): void {
    this.#observer?.itemsArrived()
    const error = this.#consumer?.push(items, bytes)
    if (error !== undefined) this.fail(error)
  }

  /** Restores an error that a provider has described. */
  restoreError(description: Term): unknown {
    return restoreError(description, this.#settings.errors, this.#channel.core.options.types)
  }

  /** Called when the connection to the node of an attempt is lost. */
  disconnected(attempt: Attempt): void {
    if (!this.#attempts.accepts(attempt, this.#routed.isIdempotent === true)) return
    this.#attempts.end(attempt, false)
    // A stream that has started cannot be resumed on another node.
    if (this.isSettled) this.fail(noConnection(this.target, undefined))
    else this.#router.lost(this.#routed, attempt.node)
  }

  // Ending

  timeOut(): void {
    const { timeoutMs } = this.#deadline
    this.fail(this.#router.timeoutError?.(this.#routed, timeoutMs) ?? timedOut(this.target, timeoutMs))
  }

  /** Fails the call with an error, which gets the caller's stack trace. @param description see {@link CallEnd} */
  fail(error: unknown, description?: Term): void {
    if (!this.isSettled) this.onFailing?.(error)
    const isInvalid = error instanceof SchemaError && error.of === 'args'
    const isRegistered = error instanceof Error && this.#channel.core.options.types.knowsError(error)
    if (error instanceof Error) this.#result?.resolve(rejectWithCallerStack(error))
    const outcome = isInvalid || isRegistered ? 'expected' : outcomeOf(error, false)
    this.finish({ outcome, failure: { error }, description })
  }

  /** Fails the call with the error of a signal or a source, which belongs to the application and stays unchanged. */
  #giveUp(error: unknown, isAborted = false): void {
    const { method, module } = this.#routed
    if (!this.isSettled && this.#request.isInheritedAbort(error)) noteCanceledCall(error, `${module}.${method}`)
    this.finish({ outcome: isAborted ? outcomeOf(error, true) : 'error', failure: { error } })
  }

  /** Cancels the call's stream. Unlike leaving the loop, this fails further reads. The call does not fail. */
  interrupt(): void {
    if (!this.hasEnded) this.#consumer?.abort({ error: alreadyRead() })
    this.finish(CANCELED)
  }

  /** Every way of ending a call leads here. */
  finish(end: CallEnd): void {
    const wasRunning = !this.isSettled
    if (!this.#scope.end(end)) return

    const { failure, outcome } = end
    if (failure !== undefined) this.#result?.reject(failure.error)
    this.#result = undefined
    this.#consumer?.end(failure && { error: noteCallFailure(failure.error) }, this.#request.signals)
    this.#observer?.ended(end, this.#attempts.lastNode, outcome === 'timeout' ? this.#describeDelay() : undefined)

    this.#attempts.cancelCurrent(outcome !== 'canceled')
    this.#request.uploads?.close()
    if (wasRunning) this.#leaveRunning()
    this.#scope.cleanUp()
  }

  /** Releases what only the `running` state needs. */
  #leaveRunning(): void {
    this.#attempts.cancelEarlier()
    this.#deadline.stop()
    if (this.#delaysLeave) this.#channel.callsToDrain--
    this.#router.settled?.(this.#routed)
  }

  #describeDelay(): CallDelay {
    const { current, lastNode } = this.#attempts
    return {
      timeoutMs: this.#deadline.timeoutMs,
      node: current?.node,
      isExplained: this.delayReason !== undefined,
      isUploadStalled: this.#request.uploads?.isWaitingForSource === true,
      lacksProvider: lastNode === undefined && this.#router.lacksProvider?.(this.#routed) === true,
    }
  }
}
