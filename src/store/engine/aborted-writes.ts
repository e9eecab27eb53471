import { errorMessage, hasCode, TsunagiError } from '../../base/errors.ts'

/** The codes that tell a caller that its write was not applied. */
const NOT_APPLIED_CODES = [
  'ERR_LIMIT',
  'ERR_LOCK_LOST',
  'ERR_STORE_REFUSED',
  'ERR_UPDATE_TIMEOUT',
  'ERR_VERSION',
] as const

/**
 * The error for a write whose signal aborted after it was submitted. That is the signal's reason, unless its code would
 * claim that the write was not applied, as the reason of a lock's signal does.
 */
export function abortedWriteError(reason: unknown): unknown {
  if (!NOT_APPLIED_CODES.some((code) => hasCode(reason, code))) return reason
  const message = `a write was aborted, and may have taken effect: ${errorMessage(reason)}`
  return new TsunagiError('ERR_TIMEOUT', message, { cause: reason })
}

/**
 * Submits a write to an engine, which rejects with the signal's reason. See {@link abortedWriteError}. The result takes
 * one microtask with or without a signal, so that writes resolve in order.
 */
export async function submitAbortable<T>(signal: AbortSignal | undefined, submit: () => Promise<T>): Promise<T> {
  const canAbort = signal !== undefined && !signal.aborted
  try {
    return await submit()
  } catch (error) {
    throw canAbort && error === signal.reason ? abortedWriteError(error) : error
  }
}
