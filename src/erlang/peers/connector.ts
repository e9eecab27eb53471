import { withoutContext } from '../../base/async-context.ts'
import type { Clock, Timer } from '../../base/clock.ts'
import { errorMessage } from '../../base/errors.ts'
import { queueMicrotask } from '../../base/timers.ts'
import { ConnectError } from '../link/errors.ts'
import type { Link, LinkDownReason } from '../link/link.ts'
import { type Atom, atom } from '../term/index.ts'
import type { AutoNamedProcess } from './auto-named-process.ts'
import type { DialGate, DialProgress, DialRequest, DialResult, OnReached } from './dial.ts'
import { LinkWaiters, type QueuedSignal } from './link-waiters.ts'
import { RedialTimer } from './redial-timer.ts'

/** What a leaving node may still need other nodes for: calls to actors and writes to stores, or only the writes. */
export type RemainingWork = 'calls' | 'writes' | 'none'

/** If a link stays up this long, the reconnect backoff is reset. */
const STABLE_LINK_MS = 1000

/** The abort reason for a dial that yielded to the peer's incoming dial. */
const YIELDED = Symbol('yield')
/** Abort reason of a dial that is no longer needed. */
const CANCELED = Symbol('given up')

/**
 * `firm`: the user asked for the peer. `discovered`: a topology found it. `once`: like `discovered`, but without
 * automatic reconnects. `learned`: the name was only reported by other nodes.
 */
type InterestKind = 'firm' | 'discovered' | 'once' | 'learned'

interface Interest {
  readonly name: string
  readonly kind: InterestKind
}

/** The dials to a peer that have failed since its last link. */
export interface DialFailures {
  /** When the first one failed, in clock time. */
  readonly since: number
  /** The kinds of failure reported so far. Each kind is logged as a warning only once. */
  readonly kinds: readonly string[]
}

const NO_INTERESTS: readonly Interest[] = []

/**
 * Manages the connection to one peer: its link, the dial in progress, the next retry, and the last error. Topologies,
 * `connectTo` and the mesh register an interest in the peer and withdraw it later. As long as there is an interest, the
 * connector keeps trying to restore a lost link.
 *
 * A node may know thousands of names and has a connector for each, most of them waiting for their turn to dial. Rarely
 * needed state is therefore created lazily.
 */
export class Connector implements DialRequest {
  readonly peer: Atom
  /** When the node learned of the peer, in clock time. */
  readonly createdAt: number
  /** The port to dial without asking EPMD. */
  port: number | undefined
  /** Whether the peer is known to be a Tsunagi node. */
  ours = false
  /** Information about the peer's OS process, if the peer's name was generated automatically. */
  autoNamed: AutoNamedProcess | undefined
  /**
   * Set when the peer has announced that it will disconnect: `now`, or `soon` (once its running calls have finished).
   * The value is kept until a new link is established.
   */
  leaving: 'soon' | 'now' | undefined
  /** What a leaving peer has last reported. Nodes before 0.6.0 report nothing. */
  remainingWork: RemainingWork = 'none'
  /** Why the last dial failed; undefined after a success. */
  lastError: ConnectError | undefined
  failures: DialFailures | undefined
  /** The number of links established so far. */
  ups = 0
  /** Why and when (in clock time) the last link was lost. Undefined while connected and before the first link. */
  lost: { readonly reason: LinkDownReason; readonly at: number } | undefined
  readonly #options: ConnectorOptions
  #interests = NO_INTERESTS
  #link: Link | undefined
  #upSince = 0
  /** The gate queue in which this connector is waiting to dial. */
  #queued: 'firm' | 'learned' | undefined
  /** The dial in progress. */
  #dial: AbortController | undefined
  /** Whether the current dial has reached the peer, which then learns this node's name. */
  #hasReachedPeer = false
  /** A timer that runs while waiting for the peer's incoming dial. */
  #yieldTimer: Timer | undefined
  /** Set after the peer's incoming dial failed to produce a link, so that our next dial doesn't yield again. */
  #refusesToYield = false
  #redial: RedialTimer | undefined
  /**
   * Whether the last dial timed out after the host accepted the connection, which suggests a hung or overloaded node.
   */
  #lastDialHung = false
  /** Like `#lastDialHung`, but kept while the next dial is in progress. */
  #appearsHung = false
  #barred = false
  #waiters: LinkWaiters | undefined
  #closed = false

