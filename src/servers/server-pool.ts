import { isDeepStrictEqual } from 'node:util'
import { Backoff } from '../base/backoff.ts'
import type { Clock } from '../base/clock.ts'
import { errorMessage, hasCode } from '../base/errors.ts'
import type { Logger } from '../base/logger.ts'
import { getOrAdd } from '../base/maps.ts'
import { redactUrlsIn } from '../base/redact.ts'
import { abortable, pause } from '../base/wait.ts'
import type { EngineContext } from '../store/engine.ts'
import { StoreError } from '../store/store-error.ts'
import type { Connection, Driver } from './driver.ts'

/** How long a request may take before its connection is presumed dead. Long enough for the largest commit. */
const REQUEST_TIMEOUT_MS = 30_000
const CONNECT_TIMEOUT_MS = 10_000

const pools = new WeakMap<object, Set<ServerPool>>()

/** One attempt to connect, and the connection that it yields. */
interface Attempt {
  readonly closer: AbortController
  readonly connecting: Promise<Connection>
  connection?: Connection
}

/** A node's connections to one server, shared by all its stores. It reconnects on demand. */
export class ServerPool {
  readonly driver: Driver
  /** Why the last request failed, or undefined if it succeeded. */
  failure: StoreError | undefined
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #siblings: Set<ServerPool>
  /** The wake-up callbacks of the open stores, by session ID. */
  readonly #sessions = new Map<number, () => void>()
  readonly #warnings = new Set<string>()
  #attempt: Attempt | undefined

  private constructor(driver: Driver, { clock, logger }: EngineContext, siblings: Set<ServerPool>) {
    this.driver = driver
    this.#clock = clock
    this.#logger = logger
    this.#siblings = siblings
  }

  /** Returns the node's pool for a driver. The session must {@link ServerPool.release} it. */
  static acquire(driver: Driver, context: EngineContext, sessionId: number, wake: () => void): ServerPool {
    const open = getOrAdd(pools, context.host, () => new Set<ServerPool>())
    const pool = [...open].find((it) => isSameServer(it.driver, driver)) ?? new ServerPool(driver, context, open)
    open.add(pool)
    pool.#sessions.set(sessionId, wake)
    return pool
  }

  /** The current connection, or undefined while there is none. */
  get connection(): Connection | undefined {
    return this.#attempt?.connection
  }

  release(sessionId: number): void {
    this.#sessions.delete(sessionId)
    if (this.#sessions.size > 0) return
    this.#siblings.delete(this)
    this.#drop(this.#attempt, new Error('the store is closed'))
  }

  /**
   * Sends a request once.
   *
   * @throws StoreError `ERR_STORE_REFUSED` if it was rejected, or `ERR_NO_LOADER` if its outcome is unknown
   */
  async request<T>(send: (connection: Connection) => Promise<T>, timeoutMs = REQUEST_TIMEOUT_MS): Promise<T> {
    if (this.#sessions.size === 0) throw this.#toStoreError(new Error('the store is closed'))
    this.#attempt ??= this.#connect()
    const attempt = this.#attempt
    let timer: ReturnType<Clock['after']> | undefined

    try {
      const connection = attempt.connection ?? (await attempt.connecting)
      timer = this.#clock.after(timeoutMs, () => this.#drop(attempt, new Error(`no reply within ${timeoutMs} ms`)))
      const result = await abortable(send(connection), attempt.closer.signal)
      this.failure = undefined
      return result
    } catch (error) {
      this.failure = this.#toStoreError(error)
      if (!isRefusal(this.failure) || attempt.connection === undefined) this.#drop(attempt, error)
      throw this.failure
    } finally {
      timer?.cancel()
    }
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
    const expire = (): void => this.#drop(attempt, new Error(`no connection within ${CONNECT_TIMEOUT_MS} ms`))
    const timer = this.#clock.after(CONNECT_TIMEOUT_MS, expire)
    const opening = this.driver.connect({
      clock: this.#clock,
      signal: closer.signal,
      wake: (sessionId) => this.#sessions.get(sessionId)?.(),
      lost: () => this.#drop(attempt, new Error('the connection was closed')),
      warn: (message) => this.#warnOnce(message),
    })

    const connecting = abortable(opening, closer.signal)
      .then((connection) => {
        attempt.connection = connection
        return connection
      })
      .finally(() => timer.cancel())
    const attempt: Attempt = { closer, connecting }
    return attempt
  }

  #drop(attempt: Attempt | undefined, reason: unknown): void {
    if (this.#attempt === attempt) this.#attempt = undefined
    attempt?.closer.abort(reason)
  }

  #warnOnce(message: string): void {
    if (this.#warnings.has(message)) return
    this.#warnings.add(message)
    this.#logger.warn({ server: this.driver.address }, `${this.driver.address}: ${message}`)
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
