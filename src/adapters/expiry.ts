// An application's tests can fake `Date`, which the store's clock ignores. Times are therefore converted between the
// two clocks as durations.

import { MIN_TIMESTAMP_MS } from '../base/options.ts'
import { wallClock } from '../base/timers.ts'

/**
 * Returns the write options that make a value expire after a duration. Other libraries allow durations that the store
 * refuses as a `ttl`: zero, and decades, as in a cookie that should never expire. Stale values are still served, so
 * `stale` covers the excess.
 */
export function lifetime(durationMs: number): { readonly ttl: number; readonly stale?: number } {
  if (durationMs < MIN_TIMESTAMP_MS || durationMs === Number.POSITIVE_INFINITY) return { ttl: durationMs || 1 }
  const ttl = MIN_TIMESTAMP_MS - 1
  return { ttl, stale: durationMs - ttl }
}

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
