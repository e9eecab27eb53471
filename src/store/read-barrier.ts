import type { Clock, Timer } from '../base/clock.ts'
import { nextTurn } from '../base/turn.ts'
import { type Deferred, deferred } from '../base/wait.ts'
import type { StoreEngine } from './engine.ts'

/** Upper bound for a read on a node that is still receiving a backlog of writes when `readTimeout` expires. */
const MAX_CATCH_UP_MS = 1000
/** Upper bound for a read on a node that is rejoining, which can take a copy of the whole store. */
const MAX_REJOIN_MS = 30_000
const REJOIN_CHECK_INTERVAL_MS = 250

type Engine = Pick<StoreEngine, 'catchUp' | 'isRejoining' | 'status'>

/**
 * Delays reads until this node has every write that was acknowledged before them, on any node.
 *
 * All reads of one event-loop turn share one request to the engine. The request starts at the end of the turn, so it
 * also covers the writes that this node issued earlier in the turn and did not await.
 */
export class ReadBarrier {
  readonly #engine: Engine
  readonly #clock: Clock
  readonly #timeoutMs: number
  #nextBatch: Deferred<boolean> | undefined

  constructor(engine: Engine, clock: Clock, timeoutMs: number) {
    this.#engine = engine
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

  #catchUp(batch: Deferred<boolean>): void {
    const controller = new AbortController()
    const caughtUp = this.#engine.catchUp?.(controller.signal)
    if (caughtUp === undefined) return batch.resolve(false)

    const timer = this.#whenStalled(() => {
      batch.resolve(false)
      controller.abort()
    })
    const finish = (isCurrent: boolean): void => {
      timer.cancel()
      batch.resolve(isCurrent)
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
    const rejoinDeadline = this.#clock.now() + MAX_REJOIN_MS
    let deadline = this.#clock.now() + MAX_CATCH_UP_MS
    let timer: Timer | undefined

    const watch = (sequence: number, delayMs = this.#timeoutMs): void => {
      const check = (): void => {
        const current = this.#engine.status().sequence
        const now = this.#clock.now()
        if (this.#engine.isRejoining && now < rejoinDeadline) {
          // The writes that arrived during the rejoin come afterwards.
          deadline = now + MAX_CATCH_UP_MS
          watch(current, REJOIN_CHECK_INTERVAL_MS)
        } else if (current !== sequence && now < deadline) watch(current)
        else onStalled()
      }
      timer = this.#clock.after(delayMs, check, { keepAlive: true })
    }

    watch(this.#engine.status().sequence)
    return { cancel: () => timer?.cancel() }
  }
}
