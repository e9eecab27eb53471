import { randomUUID } from 'node:crypto'
import type { Timer } from '../base/clock.ts'
import { TsunagiError } from '../base/errors.ts'
import { PauseDetector } from '../base/pause-detector.ts'
import { withTimeout } from '../base/wait.ts'
import type { EngineContext, SessionLease } from '../engine/engine.ts'
import { ownerId } from '../engine/stored-entry.ts'
import { coalesce } from './coalesce.ts'
import type { Driver, SessionRef, SessionState } from './driver.ts'
import { isRefusal, ServerPool } from './server-pool.ts'
import { Subscriptions } from './subscriptions.ts'

/** The fraction of a lease that a node relies on, allowing for 10% clock drift. */
const CLOCK_MARGIN = 0.9
const MIN_HEARTBEAT_TIMEOUT_MS = 2000
const LEAVE_TIMEOUT_MS = 2000
/** How often the change log is read if the server cannot wake this node. */
const POLL_INTERVAL_MS = 100

/** Receives the events of a {@link Session}. */
export interface SessionListener {
  /** The version up to which the change log has been read. */
  cursor(): number
  /** The change log may have new rows. */
  wake(): void
  /** The session is new or the server has restarted, so local copies may be wrong. */
  reset(isNew: boolean): void
  /** Resolves when local copies reflect all earlier commits. */
  catchUp(): Promise<void>
  /** A heartbeat has succeeded or failed, or time has passed. */
  changed(error?: unknown): void
}

/**
 * A node's session in one store, kept alive by heartbeats. If none arrives for `lease` milliseconds by its own clock,
 * the server deletes the node's ephemeral values, and its locks pass on. The node measures the same lease from the time
 * at which it sent the heartbeat, so it always gives up first.
 */
