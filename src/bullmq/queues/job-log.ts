/** How many rows are stored together. */
const TOGETHER = 32

/** Rows that are stored together, and the number of the first. */
export type StoredRows = readonly [first: number, rows: string[]]

/** The log of a job. Its rows are numbered, and stored in parts, so that a new row does not write all others again. */
export class JobLog {
  #first = 0
  #rows: string[] = []

  get rows(): readonly string[] {
    return this.#rows
  }

  /**
   * Returns the rows of another copy of this log that this copy lacks. Rows that this copy has already trimmed are not
   * missing.
   */
  findMissing(parts: readonly StoredRows[]): string[] {
    const rows = parts
      .toSorted(([a], [b]) => a - b)
      .flatMap(([first, rows]) => rows.slice(Math.max(0, this.#first - first)))

    // The rows before the first of these parts are common to both copies. The others can repeat, so they are counted.
    const start = parts.reduce((lowest, [first]) => Math.min(lowest, first), Number.POSITIVE_INFINITY)
    const counts = new Map<string, number>()
    for (const row of this.#rows.slice(Math.max(0, start - this.#first))) counts.set(row, (counts.get(row) ?? 0) + 1)

    return rows.filter((row) => {
      const count = counts.get(row) ?? 0
      counts.set(row, count - 1)
      return count <= 0
    })
  }

  /** Returns the numbers of the parts that have changed. */
  add(row: string): number[] {
    this.#rows.push(row)
    return partsOf(this.#last, this.#last)
  }

  /** Removes the oldest rows but for the last `keep`. Returns the numbers of the parts that have changed. */
  trim(keep: number): number[] {
    const removed = this.#rows.length - keep
    if (removed <= 0) return []
    const before = this.#first
    this.#rows.splice(0, removed)
    this.#first += removed
    return partsOf(before, this.#first)
  }

  /** What is to be stored of a part; undefined if nothing is left of it. */
  part(number: number): StoredRows | undefined {
    const first = Math.max(this.#first, number * TOGETHER)
    const rows = this.#rows.slice(first - this.#first, Math.max(0, (number + 1) * TOGETHER - this.#first))
    return rows.length === 0 ? undefined : [first, rows]
  }

  get parts(): number[] {
    return partsOf(this.#first, this.#last)
  }

  get #last(): number {
    return this.#first + this.#rows.length - 1
  }

  /** Takes over all that was stored of a log. */
  static restore(parts: readonly StoredRows[]): JobLog {
    const log = new JobLog()
    const sorted = parts.toSorted(([a], [b]) => a - b)
    log.#first = sorted[0]?.[0] ?? 0
    log.#rows = sorted.flatMap(([, rows]) => rows)
    return log
  }
}

/** The numbers of the parts that have these rows. */
function partsOf(first: number, last: number): number[] {
  const from = Math.floor(first / TOGETHER)
  return Array.from({ length: Math.floor(last / TOGETHER) - from + 1 }, (_, i) => from + i)
}
