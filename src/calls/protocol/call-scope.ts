// A call has one scope on each side, which owns everything that the call needs there and is the only judge of when the
// call has ended. Local, remote, forwarded and actor calls all go through these states:
//
//   state      meaning                            event                                     next
//   ---------  ---------------------------------  ----------------------------------------  ---------
//   running    There is no result yet. The call   the result is a stream                    streaming
//              waits for a provider or a slot,    `finish`: a result, an error, a refusal,  closing
//              or its code runs. Only this        a timeout, a cancellation, a lost
//              state has a timeout.               connection or a closed node
//
//   streaming  Items flow. The call keeps its     `finish`: the last item, an error, a      closing
//              signal, slot, uploads, guards      cancellation, a lost connection, a closed
//              and span, and is never retried.    node, or the stream is garbage collected
//
//   closing    The outcome is final and has been  the method has returned, and every        closed
//              accounted for. Every cleanup has   cleanup has settled
//              started. The call keeps its slot.
//
//   closed     The node holds no reference to
//              the call.
//
// Most calls pass through `closing` synchronously. `TypedCall` is the caller's scope, and `ProviderScope` the provider's.
// A proxy's interceptors may send any number of calls, so they have a scope around those: `InterceptedCall`.
import { isPromiseLike } from '../../base/promise-like.ts'
import { nextTurn } from '../../base/turn.ts'
import type { CallOutcome } from '../../erlang/process/response-times.ts'
import type { Term } from '../../erlang/term/index.ts'

/** Holds an error, which can be any value, including `undefined`. */
export type Failure = { readonly error: unknown }

/** How a call has ended. */
export interface CallEnd {
  /** Undefined if the call is accounted for elsewhere, as it is when a provider redirects it. */
  readonly outcome?: CallOutcome | undefined
  readonly failure?: Failure | undefined
  /** The error that the provider has replied with, from `describeError`. */
  readonly description?: Term
}

export const SUCCEEDED: CallEnd = { outcome: 'ok' }
export const CANCELED: CallEnd = { outcome: 'canceled' }

/**
 * The fallback for a stream that the application has abandoned. A scope can lead back to its stream through a signal or
 * an argument, so a strong reference here would keep both alive forever.
 */
const abandonedStreams = new FinalizationRegistry<WeakRef<CallScope>>((scope) => scope.deref()?.finish(CANCELED))

/** The lifetime of a call on one side. */
export abstract class CallScope {
  #state: 'running' | 'streaming' | 'closing' | 'closed' = 'running'
  #cleanups: ((end: CallEnd) => unknown)[] | undefined
  /** Set from `closing` on. */
  #end: CallEnd | undefined
  /** The number of things that `closing` waits for. The first is `finish` itself. */
  #holds = 1

  /** Interceptors get the scope as `call`, and may have added properties with short names such as `state`. */
  get scopeState(): 'running' | 'streaming' | 'closing' | 'closed' {
    return this.#state
  }

  get hasEnded(): boolean {
    return this.#end !== undefined
  }

  /**
   * Gives the scope a resource. `cleanup` runs once when the call ends, or immediately if it has ended. It must neither
   * throw nor reject. If it returns a promise, the scope stays in `closing` until that resolves.
   */
  onEnd(cleanup: (end: CallEnd) => unknown): void {
    if (this.#end === undefined) {
      this.#cleanups ??= []
      this.#cleanups.push(cleanup)
      return
    }
    const cleaning = cleanup(this.#end)
    if (!isPromiseLike(cleaning)) return
    this.addHold()
    void cleaning.then(() => this.dropHold())
  }

  /** Ends the call. The first outcome wins, and later ones are ignored. */
  finish(end: CallEnd): void {
    if (this.hasEnded) return
    const cleanups = this.#cleanups
    const wasStreaming = this.#state === 'streaming'
    this.#state = 'closing'
    this.#end = end
    this.#cleanups = undefined

    this.ended(end, wasStreaming)
    if (cleanups !== undefined) for (const cleanup of cleanups) this.onEnd(cleanup)
    this.dropHold()
  }

  /** Defined if the scope's stream comes straight from a provider. Cancels the stream, and fails further reads. */
  interrupt?(): void

  /** @param stream what the application reads. The scope must not reference it, or it could never be collected. */
  protected startStreaming(stream?: object): void {
    this.#state = 'streaming'
    // Weak references are costly for the garbage collector, and a short stream arrives whole within this turn.
    if (stream !== undefined) nextTurn(() => this.hasEnded || abandonedStreams.register(stream, new WeakRef(this)))
  }

  /** Keeps the scope from closing until the matching `dropHold`. */
  protected addHold(): void {
    this.#holds++
  }

  protected dropHold(): void {
    if (--this.#holds > 0 || this.#state === 'closed') return
    this.#state = 'closed'
    this.closed?.()
  }

  /** Runs once, on entering `closing` and before the cleanups. */
  protected abstract ended(end: CallEnd, wasStreaming: boolean): void
  /** Runs once, on entering `closed`. */
  protected closed?(): void
}
