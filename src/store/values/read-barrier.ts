import type { Clock, Timer } from '../../base/clock.ts'
import { errorMessage, hasCode, TsunagiError } from '../../base/errors.ts'
import { nextTurn } from '../../base/turn.ts'
import { type Deferred, deferred, pause, withTimeout } from '../../base/wait.ts'
import type { StoreEngine } from '../engine/engine.ts'
import { type EngineFeatures, engineFeatures } from '../engine/engine-features.ts'

/** The default `readTimeout`, which a loader that is merely busy does not exceed. */
const READ_TIMEOUT_MS = 1000
/** The default `readTimeout` while the loader is unresponsive, so that an outage does not slow down every read. */
const OUTAGE_READ_TIMEOUT_MS = 25
/** How long this process gets to read a waiting reply after its own event loop was blocked. */
const BLOCKED_GRACE_MS = 100
const STRICT_RETRY_DELAY_MS = 100
/** Upper bound for a read on a node that is still receiving a backlog of writes when `readTimeout` expires. */
const MAX_CATCH_UP_MS = 1000
/** Upper bound for a read on a node that is rejoining, which can take a copy of the whole store. */
const MAX_REJOIN_MS = 30_000
const REJOIN_CHECK_INTERVAL_MS = 250

type Engine = Pick<StoreEngine, 'catchUp' | 'isRejoining' | 'status'>

/** The strict reads of one event-loop turn. */
interface StrictBatch {
  readonly caughtUp: Deferred<void>
  /** Aborts when all waits have given up. */
  readonly controller: AbortController
  /** The waits without a signal, by timeout. Sharing them saves a timer for each read. */
  readonly shared: Map<number, Promise<void>>
  waits: number
  lastError: unknown
}

/**
 * Delays reads until this node has every write that was acknowledged before them, on any node.
 *
 * All reads of one event-loop turn share one request to the engine. The request starts at the end of the turn, so it
 * also covers the writes that this node issued earlier in the turn and did not await.
 */
export class ReadBarrier {
  readonly #engine: Engine
  readonly #features: EngineFeatures
  readonly #clock: Clock
  readonly #timeoutMs: number | undefined
  #nextBatch: Deferred<boolean> | undefined
  #nextStrictBatch: StrictBatch | undefined
  /** A read has timed out, and the loader has not replied since. */
  #isUnresponsive = false
  /** A request that has timed out but stays open. Without it, a loader slower than the short timeout would never count. */
  #probe: AbortController | undefined

  /** @param timeoutMs the `readTimeout` option */
  constructor(engine: Engine, clock: Clock, timeoutMs: number | undefined) {
    this.#engine = engine
    this.#features = engineFeatures(engine)
    this.#clock = clock
    this.#timeoutMs = timeoutMs
  }

  /** Resolves with true when this node has caught up, or with false if that failed or timed out. Never rejects. */
  wait(): Promise<boolean> {
    if (this.#nextBatch === undefined) {
      const batch = deferred<boolean>()
      this.#nextBatch = batch
      nextTurn(() => {
        this.#nextBatch = undefined
        this.#catchUp(batch)
      })
    }
    return this.#nextBatch.promise
  }

  /** Resolves when this node has caught up. @throws TsunagiError `ERR_TIMEOUT`, `ERR_CLOSED`; the signal's reason */
  waitStrictly(timeout: number, signal?: AbortSignal): Promise<void> {
    const batch = this.#nextStrictBatch ?? this.#startStrictBatch()
    if (signal !== undefined) return this.#join(batch, timeout, signal)

    const wait = batch.shared.get(timeout) ?? this.#join(batch, timeout, undefined)
    batch.shared.set(timeout, wait)
    return wait
  }

