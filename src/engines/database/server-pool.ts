import { isDeepStrictEqual } from 'node:util'
import { withoutContext } from '../../base/async-context.ts'
import { Backoff } from '../../base/backoff.ts'
import { type Clock, every } from '../../base/clock.ts'
import type { Conditions } from '../../base/conditions.ts'
import { errorMessage, hasCode, TsunagiError } from '../../base/errors.ts'
import { LogThrottle } from '../../base/log-throttle.ts'
import type { Logger } from '../../base/logger.ts'
import { getOrAdd } from '../../base/maps.ts'
import { PasswordError, REFUSED_LOGIN_ADVICE } from '../../base/password.ts'
import { redactUrlsIn } from '../../base/redact.ts'
import { addAbortCallback, pause } from '../../base/wait.ts'
import type { EngineContext } from '../../store/engine/engine.ts'
import { StoreError } from '../../store/engine/store-error.ts'
import {
  type Driver,
  type Failure,
  type Hazard,
  type RequestStep,
  type ServerConnection,
  UnconfirmedError,
} from './driver.ts'
import { OutageLog } from './outage-log.ts'
import { WaitMonitor } from './wait-monitor.ts'

/** How long a request may take before its connection is presumed dead. Long enough for the largest commit. */
const REQUEST_TIMEOUT_MS = 30_000
const CONNECT_TIMEOUT_MS = 10_000
const WATCHDOG_INTERVAL_MS = 250
/** How long the server must block a node before `tsunagi status` reports it. */
const BLOCKED_ALARM_MS = 10_000

/** What a node's pools for one driver have in common. There is only one pool, unless the server is sharded. */
interface Server {
  readonly driver: Driver
  readonly context: Pick<EngineContext, 'clock' | 'host' | 'logger'>
  readonly pools: Set<ServerPool>
  readonly logThrottle: LogThrottle
  isSharded: boolean
}

/** The servers that each node uses. */
const servers = new WeakMap<object, Set<Server>>()

/** One attempt to connect, and the connection that it yields. */
interface Attempt {
  readonly closer: AbortController
  readonly connecting: Promise<ServerConnection>
  /** The unanswered requests. One timer watches all of them, which is cheaper than a timer for each. */
  readonly requests: Set<{ readonly sentAt: number; readonly deadline: number; fail(error: unknown): void }>
  readonly waits: WaitMonitor
  connection?: ServerConnection
  /** See `ConnectContext.delayed`. Undefined once there is a connection. */
  delay?: Error | undefined
}

interface RequestOptions {
  readonly step?: RequestStep
  readonly timeoutMs?: number
}

/** A session that uses a {@link ServerPool}. */
interface Member {
  readonly store: string
  readonly heartbeatMs: number
  /** The server is sharded, so the session now belongs to its store's own pool. */
  moved(pool: ServerPool): void
  /** The change log may have new rows. */
  wake(): void
  /** Another server has become the primary. */
  failedOver(): void
  /** A session with this heartbeat interval is sending a heartbeat, which others can join. */
  joinHeartbeat(intervalMs: number): void
}

/**
 * A node's connections to one server, shared by all its stores. It reconnects on demand. If the server turns out to be
 * sharded, each store gets its own pool, which follows the store from shard to shard.
 */
export class ServerPool {
  readonly driver: Driver
  /** The driver's address, followed by the shard if there is one. */
  address: string
  /** Why the last request failed, or undefined if it succeeded. */
  failure: TsunagiError | undefined
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #conditions: Conditions
  readonly #server: Server
  /** See `ConnectContext.store`. */
  readonly #store: string | undefined
  /** The sessions of the open stores, by ID. */
  readonly #sessions = new Map<number, Member>()
  #outage: OutageLog
  #attempt: Attempt | undefined
  #lastConnection: ServerConnection | undefined
  #primary: string | undefined

  private constructor(server: Server, store: string | undefined) {
    const { clock, host, logger } = server.context
    this.driver = server.driver
    this.address = server.driver.address
    this.#clock = clock
    this.#logger = logger
    this.#conditions = host.conditions
    this.#server = server
    this.#store = store
    this.#outage = this.#findOutageLog()
  }

