// Requests whose effect depends on a key's current entry: increments, and writes that keep an expiry. The leader turns
// them into plain writes before it appends them.
//
// A write carries its lifetime as a duration, which the leader adds to its own clock. A client that wants to keep a
// key's expiry can only send the time that remains by its clock, so every such write would move the expiry by the
// transit time and the clock skew, and a frequently updated key would outlive its TTL. The client therefore marks the
// write, and the leader takes the lifetime from the entry that the write replaces.
//
// A marker is a deletion of a reserved key that never exists, placed after the real writes.
import { decode } from '../../../../erlang/term/index.ts'
import type { Delete, Entry, Put } from '../../../../store/engine/engine.ts'
import { lifetimeAfter, safeSum } from '../../../../store/engine/increment.ts'
import { encodeValue } from '../../../../store/engine/stored-entry.ts'
import { ephemeralLifetime, type Increment, type Operation, type Write } from '../log/log.ts'
import type { SpeculativeTable } from './speculative-table.ts'

/** Followed by the index of the marked write. User keys cannot contain U+0000. */
const MARKER_PREFIX = '\0keep-expiry\0'

/** Returns the markers to append to the writes of these commands. */
export function keepExpiryMarkers(commands: readonly (Put | Delete)[]): Write[] {
  const markers: Write[] = []
  for (const [index, command] of commands.entries()) {
    if (command.kind !== 'put' || command.keep !== 'expiry') continue
    markers.push({ key: `${MARKER_PREFIX}${index}`, bytes: undefined, ttl: undefined, stale: 0, expected: undefined })
  }
  return markers
}

/**
 * On the leader: removes the markers from an operation, and gives each marked write the remaining lifetime of its key.
 *
 * @param at when the operation is ordered, in milliseconds since 1970
 */
export function keepExpiries(operation: Operation, tail: Pick<SpeculativeTable, 'read'>, at: number): Operation {
  if (operation.kind !== 'write' || !isMarker(operation.writes.at(-1))) return operation

  const marked = new Set(operation.writes.filter(isMarker).map(({ key }) => Number(key.slice(MARKER_PREFIX.length))))
  const writes = operation.writes
    .filter((write) => !isMarker(write))
    .map((write, index): Write => {
      const current = marked.has(index) ? tail.read(write.key) : undefined
      if (current === undefined) return write

      const { ttl, stale = 0 } = lifetimeAfter(current, {}, at)
      if (current.owner === undefined) return { ...write, ttl, stale }
      return { ...write, ...ephemeralLifetime(current.owner, ttl) }
    })
  return { kind: 'write', writes }
}

function isMarker(write: Write | undefined): boolean {
  return write?.key.startsWith(MARKER_PREFIX) === true
}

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
