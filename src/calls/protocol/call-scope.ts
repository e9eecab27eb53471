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
// Most calls pass through `closing` synchronously. A proxy's interceptors may send any number of calls, so they have a
// third scope, around those calls.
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

export type CallState = 'running' | 'streaming' | 'closing' | 'closed'

/** The call that a stream belongs to, on the side that reads it. */
export interface StreamOwner {
  readonly hasEnded: boolean
  onEnd(cleanup: () => unknown): void
  finish(end: CallEnd): void
  /** Defined if the stream comes straight from a provider. Cancels the stream, and fails further reads. */
  interrupt?(): void
}

/** A call can lead back to its stream through a signal or an argument, so a strong reference would keep both alive. */
const abandonedStreams = new FinalizationRegistry<WeakRef<StreamOwner>>((call) => call.deref()?.finish(CANCELED))

/** Cancels a call if its stream is garbage collected. The call must not reference the stream. */
export function cancelWhenAbandoned(stream: object, call: StreamOwner): void {
  // Weak references are costly for the garbage collector, and a short stream arrives whole within this turn.
  nextTurn(() => call.hasEnded || abandonedStreams.register(stream, new WeakRef(call)))
}

/** The state of a call on one side, and the resources that are released when it ends. */
export class CallScope {
  #state: CallState = 'running'
  #cleanups: ((end: CallEnd) => unknown)[] | undefined
  /** Set from `closing` on. */
  #end: CallEnd | undefined
  /** The number of things that `closing` waits for. The first is `cleanUp`. */
  #holds = 1
  readonly #owner: { scopeClosed(): void } | undefined

  constructor(owner?: { scopeClosed(): void }) {
    this.#owner = owner
  }

  get state(): CallState {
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

  startStreaming(): void {
    this.#state = 'streaming'
  }

  /**
   * Makes the outcome final. The first outcome wins, so this returns false if the call has already ended. Otherwise the
   * owner reports the outcome, and then calls `cleanUp`.
   */
  end(end: CallEnd): boolean {
    if (this.#end !== undefined) return false
    this.#state = 'closing'
    this.#end = end
    return true
  }

  cleanUp(): void {
    const cleanups = this.#cleanups
    this.#cleanups = undefined
    if (cleanups !== undefined) for (const cleanup of cleanups) this.onEnd(cleanup)
    this.dropHold()
  }

  /** Keeps the scope from closing until the matching `dropHold`. */
  addHold(): void {
    this.#holds++
  }

  dropHold(): void {
    if (--this.#holds > 0 || this.#state === 'closed') return
    this.#state = 'closed'
    this.#owner?.scopeClosed()
  }
}