  constructor(name: string, options: ConnectorOptions) {
    this.peer = atom(name)
    this.createdAt = options.clock.now()
    this.#options = options
  }

  get link(): Link | undefined {
    return this.#link
  }

  /** When the link came up, in clock time. Undefined if there is no link. */
  get upSince(): number | undefined {
    return this.#link === undefined ? undefined : this.#upSince
  }

  /** The names of the interests that keep the peer connected, such as `connectTo`. */
  get interests(): readonly string[] {
    return this.#interests.map(({ name }) => name)
  }

  /** Whether there is any interest in the peer. */
  get wanted(): boolean {
    return this.#interests.length > 0
  }

  /** Whether the peer is wanted only because other nodes reported its name. */
  get onlyLearned(): boolean {
    return this.wanted && this.#interests.every(({ kind }) => kind === 'learned')
  }

  /** Whether the user asked for the peer by name. */
  get isRequested(): boolean {
    return this.#interests.some(({ kind }) => kind === 'firm')
  }

  /**
   * Whether the peer may have seen our dial. A dial that has not reached the peer is ignored: if we rejected the peer's
   * dial because of it, the peer could wait for a connection that never arrives.
   */
  get dialling(): boolean {
    return this.#dial !== undefined && (this.#hasReachedPeer || this.#refusesToYield)
  }

  /** Whether our dial is queued or in progress, or has yielded to the peer's incoming dial. */
  get pending(): boolean {
    return this.#queued !== undefined || this.#dial !== undefined || this.#yieldTimer !== undefined
  }

  /** Whether a needed peer appears to be running: it accepts connections but does not complete the handshake. */
  get isUnresponsive(): boolean {
    return this.#needsLink && (this.#appearsHung || (this.#dial !== undefined && this.#hasReachedPeer))
  }

  /** Whether a peer is needed and no dial has failed since it was found or its connection was lost. */
  get awaitsFirstAttempt(): boolean {
    return this.#needsLink && this.lastError === undefined
  }

