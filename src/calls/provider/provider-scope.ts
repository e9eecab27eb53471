import { withoutContext } from '../../base/async-context.ts'
import { wallClock } from '../../base/timers.ts'
import { nextTurn } from '../../base/turn.ts'
import type { Term } from '../../erlang/term/index.ts'
import { reportCleanupFailure } from '../context/cleanup-failures.ts'
import type { CallMeta, ServedCall } from '../context/current-call.ts'
import { CANCELED, type CallEnd, CallScope, type CallState, type Failure } from '../protocol/call-scope.ts'
import type { MethodStats } from '../protocol/call-stats.ts'
import { isRegisteredError } from '../protocol/errors.ts'
import type { SourceReader } from '../streams/streams.ts'
import type { ConcurrencyLimiter, Ticket } from './limiter.ts'
import type { ServedCalls, ServedEntry } from './served-calls.ts'

/**
 * A call on its provider, whichever protocol it has arrived by; see `protocol/call-scope.ts`. Interceptors get this object and
 * may log it, so `meta` and the node's internals are private fields.
 */
export abstract class ProviderScope implements ServedCall {
  abstract readonly caller: string
  /** Empty until the method runs. */
  abstract readonly module: string
  abstract readonly actorId: string | undefined
  abstract readonly method: string
  abstract readonly remainingMs: number
  /** Whether the call counts toward its caller's `limits.spawnedPerPeer`. */
  abstract readonly countsTowardLimit: boolean
  args: readonly unknown[]
  hasValidArgs: boolean | undefined = undefined
  /** Whether the caller has stopped waiting. */
  isCanceled = false
  /** Whether a leaving node waits for the call. */
  delaysLeave = true
  /** Set by the handler once it has found the method. */
  stats: MethodStats | undefined = undefined
  /** On the node's clock. */
  protected readonly arrivedAt: number
  /** When the method started. Set only while the node measures the durations of its handlers. */
  protected ranAt: number | undefined = undefined
  readonly #served: ServedCalls
  readonly #scope = new CallScope(() => this.#closed())
  readonly #entry: ServedEntry
  #meta: CallMeta | undefined
  #ticket: Ticket | undefined
  #controller: AbortController | undefined
  /** JavaScript cannot stop a method, so a canceled call can end long before its method returns. */
  #hasReturned = false

  constructor(served: ServedCalls, args: readonly unknown[], now: number, meta?: CallMeta) {
    this.#served = served
    this.#entry = served.add(this)
    this.args = args
    this.arrivedAt = now
    this.#meta = meta
    this.#scope.addHold()
  }

  protected get served(): ServedCalls {
    return this.#served
  }

  get meta(): CallMeta {
    this.#meta ??= {}
    return this.#meta
  }

  set meta(meta: CallMeta) {
    this.#meta = { ...meta }
  }

  get deadline(): number {
    return wallClock() + Math.round(this.remainingMs)
  }

  /** Created on first use, because most methods never use it. */
  get signal(): AbortSignal {
    this.#controller ??= new AbortController()
    if (this.isCanceled) this.#controller.abort()
    return this.#controller.signal
  }

  get isFinished(): boolean {
    return this.#hasReturned && this.hasEnded
  }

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

  /** Called when the caller gives up or disconnects, or this node shuts down. */
  cancel(reason?: unknown, end = CANCELED): void {
    if (this.hasEnded) return
    this.isCanceled = true
    withoutContext(() => this.#controller?.abort(reason))
    if (this.isQueued) this.returned()
    this.finish(end)
  }

  get scopeState(): CallState {
    return this.#scope.state
  }

  get hasEnded(): boolean {
    return this.#scope.hasEnded
  }

  onEnd(cleanup: (end: CallEnd) => unknown): void {
    this.#scope.onEnd(cleanup)
  }

  finish(end: CallEnd): void {
    if (!this.#scope.end(end)) return
    this.#account(end)
    if (this.#hasReturned) this.finished?.()
    this.#scope.cleanUp()
    if (this.scopeState === 'closed') return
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

  protected startStreaming(): void {
    this.#scope.startStreaming()
    this.#ticket?.limiter.markStream(this.#ticket)
  }

  logCleanupFailure(reader: SourceReader): SourceReader {
    reader.onCleanupFailure ??= (error) => reportCleanupFailure(this.#served.core, this, error)
    return reader
  }

  /** Notes that the method has returned or thrown, or will never run. Idempotent. */
  protected returned(): void {
    if (this.#hasReturned) return
    this.#hasReturned = true
    if (this.hasEnded) this.finished?.()
    this.#scope.dropHold()
  }

  /** Classifies an error that the call ends with. */
  protected endWith(description: Term, failure?: Failure): CallEnd {
    const isExpected = this.hasValidArgs === false || isRegisteredError(description)
    return { outcome: isExpected ? 'expected' : 'error', description, failure }
  }

  /** The one place where a provider's metrics and problem reports learn about a call. Every call is timed. */
  #account({ description, outcome }: CallEnd): void {
    if (outcome === undefined) return
    const { core, failures } = this.#served
    const now = core.options.clock.now()
    this.stats?.record(outcome, now - this.arrivedAt)

    if (outcome === 'error' && this.module !== '') failures.failed(this, description)
    else if (outcome === 'ok' || (outcome === 'expected' && this.hasValidArgs !== false)) failures.succeeded(this)

    if (this.ranAt === undefined) return
    // An actor's error is known only by its description.
    const { classes, code = 'error' } = (description ?? {}) as { classes?: string[]; code?: string }
    const result = outcome === 'ok' ? 'ok' : classes?.includes('TsunagiError') ? code : 'error'
    const describe = (): string => `${this.module}:${this.method}/${this.args.length}`
    core.processes.durations.served.record('rpc', now - this.ranAt, result, describe)
  }

  /** Runs once, when `isFinished` becomes true. Only cleanups may still be running. */
  protected finished?(): void

  #closed(): void {
    this.#served.remove(this.#entry)
    this.freeSlot()
  }

  protected freeSlot(): void {
    const ticket = this.#ticket
    this.#ticket = undefined
    ticket?.limiter.remove(ticket)
  }
}
