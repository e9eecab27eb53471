// An application's tests can fake `Date`, which the store's clock ignores. So times cross between the two as durations.
import { wallClock } from '../base/timers.ts'

/** The milliseconds until a store entry's `expiresAt`, or 0 if that has passed. */
export function remainingMs(expiresAt: number): number {
  return Math.max(expiresAt - wallClock(), 0)
}

/** A store entry's `expiresAt`, on the application's clock. */
export function toApplicationTime(expiresAt: number): number {
  const offset = Date.now() - wallClock()
  // The clock can tick between the two readings.
  return Math.abs(offset) > 1 ? expiresAt + offset : expiresAt
}
