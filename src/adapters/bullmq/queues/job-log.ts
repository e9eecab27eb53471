/** The number of rows per stored chunk. */
const ROWS_PER_CHUNK = 32

/** A stored chunk: the number of its first row, and its rows. */
export type StoredRows = readonly [first: number, rows: string[]]

/** A job's log. Rows are numbered and stored in chunks ("parts"), so that appending does not rewrite the whole log. */
export class JobLog {
  #first = 0
  #rows: string[] = []

  get rows(): readonly string[] {
    return this.#rows
  }

  /** Appends a row, and returns the numbers of the chunks that changed. */
  add(row: string): number[] {
    this.#rows.push(row)
    return chunkNumbers(this.#last, this.#last)
  }

  /** Removes all but the newest `keep` rows. Returns the numbers of the chunks that changed. */
  trim(keep: number): number[] {
    const removed = this.#rows.length - keep
    if (removed <= 0) return []
    const before = this.#first
    this.#rows.splice(0, removed)
    this.#first += removed
    return chunkNumbers(before, this.#first)
  }

  /** Returns the value to store for a chunk, or undefined if the chunk has no rows left. */
  part(number: number): StoredRows | undefined {
    const first = Math.max(this.#first, number * ROWS_PER_CHUNK)
    const rows = this.#rows.slice(first - this.#first, Math.max(0, (number + 1) * ROWS_PER_CHUNK - this.#first))
    return rows.length === 0 ? undefined : [first, rows]
  }

  get parts(): number[] {
    return chunkNumbers(this.#first, this.#last)
  }

  get #last(): number {
    return this.#first + this.#rows.length - 1
  }

  /** Rebuilds a log from its stored chunks. */
  static restore(parts: readonly StoredRows[]): JobLog {
    const log = new JobLog()
    const sorted = parts.toSorted(([a], [b]) => a - b)
    log.#first = sorted[0]?.[0] ?? 0
    log.#rows = sorted.flatMap(([, rows]) => rows)
    return log
  }
}

/** Returns the numbers of the chunks that contain the rows from `first` to `last`. */
function chunkNumbers(first: number, last: number): number[] {
  const from = Math.floor(first / ROWS_PER_CHUNK)
  return Array.from({ length: Math.floor(last / ROWS_PER_CHUNK) - from + 1 }, (_, i) => from + i)
}
