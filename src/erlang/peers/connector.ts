// A node's record of one peer: who wants it connected, its link, what it has announced, the signals that wait for the
// link, and the next retry. The attempts themselves belong to a `PeerDial`, which reports only their outcome.
//
// - Signals and callers wait only while there is no link. They are all served by the next link, or fail with the dial.
// - A retry is scheduled only while no dial is pending.
// - The record is released once it has no link, dial, waiter or interest, unless `disconnect` has barred the peer.
import { Backoff } from '../../base/backoff.ts'
import type { Timer } from '../../base/clock.ts'
import { hostOf } from '../../base/node-name.ts'
import { expediteLookup } from '../../base/resolve-host.ts'
import { type Deferred, deferred } from '../../base/wait.ts'
import type { ConnectError } from '../link/errors.ts'
import type { Link, LinkDownReason } from '../link/link.ts'
import { type Atom, atom } from '../term/index.ts'
import type { AutoNamedProcess } from './auto-named-process.ts'
import type { DialResult } from './dial.ts'
import { type DialOwner, PeerDial, type PeerDialOptions } from './peer-dial.ts'

/** What a leaving node may still need other nodes for: calls to actors and writes to stores, or only the writes. */
export type RemainingWork = 'calls' | 'writes' | 'none'

/** If a link stays up this long, the reconnect backoff is reset. */
const STABLE_LINK_MS = 1000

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

/** A queued signal: a function that sends it once the link is up. */
export type QueuedSignal = (link: Link) => void

/** The signals and callers waiting for the link. */
interface LinkWaiters {
  readonly signals: QueuedSignal[]
  /** The encoded size of the queued messages. */
  bytes: number
  /** Shared by all callers of `connect`. */
  connected?: Deferred<Link>
}

const NO_INTERESTS: readonly Interest[] = []

/**
 * Manages the connection to one peer. Topologies, `connectTo` and the mesh register an interest in the peer and withdraw
 * it later. As long as there is an interest, the connector keeps trying to restore a lost link.
 *
 * A node may know thousands of names and has a connector for each, most of them waiting for their turn to dial. Rarely
 * needed state is therefore created lazily.
 */
export class Connector implements DialOwner {
  readonly peer: Atom
  readonly dial: PeerDial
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
  /** What a leaving peer has last reported. */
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
  #backoff: Backoff | undefined
  #redial: { readonly timer: Timer; readonly dueAt: number } | undefined
  #barred = false
  #waiters: LinkWaiters | undefined
  #closed = false

