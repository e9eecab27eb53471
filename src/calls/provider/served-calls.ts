import { withoutContext } from '../../base/async-context.ts'
import type { Timer } from '../../base/clock.ts'
import { LogThrottle } from '../../base/log-throttle.ts'
import type { NodeCore } from '../../erlang/peers/node-core.ts'
import type { ServedCall } from '../context/current-call.ts'
import { ServedObserver } from './served-observer.ts'

const STUCK_AFTER_MS = 10_000
const CHECK_INTERVAL_MS = 1000
const LOG_INTERVAL_MS = 60_000
const ADVICE = "Make the method stop when the call's signal aborts, and read uploads with pipeline() instead of pipe()."

interface Call extends ServedCall {
  readonly holdsSlot: boolean
  readonly countsTowardLimit: boolean
  readonly delaysLeave: boolean
  cancel(): void
}

/** A call's place in {@link ServedCalls}. */
export interface ServedEntry {
  readonly call: Call
  /** When the call entered `closing`, if its code was still running then. On the node's clock. */
  endedAt: number | undefined
  earlier: ServedEntry | undefined
  later: ServedEntry | undefined
}

/** The `module.method` of each call whose code has started. One that is queued, or in an actor's mailbox, has no module. */
export function methodsOf(calls: readonly Call[]): string[] {
  return calls.filter(hasStarted).map(({ method, module }) => `${module}.${method}`)
}

function hasStarted(call: Call): boolean {
  return call.module !== ''
}

/**
 * The calls that a node serves, whichever protocol they have arrived by. A call is in this set from its arrival until it
 * is `closed`, and a leaving node waits on it. It is a linked list, because a `Set` would rehash constantly.
 */
export class ServedCalls {
  readonly core: NodeCore
  readonly observer: ServedObserver
  #newest: ServedEntry | undefined
  /** By method. */
  readonly #logThrottle = new LogThrottle()
  readonly #waiters: (() => void)[] = []
  #timer: Timer | undefined

  constructor(core: NodeCore) {
    this.core = core
    this.observer = new ServedObserver(core)
  }

  add(call: Call): ServedEntry {
    const earlier = this.#newest
    const entry = { call, endedAt: undefined, earlier, later: undefined }
    if (earlier !== undefined) earlier.later = entry
    this.#newest = entry
    return entry
  }

  /** Idempotent. */
  remove(entry: ServedEntry): void {
    const { earlier, later } = entry
    if (later !== undefined) later.earlier = earlier
    else if (this.#newest === entry) this.#newest = earlier
    if (earlier !== undefined) earlier.later = later
    // The application may keep the call, which must not keep its neighbors alive.
    entry.earlier = entry.later = undefined
    if (this.#waiters.length > 0 && !this.some(hasStarted)) for (const resolve of this.#waiters.splice(0)) resolve()
  }

  some(matches: (call: Call) => boolean): boolean {
    for (let entry = this.#newest; entry !== undefined; entry = entry.earlier) if (matches(entry.call)) return true
    return false
  }

  /** Returns a copy, oldest first. */
  list(): Call[] {
    return this.#entries().map(({ call }) => call)
  }

  /** Resolves when no call has code or a cleanup that is running. */
  async whenClosed(): Promise<void> {
    if (this.some(hasStarted)) await new Promise<void>((resolve) => this.#waiters.push(resolve))
  }

  /** Tells the operator if a call that has ended takes long to close. */
  watchClosing(entry: ServedEntry): void {
    if (!hasStarted(entry.call)) return
    entry.endedAt = this.core.options.clock.now()
    this.#timer ??= this.#checkLater()
  }

  #entries(): ServedEntry[] {
    const entries: ServedEntry[] = []
    for (let entry = this.#newest; entry !== undefined; entry = entry.earlier) entries.push(entry)
    return entries.reverse()
  }

  #checkLater(): Timer {
    return withoutContext(() => this.core.options.clock.after(CHECK_INTERVAL_MS, () => this.#check()))
  }

  #check(): void {
    const { clock, logger } = this.core.options
    const now = clock.now()
    const closing = this.#entries().filter(({ endedAt }) => endedAt !== undefined)
    for (const entry of closing) {
      const { call, endedAt = now } = entry
      if (now - endedAt < STUCK_AFTER_MS) continue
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
      // The call may never close, and nothing else would bound the number of such calls.
      else if (!call.countsTowardLimit) this.remove(entry)

      // An interceptor may have left the method running on purpose.
      if (!call.isCanceled && !call.holdsSlot) continue
      // Each call is logged at most once, and stands for those that end in the minute after it.
      if (!this.#logThrottle.every(LOG_INTERVAL_MS, endedAt, subject)) continue
      logger.warn({ method: subject }, `${message}. ${ADVICE}`)
    }
    this.#timer = closing.length === 0 ? undefined : this.#checkLater()
  }
}
