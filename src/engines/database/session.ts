import { randomUUID } from 'node:crypto'
import type { Timer } from '../../base/clock.ts'
import { errorMessage, TsunagiError } from '../../base/errors.ts'
import { PauseDetector } from '../../base/pause-detector.ts'
import { withTimeout } from '../../base/wait.ts'
import type { EngineContext, SessionLease } from '../../store/engine/engine.ts'
import { ownerId } from '../../store/engine/stored-entry.ts'
import { coalesce } from './coalesce.ts'
import {
  type Driver,
  SESSION_RETENTION_MS,
  type ServerConnection,
  type ServerSessionState,
  type SessionRef,
} from './driver.ts'
import { isRefusal, ServerPool } from './server-pool.ts'
import { Subscriptions } from './subscriptions.ts'

/** The fraction of a lease that a node relies on, allowing for 10% clock drift. */
const CLOCK_MARGIN = 0.9
const MIN_HEARTBEAT_TIMEOUT_MS = 2000
const LEAVE_TIMEOUT_MS = 2000
/** How often the change log is read if the server cannot wake this node. */
const POLL_INTERVAL_MS = 100
/** While nothing changes, the interval grows to this fraction of the idle time, up to the maximum. */
const IDLE_POLL_FRACTION = 0.1
const MAX_POLL_INTERVAL_MS = 1000

/**
 * Why a session was replaced.
 *
 * - `rewound`: the server has lost data.
 * - `forgotten`: the server has not heard from this node for too long.
 * - `unverifiable`: the same, but the server has also restarted or failed over. Only the session could have shown whether
 *   that lost any data.
 */
export type SessionLoss = 'rewound' | 'forgotten' | 'unverifiable'

/** Receives the events of a {@link Session}. */
export interface SessionListener {
  /** Returns a promise if no heartbeat may be sent until it has resolved. */
  admit(): Promise<void> | undefined
  /** Why {@link SessionListener.admit} is still waiting, if an operator has to act. */
  obstacle(): string | undefined
  /** The version up to which the change log has been read. */
  cursor(): number
  /** The change log may have new rows. */
  wake(): void
  /** The server has created the session. */
  joined(): void
  /** The session is about to be replaced, and local copies may be wrong. */
  lost(loss: SessionLoss): void
  /** The server has restarted or failed over, and still has everything up to the cursor. */
  restarted(): void
  /** Resolves when local copies reflect the commit with a version or, by default, all earlier commits. */
  catchUp(version?: number): Promise<void>
  /** A heartbeat has succeeded or failed, or time has passed. */
  changed(error?: unknown): void
}

/**
 * A node's session in one store, kept alive by heartbeats. If none arrives for `lease` milliseconds by its own clock,
 * the server deletes the node's ephemeral values, and its locks pass on. The node measures the same lease from the time
 * at which it sent the heartbeat, so it always gives up first.
 *
 * After a rewind, the server's copy of the session may own locks that this node has since released. The node therefore
 * gives up its locks, ends the session, and starts a new one above every version that it has seen.
 */
