// The conditions that a store raises for work that has stopped, so that `tsunagi status` reports it.
import { CONDITION_TTL_MS, type Conditions } from '../../base/conditions.ts'
import { errorMessage } from '../../base/errors.ts'

const FAILING_STARTS = 'failing-starts'
const LOCK_TIMEOUTS = 'lock-timeouts'

/** Long enough for several attempts, so that a dependency that starts a little late is not reported. */
const FAILING_STARTS_DELAY_MS = 10_000
/** Covers the longest backoff between two attempts, 30 s, plus an attempt that fails with a slow timeout. */
const FAILING_STARTS_TTL_MS = 75_000

/**
 * Calls the start function of a service or a singleton, which is reported if it fails every time.
 *
 * @param subject such as `service stock`
 * @param signal aborts when the instance must stop. An error after that is not a failure
 */
export async function trackStart<T>(
  conditions: Conditions,
  subject: string,
  signal: AbortSignal,
  start: () => T,
): Promise<Awaited<T>> {
  try {
    const started = await start()
    conditions.clear(FAILING_STARTS, subject)
    return started
  } catch (error) {
    if (signal.aborted) throw error
    conditions.raise({
      kind: FAILING_STARTS,
      subject,
      message: `${subject} fails at every start`,
      reason: errorMessage(error),
      advice: 'Fix the error that its start function throws. The stack trace is in the node log.',
      after: FAILING_STARTS_DELAY_MS,
      ttl: FAILING_STARTS_TTL_MS,
    })
    throw error
  }
}

/** Records that a wait for a lock timed out. The lock is reported if this node keeps failing to acquire it. */
export function recordLockTimeout(
  conditions: Conditions,
  store: string,
  lock: string,
  holder: string,
  timeoutMs: number,
): void {
  conditions.raise({
    kind: LOCK_TIMEOUTS,
    subject: `${store} ${lock}`,
    message: `waits for the lock ${lock} keep timing out`,
    reason: `${holder} holds it`,
    advice: 'Check that the function that holds the lock finishes. Restarting its node releases the lock.',
    // A caller that retries sequentially cannot fail more often than once per timeout.
    ttl: timeoutMs + CONDITION_TTL_MS / 2,
    peer: holder,
  })
}

/** Records that this node has acquired a lock. */
export function recordLockAcquired(conditions: Conditions, store: string, lock: string): void {
  if (conditions.has(LOCK_TIMEOUTS)) conditions.clear(LOCK_TIMEOUTS, `${store} ${lock}`)
}
