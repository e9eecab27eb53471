import { decode, type Term } from '../term/index.ts'
import type { Entry, Lifetime } from './engine.ts'
import type { Increment, Write } from './replication/log.ts'
import { encodeValue } from './stored-entry.ts'

/** Returns the incremented value, or undefined if the value, the increment or the sum is not a safe integer. */
export function safeSum(value: Term | undefined, by: number): number | undefined {
  const sum = Number.isSafeInteger(value) ? (value as number) + by : Number.NaN
  return Number.isSafeInteger(by) && Number.isSafeInteger(sum) ? sum : undefined
}

/**
 * Returns the lifetime after an increment. An existing expiry is preserved, so `given` applies only if there is none.
 */
export function lifetimeAfter(entry: Pick<Entry, 'staleAt' | 'expiresAt'> | undefined, given: Lifetime, now: number) {
  if (entry?.staleAt === undefined || entry.expiresAt === undefined) return given
  const ttl = Math.max(0, entry.staleAt - now)
  return { ttl, stale: Math.max(0, entry.expiresAt - now - ttl) }
}

/**
 * Converts an increment to a write that is conditional on `current`. Returns undefined if the value cannot be
 * incremented.
 *
 * @param current the key's entry, or undefined if it is missing or expired
 * @param at when the write is ordered, as a Unix timestamp in milliseconds
 */
export function incrementToWrite(
  { key, by, ttl, stale }: Increment,
  current: Entry | undefined,
  at: number,
): Write | undefined {
  const sum = safeSum(current === undefined ? 0 : decode(current.bytes), by)
  if (sum === undefined) return undefined
  const lifetime = lifetimeAfter(current, { ttl, stale }, at)
  const expected = current?.version ?? 'absent'
  return { key, bytes: encodeValue(sum, {}, false), ttl: lifetime.ttl, stale: lifetime.stale ?? 0, expected }
}