  /** Returns the node's pool for a driver. The session must {@link ServerPool.release} it. */
  static acquire(driver: Driver, context: EngineContext, sessionId: number, member: Member): ServerPool {
    const { clock, host, logger } = context
    const open = getOrAdd(servers, host, () => new Set<Server>())
    const server = [...open].find((it) => isSameServer(it.driver, driver)) ?? {
      driver,
      context: { clock, host, logger },
      pools: new Set(),
      logThrottle: new LogThrottle(),
      isSharded: false,
    }
    open.add(server)
    return ServerPool.#join(server, sessionId, member)
  }

  static #join(server: Server, sessionId: number, member: Member): ServerPool {
    const store = server.isSharded ? member.store : undefined
    const pool = [...server.pools].find((it) => it.#store === store) ?? new ServerPool(server, store)
    server.pools.add(pool)
    pool.#sessions.set(sessionId, member)
    return pool
  }

  /** The log that all pools on this shard share. An outage stays in the log where it began, even if a failover ends it. */
  get outage(): OutageLog {
    if (this.#outage.server !== this.address && !this.#outage.isOngoing) this.#outage = this.#findOutageLog()
    return this.#outage
  }

  /** The current connection, or undefined while there is none. */
  get connection(): ServerConnection | undefined {
    return this.#attempt?.connection
  }

  /** What the server is making this node wait for, such as a lock. */
  get blockage(): StoreError | undefined {
    const wait = this.#attempt?.waits.current
    return wait === undefined
      ? undefined
      : new StoreError('ERR_NO_LOADER', `${this.driver.address} is blocked: ${wait}`)
  }

  /** The best explanation for a request that has had no reply. */
  get obstacle(): TsunagiError | undefined {
    const delay = this.#attempt?.delay
    return this.blockage ?? (delay === undefined ? this.failure : this.#toError(delay, 'lost'))
  }

  release(sessionId: number): void {
    this.#sessions.delete(sessionId)
    this.outage.forgetStore(sessionId)
    if (this.#sessions.size > 0) return
    const { context, pools } = this.#server
    pools.delete(this)
    if (pools.size === 0) servers.get(context.host)?.delete(this.#server)
    this.#drop(this.#attempt, new Error('the store is closed'))
  }

  /** Aligns the heartbeats of the sessions that have the same interval, if that saves requests. */
  shareHeartbeat(intervalMs: number): void {
    if (this.connection?.groupsHeartbeats)
      for (const member of this.#sessions.values()) member.joinHeartbeat(intervalMs)
  }

  /**
   * Sends a request once.
   *
   * @throws StoreError `ERR_STORE_REFUSED` if it was rejected, or `ERR_NO_LOADER` if its outcome is unknown;
   *   TsunagiError `ERR_TIMEOUT` if its outcome is unknown and it must not be sent again
   */
  request<T>(send: (connection: ServerConnection) => Promise<T>, options?: RequestOptions): Promise<T> {
    if (this.#sessions.size === 0) return Promise.reject(this.#toError(new Error('the store is closed'), 'lost'))
    const { step = 'other', timeoutMs = REQUEST_TIMEOUT_MS } = options ?? {}
    this.#attempt ??= withoutContext(() => this.#connect())
    const attempt = this.#attempt

    return new Promise((resolve, reject) => {
      const succeed = (result: T): void => {
        if (!attempt.requests.delete(request)) return
        this.failure = undefined
        if (this.outage.isOngoing && !this.#isShardReconnecting()) this.outage.answered(this.address)
        resolve(result)
      }
      const fail = (error: unknown): void => {
        if (!attempt.requests.delete(request)) return
        const isConnected = attempt.connection !== undefined
        // The error that closed the connections may belong to another request, and says nothing about this one.
        const isCollateral = isConnected && attempt.closer.signal.aborted
        const failure = isCollateral ? 'lost' : this.#classify(error, isConnected ? step : 'other')
        const reported = this.#toError(error, failure)
        this.failure = reported
        if (!isConnected && failure === 'lost' && this.#sessions.size > 0) this.outage.begin(reported)
        if (failure === 'lost' || !isConnected) this.#drop(attempt, error)
        else if (failure === 'busy') attempt.waits.noteBusy()
        reject(reported)
      }
      const limitMs = attempt.connection === undefined ? Math.max(timeoutMs, CONNECT_TIMEOUT_MS) : timeoutMs
      const sentAt = this.#clock.now()
      const request = { sentAt, deadline: sentAt + limitMs, fail }
      attempt.requests.add(request)
      const sent = attempt.connection === undefined ? attempt.connecting.then(send) : send(attempt.connection)
      sent.then(succeed, fail)
    })
  }

  /** Repeats `attempt` with backoff while the server is unreachable. @throws any other error; the signal's reason */
  async retry<T>(attempt: () => Promise<T>, signal: AbortSignal): Promise<T> {
    for (let backoff: Backoff | undefined; ; ) {
      signal.throwIfAborted()
      try {
        return await attempt()
      } catch (error) {
        if (!hasCode(error, 'ERR_NO_LOADER')) throw error
      }
      backoff ??= new Backoff({ min: 20, max: 500 })
      await pause(backoff.next(), this.#clock, signal)
    }
  }

  /** Records that the server has put off a part of a request, so that a lasting wait is explained. */
  noteBusy(): void {
    this.#attempt?.waits.noteBusy()
  }

  logOnce(level: 'warn' | 'error', message: string): void {
    if (!this.#server.logThrottle.once(message)) return
    this.#logger[level]({ server: this.driver.address }, `${this.driver.address}: ${message}`)
  }

  #connect(): Attempt {
    const closer = new AbortController()
    const waits = new WaitMonitor(this.#clock, closer.signal, (wait, isNew) => this.#reportWait(wait, isNew))
    const watchdog = every(WATCHDOG_INTERVAL_MS, this.#clock, () => {
      const [oldest] = attempt.requests
      if (oldest === undefined || waits.isWorthWaiting(oldest.sentAt)) return
      for (const { deadline, fail } of attempt.requests)
        if (this.#clock.now() >= deadline) fail(attempt.delay ?? new Error('it does not respond'))
    })
    addAbortCallback(closer.signal, () => {
      watchdog.cancel()
      for (const { fail } of attempt.requests) fail(closer.signal.reason)
    })

    const opening = this.driver.connect({
      clock: this.#clock,
      signal: closer.signal,
      previous: this.#lastConnection,
      store: this.#store,
      heartbeatMs: () => Math.min(...Array.from(this.#sessions.values(), ({ heartbeatMs }) => heartbeatMs)),
      separateStores: () => this.#separateStores(),
      shard: (address) => {
        this.address = `${this.driver.address} (shard ${address})`
      },
      wake: (sessionId) => this.#sessions.get(sessionId)?.wake(),
      lost: () => this.#drop(attempt, new Error('the connection was closed')),
      delayed: (reason) => {
        attempt.delay = new Error(reason)
      },
      primary: (address) => {
        const previous = this.#primary ?? address
        this.#primary = address
        if (address === previous) return
        this.#drop(attempt, new Error('its primary has changed'))
        for (const member of this.#sessions.values()) member.failedOver()
      },
      warn: (message) => this.logOnce('warn', message),
      error: (message) => this.logOnce('error', message),
      hazard: (hazard) => this.#reportHazard(hazard, closer.signal),
      clearHazard: (kind) => this.#conditions.clear(kind, this.address),
      explainWaits: (explain) => {
        waits.explain = explain
      },
    })

    const connecting = opening.then((connection) => {
      closer.signal.throwIfAborted()
      attempt.connection = connection
      attempt.delay = undefined
      this.#lastConnection = connection
      return connection
    })
    const attempt: Attempt = { closer, connecting, requests: new Set(), waits }
    return attempt
  }

  #separateStores(): void {
    this.#server.isSharded = true
    for (const [sessionId, member] of this.#sessions) {
      member.moved(ServerPool.#join(this.#server, sessionId, member))
      this.release(sessionId)
    }
  }

  /** The stores of a shard reconnect one by one, and its outage ends with the last of them. */
  #isShardReconnecting(): boolean {
    const isReconnecting = (pool: ServerPool): boolean => pool.connection === undefined && !isRefusal(pool.failure)
    return [...this.#server.pools].some((pool) => pool.#outage === this.#outage && isReconnecting(pool))
  }

  #findOutageLog(): OutageLog {
    const logs = Array.from(this.#server.pools, (pool) => pool.#outage)
    return logs.find(({ server }) => server === this.address) ?? new OutageLog(this.address, this.#clock, this.#logger)
  }

  #drop(attempt: Attempt | undefined, reason: unknown): void {
    if (this.#attempt === attempt) this.#attempt = undefined
    attempt?.closer.abort(reason)
  }

  #reportWait(reason: string, isNew: boolean): void {
    const server = this.driver.address
    const message = `${server} is blocked`
    const advice = 'End the blocking transaction, or restore the standby or pooler. Calls wait until their timeout.'
    if (isNew) this.#logger.warn({ server }, `${message}: ${reason}. ${advice}`)
    const timing = { after: BLOCKED_ALARM_MS, ttl: BLOCKED_ALARM_MS }
    this.#conditions.report({
      kind: 'store-blocked',
      subject: server,
      about: [server],
      message,
      reason,
      advice,
      ...timing,
    })
  }

  #reportHazard({ kind, message, advice }: Hazard, connected: AbortSignal): void {
    if (connected.aborted) return
    this.logOnce('error', `${message}. ${advice}`)
    const subject = this.address
    const timing = { after: 0, ttl: Number.POSITIVE_INFINITY }
    this.#conditions.report({ kind, subject, message: `${subject}: ${message}`, advice, ...timing })
    addAbortCallback(connected, () => {
      const isInUse = [...this.#server.pools].some((pool) => pool.address === subject && pool.connection !== undefined)
      if (!isInUse) this.#conditions.clear(kind, subject)
    })
  }

  #classify(error: unknown, step: RequestStep): Failure {
    return isRefusal(error) || hasCode(error, 'ERR_PACKAGE_MISSING') ? 'refused' : this.driver.classify(error, step)
  }

  /** The error has no `cause`, because client libraries attach commands and their arguments, including passwords. */
  #toError(error: unknown, failure: Failure): TsunagiError {
    const { address } = this
    const reason = redactUrlsIn(errorMessage(error) || String((error as NodeJS.ErrnoException).code))
    if (failure === 'refused') return new StoreError('ERR_STORE_REFUSED', `${address} cannot be used: ${reason}`)
    if (failure === 'interrupted') return new TsunagiError('ERR_TIMEOUT', `${address} failed in a write: ${reason}`)
    return new StoreError('ERR_NO_LOADER', `${address} ${describeOutage(error, reason, failure)}: ${reason}`)
  }
}

/** Calls a server unreachable only if nothing more specific is known, so that nobody debugs a healthy network. */
function describeOutage(error: unknown, reason: string, failure: Failure): string {
  if (failure === 'busy') return 'is busy'
  if (error instanceof UnconfirmedError) return 'is waiting for its replicas'
  // The PostgreSQL client keeps only the message of an error.
  const lacksPassword = error instanceof PasswordError || reason.startsWith('the password function')
  if (lacksPassword || reason.includes(REFUSED_LOGIN_ADVICE)) return 'needs a valid password'
  // A Redis primary that has too few replicas still serves reads.
  return /read.?only|^NOREPLICAS|^it is a replica/i.test(reason) ? 'is read-only' : 'is unreachable'
}

/** Whether an error means that the server rejected a request. */
export function isRefusal(error: unknown): boolean {
  return hasCode(error, 'ERR_STORE_REFUSED')
}

/** Whether two drivers connect to the same server in the same way. */
export function isSameServer(a: Driver, b: Driver): boolean {
  return a.name === b.name && isDeepStrictEqual(a.settings, b.settings)
}
