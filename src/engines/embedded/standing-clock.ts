import { every, type Timer } from '../../base/clock.ts'
import type { EngineContext } from '../../store/engine/engine.ts'

const CHECK_INTERVAL_MS = 1000
/** A test that is about to advance its clock does so much sooner. */
const CHECKS_BEFORE_WARNING = 3

/**
 * Warns once if a store waits for a `FakeClock` that nobody advances. Discovery and elections need time to pass, and so
 * do the timeouts of the store's callers, so the test would otherwise hang without an error.
 *
 * @returns the timer of the checks, or undefined if the clock is real
 */
export function warnIfClockStands({ clock, logger, name }: EngineContext, isReady: () => boolean): Timer | undefined {
  if (clock.fake === undefined) return undefined

  let lastTime = clock.now()
  let stalledChecks = 0
  const timer = every(CHECK_INTERVAL_MS, clock.fake.heartbeats, () => {
    stalledChecks = isReady() || clock.now() !== lastTime ? 0 : stalledChecks + 1
    lastTime = clock.now()
    if (stalledChecks < CHECKS_BEFORE_WARNING) return

    timer.cancel()
    const problem = `store ${name} is not ready, and cannot become ready while its FakeClock stands still`
    logger.warn({ store: name }, `${problem}. Keep calling clock.advance() while you wait for the store`)
  })
  return timer
}
