import type { Term } from '../../erlang/term/index.ts'
import type { Entry, Lifetime } from './engine.ts'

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
