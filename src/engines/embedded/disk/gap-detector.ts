import type { RecordContent } from './records.ts'

/** The place in a log from which nothing can be replayed, because earlier data is missing. */
export interface Gap {
  readonly logNumber: number
  readonly offset: number
  /** Says what is missing. */
  readonly reason: string
}

/**
 * Detects files and records that are missing from a directory, which no checksum reveals. Data is missing if a table's
 * log has no `meta` record, or if an entry or a table's `position` lies beyond the end of the preceding data.
 *
 * Two kinds of gap are not damage:
 *
 * - A crash interrupted a snapshot. Its log begins with a `position` record, but lacks the second one that is written
 *   when the table is complete. Nothing in that log was acknowledged.
 * - Later entries continue the data before the gap. Then a process has already started from that data.
 */
export class GapDetector {
  readonly #tableNumber: number | undefined
  /** The first gap that nothing has closed. */
  #gap: Gap | undefined
  /** The gap before the current log, while that log may belong to an interrupted snapshot. */
  #snapshotGap: Gap | undefined
  #logNumber = 0

  constructor(tableNumber: number | undefined) {
    this.#tableNumber = tableNumber
    if (tableNumber === undefined) return

    // A table's log has a `meta` record before the table is written.
    const reason = `${tableNumber}.log is missing or empty, so the writes after ${tableNumber}.table are missing`
    this.#gap = { logNumber: tableNumber, offset: 0, reason }
  }

  get gap(): Gap | undefined {
    return this.#gap
  }

  startLog(logNumber: number): void {
    this.#logNumber = logNumber
    this.#snapshotGap = undefined
  }

  /** @param lastIndex the index of the last entry that has been replayed before this record */
  add(record: RecordContent, offset: number, lastIndex: number): void {
    if (record.kind === 'meta') {
      if (this.#gap?.offset === 0 && this.#logNumber === this.#tableNumber) this.#gap = undefined
    } else if (record.kind === 'position') {
      const index = record.lastIncluded.sequence
      if (index <= lastIndex) return

      if (offset === 0) this.#snapshotGap = this.#gapAt(offset, lastIndex, index)
      else if (this.#snapshotGap !== undefined) this.#gap ??= this.#snapshotGap
      // A commit mark can be ahead of the log, but only a table's log has one before any entry.
      else if (lastIndex === 0) this.#gap ??= this.#gapAt(offset, lastIndex, index)
    } else if (record.kind === 'entries') {
      const start = record.entries[0]?.version.sequence
      if (start === undefined) return

      if (start <= lastIndex + 1) this.#gap = undefined
      else if (this.#snapshotGap === undefined) this.#gap ??= this.#gapAt(offset, lastIndex, start - 1)
    }
  }

  #gapAt(offset: number, lastIndex: number, missingTo: number): Gap {
    const logNumber = this.#logNumber
    const reason = `entries ${lastIndex + 1} to ${missingTo} are missing before byte ${offset} of ${logNumber}.log`
    return { logNumber, offset, reason }
  }
}
