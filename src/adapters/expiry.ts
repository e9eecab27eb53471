// An application's tests can fake `Date`, which the store's clock ignores. Times are therefore converted between the
// two clocks as durations.
import { wallClock } from '../base/timers.ts'

/** Returns the milliseconds remaining until a store entry's `expiresAt`, or 0 if the entry has expired. */
export function remainingMs(expiresAt: number): number {
  return Math.max(expiresAt - wallClock(), 0)
}

/** Converts a store entry's `expiresAt` to the application's clock. */
export function toApplicationTime(expiresAt: number): number {
  const offset = Date.now() - wallClock()
  // The clock can tick between the two readings.
  return Math.abs(offset) > 1 ? expiresAt + offset : expiresAt
}
