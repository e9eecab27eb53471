import { withoutContext } from '../../base/async-context.ts'
import { wallClock } from '../../base/timers.ts'
import { nextTurn } from '../../base/turn.ts'
import type { Term } from '../../erlang/term/index.ts'
import { reportCleanupFailure } from '../context/cleanup-failures.ts'
import type { CallMeta, ServedCall } from '../context/current-call.ts'
import { CANCELED, type CallEnd, CallScope, type CallState, type Failure } from '../protocol/call-scope.ts'
import { isRegisteredError } from '../protocol/errors.ts'
import type { IncomingUploads } from '../streams/incoming-uploads.ts'
import type { SourceReader } from '../streams/streams.ts'
import type { ConcurrencyLimiter, Ticket } from './limiter.ts'
import type { MethodTable } from './methods.ts'
import type { ServedCalls, ServedEntry } from './served-calls.ts'
import type { CallTiming } from './served-observer.ts'

/** What has arrived, by either protocol. */
export interface Arrival extends CallTiming {
  readonly caller: string
  /** Identifies the callee within its service, such as the name of a module. It comes from a peer. */
  readonly target: Term
  readonly method: string
  /** Whether a leaving node waits for the call. */
  readonly delaysLeave: boolean
  /** Whether an unfinished call counts toward its caller's `limits.spawnedPerPeer`. */
  readonly isCounted: boolean
  /** Called once, when the call has ended and its method has returned. */
  release?(): void
}

/**
 * A call as its method and its interceptors see it, whichever protocol it has arrived by. It owns the call's deadline,
 * signal, `concurrency` slot and scope, and sends nothing. Interceptors may log it, so `meta` and the node's internals are
 * private fields.
 */
export class MethodCall implements ServedCall {
  readonly caller: string
  readonly method: string
  args: readonly unknown[]
  hasValidArgs: boolean | undefined = undefined
  /** Whether the caller has stopped waiting. */
  isCanceled = false
  uploads: IncomingUploads | undefined = undefined
  readonly #served: ServedCalls
  readonly #arrival: Arrival
  readonly #scope: CallScope = new CallScope(this)
  readonly #entry: ServedEntry
  #methods: MethodTable | undefined
  #meta: CallMeta | undefined
  /** On the node's clock. */
  #expiresAt: number
  #deadlineWatchers: Set<() => void> | undefined
  #ticket: Ticket | undefined
  #controller: AbortController | undefined
  /** JavaScript cannot stop a method, so a canceled call can end long before its method returns. */
  #hasReturned = false

  constructor(served: ServedCalls, arrival: Arrival, args: readonly unknown[], expiresAt: number, meta?: CallMeta) {
    this.caller = arrival.caller
    this.method = arrival.method
    this.args = args
    this.#served = served
    this.#arrival = arrival
    this.#entry = served.add(this)
    this.#expiresAt = expiresAt
    this.#meta = meta
    this.#scope.addHold()
  }

  /** Empty until the method runs. */
  get module(): string {
    return this.#methods?.name ?? ''
  }

  get actorId(): string | undefined {
    return this.#methods?.actorIdOf?.(this.#arrival.target)
  }

  get meta(): CallMeta {
    this.#meta ??= {}
    return this.#meta
  }

  set meta(meta: CallMeta) {
    this.#meta = { ...meta }
  }

  /** Created on first use, because most methods never use it. */
  get signal(): AbortSignal {
    this.#controller ??= new AbortController()
    if (this.isCanceled) this.#controller.abort()
    return this.#controller.signal
  }

  get scopeState(): CallState {
    return this.#scope.state
  }

  get hasEnded(): boolean {
    return this.#scope.hasEnded
  }

  get isFinished(): boolean {
    return this.#hasReturned && this.hasEnded
  }

  get delaysLeave(): boolean {
    return this.#arrival.delaysLeave
  }

  get countsTowardLimit(): boolean {
    return !this.isFinished && this.#arrival.isCounted
  }

  // The deadline

  get deadline(): number {
    return wallClock() + Math.round(this.remainingMs)
  }

  get remainingMs(): number {
    return this.#expiresAt - this.#served.core.options.clock.now()
  }

