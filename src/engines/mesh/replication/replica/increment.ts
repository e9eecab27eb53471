import { decode } from '../../../../erlang/term/index.ts'
import type { Entry } from '../../../../store/engine/engine.ts'
import { lifetimeAfter, safeSum } from '../../../../store/engine/increment.ts'
import { encodeValue } from '../../../../store/engine/stored-entry.ts'
import type { Increment, Write } from '../log/log.ts'

/**
 * Converts an increment to a write that is conditional on `current`. Returns undefined if the value cannot be
 * incremented, or is ephemeral.
 *
 * @param current the key's entry, or undefined if it is missing or expired
 * @param at when the write is ordered, as a Unix timestamp in milliseconds
 */
export function incrementToWrite(
  { key, by, ttl, stale, keepsExpiry }: Increment,
  current: Entry | undefined,
  at: number,
): Write | undefined {
  const sum = safeSum(current === undefined ? 0 : decode(current.bytes), by)
  if (sum === undefined || current?.owner !== undefined) return undefined
  const lifetime = lifetimeAfter(current, keepsExpiry && current !== undefined ? {} : { ttl, stale }, at)
  const expected = current?.version ?? 'absent'
  return { key, bytes: encodeValue(sum, {}, false), ttl: lifetime.ttl, stale: lifetime.stale ?? 0, expected }
}
