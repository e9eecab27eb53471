import type { Clock } from '../base/clock.ts'
import { getOrAdd } from '../base/maps.ts'
import type { Atom, Term } from '../erlang/term/index.ts'
import { isRegisteredError } from './errors.ts'

const CONSECUTIVE_FAILURES_TO_EJECT = 5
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

/** The failures of one method since the provider's last success. */
interface MethodFailures {
  errors: number
  /** How long the provider had for the calls that timed out. Only the longest few are kept. */
  timeoutsMs: number[]
  /** The duration of the method's latest call on another provider, if that call has succeeded. */
  elsewhereMs: number | undefined
}

/** The recent failures of one module on one provider. */
interface FailureHistory {
  /** An exponentially weighted moving average. */
  rate: number
  readonly methods: Map<string, MethodFailures>
  /** Set while the provider is ejected. */
  ejection: { trialAt: number; delayMs: number; triedAt: number } | undefined
}

/**
 * Ejects a provider whose calls to a module keep failing while another provider answers the same method. Without this,
 * a broken provider would attract calls, because it fails fast and so has the fewest in flight. An ejected provider gets
 * an occasional trial call, and its first success restores it. Times are on the node's clock.
 */
export class OutlierDetector {
  readonly #clock: Clock
  /** By module and provider. It is empty while all calls succeed. */
  readonly #histories = new Map<string, Map<Atom, FailureHistory>>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Whether a provider is only the last resort for a module's calls. */
  isEjected(module: string, node: Atom): boolean {
    const ejection = this.#historiesOf(module)?.get(node)?.ejection
    return ejection !== undefined && this.#clock.now() < ejection.trialAt
  }

  /** Notes an attempt, so that an ejected provider gets only one trial call at a time. */
  sent(module: string, node: Atom): void {
    const ejection = this.#historiesOf(module)?.get(node)?.ejection
    if (ejection === undefined || this.isEjected(module, node)) return
    ejection.delayMs = Math.min(2 * ejection.delayMs, MAX_TRIAL_DELAY_MS)
    ejection.triedAt = this.#clock.now()
    ejection.trialAt = ejection.triedAt + ejection.delayMs
  }

  succeeded(module: string, method: string, node: Atom, sentAt: number): void {
    if (this.#historiesOf(module) === undefined) return
    this.completed(module, node)
    this.answered(module, method, node, sentAt)
  }

  /** A call or a stream has ended without an error, which breaks the provider's run of failures. */
  completed(module: string, node: Atom): void {
    const own = this.#historiesOf(module)?.get(node)
    if (own === undefined) return
    own.rate *= 1 - RATE_WEIGHT
    own.methods.clear()
    own.ejection = undefined
    if (own.rate < NEGLIGIBLE_RATE) this.#forget(module, node)
  }

  /**
   * A result or the first item of a stream has arrived. A stream may never end, so this restores its provider. It may
   * also still fail, so the earlier failures are kept.
   */
  answered(module: string, method: string, node: Atom, sentAt: number): void {
    const histories = this.#historiesOf(module)
    if (histories === undefined) return

    const own = histories.get(node)
    if (own !== undefined) {
      own.ejection = undefined
      if (own.rate > MAX_HEALTHY_RATE) return
    }

    for (const other of histories.values()) {
      const failures = other.methods.get(method)
      if (other === own || failures === undefined) continue
      failures.elsewhereMs = this.#clock.now() - sentAt
      this.#judge(other)
    }
  }

  /** @param description from `describeError` */
  failed(module: string, method: string, node: Atom, description: Term): void {
    if (isRegisteredError(description)) {
      // The error says nothing about the provider, so a trial that ends this way is repeated.
      const ejection = this.#historiesOf(module)?.get(node)?.ejection
      if (ejection !== undefined) ejection.trialAt = this.#clock.now()
      return
    }

    this.#record(module, method, node, (failures) => failures.errors++)
  }

  timedOut(module: string, method: string, node: Atom, sentAt: number): void {
    const now = this.#clock.now()
    // A trial can hang for longer than the delay, so the wait for the next one starts again.
    const ejection = this.#historiesOf(module)?.get(node)?.ejection
    if (ejection !== undefined && sentAt >= ejection.triedAt) ejection.trialAt = now + ejection.delayMs

    this.#record(module, method, node, (failures) => {
      const longestFirst = [...failures.timeoutsMs, now - sentAt].sort((a, b) => b - a)
      failures.timeoutsMs = longestFirst.slice(0, CONSECUTIVE_FAILURES_TO_EJECT)
    })
  }

  /** A provider that reconnects has probably restarted. */
  down(node: Atom): void {
    for (const module of this.#histories.keys()) this.#forget(module, node)
  }

  #historiesOf(module: string): Map<Atom, FailureHistory> | undefined {
    return this.#histories.size === 0 ? undefined : this.#histories.get(module)
  }

  #record(module: string, method: string, node: Atom, count: (failures: MethodFailures) => void): void {
    const histories = getOrAdd(this.#histories, module, () => new Map<Atom, FailureHistory>())
    const own = getOrAdd(histories, node, (): FailureHistory => ({ rate: 0, methods: new Map(), ejection: undefined }))
    own.rate += (1 - own.rate) * RATE_WEIGHT
    count(getOrAdd(own.methods, method, () => ({ errors: 0, timeoutsMs: [], elsewhereMs: undefined })))

    for (const other of histories.values()) {
      const failures = other.methods.get(method)
      if (other !== own && failures !== undefined) failures.elsewhereMs = undefined
    }
    this.#judge(own)
  }

  #judge(history: FailureHistory): void {
    if (history.ejection !== undefined) return
    let count = 0
    let worksElsewhere = false
    for (const { elsewhereMs, errors, timeoutsMs } of history.methods.values()) {
      const fairTimeouts = timeoutsMs.filter((ms) => elsewhereMs !== undefined && ms >= TIMEOUT_MARGIN * elsewhereMs)
      count += errors + fairTimeouts.length
      worksElsewhere ||= elsewhereMs !== undefined && errors + fairTimeouts.length > 0
    }
    if (!worksElsewhere || count < CONSECUTIVE_FAILURES_TO_EJECT) return

    const now = this.#clock.now()
    history.ejection = { trialAt: now + FIRST_TRIAL_DELAY_MS, delayMs: FIRST_TRIAL_DELAY_MS, triedAt: now }
  }

  #forget(module: string, node: Atom): void {
    const histories = this.#histories.get(module)
    histories?.delete(node)
    if (histories?.size === 0) this.#histories.delete(module)
  }
}
