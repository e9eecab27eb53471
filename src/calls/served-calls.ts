import { withoutContext } from '../base/async-context.ts'
import type { Timer } from '../base/clock.ts'
import type { NodeCore } from '../erlang/peers/node-core.ts'
import type { ServedCall } from './current-call.ts'
import { FailingMethods } from './failing-methods.ts'

const STUCK_AFTER_MS = 10_000
const CHECK_INTERVAL_MS = 1000
const LOG_INTERVAL_MS = 60_000
const ADVICE = "Make the method stop when the call's signal aborts, and read uploads with pipeline() instead of pipe()."

type Call = ServedCall & { readonly holdsSlot: boolean; cancel(): void }

/** What the calls that a node serves share, whichever protocol they have arrived by. */
export class ServedCalls {
  readonly core: NodeCore
  readonly failures: FailingMethods
  /** The unfinished calls through `erpc`. Typed calls are listed by their `CallerState`. */
  readonly erpc = new Set<Call>()
  /**
   * When each `closing` call ended, oldest first. A shutdown waits for these calls, and the operator is told about those
   * that are stuck. A stuck call without a slot is then forgotten, because nothing bounds their number.
   */
  readonly closing = new Map<Call, number>()
  /** By method. */
  readonly #loggedAt = new Map<string, number>()
  readonly #waiters: (() => void)[] = []
  #timer: Timer | undefined

  constructor(core: NodeCore) {
    this.core = core
    this.failures = new FailingMethods(core)
  }

  addClosing(call: Call): void {
    // A call that is still in an actor's mailbox has no code to wait for.
    if (call.module === '') return
    this.closing.set(call, this.core.options.clock.now())
    this.#timer ??= this.#checkLater()
  }

  removeClosing(call: Call): void {
    const wasLast = this.closing.size > 0 && this.closing.delete(call) && this.closing.size === 0
    if (wasLast) for (const resolve of this.#waiters.splice(0)) resolve()
  }

  async whenClosed(): Promise<void> {
    if (this.closing.size > 0) await new Promise<void>((resolve) => this.#waiters.push(resolve))
  }

  #checkLater(): Timer {
    return withoutContext(() => this.core.options.clock.after(CHECK_INTERVAL_MS, () => this.#check()))
  }

  #check(): void {
    const { clock, logger } = this.core.options
    const now = clock.now()
    for (const [call, endedAt] of this.closing) {
      if (now - endedAt < STUCK_AFTER_MS) break
      const subject = `${call.module}.${call.method}`
      const slot = call.holdsSlot ? ', and holds a `concurrency` slot' : ''
      const message = `a ${call.isCanceled ? 'canceled' : 'finished'} call to ${subject} has not stopped after 10 s${slot}`
      const condition = {
        kind: 'stuck-call' as const,
        subject,
        message,
        advice: ADVICE,
        after: 0,
        ttl: 3 * CHECK_INTERVAL_MS,
      }
      if (call.holdsSlot) this.core.processes.conditions.report(condition)
      else this.removeClosing(call)

      // An interceptor may have left the method running on purpose.
      if (!call.isCanceled && !call.holdsSlot) continue
      // Each call is logged at most once, and stands for those that end in the minute after it.
      if (endedAt - (this.#loggedAt.get(subject) ?? Number.NEGATIVE_INFINITY) < LOG_INTERVAL_MS) continue
      this.#loggedAt.set(subject, endedAt)
      logger.warn({ method: subject }, `${message}. ${ADVICE}`)
    }
    this.#timer = this.closing.size === 0 ? undefined : this.#checkLater()
  }
}