  constructor(name: string, options: ConnectorOptions) {
    this.peer = atom(name)
    this.createdAt = options.clock.now()
    this.#options = options
    this.dial = new PeerDial(this, options)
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

  /** Whether our dial is queued or in progress, or has yielded to the peer's incoming dial. */
  get pending(): boolean {
    return this.dial.pending
  }

  /** Whether a needed peer appears to be running: it accepts connections but does not complete the handshake. */
  get isUnresponsive(): boolean {
    return this.#needsLink && this.dial.isStalled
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
    return this.#redial && Math.max(0, this.#redial.dueAt - this.#options.clock.now())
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
    this.#cancelRedial()
    if (this.#waiters === undefined) this.dial.stop()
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
    const waiters = this.#awaitLink()
    waiters.connected ??= deferred()
    this.#requestDial()
    return waiters.connected.promise
  }

  /** Closes the link, if any, and stops automatic reconnects. */
  disconnect(): void {
    this.#barred = true
    this.#cancelRedial()
    this.dial.abort()
    this.#link?.close('disconnect')
    this.#releaseIfIdle()
  }

  /** Dials immediately instead of waiting out the backoff. Called when discovery finds the peer again. */
  retryNow(): void {
    this.#backoff?.reset()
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
    const waiters = this.#awaitLink()
    waiters.signals.push(signal)
    waiters.bytes += bytes
    this.#requestDial()
    return true
  }

  /** Unlike a background retry, a dial that someone waits for must not queue behind the lookups of absent hosts. */
  #awaitLink(): LinkWaiters {
    expediteLookup(hostOf(this.peer.name))
    this.#waiters ??= { signals: [], bytes: 0 }
    return this.#waiters
  }

  /** Whether no more messages can wait for the link. */
  get isQueueFull(): boolean {
    const { dialQueue, dialQueueBytes = Number.POSITIVE_INFINITY } = this.#options
    return (this.#waiters?.signals.length ?? 0) >= dialQueue || (this.#waiters?.bytes ?? 0) > dialQueueBytes
  }

  yieldFailed(): void {
    if (!this.wanted && this.#waiters === undefined) return this.#releaseIfIdle()
    this.dial.refuseToYield()
    this.#requestDial()
  }

  /** Adopts a connection after its handshake, whichever side initiated it. Replaces any existing link. */
  adopt(connection: DialResult): Link {
    this.dial.connected()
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
    this.ups++
    this.lost = undefined
    this.#cancelRedial()

    const waiters = this.#waiters
    this.#waiters = undefined
    for (const signal of waiters?.signals ?? []) {
      try {
        signal(link)
      } catch (error) {
        this.#options.onUnsent(this, error)
      }
    }
    this.#options.onUp(this, link)
    waiters?.connected?.resolve(link)
    return link
  }

  /** Called when the link has closed. */
  linkDown(link: Link, reason: LinkDownReason, error: Error | undefined): void {
    if (this.#link !== link) return
    this.#link = undefined
    this.lost = { reason, at: this.#options.clock.now() }
    this.#options.onDown(this, link, reason, error)
    if (reason === 'replaced') return
    if (this.#options.clock.now() - this.#upSince >= STABLE_LINK_MS) this.#backoff?.reset()
    this.#scheduleRedial()
    this.#releaseIfIdle()
  }

  close(): void {
    this.#closed = true
    this.#interests = NO_INTERESTS
    this.#cancelRedial()
    this.dial.abort()
    this.#link?.close('disconnect')
  }

  dialFailed(error: ConnectError): void {
    this.lastError = error
    const waiters = this.#waiters
    this.#waiters = undefined
    if (!this.#closed) {
      this.#scheduleRedial()
      this.#options.onFailed(this, error, waiters?.signals.length ?? 0)
      this.#releaseIfIdle()
    }
    waiters?.connected?.reject(error)
  }

  #requestDial(): void {
    this.#cancelRedial()
    const need = this.#waiters !== undefined ? 'awaited' : this.onlyLearned ? 'learned' : 'wanted'
    this.dial.request(need, () => this.#options.refusal(this))
  }

  #scheduleRedial(): void {
    const isFinal = this.lastError?.permanent === true && this.onlyLearned
    const shouldRetry = this.#interests.some(({ kind }) => kind !== 'once')
    if (isFinal || !shouldRetry || this.#barred || this.#closed || this.pending) return
    if (this.#redial !== undefined) return

    const { clock } = this.#options
    this.#backoff ??= new Backoff()
    const delayMs = this.#backoff.next()
    const timer = clock.after(delayMs, () => this.#requestDial(), { keepAlive: true })
    this.#redial = { timer, dueAt: clock.now() + delayMs }
  }

  #cancelRedial(): void {
    this.#redial?.timer.cancel()
    this.#redial = undefined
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
export interface ConnectorOptions extends ConnectorEvents, PeerDialOptions {
  /** The maximum number of signals queued for a peer while connecting. */
  readonly dialQueue: number
  /** No more signals are queued once their total size exceeds this. */
  readonly dialQueueBytes?: number
  /** Returns an error if dialing the peer is not allowed. */
  refusal(connector: Connector): ConnectError | undefined
  createLink(connection: DialResult, connector: Connector): Link
  /** Called when the connector is no longer needed. */
  onIdle(connector: Connector): void
}
