import type { Timer } from '../../base/clock.ts'
import { deferred } from '../../base/wait.ts'
import type { TsunagiNode } from '../../index.ts'

/** Longer than a failover, and short enough to leave time for `node.leave()` before the process is killed. */
const CLOSING_TIMEOUT_MS = 15_000

/**
 * The unanswered requests of a worker. They have no timeout, so that an outage loses no job results. But
 * `worker.close()` waits for them, and the queues may never return, so a closing worker gives up on silent queues.
 */
export class WorkerRequests {
  /** A function for each request that rejects it. A rejected request stays here until the queues answer it. */
  readonly #pending = new Set<(error: Error) => void>()
  #closing: { readonly clock: TsunagiNode['clock']; giveUp(): Error } | undefined
  #timer: Timer | undefined
  /** Set from giving up until the next reply. */
  #error: Error | undefined

  track<T>(reply: Promise<T>): Promise<T> {
    const { promise, resolve, reject } = deferred<T>()
    if (this.#pending.add(reject).size === 1) this.#restartTimer()
    if (this.#error !== undefined) reject(this.#error)

    void reply.then(resolve, reject).then(() => {
      this.#pending.delete(reject)
      this.#error = undefined
      this.#restartTimer()
    })
    return promise
  }

  /** Called when the worker starts closing. @param giveUp reports the timeout, and returns the requests' error */
  limit(clock: TsunagiNode['clock'], giveUp: () => Error): void {
    this.#closing = { clock, giveUp }
    this.#restartTimer()
  }

  /** Called when the worker has closed, and waits for nothing any more. */
  close(): void {
    this.#closing = undefined
    this.#restartTimer()
  }

  #restartTimer(): void {
    const closing = this.#closing
    this.#timer?.cancel()
    if (closing === undefined || this.#pending.size === 0) return

    this.#timer = closing.clock.after(CLOSING_TIMEOUT_MS, () => {
      this.#error = closing.giveUp()
      for (const reject of this.#pending) reject(this.#error)
    })
  }
}
