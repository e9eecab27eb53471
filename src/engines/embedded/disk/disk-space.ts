// Decides how a store uses the space on its volume.
//
// Compaction writes a new table before it deletes the old files, and even a deletion needs room in the log. A store that
// has less free space than data can therefore never shrink. These rules keep that much in reserve:
//
// - Data may take a third of the store's capacity, which is its own files plus the free space. The second third is for
//   the next table, and the rest is for the log.
// - Compaction starts once the garbage reaches a quarter of the free space. That leaves room for other stores on the
//   volume, which may compact at the same time.
// - If writes outrun compaction, they wait for it. A batch that still does not fit is replaced by a new table.

import { constants } from 'node:os'

/** All sizes are in bytes. */
export interface Space {
  readonly free: number
  /** The size of the store's tables and logs. */
  readonly used: number
  /** The estimated size of a table with the current data. */
  readonly data: number
}

/** The next write, and the circumstances that decide how to perform it. */
export interface Workload extends Space {
  /** The size of the log entries that are waiting to be written. */
  readonly batch: number
  /** The size of the entries that are not in the table yet, which a new log must repeat. */
  readonly unapplied: number
  /** How much larger than its estimate the last table was. Compaction cannot reclaim that. */
  readonly overhead: number
  /** The batch includes a whole table. */
  readonly hasTable: boolean
  /** The log is due for compaction regardless of the free space. */
  readonly isLogLong: boolean
  /** The files no longer hold all the data, so appending to them would save nothing. */
  readonly hasLostFile: boolean
  /** Enough other nodes have room for the data. */
  readonly isDispensable: boolean
}

/**
 * - `append`: write the batch as it is.
 * - `compact`: write the batch, and then a new table in the background.
 * - `rewrite`: write a new table instead of the batch.
 * - `refuse`: treat the disk as full, without using up the remaining space.
 */
export type WritePlan = 'append' | 'compact' | 'rewrite' | 'refuse'

/** Allows for errors in the estimate of a table's size. */
const TABLE_MARGIN = 1.25
/** A table that takes half of the capacity could not be replaced by one of the same size. */
const MAX_TABLE_SHARE = 0.45

/**
 * How much data the volume can hold. Zero if other files have taken the reserve, so that only deletions can help.
 *
 * @param capacity the free space plus the files of this process's stores on the volume
 * @param otherData the data of the other stores, which share the third that data may take
 */
export function dataLimit({ data, free }: Space, capacity: number, otherData: number): number {
  return data < free ? Math.max(1, capacity / 3 - otherData) : 0
}

/** Whether appending the batch would cut into the space for the next table. */
export function isTight({ batch, data, free, unapplied }: Workload): boolean {
  return free - batch < TABLE_MARGIN * data + unapplied
}

export function planWrite(load: Workload): WritePlan {
  const { batch, data, free, hasTable, overhead, unapplied, used } = load
  // The store is outgrowing this node. Stopping now keeps the room that it needs to return once keys are deleted.
  if (load.isDispensable && data > MAX_TABLE_SHARE * (free + used) && free > used / 2) return 'refuse'
  if (data + unapplied >= free) return hasTable || load.hasLostFile ? 'refuse' : 'append'
  if (load.hasLostFile) return 'rewrite'

  const garbage = used + batch - data - unapplied - overhead
  if (isTight(load)) return hasTable || garbage > data / 8 ? 'rewrite' : 'append'
  return !hasTable && (load.isLogLong || garbage > free / 4) ? 'compact' : 'append'
}

/** The error of a volume that has no room for a new table. */
export function noSpaceError({ data, free, used }: Space): Error {
  const needed = Math.max(TABLE_MARGIN * data, 3 * data - used, free + 1)
  const message = `ENOSPC: the store needs ${formatMiB(needed)} of free space, and the volume has ${formatMiB(free)}`
  return Object.assign(new Error(message), { code: 'ENOSPC' })
}

/** Whether a file system error means that the volume is full, or that a quota is used up. */
export function isNoSpace(error: unknown): boolean {
  const { code, errno } = error as NodeJS.ErrnoException
  // Node.js has no name for EDQUOT.
  return code === 'ENOSPC' || errno === -constants.errno.EDQUOT
}

export function formatMiB(bytes: number): string {
  return `${Math.ceil((10 * bytes) / 2 ** 20) / 10} MiB`
}