export class Session implements SessionLease {
  readonly context: EngineContext
  /** Replaced if the server turns out to be sharded. */
  pool: ServerPool
  readonly subscriptions = new Subscriptions()
  readonly pauses: PauseDetector
  /** Replaced when the server creates the session. Until the first heartbeat, `joined` is 0. */
  ref: SessionRef
  /** The reply to the last successful heartbeat. */
  state: ServerSessionState | undefined
  /** Sends a heartbeat now. @throws the same errors as {@link ServerPool.request} */
  readonly renew = coalesce(() => this.#heartbeat())
  readonly #listener: SessionListener
  readonly #closer = new AbortController()
  readonly #extensions: number[] = []
  #timer: Timer | undefined
  #serial = 0
  #floor = 0
  #lastCommitted = 0
  /** The highest version that this node committed or applied before it last noticed a rewind. */
  #lastBeforeRewind = 0
  /** The connection of the last successful heartbeat. */
  #verified: ServerConnection | undefined
  /** Whether a lost session has yet to be ended on the server. */
  #mustEnd = false
  /** The server cannot have expired and then forgotten the session before this time. */
  #retainedUntil = 0
  #isRenewing = false
  #isCleaning = false
  #dueAt = 0
  #validUntil = Number.NEGATIVE_INFINITY
  /** The end of the lease that the last heartbeat asked for. It moves back when an extension ends. */
  #requestedUntil = 0
  #sentAt = 0
  #polledAt = 0
  /** The highest version at the last tick, and when it was first seen. */
  #activity = { version: 0, at: 0 }
  /** The server's time minus this node's monotonic time. */
  #clockOffset: number | undefined
  #lowestClockOffset = Number.POSITIVE_INFINITY

  constructor(driver: Driver, context: EngineContext, listener: SessionListener) {
    const store = context.name.replace(/[%{}\0]/g, encodeURIComponent)
    this.context = context
    this.ref = { store, id: ownerId(randomUUID()), joined: 0, acknowledged: { heartbeat: 0, commit: 0 } }
    this.#listener = listener
    this.pauses = new PauseDetector(context.options.lease)
    this.pool = ServerPool.acquire(driver, context, this.ref.id, {
      store,
      heartbeatMs: context.options.heartbeat,
      moved: (pool) => {
        this.pool = pool
      },
      wake: () => listener.wake(),
      failedOver: () => this.#endLease(),
      joinHeartbeat: (intervalMs) => {
        if (intervalMs === context.options.heartbeat && !this.#isRenewing) this.renew().catch(() => {})
      },
    })
  }

  /** Aborts with `ERR_CLOSED` when the store closes. */
  get signal(): AbortSignal {
    return this.#closer.signal
  }

  get isValid(): boolean {
    return this.context.clock.now() < this.#validUntil
  }

  /** The best explanation for a request that has had no reply. */
  get obstacle(): string | undefined {
    return this.#listener.obstacle() ?? this.pool.obstacle?.message
  }

  get isOutageLogged(): boolean {
    return this.pool.outage.isOngoing
  }

  /** Whether the server knows this session and all its subscriptions. */
  get isRegistered(): boolean {
    return this.ref.joined > 0 && !this.subscriptions.isPending
  }

  /** The highest version that this node has committed or applied. */
  get lastVersion(): number {
    return Math.max(this.#lastCommitted, this.#listener.cursor())
  }

  /** Whether a heartbeat has shown that a connection leads to a server that has this session's history. */
  isVerified(connection: ServerConnection): boolean {
    return connection === this.#verified
  }

  /** Records a commit's version, which must exceed the {@link Session.lastVersion} from before the commit was sent. */
  committed(ref: SessionRef, serial: number, version: number, versionBefore: number): void {
    ref.acknowledged.commit = serial
    this.#lastCommitted = Math.max(this.#lastCommitted, version)
    // The reply can arrive after a heartbeat has revealed the rewind.
    if (ref !== this.ref) this.#lastBeforeRewind = Math.max(this.#lastBeforeRewind, version)
    else if (version <= versionBefore) this.#lose('rewound')
  }

  /** Whether a version was issued before the last rewind that this node has noticed, and so may have been lost. */
  predatesRewind(version: number): boolean {
    return version <= this.#lastBeforeRewind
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

  /** Sends the last heartbeat of another session in this store, whose node must have stopped. */
  async endOther(id: number): Promise<void> {
    const ref = { store: this.ref.store, id, joined: 0, acknowledged: { heartbeat: 0, commit: 0 } }
    const last = { serial: Number.MAX_SAFE_INTEGER, leaseMs: 0, cursor: 0, prefixes: [], floor: 0 }
    await this.retry(() => this.pool.request((connection) => connection.heartbeat(ref, last)))
    this.#listener.wake()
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

    if (mustPoll) this.#pollIfDue()
    // Reconnect immediately after a connection has closed, because notifications are lost until then.
    const isDue = clock.now() >= this.#dueAt || (this.pool.connection ?? this.pool.failure) === undefined
    if (isDue && !this.#isRenewing) {
      this.renew().catch(() => {})
      this.pool.shareHeartbeat(options.heartbeat)
    }
    const { blockage } = this.pool
    if (this.state !== undefined || blockage !== undefined) this.#listener.changed(blockage)
  }

  /** Hosted servers bill for traffic, so an idle store polls less often. */
  #pollIfDue(): void {
    const now = this.context.clock.now()
    if (this.lastVersion !== this.#activity.version) this.#activity = { version: this.lastVersion, at: now }
    const intervalMs = Math.min((now - this.#activity.at) * IDLE_POLL_FRACTION, MAX_POLL_INTERVAL_MS)
    if (intervalMs > POLL_INTERVAL_MS && now - this.#polledAt < intervalMs) return
    this.#polledAt = now
    this.#listener.wake()
  }

  async #heartbeat(): Promise<void> {
    const { clock, options } = this.context
    const { pool } = this
    this.#isRenewing = true
    try {
      const admitted = this.#listener.admit()
      if (admitted !== undefined) await admitted
      do await this.#sendHeartbeat()
      while ((this.ref.joined === 0 || this.state?.isDeferred) && !this.signal.aborted)
    } catch (error) {
      if (pool !== this.pool) return await this.#heartbeat()
      this.#dueAt = clock.now() + options.heartbeat / (isRefusal(error) ? 1 : 4)
      if (!this.signal.aborted) this.#listener.changed(error)
      throw error
    } finally {
      this.#isRenewing = false
    }
  }

  async #sendHeartbeat(): Promise<void> {
    const { ref } = this
    const { clock, options } = this.context
    const { prefixes, confirm } = this.subscriptions.prepare()
    const isEnding = this.signal.aborted || this.#mustEnd
    const leaseMs = isEnding ? 0 : Math.max(options.lease, ...this.#extensions)
    const heartbeat = { serial: ++this.#serial, leaseMs, cursor: this.#listener.cursor(), prefixes, floor: this.#floor }

    const timeoutMs = Math.max(options.lease / 2, MIN_HEARTBEAT_TIMEOUT_MS)
    const [connection, state] = await this.pool.request(
      async (connection) => {
        this.#sentAt = clock.now()
        this.#dueAt = this.#sentAt + options.heartbeat * 0.75
        this.#requestedUntil = this.#sentAt + leaseMs * CLOCK_MARGIN - options.heartbeat / 4
        this.#validUntil = Math.min(this.#validUntil, this.#requestedUntil)
        return [connection, await connection.heartbeat(ref, heartbeat)] as const
      },
      { timeoutMs },
    )
    if (this.signal.aborted || ref !== this.ref) return
    this.#mustEnd = false
    if (isEnding) return

    if (state === undefined) return this.#lose('rewound')
    if (ref.joined > 0 && state.joined !== ref.joined) {
      const mayHaveExpired = clock.now() >= this.#retainedUntil && state.storeId === this.state?.storeId
      if (!mayHaveExpired) return this.#lose('rewound')
      return this.#lose(state.serverRun === this.state?.serverRun ? 'forgotten' : 'unverifiable')
    }

    ref.acknowledged.heartbeat = heartbeat.serial
    this.#retainedUntil = this.#sentAt + SESSION_RETENTION_MS * CLOCK_MARGIN
    if (state.isDeferred) this.pool.noteBusy()
    else {
      if (this.#floor === heartbeat.floor) this.#floor = 0
      this.#verified = connection
      confirm(state.subscribed)
    }
    this.#renewed(state)
    if (connection.cleanUp !== undefined && !this.#isCleaning) void this.#cleanUp()
  }

  /** No heartbeat waits for a cleanup. One that fails is repeated after the next heartbeat. */
  async #cleanUp(): Promise<void> {
    this.#isCleaning = true
    try {
      for (let hasBacklog = true; hasBacklog && !this.signal.aborted; ) {
        const outcome = await this.pool.request(async (connection) =>
          this.isVerified(connection) ? connection.cleanUp?.(this.ref) : undefined,
        )
        if (outcome?.hasLoggedRemovals) this.#listener.wake()
        hasBacklog = outcome?.hasBacklog === true
      }
    } catch (error) {
      if (isRefusal(error)) this.pool.logOnce('error', `expired values and locks remain: ${errorMessage(error)}`)
    }
    this.#isCleaning = false
  }

  #lose(loss: SessionLoss): void {
    this.ref = { ...this.ref, joined: 0, acknowledged: { heartbeat: 0, commit: 0 } }
    this.#floor = Math.max(this.#floor, this.lastVersion + 1)
    if (loss !== 'forgotten') this.#lastBeforeRewind = this.lastVersion
    this.#verified = undefined
    this.#mustEnd = true
    this.#listener.lost(loss)
    this.#endLease()
  }

  /** Makes this node give up its locks. The next heartbeat starts a new lease. */
  #endLease(): void {
    this.#validUntil = Number.NEGATIVE_INFINITY
    this.#requestedUntil = Number.NEGATIVE_INFINITY
    if (!this.signal.aborted) this.#listener.changed()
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

  #renewed(state: ServerSessionState): void {
    const isRestarted = state.serverRun !== this.state?.serverRun
    this.state = state
    this.#adjustClock(state.now)
    if (this.ref.joined === 0) {
      this.ref = { ...this.ref, joined: state.joined }
      this.#listener.joined()
    } else if (isRestarted) this.#listener.restarted()

    // If the lease has lapsed, the server may have deleted this node's locks. They must not be trusted again before the
    // change log has been read. Reading it after every heartbeat also makes up for lost notifications.
    const until = this.#requestedUntil
    const extend = (): void => {
      if (this.signal.aborted) return
      this.#validUntil = Math.max(this.#validUntil, Math.min(until, this.#requestedUntil))
      this.#listener.changed()
    }
    if (this.isValid && !isRestarted) extend()
    this.#polledAt = this.context.clock.now()
    this.#listener
      .catchUp(state.lastChange)
      .then(extend, (error) => this.signal.aborted || this.#listener.changed(error))

    if (state.hasBacklog) this.renew().catch(() => {})
  }
}
