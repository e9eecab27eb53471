// Under sustained overload, a first-in, first-out queue answers nothing: every call starts just before its deadline.
// Rejecting the oldest calls prevents that, but a wrong rejection fails a call that would have succeeded. So a call is
// rejected only if all of the following hold:
//
// 1. It has waited for half of its timeout. The actor therefore always keeps enough work.
// 2. The queue cannot drain in time. A queue that formed behind a single slow call usually can.
// 3. The call itself is at risk, because it has less time left than the slower calls of its method take.
// 4. A later call can use the time. In a burst, all calls are equally late, so they run for as long as they can.
//
// The evidence comes only from calls that have run since the queue formed, never from other actors or earlier incidents.
// No estimate depends on the single slowest call.

/** The share of a call's wait that is set aside for its commit and its reply. */
const REPLY_SHARE = 0.05
const MAX_SAMPLES = 128
/** Only this many of the latest samples are used to detect a sudden change in speed. */
const RECENT_SAMPLES = 8
/** Fewer samples never predict overload. Of this many, at least four must be slow to raise the lower quartile. */
const MIN_SAMPLES = 5
const MIN_LATE_CALLS = 2
/** An actor that is barely keeping up has no time for replies, so it counts as overloaded. */
const WORK_MARGIN = 1.1

/** A call in a mailbox. */
export interface WaitingCall {
  readonly method: string
  readonly waitedMs: number
  /** The time until its deadline. */
  readonly leftMs: number
}

/** What an actor has learned about its speed since calls began to queue up. */
export class Backlog {
  /** The intervals between finished calls, oldest first. They include the time that tasks and pauses took. */
  readonly #samples: { readonly method: string; readonly ms: number }[] = []
  #finishedAt: number
  /** How many calls have finished with too little time for their reply. */
  #lateCalls = 0

  constructor(startedAt: number) {
    this.#finishedAt = startedAt
  }

  finished({ method, waitedMs, leftMs }: WaitingCall, now: number): void {
    if (this.#samples.push({ method, ms: now - this.#finishedAt }) > MAX_SAMPLES) this.#samples.shift()
    if (leftMs < REPLY_SHARE * waitedMs) this.#lateCalls++
    this.#finishedAt = now
  }

  /** The lower quartile of a method's recent durations, or of all methods'. */
  typicalMs(method?: string): number {
    const recent = withoutOutlier(this.#durations(method).slice(-RECENT_SAMPLES))
    return recent[recent.length >> 2] ?? 0
  }

  /**
   * Whether `call`, which would start in `startsInMs`, meets the conditions at the top of this file.
   *
   * @param last the newest waiting call
   * @param count the number of calls from `call` to `last`
   */
  mustReject(call: WaitingCall, startsInMs: number, last: WaitingCall, count: number): boolean {
    const { method, waitedMs, leftMs } = call
    if (leftMs >= waitedMs) return false

    const availableMs = leftMs + waitedMs - last.waitedMs
    if (startsInMs + WORK_MARGIN * count * this.#msPerCall() <= availableMs) return false

    const minimumMs = startsInMs + REPLY_SHARE * (waitedMs + startsInMs)
    // If durations vary widely, the next slow call may well be slower than those seen so far.
    const slowMs = withoutOutlier(this.#durations(method)).at(-1) ?? 0
    const safeMs = minimumMs + slowMs + (slowMs - this.typicalMs(method))
    return leftMs < (last.leftMs > leftMs + minimumMs && last.leftMs > slowMs ? safeMs : minimumMs)
  }

  /**
   * The expected time per call. A few slow calls distort a mean, so the lower quartile is used until calls are late.
   */
  #msPerCall(): number {
    if (this.#lateCalls < MIN_LATE_CALLS) return this.#samples.length < MIN_SAMPLES ? 0 : this.typicalMs()
    const all = this.#durations()
    return Math.max(mean(withoutOutlier(all)), mean(withoutOutlier(all.slice(-RECENT_SAMPLES))))
  }

  #durations(method?: string): number[] {
    return this.#samples.filter((sample) => method === undefined || sample.method === method).map(({ ms }) => ms)
  }
}

/** Sorts durations, and lowers the longest one to the second longest (winsorizing). */
function withoutOutlier(durations: readonly number[]): number[] {
  const rest = durations.toSorted((a, b) => a - b).slice(0, -1)
  return [...rest, rest.at(-1) ?? 0]
}

function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length
}
