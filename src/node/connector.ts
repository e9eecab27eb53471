import { Backoff } from '../base/backoff.ts'
import type { Clock, Timer } from '../base/clock.ts'
import { messageOf } from '../base/errors.ts'
import { queueMicrotask } from '../base/timers.ts'
import { type Deferred, deferred } from '../base/wait.ts'
import { ConnectError } from '../link/errors.ts'
import type { Link, LinkDownReason } from '../link/link.ts'
import { type Atom, atom } from '../term/index.ts'
import type { Dial, DialGate, Dialled, OnReached, Turn } from './dial.ts'
import type { Nameless } from './nameless.ts'

/** After a link that was up this long, in milliseconds, the backoff starts from the beginning. */
const STABLE = 1000

/** Abort reason of a dial that gave way to the peer's own. */
const YIELD = Symbol('yield')
/** Abort reason of a dial that is no longer needed. */
const GIVEN_UP = Symbol('given up')

/**
 * `learned`: only other nodes reported the name. `firm`: the user or a topology named it. `once`: the same, but it is
 * not dialled again.
 */
type InterestKind = 'firm' | 'learned' | 'once'

interface Interest {
  readonly name: string
  readonly kind: InterestKind
}

const NONE: readonly Interest[] = []

/**
 * The connection to one peer: its link, the dial under way, when the next dial is due, and why the last one failed.
 * Topologies, `connectTo` and the mesh register an interest in the peer, and withdraw it later. While there is an
 * interest, a lost link is dialled again, however often that takes.
 *
 * A node that knows thousands of names has a connector for each, and most of them wait for their turn to dial. Parts
 * that few connectors need are therefore created on first use.
 */
export class Connector implements Turn {
  readonly peer: Atom
  /** The port to dial without asking EPMD. */
  port: number | undefined
  /** Whether the peer is known to be a Tsunagi node. */
  ours = false
  /** The peer's process, if the peer has no name of its own. */
  nameless: Nameless | undefined
  /**
   * The peer has announced that it will close the link: `now`, or `soon`, when its running calls have ended. Kept after
   * the link is gone, until there is a new one.
   */
  leaving: 'soon' | 'now' | undefined
  /** Why the last dial failed; undefined after a success. */
  lastError: ConnectError | undefined
  /** The kinds of failure since the last link that were logged. Each is a warning only once. */
  failures: readonly string[] | undefined
  /** How many links there have been. */
  ups = 0
  /** Why and when, by the clock, the last link was lost; undefined while there is one, and before the first. */
  lost: { readonly reason: LinkDownReason; readonly at: number } | undefined
  readonly #options: ConnectorOptions
  #interests = NONE
  #link: Link | undefined
  #upSince = 0
  /** The queue in which it waits for its turn to dial. */
  #queued: 'firm' | 'learned' | undefined
  /** The dial under way. */
  #dial: AbortController | undefined
  /** Whether the peer has got this node's name by our dial. */
  #isNamed = false
  /** Runs while it waits for the peer's own dial. */
  #yielded: Timer | undefined
  /** The peer's own dial brought no link, so that ours does not give way again. */
  #insists = false
  #redial: Redial | undefined
  /** In our last dial the host accepted the connection, but the node did not answer: it hangs, or is very busy. */
  #isSilent = false
  /** Like `#isSilent`, but kept while the next dial is in progress. */
  #wasSilent = false
  #barred = false
  #waiters: LinkWaiters | undefined
  #closed = false

  constructor(name: string, options: ConnectorOptions) {
    this.peer = atom(name)
    this.#options = options
  }

  get link(): Link | undefined {
    return this.#link
  }

  /** When the link came up, by the clock; undefined without a link. */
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

  /**
   * Whether the peer may know of a dial of ours. One that has not reached it does not count: if the peer's dial were
   * refused because of it, the peer would wait for nothing.
   */
  get dialling(): boolean {
    return this.#dial !== undefined && (this.#isNamed || this.#insists)
  }

  /** Whether a dial of ours is queued or under way, or the peer's own dial took precedence over it. */
  get pending(): boolean {
    return this.#queued !== undefined || this.#dial !== undefined || this.#yielded !== undefined
  }

  /** Whether it is the first dial that is pending. */
  get isNew(): boolean {
    return this.pending && this.ups === 0 && this.lastError === undefined
  }

  /** Whether a wanted peer appears to be running: it accepts connections but does not complete the handshake. */
  get isUnresponsive(): boolean {
    return this.#isSought && (this.#wasSilent || (this.#dial !== undefined && this.#isNamed))
  }

  /** Whether a peer is wanted and no dial has failed since it was found or its connection was lost. */
  get isUntried(): boolean {
    return this.#isSought && this.lastError === undefined
  }

