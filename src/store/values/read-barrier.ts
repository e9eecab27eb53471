import type { Clock } from '../../base/clock.ts'
import { errorMessage, hasCode, TsunagiError } from '../../base/errors.ts'
import { explainStall } from '../../base/process-stall.ts'
import { nextTurn } from '../../base/turn.ts'
import { type Deferred, deferred, pause, withTimeout } from '../../base/wait.ts'
import type { StoreEngine } from '../engine/engine.ts'

const RETRY_DELAY_MS = 100
const FINAL_ERRORS = ['ERR_CLOSED', 'ERR_STORE_REFUSED', 'ERR_STORE_SPLIT'] as const

type Engine = Pick<StoreEngine, 'catchUp' | 'status'>

/** The reads of one event-loop turn. */
interface Batch {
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
  readonly #clock: Clock
  #nextBatch: Batch | undefined

  constructor(engine: Engine, clock: Clock) {
    this.#engine = engine
    this.#clock = clock
  }

  /** Resolves when this node has caught up. @throws TsunagiError `ERR_TIMEOUT`, `ERR_CLOSED`; the signal's reason */
  wait(timeout: number, signal?: AbortSignal): Promise<void> {
    const batch = this.#nextBatch ?? this.#startBatch()
    if (signal !== undefined) return this.#join(batch, timeout, signal)

    const wait = batch.shared.get(timeout) ?? this.#join(batch, timeout, undefined)
    batch.shared.set(timeout, wait)
    return wait
  }

  #startBatch(): Batch {
    const controller = new AbortController()
    const batch: Batch = { caughtUp: deferred(), controller, shared: new Map(), waits: 0, lastError: undefined }
    this.#nextBatch = batch
    nextTurn(() => {
      this.#nextBatch = undefined
      if (batch.waits > 0) this.#catchUp(batch).then(batch.caughtUp.resolve, batch.caughtUp.reject)
    })
    return batch
  }

  async #join(batch: Batch, timeout: number, signal: AbortSignal | undefined): Promise<void> {
    const timedOut = (): Error => {
      const { lastError: cause } = batch
      const { loader, missing, server } = this.#engine.status()
      const source = server?.address ?? loader
      const silence = source === undefined ? 'the store has no loader' : `${source} did not confirm it`
      const reason = missing ?? explainStall(timeout) ?? (cause === undefined ? silence : errorMessage(cause))
      return new TsunagiError('ERR_TIMEOUT', `a consistent read timed out after ${Math.round(timeout)} ms: ${reason}`, {
        cause,
      })
    }

    batch.waits++
    try {
      await withTimeout({ clock: this.#clock, timeout, signal }, timedOut, batch.caughtUp.promise)
    } catch (error) {
      // Until the batch starts, further reads can join it.
      if (--batch.waits === 0 && batch !== this.#nextBatch) batch.controller.abort()
      throw error
    }
  }

  /** A read has no effect, so it is retried through failovers and outages for as long as a caller waits. */
  async #catchUp(batch: Batch): Promise<void> {
    const { signal } = batch.controller
    for (;;) {
      try {
        return await this.#engine.catchUp(signal)
      } catch (error) {
        if (FINAL_ERRORS.some((code) => hasCode(error, code))) throw error
        batch.lastError = error
      }
      await pause(RETRY_DELAY_MS, this.#clock, signal)
    }
  }
}
