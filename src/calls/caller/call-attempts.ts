// A router may send a call several times, and each time is an *attempt* with its own id. This file owns a call's
// attempts and their entries in the channel. It knows nothing about the call's arguments, deadline or outcome.
//
// Invariants:
//
// - At most one attempt is *current*, and only its messages count.
// - An earlier attempt continues until the call settles. It becomes current again if its node opens a stream, or if the
//   call is idempotent and its node replies or disconnects.
// - The channel tracks every attempt until it finishes or is canceled.
// - The router hears once that an attempt is `released`. For a stream, that is when it opens rather than when it closes.
import type { Atom, Term } from '../../erlang/term/index.ts'
import type { CallTransport } from '../protocol/transport.ts'
import { CANCEL } from '../protocol/wire.ts'
import type { Attempt, CallerChannel } from './caller-channel.ts'

/**
 * Decides where a call goes, and what happens when an attempt fails. Its methods must not throw.
 * `Call` is the router's own record of a call.
 */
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

type AttemptChannel = Pick<CallerChannel, 'track' | 'untrack'> & { readonly transport: Pick<CallTransport, 'notify'> }

/** The attempts of one call. */
export class CallAttempts<Call> {
  current: Attempt | undefined = undefined
  /** The node of the latest attempt, even if that attempt has ended. */
  lastNode: Atom | undefined = undefined
  readonly #channel: AttemptChannel
  readonly #router: CallRouter<Call>
  readonly #routed: Call
  #earlier: Set<Attempt> | undefined
  #isStream = false

  constructor(channel: AttemptChannel, router: CallRouter<Call>, routed: Call) {
    this.#channel = channel
    this.#router = router
    this.#routed = routed
  }

  /** Starts an attempt, whose messages go to `call`, and lets the previous one continue. */
  begin(node: Atom, call: Attempt['call']): Attempt {
    const attempt = this.#channel.track(node, call)
    this.#makeCurrent(attempt)
    return attempt
  }

  /** Whether an attempt's message counts. @param mayResume whether an earlier attempt becomes the current one again */
  accepts(attempt: Attempt, mayResume: boolean): boolean {
    if (attempt === this.current) return true
    if (!mayResume || this.#earlier?.delete(attempt) !== true) return false
    this.#makeCurrent(attempt)
    return true
  }

  /** Keeps the current attempt for the stream that it has opened. */
  keepForStream({ node }: Attempt): void {
    this.#isStream = true
    this.#router.released?.(this.#routed, node, true)
  }

  /** Ends the current attempt. */
  end({ id, node }: Attempt, isAnswered: boolean): void {
    this.current = undefined
    this.#channel.untrack(id)
    if (!this.#isStream) this.#router.released?.(this.#routed, node, isAnswered)
  }

  /** Ends the current attempt, if there is one, and tells its node. */
  cancelCurrent(hasFailed: boolean): void {
    const { current } = this
    if (current === undefined) return
    this.#channel.transport.notify(current.node, [CANCEL, current.id, hasFailed])
    this.end(current, false)
  }

  cancelEarlier(): void {
    const earlier = this.#earlier
    if (earlier === undefined) return
    this.#earlier = undefined
    for (const { id, node } of earlier) {
      this.#channel.transport.notify(node, [CANCEL, id])
      this.#channel.untrack(id)
      this.#router.released?.(this.#routed, node, false)
    }
  }

  #makeCurrent(attempt: Attempt): void {
    if (this.current !== undefined) this.#earlier = (this.#earlier ?? new Set<Attempt>()).add(this.current)
    this.current = attempt
    this.lastNode = attempt.node
  }
}
