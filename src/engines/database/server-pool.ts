import { isDeepStrictEqual } from 'node:util'
import { withoutContext } from '../../base/async-context.ts'
import { Backoff } from '../../base/backoff.ts'
import { type Clock, every } from '../../base/clock.ts'
import { errorMessage, hasCode } from '../../base/errors.ts'
import type { Logger } from '../../base/logger.ts'
import { getOrAdd } from '../../base/maps.ts'
import { redactUrlsIn } from '../../base/redact.ts'
import { addAbortCallback, pause } from '../../base/wait.ts'
import type { EngineContext } from '../../store/engine/engine.ts'
import { StoreError } from '../../store/engine/store-error.ts'
import type { Driver, ServerConnection } from './driver.ts'

/** How long a request may take before its connection is presumed dead. Long enough for the largest commit. */
const REQUEST_TIMEOUT_MS = 30_000
const CONNECT_TIMEOUT_MS = 10_000
const WATCHDOG_INTERVAL_MS = 250

const pools = new WeakMap<object, Set<ServerPool>>()

/** One attempt to connect, and the connection that it yields. */
interface Attempt {
  readonly closer: AbortController
  readonly connecting: Promise<ServerConnection>
  /** The unanswered requests. One timer watches all of them, which is cheaper than a timer for each. */
  readonly requests: Set<{ readonly deadline: number; fail(error: unknown): void }>
  connection?: ServerConnection
}

/** A session that uses a {@link ServerPool}. */
interface Member {
  /** The change log may have new rows. */
  wake(): void
  /** Another server has become the primary. */
  failedOver(): void
  /** A session with this heartbeat interval is sending a heartbeat, which others can join. */
  joinHeartbeat(intervalMs: number): void
}

/** A node's connections to one server, shared by all its stores. It reconnects on demand. */
export class ServerPool {
  readonly driver: Driver
  /** Why the last request failed, or undefined if it succeeded. */
  failure: StoreError | undefined
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #siblings: Set<ServerPool>
  /** The sessions of the open stores, by ID. */
  readonly #sessions = new Map<number, Member>()
  readonly #logged = new Set<string>()
  #attempt: Attempt | undefined
  #hasConnected = false
  #primary: string | undefined

  private constructor(driver: Driver, { clock, logger }: EngineContext, siblings: Set<ServerPool>) {
    this.driver = driver
    this.#clock = clock
    this.#logger = logger
    this.#siblings = siblings
  }

  /** Returns the node's pool for a driver. The session must {@link ServerPool.release} it. */
  static acquire(driver: Driver, context: EngineContext, sessionId: number, member: Member): ServerPool {
    const open = getOrAdd(pools, context.host, () => new Set<ServerPool>())
    const pool = [...open].find((it) => isSameServer(it.driver, driver)) ?? new ServerPool(driver, context, open)
    open.add(pool)
    pool.#sessions.set(sessionId, member)
    return pool
  }

  /** The current connection, or undefined while there is none. */
  get connection(): ServerConnection | undefined {
    return this.#attempt?.connection
  }

  release(sessionId: number): void {
    this.#sessions.delete(sessionId)
    if (this.#sessions.size > 0) return
    this.#siblings.delete(this)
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
   * @throws StoreError `ERR_STORE_REFUSED` if it was rejected, or `ERR_NO_LOADER` if its outcome is unknown
   */
  request<T>(send: (connection: ServerConnection) => Promise<T>, timeoutMs = REQUEST_TIMEOUT_MS): Promise<T> {
    if (this.#sessions.size === 0) return Promise.reject(this.#toStoreError(new Error('the store is closed')))
    this.#attempt ??= withoutContext(() => this.#connect())
    const attempt = this.#attempt

    return new Promise((resolve, reject) => {
      const succeed = (result: T): void => {
        if (!attempt.requests.delete(request)) return
        this.failure = undefined
        resolve(result)
      }
      const fail = (error: unknown): void => {
        if (!attempt.requests.delete(request)) return
        const failure = this.#toStoreError(error)
        this.failure = failure
        if (!isRefusal(failure) || attempt.connection === undefined) this.#drop(attempt, error)
        reject(failure)
      }
      const limitMs = attempt.connection === undefined ? Math.max(timeoutMs, CONNECT_TIMEOUT_MS) : timeoutMs
      const request = { deadline: this.#clock.now() + limitMs, fail }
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

  #connect(): Attempt {
    const closer = new AbortController()
    const watchdog = every(WATCHDOG_INTERVAL_MS, this.#clock, () => {
      for (const { deadline, fail } of attempt.requests)
        if (this.#clock.now() >= deadline) fail(new Error('it does not respond'))
    })
    addAbortCallback(closer.signal, () => {
      watchdog.cancel()
      for (const { fail } of attempt.requests) fail(closer.signal.reason)
    })

    const opening = this.driver.connect({
      clock: this.#clock,
      signal: closer.signal,
      isReconnect: this.#hasConnected,
      wake: (sessionId) => this.#sessions.get(sessionId)?.wake(),
      lost: () => this.#drop(attempt, new Error('the connection was closed')),
      primary: (address) => {
        const previous = this.#primary ?? address
        this.#primary = address
        if (address === previous) return
        this.#drop(attempt, new Error('its primary has changed'))
        for (const member of this.#sessions.values()) member.failedOver()
      },
      warn: (message) => this.#logOnce('warn', message),
      error: (message) => this.#logOnce('error', message),
    })

    const connecting = opening.then((connection) => {
      closer.signal.throwIfAborted()
      attempt.connection = connection
      this.#hasConnected = true
      return connection
    })
    const attempt: Attempt = { closer, connecting, requests: new Set() }
    return attempt
  }

  #drop(attempt: Attempt | undefined, reason: unknown): void {
    if (this.#attempt === attempt) this.#attempt = undefined
    attempt?.closer.abort(reason)
  }

  #logOnce(level: 'warn' | 'error', message: string): void {
    if (this.#logged.has(message)) return
    this.#logged.add(message)
    this.#logger[level]({ server: this.driver.address }, `${this.driver.address}: ${message}`)
  }

  /** The error has no `cause`, because client libraries attach commands and their arguments, including passwords. */
  #toStoreError(error: unknown): StoreError {
    const { address } = this.driver
    const reason = redactUrlsIn(errorMessage(error) || String((error as NodeJS.ErrnoException).code))
    return isRefusal(error) || hasCode(error, 'ERR_PACKAGE_MISSING') || this.driver.isRefusal(error)
      ? new StoreError('ERR_STORE_REFUSED', `${address} cannot be used: ${reason}`)
      : new StoreError('ERR_NO_LOADER', `${address} is unreachable: ${reason}`)
  }
}

/** Whether an error means that the server rejected a request. */
export function isRefusal(error: unknown): boolean {
  return hasCode(error, 'ERR_STORE_REFUSED')
}

/** Whether two drivers connect to the same server in the same way. */
export function isSameServer(a: Driver, b: Driver): boolean {
  return a.name === b.name && isDeepStrictEqual(a.settings, b.settings)
}
