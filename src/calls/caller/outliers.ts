import type { Clock } from '../../base/clock.ts'
import { getOrAdd } from '../../base/maps.ts'
import type { Atom, Term } from '../../erlang/term/index.ts'
import { isRegisteredError } from '../protocol/errors.ts'

const CONSECUTIVE_FAILURES_TO_EJECT = 5
const CALLS_TO_SKIP = 10
/** The wait before a trial call doubles after each failed one, between these bounds. */
const FIRST_TRIAL_DELAY_MS = 1000
const MAX_TRIAL_DELAY_MS = 4000
/** The weight of the latest call in a provider's failure rate. */
const RATE_WEIGHT = 0.1
/** A provider that fails more often than this is no evidence against another one. */
const MAX_HEALTHY_RATE = 0.25
/** Below this rate, a provider's failures are forgotten. */
const NEGLIGIBLE_RATE = 0.01
/** A timeout counts only if it is this many times as long as another provider takes. A shorter one is the caller's fault. */
const TIMEOUT_MARGIN = 2

/** The recent failures of one method on one provider. */
interface FailureHistory {
  /**
   * How long the provider had for each call that has failed since its last success, or `Infinity` for an error, which
   * more time would not have prevented. Only the longest few are kept.
   */
  failuresMs: readonly number[]
  /** The duration of the method's latest call on another provider, if that call has succeeded. */
  elsewhereMs: number | undefined
  /** An exponentially weighted moving average. */
  rate: number
  /** How many more calls should go to other providers first, in order to learn whether the method works there. */
  callsToSkip: number
  /** Set while the provider is ejected. */
  ejection: { trialAt: number; delayMs: number; triedAt: number } | undefined
}

const NO_FAILURES = { failuresMs: [], callsToSkip: 0, elsewhereMs: undefined, ejection: undefined }

/**
 * Ejects a provider whose calls to a method keep failing while another provider answers the same method. Without this,
 * a broken provider would attract calls, because it fails fast and so has the fewest in flight. An ejected provider gets
 * an occasional trial call, and its first success restores it. Each method is judged separately, so that one that works
 * cannot hide one that fails. A `method` is a key that includes its module, and times are on the node's clock.
 */
export class OutlierDetector {
  readonly #clock: Clock
  /** By method and provider. It is empty while all calls succeed. */
  readonly #histories = new Map<string, Map<Atom, FailureHistory>>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Whether a provider is only the last resort for a method's calls. */
  isEjected(method: string, node: Atom): boolean {
    const ejection = this.#historiesOf(method)?.get(node)?.ejection
    return ejection !== undefined && this.#clock.now() < ejection.trialAt
  }

  /**
   * Whether other providers come first. One that keeps failing may be getting every call, because the others are busy
   * with long calls or streams, and then nothing could show that it is the outlier.
   */
  isAvoided(method: string, node: Atom): boolean {
    return (this.#historiesOf(method)?.get(node)?.callsToSkip ?? 0) > 0 || this.isEjected(method, node)
  }

  /** Notes an attempt, so that an ejected provider gets only one trial call at a time. */
  sent(method: string, node: Atom): void {
    const histories = this.#historiesOf(method)
    if (histories === undefined) return
    for (const history of histories.values()) history.callsToSkip--

    const ejection = histories.get(node)?.ejection
    if (ejection === undefined || this.isEjected(method, node)) return
    ejection.delayMs = Math.min(2 * ejection.delayMs, MAX_TRIAL_DELAY_MS)
    ejection.triedAt = this.#clock.now()
    ejection.trialAt = ejection.triedAt + ejection.delayMs
  }

  succeeded(method: string, node: Atom, sentAt: number): void {
    this.completed(method, node)
    this.answered(method, node, sentAt)
  }

  /** A call or a stream has ended without an error, which breaks the provider's run of failures. */
  completed(method: string, node: Atom): void {
    const own = this.#historiesOf(method)?.get(node)
    if (own === undefined) return
    own.rate *= 1 - RATE_WEIGHT
    Object.assign(own, NO_FAILURES)
    if (own.rate < NEGLIGIBLE_RATE) this.#forget(method, node)
  }

  /**
   * A result or the first item of a stream has arrived. A stream may never end, so this restores its provider. It may
   * also still fail, so the earlier failures are kept.
   */
  answered(method: string, node: Atom, sentAt: number): void {
    const histories = this.#historiesOf(method)
    if (histories === undefined) return

    const own = histories.get(node)
    if (own !== undefined) {
      own.ejection = undefined
      if (own.rate > MAX_HEALTHY_RATE) return
    }

    for (const other of histories.values()) {
      if (other === own) continue
      other.elsewhereMs = this.#clock.now() - sentAt
      this.#judge(other)
    }
  }

  /** @param description from `describeError` */
  failed(method: string, node: Atom, description: Term): void {
    if (isRegisteredError(description)) {
      // The error says nothing about the provider, so a trial that ends this way is repeated.
      const ejection = this.#historiesOf(method)?.get(node)?.ejection
      if (ejection !== undefined) ejection.trialAt = this.#clock.now()
      return
    }

    this.#record(method, node, Number.POSITIVE_INFINITY)
  }

  timedOut(method: string, node: Atom, sentAt: number): void {
    const now = this.#clock.now()
    // A trial can hang for longer than the delay, so the wait for the next one starts again.
    const ejection = this.#historiesOf(method)?.get(node)?.ejection
    if (ejection !== undefined && sentAt >= ejection.triedAt) ejection.trialAt = now + ejection.delayMs

    this.#record(method, node, now - sentAt)
  }

  /** A provider that reconnects has probably restarted. */
  down(node: Atom): void {
    for (const method of this.#histories.keys()) this.#forget(method, node)
  }

  #historiesOf(method: string): Map<Atom, FailureHistory> | undefined {
    return this.#histories.size === 0 ? undefined : this.#histories.get(method)
  }

  #record(method: string, node: Atom, ms: number): void {
    const histories = getOrAdd(this.#histories, method, () => new Map<Atom, FailureHistory>())
    const own = getOrAdd(histories, node, (): FailureHistory => ({ rate: 0, ...NO_FAILURES }))
    own.rate += (1 - own.rate) * RATE_WEIGHT
    own.failuresMs = [...own.failuresMs, ms].sort((a, b) => b - a).slice(0, CONSECUTIVE_FAILURES_TO_EJECT)

    for (const other of histories.values()) if (other !== own) other.elsewhereMs = undefined
    this.#judge(own)
  }

  #judge(history: FailureHistory): void {
    const { ejection, elsewhereMs, failuresMs } = history
    const lacksEvidence = elsewhereMs === undefined && failuresMs.length === CONSECUTIVE_FAILURES_TO_EJECT
    history.callsToSkip = lacksEvidence ? CALLS_TO_SKIP : 0
    if (ejection !== undefined || elsewhereMs === undefined) return
    if (failuresMs.filter((ms) => ms >= TIMEOUT_MARGIN * elsewhereMs).length < CONSECUTIVE_FAILURES_TO_EJECT) return

    const now = this.#clock.now()
    history.ejection = { trialAt: now + FIRST_TRIAL_DELAY_MS, delayMs: FIRST_TRIAL_DELAY_MS, triedAt: now }
  }

  #forget(method: string, node: Atom): void {
    const histories = this.#histories.get(method)
    histories?.delete(node)
    if (histories?.size === 0) this.#histories.delete(method)
  }
}
