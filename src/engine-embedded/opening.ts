import type { Clock } from '../base/clock.ts'
import { TsunagiError } from '../base/errors.ts'
import { deferred, type WaitOptions, withTimeout } from '../base/wait.ts'
import { StoreError } from '../engine/store-error.ts'

/** How long a call without a `timeout` waits for a locked directory. Its usual timeout starts afterwards. */
const LOCK_TIMEOUT_MS = 15_000
/** How long a wait for a lock stays unreported. A running process sends a heartbeat within this time. */
const REPORT_DELAY_MS = 3000

/** The period in which a store is waiting for its directory or reading it. Calls made during this period wait too. */
export class PendingOpen {
  readonly #clock: Clock
  readonly #report: (reason: string) => void
  readonly #since: number
  readonly #ended = deferred()
  #reason = ''
  #isLoading = false
  #isReported = false

  /** @param report called once, if the wait for a lock is long */
  constructor(clock: Clock, report: (reason: string) => void) {
    this.#clock = clock
    this.#report = report
    this.#since = clock.now()
  }

  /** A human-readable reason why the store is not open yet. */
  get reason(): string {
    return this.#reason
  }

  /** The directory cannot be used yet. */
  blocked(reason: string): void {
    this.#reason = reason
    this.#isLoading = false
    if (this.#isReported || this.#clock.now() - this.#since < REPORT_DELAY_MS) return
    this.#isReported = true
    this.#report(reason)
  }

  /**
   * Marks the directory as being read. Reading always makes progress, so calls time out only with an explicit
   * `timeout`.
   */
  loading(directory: string): void {
    this.#reason = `it is still loading ${directory}`
    this.#isLoading = true
  }

  end(): void {
    this.#ended.resolve()
  }

  /** Resolves once the store is open. Returns the call's options, with the time spent deducted from `timeout`. */
  readonly wait = async <T extends WaitOptions>(options: T): Promise<T> => {
    const { timeout = LOCK_TIMEOUT_MS, signal } = options
    const since = this.#clock.now()
    const late = (): Error =>
      this.#isLoading
        ? new TsunagiError('ERR_TIMEOUT', `the store was not ready within ${timeout} ms: ${this.#reason}`)
        : new StoreError('ERR_STORE_LOCKED', this.#reason)

    try {
      await withTimeout({ clock: this.#clock, timeout, signal }, late, this.#ended.promise)
    } catch (error) {
      if (this.#isLoading && options.timeout === undefined && !signal?.aborted) return this.wait(options)
      throw error
    }

    if (options.timeout === undefined) return options
    return { ...options, timeout: Math.max(0, timeout - (this.#clock.now() - since)) }
  }
}
