// Helpers that wait for an interrupt, a delay, or a condition in an observatory.
import { systemClock } from '../base/clock.ts'
import { hasCode } from '../base/errors.ts'
import { pause as pauseOn, until, withTimeout } from '../base/wait.ts'
import type { Observatory } from '../observe/schema/observatory.ts'
import type { SectionName } from '../observe/schema/view.ts'

const TERMINATION_SIGNALS = ['SIGINT', 'SIGTERM'] as const

/** The abort reason that indicates a timeout. */
export const TIMEOUT_REASON = 'timeout'

/**
 * Returns a signal that aborts on the first SIGINT or SIGTERM. A second one terminates the process immediately.
 *
 * @param timeout if set, the signal also aborts after this delay in ms, with {@link TIMEOUT_REASON}
 * @returns the signal, and a function that restores the default behavior
 */
export function onInterrupt(timeout?: number): { readonly signal: AbortSignal; readonly release: () => void } {
  const controller = new AbortController()
  const onSignal = (signal: NodeJS.Signals): void => {
    release()
    controller.abort(signal)
  }

  const timer =
    timeout === undefined
      ? undefined
      : systemClock.after(timeout, () => controller.abort(TIMEOUT_REASON), { keepAlive: true })
  const release = (): void => {
    timer?.cancel()
    for (const signal of TERMINATION_SIGNALS) process.off(signal, onSignal)
  }

  for (const signal of TERMINATION_SIGNALS) process.on(signal, onSignal)
  return { signal: controller.signal, release }
}

/** Runs `work` with a signal from {@link onInterrupt}. A rejection with the signal's reason is a normal exit. */
export async function interruptible(work: (signal: AbortSignal) => Promise<void>, timeout?: number): Promise<void> {
  const { signal, release } = onInterrupt(timeout)
  try {
    await work(signal)
  } catch (error) {
    if (!signal.aborted || error !== signal.reason) throw error
  } finally {
    release()
  }
}

/** Resolves when a signal aborts. */
export function aborted(signal: AbortSignal): Promise<void> {
  if (signal.aborted) return Promise.resolve()
  return new Promise((resolve) => signal.addEventListener('abort', () => resolve(), { once: true }))
}

/** Sleeps for `ms` milliseconds. Rejects with the signal's reason if it aborts. */
export function pause(ms: number, signal: AbortSignal): Promise<void> {
  return pauseOn(ms, systemClock, signal, { keepAlive: true })
}

/**
 * Resolves when `test` returns true or after `timeout` ms, whichever comes first. `test` is rerun whenever the given
 * observatory sections change. Rejects with the signal's reason if it aborts.
 */
export async function waitForObservation(
  observatory: Observatory,
  sections: readonly SectionName[],
  test: () => boolean,
  { timeout, signal }: { readonly timeout: number; readonly signal: AbortSignal },
): Promise<void> {
  const follow = (changed: () => void): (() => void) => observatory.follow(changed, sections)
  try {
    await withTimeout({ clock: systemClock, timeout, signal }, 'no answer', (ended) => until(test, follow, ended))
  } catch (error) {
    if (!hasCode(error, 'ERR_TIMEOUT')) throw error
  }
}
