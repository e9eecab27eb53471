import type { Clock, Timer } from './clock.ts'
import { addAbortCallback, removeAbortCallback } from './wait.ts'

/**
 * A pending operation. It settles exactly once, with whichever comes first: a result, an error, a timeout or an abort.
 * It's a class because many calls create one, and closures would use more memory.
 */
export class Pending<T> {
  isSettled = false
  readonly #resolve: (value: T) => void
  readonly #reject: (error: unknown) => void
  #timer: Timer | undefined
  #signal: AbortSignal | undefined
  #onAbort: (() => void) | undefined

  /** Takes the `resolve` and `reject` functions of the caller's promise. */
  constructor(resolve: (value: T) => void, reject: (error: unknown) => void) {
    this.#resolve = resolve
    this.#reject = reject
  }

  /** Calls `onTimeout` after `ms` milliseconds. Replaces any earlier timer. */
  expireAfter(ms: number, clock: Clock, onTimeout: () => void, options?: { keepAlive?: boolean }): void {
    this.#timer?.cancel()
    this.#timer = ms === Number.POSITIVE_INFINITY || this.isSettled ? undefined : clock.after(ms, onTimeout, options)
  }

  stopTimer(): void {
    this.#timer?.cancel()
  }

  /** Calls {@link giveUp} when the signal aborts. */
  abortOn(signal: AbortSignal | undefined): void {
    if (signal === undefined) return
    this.#signal = signal
    this.#onAbort = () => this.giveUp(signal.reason)
    addAbortCallback(signal, this.#onAbort)
  }

  resolve(value: T): void {
    if (this.#settle()) this.#resolve(value)
  }

  reject(error: unknown): void {
    if (this.#settle()) this.#reject(error)
  }

  /** Rejects because the caller is no longer waiting. */
  giveUp(reason: unknown): void {
    this.reject(reason)
  }

  /** Called once, before the caller gets the outcome. */
  protected settled(): void {}

  #settle(): boolean {
    if (this.isSettled) return false
    this.isSettled = true
    this.#timer?.cancel()
    if (this.#onAbort !== undefined) removeAbortCallback(this.#signal, this.#onAbort)
    this.settled()
    return true
  }
}