export class Session implements SessionLease {
  readonly context: EngineContext
  readonly pool: ServerPool
  readonly subscriptions = new Subscriptions()
  readonly pauses: PauseDetector
  /** Replaced when the server creates the session. Until the first heartbeat, `joined` is 0. */
  ref: SessionRef
  /** The reply to the last successful heartbeat. */
  state: SessionState | undefined
  /** Sends a heartbeat now. @throws the same errors as {@link ServerPool.request} */
  readonly renew = coalesce(() => this.#heartbeat())
  readonly #listener: SessionListener
  readonly #closer = new AbortController()
  readonly #extensions: number[] = []
  #timer: Timer | undefined
  #serial = 0
  #floor = 0
  #isRenewing = false
  #dueAt = 0
  #validUntil = Number.NEGATIVE_INFINITY
  /** The end of the lease that the last heartbeat asked for. It moves back when an extension ends. */
  #requestedUntil = 0
  #sentAt = 0
  /** The server's time minus this node's monotonic time. */
  #clockOffset: number | undefined
  #lowestClockOffset = Number.POSITIVE_INFINITY

  constructor(driver: Driver, context: EngineContext, listener: SessionListener) {
    const store = context.name.replace(/[%{}\0]/g, encodeURIComponent)
    this.context = context
    this.ref = { store, id: ownerId(randomUUID()), joined: 0 }
    this.#listener = listener
    this.pauses = new PauseDetector(context.options.lease)
    this.pool = ServerPool.acquire(driver, context, this.ref.id, () => listener.wake())
  }

  /** Aborts with `ERR_CLOSED` when the store closes. */
  get signal(): AbortSignal {
    return this.#closer.signal
  }

  get isValid(): boolean {
    return this.context.clock.now() < this.#validUntil
  }

  /** Whether the server knows this session and all its subscriptions. */
  get isRegistered(): boolean {
    return this.ref.joined > 0 && !this.subscriptions.isPending
  }

  start(): void {
    this.#tick()
  }

  /** Estimates the time on the server's clock. */
  now(): number {
    const { clock, wallClock } = this.context
    return this.#clockOffset === undefined ? wallClock() : clock.now() + this.#clockOffset
  }

  /** A lower bound for the time on the server's clock. Infinite until the first reply. */
  earliestNow(): number {
    return this.context.clock.now() + this.#lowestClockOffset
  }

  /** Repeats `attempt` while the server is unreachable, until the store closes. */
  retry<T>(attempt: () => Promise<T>): Promise<T> {
    return this.pool.retry(attempt, this.signal)
  }

  async extendDuring(leaseMs: number, work: () => Promise<void>): Promise<void> {
    this.#extensions.push(leaseMs)
    try {
      await this.retry(this.renew)
      await work()
    } finally {
      this.#extensions.splice(this.#extensions.indexOf(leaseMs), 1)
      this.#dueAt = 0
    }
  }

  /** Makes all later versions higher than `floor`. */
  raiseFloor(floor: number): Promise<void> {
    this.#floor = Math.max(this.#floor, floor)
    return this.retry(this.renew)
  }

  /** Ends the session on the server if that is reachable. Otherwise the session expires. */
  async close(): Promise<void> {
    this.#closer.abort(new TsunagiError('ERR_CLOSED', `the store ${this.context.name} is closed`))
    this.#timer?.cancel()
    this.#validUntil = Number.NEGATIVE_INFINITY
    if (this.pool.connection !== undefined) {
      const limits = { clock: this.context.clock, timeout: LEAVE_TIMEOUT_MS }
      await withTimeout(limits, 'the session did not end', this.renew()).catch(() => {})
    }
    this.pool.release(this.ref.id)
  }

  #tick(): void {
    const { clock, options } = this.context
    const mustPoll = this.pool.connection?.hasNotifications === false
    const intervalMs = Math.min(options.heartbeat / 4, mustPoll ? POLL_INTERVAL_MS : Number.POSITIVE_INFINITY)
    this.#timer = clock.after(intervalMs, () => this.#tick())
    this.pauses.tick(clock.now())

    if (mustPoll) this.#listener.wake()
    // Reconnect immediately after a connection has closed, because notifications are lost until then.
    const isDue = clock.now() >= this.#dueAt || (this.pool.connection ?? this.pool.failure) === undefined
    if (isDue && !this.#isRenewing) this.renew().catch(() => {})
    if (this.state !== undefined) this.#listener.changed()
  }

  async #heartbeat(): Promise<void> {
    const { clock, options } = this.context
    const { prefixes, confirm } = this.subscriptions.prepare()
    const isLeaving = this.signal.aborted
    const leaseMs = isLeaving ? 0 : Math.max(options.lease, ...this.#extensions)
    const heartbeat = { serial: ++this.#serial, leaseMs, cursor: this.#listener.cursor(), prefixes, floor: this.#floor }

    this.#isRenewing = true
    try {
      const timeoutMs = Math.max(options.lease / 2, MIN_HEARTBEAT_TIMEOUT_MS)
      const state = await this.pool.request((connection) => {
        this.#sentAt = clock.now()
        this.#dueAt = this.#sentAt + options.heartbeat * 0.75
        this.#requestedUntil = this.#sentAt + leaseMs * CLOCK_MARGIN - options.heartbeat / 4
        this.#validUntil = Math.min(this.#validUntil, this.#requestedUntil)
        return connection.heartbeat(this.ref, heartbeat)
      }, timeoutMs)
      if (this.signal.aborted) return

      if (this.#floor === heartbeat.floor) this.#floor = 0
      confirm(state.subscribed)
      this.#renewed(state)
    } catch (error) {
      this.#dueAt = clock.now() + options.heartbeat / (isRefusal(error) ? 1 : 4)
      if (!this.signal.aborted) this.#listener.changed(error)
      throw error
    } finally {
      this.#isRenewing = false
    }
  }

  /**
   * The server read its clock between the sending of the heartbeat and now, which bounds the offset. The estimate errs
   * toward the future, so that a value which is stale on the server is never fresh here. A slow reply does not move it.
   */
  #adjustClock(serverTime: number): void {
    const [lowest, highest] = [serverTime - this.context.clock.now(), serverTime + 1 - this.#sentAt]
    this.#lowestClockOffset = lowest
    const drifted = (this.#clockOffset ?? highest) + 1
    this.#clockOffset = drifted < lowest ? highest : Math.min(drifted, highest)
  }

  #renewed(state: SessionState): void {
    const isNew = state.joined !== this.ref.joined
    const isRestarted = state.serverRun !== this.state?.serverRun
    this.state = state
    this.#adjustClock(state.now)
    if (isNew) {
      this.ref = { ...this.ref, joined: state.joined }
      this.#validUntil = Number.NEGATIVE_INFINITY
    }
    if (isNew || isRestarted) this.#listener.reset(isNew)

    // If the lease has lapsed, the server may have deleted this node's locks. They must not be trusted again before the
    // change log has been read. Reading it after every heartbeat also makes up for lost notifications.
    const until = this.#requestedUntil
    const extend = (): void => {
      if (this.signal.aborted) return
      this.#validUntil = Math.max(this.#validUntil, Math.min(until, this.#requestedUntil))
      this.#listener.changed()
    }
    if (this.isValid && !isRestarted) extend()
    this.#listener.catchUp().then(extend, (error) => this.signal.aborted || this.#listener.changed(error))

    if (state.hasBacklog) this.renew().catch(() => {})
  }
}
