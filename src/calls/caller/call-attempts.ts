// A router may send a call several times, and each time is an *attempt* with its own id. This file owns a call's
// attempts and their entries in the channel. It knows nothing about the call's arguments, deadline or outcome.
//
// Invariants:
//
// - At most one attempt is *current*, and only its replies reach `receive`. `node` is set exactly while there is one.
// - An earlier attempt continues until the call settles. It becomes current again if its node opens a stream, or if the
//   call is idempotent and its node replies or disconnects.
// - The channel tracks every attempt until it finishes or is canceled.
// - The router hears once that an attempt is `released`. For a stream, that is when it opens rather than when it closes.
import type { Atom, Term } from '../../erlang/term/index.ts'
import { CallScope } from '../protocol/call-scope.ts'
import { CANCEL, KIND_FIELD, STREAM, type WireMessage } from '../protocol/wire.ts'
import type { CallerChannel, TrackedCall } from './caller-channel.ts'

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
  /** The call has its result or its stream, and will not be sent again. */
  settled?(call: Call): void
  /** The call's stream is open on `node`, until the returned function is called. */
  streaming?(call: Call, node: Atom): () => void
  /** Whether no connected node provides the call's module or class. */
  lacksProvider?(call: Call): boolean
  /** Returns a more specific error for a call that has timed out. */
  timeoutError?(call: Call, timeout: number): Error | undefined
}

/** The side of a `TypedCall` that tracks attempts. It is a base class, so that a call allocates no second object. */
export abstract class CallAttempts extends CallScope implements TrackedCall {
  /** Whether the outcome of any attempt will do. Otherwise only the current attempt counts. */
  isIdempotent = false
  /** The node that is handling the current attempt, or sending the stream. */
  node: Atom | undefined = undefined
  /** The node of the latest attempt, even if that attempt has ended. */
  lastNode: Atom | undefined = undefined
  protected readonly channel: CallerChannel
  protected readonly router: CallRouter<CallAttempts>
  #id = 0
  /** The nodes of earlier attempts that are still running, by id. */
  #earlierAttempts: Map<number, Atom> | undefined
  #isStream = false

  constructor(channel: CallerChannel, router: CallRouter<never>) {
    super()
    this.channel = channel
    this.router = router as CallRouter<CallAttempts>
  }

  abstract receive(message: WireMessage, bytes: number): void
  abstract disconnected(): void
  abstract fail(error: unknown): void

  /** Identifies the current attempt in messages. */
  protected get attemptId(): number {
    return this.#id
  }

  /** Makes an attempt the current one, and lets the previous one continue. Without `id`, the attempt is new. */
  protected beginAttempt(node: Atom, id?: number): void {
    this.#setAttemptAside()
    this.node = node
    this.lastNode = node
    this.#id = this.channel.track(this, id)
  }

  protected override startStreaming(stream: object): void {
    this.#isStream = true
    super.startStreaming(stream)
  }

  /** Ends the current attempt, and returns its node. */
  protected endAttempt(isAnswered: boolean): Atom {
    const node = this.node as Atom
    this.node = undefined
    this.channel.untrack(this.#id)
    if (!this.#isStream) this.router.released?.(this, node, isAnswered)
    return node
  }

  /** Ends the current attempt, if there is one, and tells its node. */
  protected cancelAttempt(hasFailed: boolean): void {
    if (this.node === undefined) return
    this.channel.transport.notify(this.node, [CANCEL, this.#id, hasFailed])
    this.endAttempt(false)
  }

  protected cancelEarlierAttempts(): void {
    if (this.#earlierAttempts === undefined) return
    for (const [id, node] of this.#earlierAttempts) {
      this.channel.transport.notify(node, [CANCEL, id])
      this.channel.untrack(id)
      this.router.released?.(this, node, false)
    }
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
      receive: (reply) =>
        (this.isIdempotent || reply[KIND_FIELD] === STREAM) && this.#switchTo(id, node).receive(reply, 0),
      disconnected: () => this.isIdempotent && this.#switchTo(id, node).disconnected(),
      fail: (error) => this.fail(error),
    }
    this.channel.untrack(id)
    this.channel.track(attempt, id)
  }

  /** Makes an earlier attempt the current one. */
  #switchTo(id: number, node: Atom): this {
    this.#earlierAttempts?.delete(id)
    this.channel.untrack(id)
    this.beginAttempt(node, id)
    return this
  }
}
