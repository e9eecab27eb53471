// The outgoing half of the connection to one peer: its place at the gate, the attempt in progress, and the wait for the
// peer's own dial when both nodes dial at once. The `Connector` decides whether and when to dial, and keeps the result.
//
// - At most one of `#queued`, `#attempt` and `#yieldTimer` is set. The dial is *pending* while one is.
// - Only the attempt in `#attempt` reports its outcome. An aborted attempt's connection is closed, and its error ignored.
// - After a yield that led to no link, the next attempt does not yield, so the peer's name cannot be used to block it.
import { withoutContext } from '../../base/async-context.ts'
import type { Clock, Timer } from '../../base/clock.ts'
import { errorMessage, hasCode } from '../../base/errors.ts'
import { queueMicrotask } from '../../base/timers.ts'
import { ConnectError } from '../link/errors.ts'
import type { Atom } from '../term/index.ts'
import type { DialGate, DialProgress, DialRequest, DialResult, OnReached } from './dial.ts'

/** Abort reason of a dial that is no longer needed. */
const CANCELED = Symbol('given up')

/** Opens connections to nodes by name. */
export interface Dialer {
  /** Finds a node, connects, and runs the handshake. Rejects with a ConnectError, or the signal's reason. */
  dial(name: string, port: number | undefined, signal: AbortSignal, reached: OnReached): Promise<DialResult>
  /** Whether an incoming handshake from the node has been admitted but has not completed yet. */
  isAccepting(name: string): boolean
  /** Aborts the node's incomplete incoming handshakes. */
  dismiss(name: string): void
}

/** Options shared by all of a node's dials. */
export interface PeerDialOptions {
  readonly dialler: Dialer
  readonly clock: Clock
  /** Dials wait here for their turn. */
  readonly gate: DialGate
  /** How long to wait for a peer's incoming dial after yielding to it, in milliseconds. */
  readonly yieldTimeoutMs: number
}

/** Says whom to dial, and receives the outcome. */
export interface DialOwner {
  readonly peer: Atom
  readonly port: number | undefined
  adopt(connection: DialResult): void
  dialFailed(error: ConnectError): void
  /** Called when the peer's incoming dial, to which this one yielded, has produced no link. */
  yieldFailed(): void
}

/** Dials one peer, one attempt at a time. */
export class PeerDial implements DialRequest {
  readonly #owner: DialOwner
  readonly #options: PeerDialOptions
  /** The gate queue in which the next attempt is waiting. */
  #queued: 'firm' | 'learned' | undefined
  /** The attempt in progress. */
  #attempt: AbortController | undefined
  /** Whether the current dial has reached the peer, which then learns this node's name. */
  #hasReachedPeer = false
  /** A timer that runs while waiting for the peer's incoming dial. */
  #yieldTimer: Timer | undefined
  /** Set after the peer's incoming dial failed to produce a link, so that our next dial doesn't yield again. */
  #refusesToYield = false
  /**
   * Whether the last dial timed out after the host accepted the connection, which suggests a hung or overloaded node.
   */
  #lastDialHung = false
  /** Like `#lastDialHung`, but kept while the next dial is in progress. */
  #appearsHung = false

  constructor(owner: DialOwner, options: PeerDialOptions) {
    this.#owner = owner
    this.#options = options
  }

  /**
   * Whether the peer may have seen our dial. A dial that has not reached the peer is ignored: if we rejected the peer's
   * dial because of it, the peer could wait for a connection that never arrives.
   */
  get mayBeSeen(): boolean {
    return this.#attempt !== undefined && (this.#hasReachedPeer || this.#refusesToYield)
  }

  /** Whether our dial is queued or in progress, or has yielded to the peer's incoming dial. */
  get pending(): boolean {
    return this.#queued !== undefined || this.#attempt !== undefined || this.#yieldTimer !== undefined
  }

  /** Whether the peer accepts connections but does not complete the handshake. */
  get isStalled(): boolean {
    return this.#appearsHung || (this.#attempt !== undefined && this.#hasReachedPeer)
  }