  get #isSought(): boolean {
    return this.#link === undefined && this.wanted && !this.#barred && this.leaving === undefined
  }

  /** Whether `disconnect` has stopped automatic redialling. `connect` and a new link resume it. */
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
   * Keeps the peer connected on behalf of `interest`. Does not undo `disconnect`. With a `firm` interest, dialling
   * never stops; with a `learned` one, it stops after a permanent failure (cookie, not allowed). With `once`, there is
   * one dial for each call.
   */
  want(interest: string, kind: InterestKind = 'firm'): void {
    if (!this.#interests.some((it) => it.name === interest && it.kind === kind)) {
      this.#interests = [...this.#without(interest), { name: interest, kind }]
    }
    if (this.#link === undefined && this.retryIn === undefined && !this.#barred) this.#seek()
  }

  /** Withdraws an interest. A link that is up stays; a dial is aborted unless something else waits for it. */
  unwant(interest: string): void {
    this.#interests = this.#without(interest)
    if (this.wanted) return
    this.#redial?.cancel()
    if (this.#waiters === undefined) this.#stopDial()
    this.#settle()
  }

  /** Withdraws all interests. */
  unwantAll(): void {
    for (const interest of this.interests) this.unwant(interest)
  }

  /** Connects now, and undoes `disconnect`. Resolves at once if there is a link; joins a dial that is under way. */
  connect(): Promise<Link> {
    this.#barred = false
    if (this.#link !== undefined) return Promise.resolve(this.#link)
    this.#waiters ??= new LinkWaiters()
    const { connected } = this.#waiters
    this.#seek()
    return connected
  }

  /** Closes the link, if any, and stops automatic redialling. */
  disconnect(): void {
    this.#barred = true
    this.#redial?.cancel()
    this.#giveUp()
    this.#link?.close('disconnect')
    this.#settle()
  }

  /** Discovery has found the peer again: dials now instead of at the end of the backoff. */
  retryNow(): void {
    this.#redial?.reset()
    if (this.#link === undefined && this.wanted && !this.#barred) this.#seek()
  }

  /**
   * Keeps a signal until there is a link, and dials. Returns false if too many signals wait already. With `must` the
   * signal is always kept: the caller relies on its effect, as with a link or a monitor.
   */
  hold(signal: Held, must = false): boolean {
    if (this.#link !== undefined) {
      signal(this.#link)
      return true
    }
    if (!must && (this.#waiters?.held ?? 0) >= this.#options.dialQueue) return false
    this.#waiters ??= new LinkWaiters()
    this.#waiters.hold(signal)
    this.#seek()
    return true
  }

  /** Starts the dial. Called by the gate. */
  begin(dial: Dial): void {
    this.#queued = undefined
    if (this.#isAccepting) {
      dial.done()
      return this.#awaitPeer()
    }
    if (this.#insists) this.#options.dialler.dismiss(this.peer.name)
    void this.#run(new AbortController(), dial)
  }

  /** Aborts our own dial in favour of the peer's. Callers that wait for it get the peer's link. */
  yieldDial(): void {
    const dial = this.#dial
    if (dial === undefined || this.#insists) return
    this.#dial = undefined
    dial.abort(YIELD)
    this.#awaitPeer()
  }

  /** The peer's own dial has ended without a link. */
  peerGaveUp(): void {
    if (this.#yielded !== undefined && !this.#isAccepting) this.#insist()
  }

  /** Takes over a connection after its handshake, whichever side dialled. It replaces an existing link. */
  take(dialled: Dialled): Link {
    // If our own dial went on, it could only bring a second link.
    this.#stopDial()
    this.#yielded?.cancel()
    this.#yielded = undefined
    this.#insists = false
    this.#link?.close('replaced')
    // The name may now belong to another kind of node.
    this.ours = dialled.ours
    this.nameless = undefined
    this.leaving = undefined
    const link = this.#options.createLink(dialled, this)
    this.#link = link
    this.#upSince = this.#options.clock.now()
    this.#barred = false
    this.lastError = undefined
    this.#wasSilent = false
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
    if (this.#options.clock.now() - this.#upSince >= STABLE) this.#redial?.reset()
    this.#scheduleRedial()
    this.#settle()
  }

  close(): void {
    this.#closed = true
    this.#interests = NONE
    this.#redial?.cancel()
    this.#giveUp()
    this.#link?.close('disconnect')
  }

  /** Queues a dial at the gate, unless one is queued or under way. */
  #seek(): void {
    // Peers that hang are dialled last: several of them would hold up all others.
    const canWait = this.onlyLearned || this.#isSilent
    const kind = this.#waiters !== undefined || !canWait ? 'firm' : 'learned'
    const isPromoted = this.#queued === 'learned' && kind === 'firm'
    if (this.pending && !isPromoted) return
    const { gate } = this.#options
    if (isPromoted) gate.leave(this)
    this.#queued = undefined
    this.#redial?.cancel()
    const refusal = this.#options.refusal(this)
    if (refusal !== undefined) return this.#refuse(refusal)
    if (this.#isAccepting) return this.#awaitPeer()
    this.#queued = kind
    gate.enter(this, kind === 'learned')
  }

  /** Fails like a dial, but only after the caller has its promise or monitor. */
  #refuse(refusal: ConnectError): void {
    const dial = new AbortController()
    this.#dial = dial
    queueMicrotask(() => this.#dialFailed(dial, refusal))
  }

  async #run(dial: AbortController, { done, reached }: Dial): Promise<void> {
    this.#dial = dial
    this.#isNamed = false
    this.#isSilent = false
    let isReached = false
    const onReached: OnReached = (by) => {
      isReached = by !== undefined
      if (this.#dial === dial) this.#isNamed = by === 'peer'
      reached(isReached)
    }
    let dialled: Dialled
    try {
      dialled = await this.#options.dialler.dial(this.peer.name, this.port, dial.signal, onReached)
    } catch (error) {
      done()
      this.#isSilent = isReached && isTimeout(error)
      if (!dial.signal.aborted) this.#wasSilent = this.#isSilent
      return this.#dialFailed(dial, error)
    }
    done()
    if (dial.signal.aborted) {
      dialled.established.carrier.destroy()
      return this.#dialFailed(dial, dial.signal.reason)
    }
    this.#dial = undefined
    this.take(dialled)
  }

  #dialFailed(dial: AbortController, error: unknown): void {
    // A dial that was aborted has been reported already.
    if (this.#dial !== dial) return
    this.#dial = undefined
    if (isSimultaneous(error) && !this.#insists) return this.#awaitPeer()
    this.#insists = false
    this.#failed(asConnectError(error, this.peer.name))
  }

  /** Whether the peer's own dial is to be awaited. Two connections at once would end each other. */
  get #isAccepting(): boolean {
    return !this.#insists && this.#options.dialler.isAccepting(this.peer.name)
  }

  /** Waits for the link that the peer's own dial is about to make. */
  #awaitPeer(): void {
    this.#yielded = this.#options.clock.after(this.#options.patience, () => this.#insist())
  }

  /** Dials after the peer's own dial has brought no link. Anybody could hold up ours, if it gave way each time. */
  #insist(): void {
    this.#yielded?.cancel()
    this.#yielded = undefined
    if (!this.wanted && this.#waiters === undefined) return this.#settle()
    this.#insists = true
    this.#seek()
  }

  /** Aborts the dial and rejects the callers that wait for it. A later `connect` dials again. */
  #giveUp(): void {
    if (!this.pending) return
    const error = dialAborted(this.peer.name)
    this.#stopDial()
    this.#yielded?.cancel()
    this.#yielded = undefined
    this.#failed(error)
  }

  #stopDial(): void {
    if (this.#queued !== undefined) this.#options.gate.leave(this)
    this.#queued = undefined
    const dial = this.#dial
    this.#dial = undefined
    dial?.abort(GIVEN_UP)
  }

  #failed(error: ConnectError): void {
    this.lastError = error
    const waiters = this.#waiters
    this.#waiters = undefined
    if (!this.#closed) {
      this.#scheduleRedial()
      this.#options.onFailed(this, error, waiters?.held ?? 0)
      this.#settle()
    }
    waiters?.reject(error)
  }

  #scheduleRedial(): void {
    const isFinal = this.lastError?.permanent === true && this.onlyLearned
    const isLasting = this.#interests.some(({ kind }) => kind !== 'once')
    if (isFinal || !isLasting || this.#barred || this.#closed || this.pending) return
    this.#redial ??= new Redial(this.#options.clock)
    this.#redial.schedule(() => this.#seek())
  }

  #without(interest: string): readonly Interest[] {
    return this.#interests.filter(({ name }) => name !== interest)
  }

  /** Lets the node drop this connector when it has nothing left to remember. A `disconnect` is remembered. */
  #settle(): void {
    const isBusy = this.#link !== undefined || this.pending || this.#waiters !== undefined
    if (!isBusy && !this.wanted && !this.#barred) this.#options.onIdle(this)
  }
}

/**
 * `connecting`: a dial is under way, or about to start. `waiting`: the next dial is due later. `barred`: `disconnect`
 * was called. `idle`: it is not dialled.
 */
export type ConnectorState = 'connected' | 'connecting' | 'waiting' | 'barred' | 'idle'

/** Makes connections to the nodes of these names. */
export interface Dialler {
  /** Finds a node, connects, and runs the handshake. Rejects with a ConnectError, or the signal's reason. */
  dial(name: string, port: number | undefined, signal: AbortSignal, reached: OnReached): Promise<Dialled>
  /** Whether a node has dialled this one and was let in, but has not connected yet. */
  isAccepting(name: string): boolean
  /** Ends such dials. */
  dismiss(name: string): void
}

/** Called when the connection to a peer changes. */
export interface ConnectorEvents {
  onUp(connector: Connector, link: Link): void
  onDown(connector: Connector, link: Link, reason: LinkDownReason, error: Error | undefined): void
  /** A dial failed, and `dropped` signals that waited for it are lost. */
  onFailed(connector: Connector, error: ConnectError, dropped: number): void
  /** A signal that waited for the link could not be sent and is lost. */
  onUnsent(connector: Connector, error: unknown): void
}

/** What all connectors of a node share. `onUp` opens the link. */
export interface ConnectorOptions extends ConnectorEvents {
  readonly dialler: Dialler
  readonly clock: Clock
  /** Dials wait here for their turn. */
  readonly gate: DialGate
  /** How many signals may wait for one peer while it is dialled. */
  readonly dialQueue: number
  /** How long to wait for a peer's own dial that took precedence over ours, in milliseconds. */
  readonly patience: number
  /** Returns why the peer may not be dialled at all. */
  refusal(connector: Connector): ConnectError | undefined
  createLink(dialled: Dialled, connector: Connector): Link
  /** The connector is no longer needed. */
  onIdle(connector: Connector): void
}

/** Whether the peer refused our dial because its own dial takes precedence. */
export function isSimultaneous(error: unknown): boolean {
  return error instanceof ConnectError && error.code === 'ERR_CONNECT_SIMULTANEOUS'
}

/** Whether the peer, or the EPMD of its host, did not answer in time. */
export function isTimeout(error: unknown): boolean {
  if (!(error instanceof ConnectError)) return false
  return (
    error.code === 'ERR_CONNECT_TIMEOUT' || (error.cause as { code?: unknown } | undefined)?.code === 'ERR_EPMD_TIMEOUT'
  )
}

/** This node has aborted its dial. */
export function dialAborted(name: string): ConnectError {
  return new ConnectError('ERR_CONNECT_CLOSED', name, `${name}: the dial was aborted because this node disconnects`)
}

/** Wraps any other error that a dial rejected with. */
export function asConnectError(error: unknown, name: string): ConnectError {
  if (error instanceof ConnectError) return error
  const reason = `${name}: ${messageOf(error)}`
  return new ConnectError('ERR_CONNECT_CLOSED', name, reason, { cause: error })
}

/** Schedules the next dial to a peer, after growing delays. */
export class Redial {
  readonly #clock: Clock
  readonly #backoff = new Backoff()
  #timer: Timer | undefined
  #at = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Milliseconds until the next dial; undefined when none is scheduled. */
  get dueIn(): number | undefined {
    return this.#timer === undefined ? undefined : Math.max(0, this.#at - this.#clock.now())
  }

  /** Calls `dial` after the next delay, unless a dial is scheduled already. */
  schedule(dial: () => void): void {
    if (this.#timer !== undefined) return
    const delay = this.#backoff.next()
    this.#at = this.#clock.now() + delay
    const due = (): void => {
      this.#timer = undefined
      dial()
    }
    this.#timer = this.#clock.after(delay, due, { keepAlive: true })
  }

  cancel(): void {
    this.#timer?.cancel()
    this.#timer = undefined
  }

  /** Starts again with short delays. */
  reset(): void {
    this.#backoff.reset()
  }
}

/** A signal that waits for a link, and is then sent over it. */
export type Held = (link: Link) => void

/** The signals and callers that wait for the link to a peer. */
export class LinkWaiters {
  readonly #held: Held[] = []
  #connected: Deferred<Link> | undefined

  /** How many signals wait. */
  get held(): number {
    return this.#held.length
  }

  /** Resolves with the link. All callers get the same promise. */
  get connected(): Promise<Link> {
    this.#connected ??= deferred()
    return this.#connected.promise
  }

  hold(signal: Held): void {
    this.#held.push(signal)
  }

  /** Sends the waiting signals in order. If one cannot be sent, the others still are. */
  send(link: Link, onUnsent: (error: unknown) => void): void {
    for (const signal of this.#held.splice(0)) {
      try {
        signal(link)
      } catch (error) {
        onUnsent(error)
      }
    }
  }

  resolve(link: Link): void {
    this.#connected?.resolve(link)
  }

  reject(error: ConnectError): void {
    this.#connected?.reject(error)
  }
}
