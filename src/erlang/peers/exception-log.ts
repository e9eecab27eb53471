import type { Clock } from '../../base/clock.ts'
import type { Logger } from '../../base/logger.ts'
import { getOrAdd } from '../../base/maps.ts'
import type { TypeRegistry } from '../term/type-registry.ts'

const LOG_INTERVAL_MS = 60_000

interface ExceptionLogOptions {
  readonly clock: Clock
  readonly logger: Logger
  readonly types: TypeRegistry
}

/**
 * Logs the exceptions of exposed methods that point to a bug or an outage. Callers get no stack by default, so nobody
 * could find the cause otherwise. Each method is logged at most once a minute.
 */
export class ExceptionLog {
  readonly #options: ExceptionLogOptions
  readonly #methods = new Map<string, { notBefore: number; skipped: number }>()

  constructor(options: ExceptionLogOptions) {
    this.#options = options
  }

  /** @param method an exposed method, such as `pricing.quote` */
  report(method: string, error: unknown): void {
    const { clock, logger, types } = this.#options
    if (!isUnexpected(error) || types.errorTypes(error).length > 0) return

    const now = clock.now()
    const state = getOrAdd(this.#methods, method, () => ({ notBefore: now, skipped: 0 }))
    if (now < state.notBefore) return void state.skipped++

    const others = state.skipped === 0 ? '' : ` (and ${state.skipped} more since the last report)`
    state.notBefore = now + LOG_INTERVAL_MS
    state.skipped = 0
    logger.error({ err: error, method }, `${method} threw an unexpected exception${others}: ${error.stack}`)
  }
}

function isUnexpected(error: unknown): error is Error {
  // Connecting to a host with several addresses fails with one system error for each.
  if (error instanceof AggregateError) return Array.isArray(error.errors) && error.errors.some(isSystemError)
  return error instanceof TypeError || error instanceof ReferenceError || isSystemError(error)
}

function isSystemError(error: unknown): boolean {
  return error instanceof Error && 'syscall' in error
}