  /**
   * Queues an attempt at the gate, unless one is pending.
   *
   * @param need `awaited` if a caller or a signal is waiting, and `learned` if only other nodes have named the peer
   * @param refusal returns an error if dialing the peer is not allowed
   */
  request(need: 'awaited' | 'wanted' | 'learned', refusal: () => ConnectError | undefined): void {
    // Dial unresponsive peers last, since a few of them could delay every other dial.
    const kind = need === 'learned' || (need === 'wanted' && this.#lastDialHung) ? 'learned' : 'firm'
    const isPromoted = this.#queued === 'learned' && kind === 'firm'
    if (this.pending && !isPromoted) return
    this.stop()

    const error = refusal()
    if (error !== undefined) return this.#failAsync(error)
    if (this.#isAccepting) return this.#awaitPeer()

    this.#queued = kind
    this.#options.gate.enter(this, kind === 'learned')
  }

  /** Keeps the next attempt from yielding. Otherwise any client that claimed the peer's name could block it forever. */
  refuseToYield(): void {
    this.#refusesToYield = true
  }

  /** Starts the dial. Called by the gate. */
  begin(dial: DialProgress): void {
    this.#queued = undefined
    if (this.#isAccepting) {
      dial.done()
      return this.#awaitPeer()
    }
    if (this.#refusesToYield) this.#options.dialler.dismiss(this.#owner.peer.name)
    void this.#run(new AbortController(), dial)
  }

  /** Aborts our dial in favor of the peer's. Callers waiting for our dial get the resulting link instead. */
  yield(): void {
    if (this.#attempt === undefined || this.#refusesToYield) return
    this.stop()
    this.#awaitPeer()
  }

  /** Called when the peer's incoming dial has failed to produce a link. */
  onPeerDialFailed(): void {
    if (this.#yieldTimer !== undefined && !this.#isAccepting) this.#yieldFailed()
  }

  /** Ends a queued or running attempt without reporting it. A wait for the peer's dial continues. */
  stop(): void {
    if (this.#queued !== undefined) this.#options.gate.leave(this)
    this.#queued = undefined
    const attempt = this.#attempt
    this.#attempt = undefined
    attempt?.abort(CANCELED)
  }

  /** Ends a pending dial, and reports that it has failed. */
  abort(): void {
    if (!this.pending) return
    const { name } = this.#owner.peer
    const reason = `${name}: the dial was aborted because this node is disconnecting`
    this.stop()
    this.#stopWaiting()
    this.#owner.dialFailed(new ConnectError('ERR_CONNECT_CLOSED', name, reason))
  }

  /** Called when there is a new connection. Letting an attempt continue could only produce a duplicate. */
  connected(): void {
    this.stop()
    this.#stopWaiting()
    this.#refusesToYield = false
    this.#appearsHung = false
  }

  /** Fails the dial asynchronously, so that the caller has its promise or monitor before the failure arrives. */
  #failAsync(refusal: ConnectError): void {
    const dial = new AbortController()
    this.#attempt = dial
    queueMicrotask(() => this.#attemptFailed(dial, refusal))
  }

  async #run(dial: AbortController, { done, reached }: DialProgress): Promise<void> {
    this.#attempt = dial
    this.#hasReachedPeer = false
    this.#lastDialHung = false

    let isReached = false
    const onReached: OnReached = (by) => {
      isReached = by !== undefined
      if (this.#attempt === dial) this.#hasReachedPeer = by === 'peer'
      reached(isReached)
    }

    let connection: DialResult
    try {
      connection = await withoutContext(() =>
        this.#options.dialler.dial(this.#owner.peer.name, this.#owner.port, dial.signal, onReached),
      )
    } catch (error) {
      done()
      this.#lastDialHung = isReached && isTimeout(error)
      if (!dial.signal.aborted) this.#appearsHung = this.#lastDialHung
      return this.#attemptFailed(dial, error)
    }

    done()
    if (dial.signal.aborted) {
      connection.established.carrier.destroy()
      return this.#attemptFailed(dial, dial.signal.reason)
    }
    this.#attempt = undefined
    this.#owner.adopt(connection)
  }

  #attemptFailed(dial: AbortController, error: unknown): void {
    // An aborted dial has already been reported.
    if (this.#attempt !== dial) return
    this.#attempt = undefined
    // The peer has rejected our dial, because its own takes precedence.
    if (hasCode(error, 'ERR_CONNECT_SIMULTANEOUS') && !this.#refusesToYield) return this.#awaitPeer()
    this.#refusesToYield = false
    this.#owner.dialFailed(asConnectError(error, this.#owner.peer.name))
  }

  /** Whether to wait for the peer's incoming dial. Two simultaneous connections would replace each other. */
  get #isAccepting(): boolean {
    return !this.#refusesToYield && this.#options.dialler.isAccepting(this.#owner.peer.name)
  }

  /** Waits for the link that the peer's incoming dial is about to establish. */
  #awaitPeer(): void {
    this.#yieldTimer = this.#options.clock.after(this.#options.yieldTimeoutMs, () => this.#yieldFailed())
  }

  #yieldFailed(): void {
    this.#stopWaiting()
    this.#owner.yieldFailed()
  }

  #stopWaiting(): void {
    this.#yieldTimer?.cancel()
    this.#yieldTimer = undefined
  }
}

/** Whether the peer or its host's EPMD timed out. */
export function isTimeout(error: unknown): boolean {
  if (!(error instanceof ConnectError)) return false
  return (
    error.code === 'ERR_CONNECT_TIMEOUT' || (error.cause as { code?: unknown } | undefined)?.code === 'ERR_EPMD_TIMEOUT'
  )
}

/** Wraps any other error that a dial rejected with. */
function asConnectError(error: unknown, name: string): ConnectError {
  if (error instanceof ConnectError) return error
  const reason = `${name}: ${errorMessage(error)}`
  return new ConnectError('ERR_CONNECT_CLOSED', name, reason, { cause: error })
}
