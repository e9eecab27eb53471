import type { Clock } from '../../base/clock.ts'
import { withTimeout } from '../../base/wait.ts'

/** How long requests must be slow before the server is asked why, and the pause between two such questions. */
const INQUIRY_INTERVAL_MS = 2000
const INQUIRY_TIMEOUT_MS = 2500
/** How long an answer counts. It outlasts one failed inquiry. */
const ANSWER_TTL_MS = 2 * (INQUIRY_INTERVAL_MS + INQUIRY_TIMEOUT_MS)

/**
 * Tells a server that blocks requests from one that is unreachable. A backend that waits for a lock or a standby does not
 * notice that its client has gone, so a node that reconnected after each timeout would use up the server's connections.
 */
export class WaitMonitor {
  /** See `ConnectContext.explainWaits`. Without it, a slow request always means a dead connection. */
  explain: ((signal: AbortSignal) => Promise<string | undefined>) | undefined
  readonly #clock: Clock
  readonly #signal: AbortSignal
  readonly #report: (wait: string, isNew: boolean) => void
  #answer: { readonly wait: string; readonly at: number } | undefined
  #isAsking = false
  #askedAt = Number.NEGATIVE_INFINITY
  /** The first and the last of a series of requests that the server has turned away as busy. */
  #busySince = Number.NEGATIVE_INFINITY
  #busyAt = Number.NEGATIVE_INFINITY
  #reportedAt = Number.NEGATIVE_INFINITY

  constructor(clock: Clock, signal: AbortSignal, report: (wait: string, isNew: boolean) => void) {
    this.#clock = clock
    this.#signal = signal
    this.#report = report
  }

  /** What requests were recently found to wait for. */
  get current(): string | undefined {
    return this.#answer !== undefined && this.#clock.now() < this.#answer.at + ANSWER_TTL_MS
      ? this.#answer.wait
      : undefined
  }

  /** Records a lock timeout or the like. Such requests are short, but a series of them is one long wait. */
  noteBusy(): void {
    const now = this.#clock.now()
    if (now - this.#busyAt > INQUIRY_INTERVAL_MS) this.#busySince = now
    this.#busyAt = now
  }

  /** Whether overdue requests should keep their connections. Starts an inquiry if one is due. */
  isWorthWaiting(oldestSentAt: number): boolean {
    const now = this.#clock.now()
    const slowSince = Math.min(oldestSentAt, now - this.#busyAt > INQUIRY_INTERVAL_MS ? now : this.#busySince)
    if (!this.#isAsking && now - Math.max(slowSince, this.#askedAt) >= INQUIRY_INTERVAL_MS) void this.#ask()
    return this.#isAsking || this.current !== undefined
  }

  async #ask(): Promise<void> {
    if (this.explain === undefined) return
    this.#isAsking = true
    try {
      const limits = { clock: this.#clock, timeout: INQUIRY_TIMEOUT_MS, signal: this.#signal }
      const wait = await withTimeout(limits, 'the server did not explain a wait', this.explain)
      const at = this.#clock.now()
      this.#answer = wait === undefined ? undefined : { wait, at }
      if (wait === undefined) return
      this.#report(wait, at - this.#reportedAt > ANSWER_TTL_MS)
      this.#reportedAt = at
    } catch {
      // The server seems unreachable. The requests fail at their deadlines, once the last answer has expired.
    } finally {
      this.#isAsking = false
      this.#askedAt = this.#clock.now()
    }
  }
}