  get #needsLink(): boolean {
    return this.#link === undefined && (this.wanted || this.pending) && !this.#barred && this.leaving === undefined
  }

  /** Whether `disconnect` has stopped automatic reconnects. `connect` and a new link re-enable them. */
  get barred(): boolean {
    return this.#barred
  }

  /** Milliseconds until the next dial; undefined when none is scheduled. */
  get retryIn(): number | undefined {
    return this.#redial?.dueIn
  }

  get state(): ConnectorState {
    if (this.#link !== undefined) return 'connected'
    if (this.pending) return 'connecting'
    if (this.#barred) return 'barred'
    return this.retryIn === undefined ? 'idle' : 'waiting'
  }

  /**
   * Keeps the peer connected on behalf of `interest`. Does not undo `disconnect`. A `firm` or `discovered` interest
   * retries forever. A `learned` interest stops retrying after a permanent failure (wrong cookie, not allowed). A
   * `once` interest makes one attempt per call.
   */
  want(interest: string, kind: InterestKind = 'firm'): void {
    if (!this.#interests.some((it) => it.name === interest && it.kind === kind)) {
      this.#interests = [...this.#without(interest), { name: interest, kind }]
    }
    if (this.#link === undefined && this.retryIn === undefined && !this.#barred) this.#requestDial()
  }

  /** Withdraws an interest. An existing link stays up; a pending dial is aborted unless something else needs it. */
  unwant(interest: string): void {
    this.#interests = this.#without(interest)
    if (this.wanted) return
    this.#redial?.cancel()
    if (this.#waiters === undefined) this.#stopDial()
    this.#releaseIfIdle()
  }

  /** Withdraws all interests. */
  unwantAll(): void {
    for (const interest of this.interests) this.unwant(interest)
  }

  /** Connects now, undoing `disconnect`. Resolves immediately if there is a link, and joins any dial in progress. */
  connect(): Promise<Link> {
    this.#barred = false
    if (this.#link !== undefined) return Promise.resolve(this.#link)
    this.#waiters ??= new LinkWaiters()
    const { connected } = this.#waiters
    this.#requestDial()
    return connected
  }

  /** Closes the link, if any, and stops automatic reconnects. */
  disconnect(): void {
    this.#barred = true
    this.#redial?.cancel()
    this.#abortPendingDial()
    this.#link?.close('disconnect')
    this.#releaseIfIdle()
  }

  /** Dials immediately instead of waiting out the backoff. Called when discovery finds the peer again. */
  retryNow(): void {
    this.#redial?.reset()
    this.dialNow()
  }

  /** Skips the current delay, but does not reset the backoff. */
  dialNow(): void {
    if (this.#link === undefined && this.wanted && !this.#barred) this.#requestDial()
  }

  /**
   * Queues a signal until there is a link, and dials. Returns false if the queue is full. With `force`, the signal is
   * always queued because the caller relies on its effect, as with a process link or a monitor.
   */
  hold(signal: QueuedSignal, force = false, bytes = 0): boolean {
    if (this.#link !== undefined) {
      signal(this.#link)
      return true
    }

    if (!force && this.isQueueFull) return false
    this.#waiters ??= new LinkWaiters()
    this.#waiters.hold(signal, bytes)
    this.#requestDial()
    return true
  }

  /** Whether no more messages can wait for the link. */
  get isQueueFull(): boolean {
    const { dialQueue, dialQueueBytes = Number.POSITIVE_INFINITY } = this.#options
    return (this.#waiters?.held ?? 0) >= dialQueue || (this.#waiters?.bytes ?? 0) > dialQueueBytes
  }

  /** Starts the dial. Called by the gate. */
  begin(dial: DialProgress): void {
    this.#queued = undefined
    if (this.#isAccepting) {
      dial.done()
      return this.#awaitPeer()
    }
    if (this.#refusesToYield) this.#options.dialler.dismiss(this.peer.name)
    void this.#run(new AbortController(), dial)
  }

  /** Aborts our dial in favor of the peer's. Callers waiting for our dial get the resulting link instead. */
  yieldDial(): void {
    const dial = this.#dial
    if (dial === undefined || this.#refusesToYield) return
    this.#dial = undefined
    dial.abort(YIELDED)
    this.#awaitPeer()
  }

  /** Called when the peer's incoming dial has failed to produce a link. */
  onPeerDialFailed(): void {
    if (this.#yieldTimer !== undefined && !this.#isAccepting) this.#dialWithoutYielding()
  }

  /** Adopts a connection after its handshake, whichever side initiated it. Replaces any existing link. */
  adopt(connection: DialResult): Link {
    // Letting our own dial continue could only produce a duplicate link.
    this.#stopDial()
    this.#yieldTimer?.cancel()
    this.#yieldTimer = undefined
    this.#refusesToYield = false
    this.#link?.close('replaced')

    // The name may now belong to another kind of node.
    this.ours = connection.ours
    this.autoNamed = undefined
    this.leaving = undefined
    this.remainingWork = 'none'
    const link = this.#options.createLink(connection, this)

    this.#link = link
    this.#upSince = this.#options.clock.now()
    this.#barred = false
    this.lastError = undefined
    this.#appearsHung = false
    this.ups++
    this.lost = undefined
    this.#redial?.cancel()

    const waiters = this.#waiters
    this.#waiters = undefined
    waiters?.send(link, (error) => this.#options.onUnsent(this, error))
    this.#options.onUp(this, link)
    waiters?.resolve(link)
    return link
  }

  /** Called when the link has closed. */
  linkDown(link: Link, reason: LinkDownReason, error: Error | undefined): void {
    if (this.#link !== link) return
    this.#link = undefined
    this.lost = { reason, at: this.#options.clock.now() }
    this.#options.onDown(this, link, reason, error)
    if (reason === 'replaced') return
    if (this.#options.clock.now() - this.#upSince >= STABLE_LINK_MS) this.#redial?.reset()
    this.#scheduleRedial()
    this.#releaseIfIdle()
  }

  close(): void {
    this.#closed = true
    this.#interests = NO_INTERESTS
    this.#redial?.cancel()
    this.#abortPendingDial()
    this.#link?.close('disconnect')
  }

  /** Queues a dial at the gate, unless one is queued or in progress. */
  #requestDial(): void {
    // Dial unresponsive peers last, since a few of them could delay every other dial.
    const canWait = this.onlyLearned || this.#lastDialHung
    const kind = this.#waiters !== undefined || !canWait ? 'firm' : 'learned'
    const isPromoted = this.#queued === 'learned' && kind === 'firm'
    if (this.pending && !isPromoted) return

    const { gate } = this.#options
    if (isPromoted) gate.leave(this)
    this.#queued = undefined
    this.#redial?.cancel()

    const refusal = this.#options.refusal(this)
    if (refusal !== undefined) return this.#failAsync(refusal)
    if (this.#isAccepting) return this.#awaitPeer()

    this.#queued = kind
    gate.enter(this, kind === 'learned')
  }

  /** Fails the dial asynchronously, so that the caller has its promise or monitor before the failure arrives. */
  #failAsync(refusal: ConnectError): void {
    const dial = new AbortController()
    this.#dial = dial
    queueMicrotask(() => this.#dialFailed(dial, refusal))
  }

  async #run(dial: AbortController, { done, reached }: DialProgress): Promise<void> {
    this.#dial = dial
    this.#hasReachedPeer = false
    this.#lastDialHung = false

    let isReached = false
    const onReached: OnReached = (by) => {
      isReached = by !== undefined
      if (this.#dial === dial) this.#hasReachedPeer = by === 'peer'
      reached(isReached)
    }

    let connection: DialResult
    try {
      connection = await withoutContext(() =>
        this.#options.dialler.dial(this.peer.name, this.port, dial.signal, onReached),
      )
    } catch (error) {
      done()
      this.#lastDialHung = isReached && isTimeout(error)
      if (!dial.signal.aborted) this.#appearsHung = this.#lastDialHung
      return this.#dialFailed(dial, error)
    }

    done()
    if (dial.signal.aborted) {
      connection.established.carrier.destroy()
      return this.#dialFailed(dial, dial.signal.reason)
    }
    this.#dial = undefined
    this.adopt(connection)
  }

  #dialFailed(dial: AbortController, error: unknown): void {
    // An aborted dial has already been reported.
    if (this.#dial !== dial) return
    this.#dial = undefined
    if (isSimultaneous(error) && !this.#refusesToYield) return this.#awaitPeer()
    this.#refusesToYield = false
    this.#failed(asConnectError(error, this.peer.name))
  }

  /** Whether to wait for the peer's incoming dial. Two simultaneous connections would replace each other. */
  get #isAccepting(): boolean {
    return !this.#refusesToYield && this.#options.dialler.isAccepting(this.peer.name)
  }

  /** Waits for the link that the peer's incoming dial is about to establish. */
  #awaitPeer(): void {
    this.#yieldTimer = this.#options.clock.after(this.#options.yieldTimeoutMs, () => this.#dialWithoutYielding())
  }

  /**
   * Dials without yielding, after the peer's incoming dial has failed. If we always yielded, any client that claimed
   * the peer's name could block our dial indefinitely.
   */
  #dialWithoutYielding(): void {
    this.#yieldTimer?.cancel()
    this.#yieldTimer = undefined
    if (!this.wanted && this.#waiters === undefined) return this.#releaseIfIdle()
    this.#refusesToYield = true
    this.#requestDial()
  }

  /** Aborts the dial and rejects the callers waiting for it. A later `connect` dials again. */
  #abortPendingDial(): void {
    if (!this.pending) return
    const error = dialAborted(this.peer.name)
    this.#stopDial()
    this.#yieldTimer?.cancel()
    this.#yieldTimer = undefined
    this.#failed(error)
  }

  #stopDial(): void {
    if (this.#queued !== undefined) this.#options.gate.leave(this)
    this.#queued = undefined
    const dial = this.#dial
    this.#dial = undefined
    dial?.abort(CANCELED)
  }

  #failed(error: ConnectError): void {
    this.lastError = error
    const waiters = this.#waiters
    this.#waiters = undefined
    if (!this.#closed) {
      this.#scheduleRedial()
      this.#options.onFailed(this, error, waiters?.held ?? 0)
      this.#releaseIfIdle()
    }
    waiters?.reject(error)
  }

  #scheduleRedial(): void {
    const isFinal = this.lastError?.permanent === true && this.onlyLearned
    const shouldRetry = this.#interests.some(({ kind }) => kind !== 'once')
    if (isFinal || !shouldRetry || this.#barred || this.#closed || this.pending) return
    this.#redial ??= new RedialTimer(this.#options.clock)
    this.#redial.schedule(() => this.#requestDial())
  }

  #without(interest: string): readonly Interest[] {
    return this.#interests.filter(({ name }) => name !== interest)
  }

  /** Lets the node discard this connector once it has no state worth keeping. It is kept after a `disconnect`. */
  #releaseIfIdle(): void {
    const isBusy = this.#link !== undefined || this.pending || this.#waiters !== undefined
    if (!isBusy && !this.wanted && !this.#barred) this.#options.onIdle(this)
  }
}

/**
 * `connecting`: a connection attempt is in progress or about to start. `waiting`: the next attempt is scheduled.
 * `barred`: `disconnect` was called. `idle`: no attempt is planned.
 */
export type ConnectorState = 'connected' | 'connecting' | 'waiting' | 'barred' | 'idle'

/** Opens connections to nodes by name. */
export interface Dialer {
  /** Finds a node, connects, and runs the handshake. Rejects with a ConnectError, or the signal's reason. */
  dial(name: string, port: number | undefined, signal: AbortSignal, reached: OnReached): Promise<DialResult>
  /** Whether an incoming handshake from the node has been admitted but has not completed yet. */
  isAccepting(name: string): boolean
  /** Aborts the node's incomplete incoming handshakes. */
  dismiss(name: string): void
}

/** Called when the connection to a peer changes. */
export interface ConnectorEvents {
  onUp(connector: Connector, link: Link): void
  onDown(connector: Connector, link: Link, reason: LinkDownReason, error: Error | undefined): void
  /** Called when a dial fails. `dropped` is the number of queued signals that were lost. */
  onFailed(connector: Connector, error: ConnectError, dropped: number): void
  /** Called when a queued signal could not be sent over the new link and was lost. */
  onUnsent(connector: Connector, error: unknown): void
}

/** Options shared by all of a node's connectors. `onUp` opens the link. */
export interface ConnectorOptions extends ConnectorEvents {
  readonly dialler: Dialer
  readonly clock: Clock
  /** Dials wait here for their turn. */
  readonly gate: DialGate
  /** The maximum number of signals queued for a peer while connecting. */
  readonly dialQueue: number
  /** No more signals are queued once their total size exceeds this. */
  readonly dialQueueBytes?: number
  /** How long to wait for a peer's incoming dial after yielding to it, in milliseconds. */
  readonly yieldTimeoutMs: number
  /** Returns an error if dialing the peer is not allowed. */
  refusal(connector: Connector): ConnectError | undefined
  createLink(connection: DialResult, connector: Connector): Link
  /** Called when the connector is no longer needed. */
  onIdle(connector: Connector): void
}

/** Whether the peer rejected our dial because its own dial takes precedence. */
export function isSimultaneous(error: unknown): boolean {
  return error instanceof ConnectError && error.code === 'ERR_CONNECT_SIMULTANEOUS'
}

/** Whether the peer or its host's EPMD timed out. */
export function isTimeout(error: unknown): boolean {
  if (!(error instanceof ConnectError)) return false
  return (
    error.code === 'ERR_CONNECT_TIMEOUT' || (error.cause as { code?: unknown } | undefined)?.code === 'ERR_EPMD_TIMEOUT'
  )
}

/** Creates the error for a dial that this node aborted. */
export function dialAborted(name: string): ConnectError {
  return new ConnectError(
    'ERR_CONNECT_CLOSED',
    name,
    `${name}: the dial was aborted because this node is disconnecting`,
  )
}

/** Wraps any other error that a dial rejected with. */
export function asConnectError(error: unknown, name: string): ConnectError {
  if (error instanceof ConnectError) return error
  const reason = `${name}: ${errorMessage(error)}`
  return new ConnectError('ERR_CONNECT_CLOSED', name, reason, { cause: error })
}
