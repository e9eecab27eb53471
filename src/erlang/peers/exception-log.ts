import { inspect } from 'node:util'
import type { Clock } from '../../base/clock.ts'
import { errorOrigin } from '../../base/error-origin.ts'
import { TsunagiError } from '../../base/errors.ts'
import type { Logger } from '../../base/logger.ts'
import { setLatest } from '../../base/maps.ts'
import { isUnexpected } from '../../base/unexpected-errors.ts'
import { isPlainObject } from '../term/type-guards.ts'
import type { TypeRegistry } from '../term/type-registry.ts'

/** An error that keeps recurring is logged at doubling intervals, which leaves room in the log for rarer ones. */
const REPEAT_INTERVAL_MS = { first: 60_000, max: 3_600_000 }
/** Applies to each log level, so that ordinary errors cannot crowd out bugs. */
const MAX_ENTRIES_PER_MINUTE = 20
const MAX_TRACKED_ERRORS = 1000
const PLAIN_OBJECT_FORMAT = { depth: 1, maxArrayLength: 10, maxStringLength: 500, breakLength: Infinity }

interface ExceptionLogOptions {
  readonly clock: Clock
  readonly logger: Logger
  readonly types: TypeRegistry
}

interface Repeats {
  readonly loggedAt: number
  readonly intervalMs: number
  skipped: number
}

/**
 * Logs the errors that exposed methods throw. Callers get no stack by default, so nobody could find the cause
 * otherwise. Errors count as the same if one method throws them with the same name from the same place.
 */
export class ExceptionLog {
  readonly #options: ExceptionLogOptions
  readonly #repeats = new Map<string, Repeats>()
  readonly #unexpectedCounts = new Map<string, number>()
  #minuteEndsAt = Number.NEGATIVE_INFINITY
  #entriesThisMinute = { warn: 0, error: 0 }

  constructor(options: ExceptionLogOptions) {
    this.#options = options
  }

  /** Never throws. @param method an exposed method, such as `pricing.quote` */
  report(method: string, error: unknown): void {
    try {
      if (error instanceof Error ? !this.#isExplained(error) : isPlainObject(error)) this.#log(method, error)
    } catch {
      // One of the error's getters threw. The method's caller still gets an error.
    }
  }

  /** How many of a method's errors have pointed to a bug or an outage, whether or not they were logged. */
  countUnexpected(method: string): number {
    return this.#unexpectedCounts.get(method) ?? 0
  }

  /**
   * Whether the error needs no entry: it is an answer to the caller, results from a cancellation, or is one of
   * Tsunagi's own, which name their cause and have their own reports.
   */
  #isExplained(error: Error): boolean {
    if (this.#options.types.knowsError(error)) return true
    return !isUnexpected(error) && (error instanceof TsunagiError || error.name === 'AbortError')
  }

  #log(method: string, error: unknown): void {
    const now = this.#options.clock.now()
    const key = `${method} ${errorOrigin(error)}`
    const before = this.#repeats.get(key)
    const level = isUnexpected(error) ? 'error' : 'warn'
    if (level === 'error')
      setLatest(this.#unexpectedCounts, method, this.countUnexpected(method) + 1, MAX_TRACKED_ERRORS)
    const isDue = before === undefined || now - before.loggedAt >= before.intervalMs
    if (!isDue || !this.#takeEntry(level, now)) {
      if (before !== undefined) before.skipped++
      return
    }

    const skipped = before?.skipped ?? 0
    const { first, max } = REPEAT_INTERVAL_MS
    const intervalMs = before === undefined || skipped === 0 ? first : Math.min(2 * before.intervalMs, max)
    setLatest(this.#repeats, key, { loggedAt: now, intervalMs, skipped: 0 }, MAX_TRACKED_ERRORS)

    const what =
      level === 'error'
        ? 'an unexpected exception'
        : "an error (if it is expected, add its class to the node's `types` to stop this warning)"
    const details = error instanceof Error ? String(error.stack ?? error) : inspect(error, PLAIN_OBJECT_FORMAT)
    const others = skipped === 0 ? '' : ` (and ${skipped} more since the last report)`
    this.#options.logger[level]({ err: error, method }, `${method} threw ${what}${others}: ${details}`)
  }

  #takeEntry(level: 'warn' | 'error', now: number): boolean {
    if (now >= this.#minuteEndsAt) {
      this.#minuteEndsAt = now + 60_000
      this.#entriesThisMinute = { warn: 0, error: 0 }
    }
    return this.#entriesThisMinute[level]++ < MAX_ENTRIES_PER_MINUTE
  }
}