  /** Whether the call must not start, because it is canceled or its deadline has passed. */
  isAbandoned(now: number): boolean {
    return this.isCanceled || now >= this.#expiresAt
  }

  /** Moves the deadline, unless it is already later. */
  extend(remainingMs: number): void {
    const expiresAt = this.#served.core.options.clock.now() + remainingMs
    if (!(expiresAt > this.#expiresAt)) return
    this.#expiresAt = expiresAt
    this.#notifyDeadlineWatchers()
  }

  watchDeadline(callback: () => void): () => void {
    this.#deadlineWatchers ??= new Set()
    this.#deadlineWatchers.add(callback)
    return () => this.#deadlineWatchers?.delete(callback)
  }

  #notifyDeadlineWatchers(): void {
    if (this.#deadlineWatchers !== undefined) for (const callback of this.#deadlineWatchers) callback()
  }

  // The slot

  get holdsSlot(): boolean {
    return this.#ticket?.isStarted === true
  }

  get isQueued(): boolean {
    return this.#ticket?.isStarted === false
  }

  /** Calls `start` when the limiter has a free slot, unless the call ends first. */
  waitFor(limiter: ConcurrencyLimiter, start: () => void): void {
    const lateAt = this.#served.core.options.clock.now() + this.remainingMs / 2
    this.#ticket = { limiter, start, isStarted: false, bytes: 0, lateAt, isStream: false }
    limiter.add(this.#ticket, this.args)
  }

  freeSlot(): void {
    const ticket = this.#ticket
    this.#ticket = undefined
    ticket?.limiter.remove(ticket)
  }

  // Running and ending

  /** Names the table that has the method. From then on, the call counts as started. */
  bind(methods: MethodTable): void {
    this.#methods = methods
  }

  startStreaming(): void {
    this.#scope.startStreaming()
    this.#ticket?.limiter.markStream(this.#ticket)
  }

  onEnd(cleanup: (end: CallEnd) => unknown): void {
    this.#scope.onEnd(cleanup)
  }

  logCleanupFailure(reader: SourceReader): SourceReader {
    reader.onCleanupFailure ??= (error) => reportCleanupFailure(this.#served.core, this, error)
    return reader
  }

  /** Notes that the method has returned or thrown, or will never run. Idempotent. */
  returned(): void {
    if (this.#hasReturned) return
    this.#hasReturned = true
    if (this.hasEnded) this.#release()
    this.#scope.dropHold()
  }

  /** Classifies an error that the call ends with. */
  endWith(description: Term, failure?: Failure): CallEnd {
    const isExpected = this.hasValidArgs === false || isRegisteredError(description)
    return { outcome: isExpected ? 'expected' : 'error', description, failure }
  }

  /** Called when the caller gives up or disconnects, or this node shuts down. */
  cancel(reason?: unknown, end = CANCELED): void {
    if (this.hasEnded) return
    this.isCanceled = true
    withoutContext(() => this.#controller?.abort(reason))
    if (this.isQueued) this.returned()
    this.finish(end)
  }

  /** Every way of ending a call leads here. */
  finish(end: CallEnd): void {
    if (!this.#scope.end(end)) return
    this.#served.observer.ended(this, this.#arrival, end)
    if (this.#hasReturned) this.#release()
    this.#scope.cleanUp()
    if (this.scopeState !== 'closed') this.#followClosing(end)
  }

  #followClosing(end: CallEnd): void {
    this.#served.watchClosing(this.#entry)
    if (this.isCanceled || end.outcome === 'ok') return

    // A method that has failed closes in this turn, and the nested calls that it has left running must go on. Otherwise
    // an interceptor or a stopped actor has cut the method off, and nothing else would tell it.
    nextTurn(() => {
      if (this.scopeState === 'closed') return
      this.#controller ??= new AbortController()
      withoutContext(() => this.#controller?.abort())
    })
  }

  /** Runs once, when `isFinished` becomes true. Only cleanups may still be running. */
  #release(): void {
    this.#arrival.release?.()
    this.#notifyDeadlineWatchers()
  }

  /** Called by the scope, when the method has returned and every cleanup has settled. */
  scopeClosed(): void {
    this.#served.remove(this.#entry)
    this.freeSlot()
  }
}