  #startStrictBatch(): StrictBatch {
    const controller = new AbortController()
    const batch: StrictBatch = { caughtUp: deferred(), controller, shared: new Map(), waits: 0, lastError: undefined }
    this.#nextStrictBatch = batch
    nextTurn(() => {
      this.#nextStrictBatch = undefined
      if (batch.waits > 0) this.#catchUpStrictly(batch).then(batch.caughtUp.resolve, batch.caughtUp.reject)
    })
    return batch
  }

  async #join(batch: StrictBatch, timeout: number, signal: AbortSignal | undefined): Promise<void> {
    const timedOut = (): Error => {
      const { lastError: cause } = batch
      const { loader, missing, server } = this.#engine.status()
      const source = server?.address ?? loader
      const silence = source === undefined ? 'the store has no loader' : `${source} did not confirm it`
      const reason = missing ?? (cause === undefined ? silence : errorMessage(cause))
      return new TsunagiError('ERR_TIMEOUT', `a strict read timed out after ${Math.round(timeout)} ms: ${reason}`, {
        cause,
      })
    }

    batch.waits++
    try {
      await withTimeout({ clock: this.#clock, timeout, signal }, timedOut, batch.caughtUp.promise)
    } catch (error) {
      // Until the batch starts, further reads can join it.
      if (--batch.waits === 0 && batch !== this.#nextStrictBatch) batch.controller.abort()
      throw error
    }
  }

  /** A read has no effect, so it is retried through failovers and outages for as long as a caller waits. */
  async #catchUpStrictly(batch: StrictBatch): Promise<void> {
    const { signal } = batch.controller
    for (;;) {
      try {
        await this.#engine.catchUp(signal, true)
        return this.#loaderReplied()
      } catch (error) {
        if (hasCode(error, 'ERR_CLOSED') || hasCode(error, 'ERR_STORE_REFUSED')) throw error
        batch.lastError = error
      }
      await pause(STRICT_RETRY_DELAY_MS, this.#clock, signal)
    }
  }

  #loaderReplied(): void {
    this.#isUnresponsive = false
    this.#probe?.abort()
    this.#probe = undefined
  }

  #catchUp(batch: Deferred<boolean>): void {
    const controller = new AbortController()
    const caughtUp = this.#engine.catchUp(controller.signal)

    const timer = this.#whenStalled(() => {
      batch.resolve(false)
      this.#isUnresponsive = true
      if (this.#timeoutMs === undefined && this.#probe === undefined) this.#probe = controller
      else controller.abort()
    })
    const finish = (isCurrent: boolean): void => {
      timer.cancel()
      batch.resolve(isCurrent)
      if (this.#probe === controller) this.#probe = undefined
      if (isCurrent) this.#loaderReplied()
    }
    caughtUp.then(
      () => finish(true),
      () => finish(false),
    )
  }

  /**
   * Calls `onStalled` after a timeout during which no write arrived. While writes keep arriving, the loader is
   * responsive and this node is merely behind, so a local read would be known to be stale. The same is true while
   * this node is rejoining.
   */
  #whenStalled(onStalled: () => void): Timer {
    const timeoutMs = this.#timeoutMs ?? (this.#isUnresponsive ? OUTAGE_READ_TIMEOUT_MS : READ_TIMEOUT_MS)
    const rejoinDeadline = this.#clock.now() + MAX_REJOIN_MS
    let deadline = this.#clock.now() + MAX_CATCH_UP_MS
    let timer: Timer | undefined
    let hasGrace = !this.#isUnresponsive

    const watch = (sequence: number, delayMs = timeoutMs): void => {
      const dueAt = this.#clock.now() + delayMs
      const check = (): void => {
        const current = this.#engine.status().sequence
        const now = this.#clock.now()
        if (this.#features.isRejoining() && now < rejoinDeadline) {
          // The writes that arrived during the rejoin come afterwards.
          deadline = now + MAX_CATCH_UP_MS
          watch(current, REJOIN_CHECK_INTERVAL_MS)
        } else if (current !== sequence && now < deadline) {
          watch(current, this.#timeoutMs ?? Math.min(timeoutMs, deadline - now))
        } else if (hasGrace && now - dueAt > OUTAGE_READ_TIMEOUT_MS) {
          // Overdue timers run before sockets are polled, so the reply may have arrived long ago.
          hasGrace = false
          watch(current, BLOCKED_GRACE_MS)
        } else onStalled()
      }
      timer = this.#clock.after(delayMs, check, { keepAlive: true })
    }

    watch(this.#engine.status().sequence)
    return { cancel: () => timer?.cancel() }
  }
}
