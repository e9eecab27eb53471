import { isRoleKey } from '../../../../store/engine/role-rules.ts'
import { isServiceKey } from '../../../../store/engine/service-keys.ts'
import type { CacheLimits } from './eviction.ts'
import { type Increment, type Operation, sizeOf } from './log.ts'
import type { Refused } from './messages.ts'
import type { Table } from './table.ts'

/** Approximate memory overhead of an entry, beyond its key and value. */
const ENTRY_OVERHEAD_BYTES = 300
/** Smaller values are rounded up to this size, so that a counter can still be updated when it grows by a byte. */
const MIN_VALUE_BYTES = 16
/** A UTF-16 code unit takes at most this many bytes in UTF-8. */
const MAX_BYTES_PER_CHARACTER = 3

/** How much data the nodes' volumes can hold, and the message for writes beyond that. See `DiskQuota`. */
export interface Quota {
  /** {@link DISK_FAULT_QUOTA} if too few disks work. */
  readonly bytes: number
  readonly reason: string
  /** A member whose disk is not working, so that no write can reach all members. */
  readonly failedMember?: string | undefined
}

/** The quota of a disk that cannot even store a deletion. */
export const DISK_FAULT_QUOTA = -1

/** Estimates the size of an operation on disk. Unlike `sizeOf`, it measures the written keys in bytes. */
export function storedSize(entry: { readonly operation: Operation | Increment }): number {
  let bytes = sizeOf(entry)
  if ('writes' in entry.operation)
    for (const { key } of entry.operation.writes) bytes += Buffer.byteLength(key) - key.length
  return bytes
}

/**
 * Rejects an operation that would take a table beyond its quota. A quota of zero means that the log cannot be compacted,
 * so even overwrites are rejected, to keep the remaining space for deletions.
 */
export function quotaRefusal(
  operation: Operation | Increment,
  table: Table,
  cache: CacheLimits | undefined,
  { bytes, reason: message }: Quota,
): Pick<Refused, 'code' | 'message'> | undefined {
  const room = bytes - table.storedBytes
  // The first test only saves time.
  if (MAX_BYTES_PER_CHARACTER * sizeOf({ operation }) <= room || storedSize({ operation }) <= room) return undefined
  if (bytes === DISK_FAULT_QUOTA) return { code: 'ERR_STORE_DISK', message }
  const grows = addsData(operation, table, cache)
  if (bytes > 0) return grows ? { code: 'ERR_LIMIT', message } : undefined

  const writes = operation.kind === 'write' ? operation.writes : undefined
  const deletes = writes?.some(({ bytes, key }) => bytes === undefined && table.read(key) !== undefined)
  const storesNothing = writes?.every(({ bytes, key }) => bytes === undefined || isRoleKey(key) || isServiceKey(key))
  return storesNothing || (deletes && !grows) ? undefined : { code: 'ERR_STORE_DISK', message }
}

/**
 * Whether an operation would make a table use more memory.
 *
 * Locks and services never count. Locks are small and short-lived. A service has already acted on its writes when it
 * submits them, and may need to grow a record in order to remove it later, as a queue does with a job. A service
 * therefore has to reject new work itself.
 */
export function addsData(operation: Operation | Increment, table: Table, cache: CacheLimits | undefined): boolean {
  let addedKeys = 0
  let addedBytes = 0
  const count = (key: string, valueBytes: number | undefined): void => {
    if (isRoleKey(key) || isServiceKey(key)) return

    const size = table.read(key)?.size
    if (size !== undefined) {
      addedKeys--
      addedBytes -= Math.max(size, key.length + MIN_VALUE_BYTES)
    }
    if (valueBytes !== undefined) {
      addedKeys++
      addedBytes += key.length + Math.max(valueBytes, MIN_VALUE_BYTES)
    }
  }

  if (operation.kind === 'increment') count(operation.key, MIN_VALUE_BYTES)
  if (operation.kind === 'write') for (const { key, bytes } of operation.writes) count(key, bytes?.length)
  if (addedBytes + addedKeys * ENTRY_OVERHEAD_BYTES <= 0) return false
  if (cache === undefined) return true

  // A cache that has reached its own limit evicts other keys to make room.
  const evictsKeys = addedKeys > 0 && table.size >= cache.maxEntries
  return !evictsKeys && table.bytes + addedBytes <= cache.maxBytes
}
