import type { Job } from './job.ts'

/** Returns a range of a list. As in Redis, both indexes are inclusive, and negative indexes count from the end. */
export function range<T>(list: readonly T[], start: number, end: number): T[] {
  return list.slice(start, end === -1 ? undefined : end + 1)
}

/** A chunk is split when it grows past this many jobs. */
const MAX_CHUNK_JOBS = 1024

type Position = Pick<Job, 'rank' | 'order'>

/**
 * Jobs sorted by `rank`, then by `order`. The list is divided into chunks, so that inserting or deleting a job moves at
 * most one chunk, however long the list is.
 */
export class SortedJobList implements Iterable<Job> {
  /** Never contains an empty chunk. */
  readonly #chunks: Job[][] = []
  #size = 0

  get size(): number {
    return this.#size
  }

  get first(): Job | undefined {
    return this.#chunks[0]?.[0]
  }

  add(job: Job): void {
    this.#size++

    const last = this.#chunks.at(-1)
    if (last === undefined || isBefore(last.at(-1) as Job, job)) {
      if (last !== undefined && last.length < MAX_CHUNK_JOBS) last.push(job)
      else this.#chunks.push([job])
      return
    }

    const index = this.#findChunk(job)
    const chunk = this.#chunks[index] as Job[]
    chunk.splice(findInChunk(chunk, job), 0, job)
    if (chunk.length > MAX_CHUNK_JOBS) this.#chunks.splice(index + 1, 0, chunk.splice(MAX_CHUNK_JOBS / 2))
  }

  delete(job: Job): void {
    const index = this.#findChunk(job)
    const chunk = this.#chunks[index] ?? []
    const offset = findInChunk(chunk, job)
    if (chunk[offset] !== job) throw new Error(`the job ${job.id} is not in its list`)

    this.#size--
    if (chunk.length === 1) this.#chunks.splice(index, 1)
    else if (offset === 0) chunk.shift()
    else chunk.splice(offset, 1)
  }

  /** Counts the jobs with a lower rank. */
  countBelow(rank: number): number {
    const position = { rank, order: Number.NEGATIVE_INFINITY }
    const index = this.#findChunk(position)
    const before = this.#chunks.slice(0, index).reduce((sum, { length }) => sum + length, 0)
    return before + findInChunk(this.#chunks[index] ?? [], position)
  }

  /** Returns a range of jobs. As in Redis, both indexes are inclusive, and negative indexes count from the end. */
  slice(start = 0, end = -1, isAscending = true): Job[] {
    const size = this.#size
    const from = start < 0 ? Math.max(0, size + start) : start
    const to = Math.min(end < 0 ? size + end : end, size - 1) + 1
    if (from >= to) return []
    return isAscending ? this.#copy(from, to) : this.#copy(size - to, size - from).reverse()
  }

  /** The list must not change during the iteration. To change it, iterate over a {@link SortedJobList.slice}. */
  *[Symbol.iterator](): Generator<Job, void, undefined> {
    for (const chunk of this.#chunks) yield* chunk
  }

  #copy(from: number, to: number): Job[] {
    const jobs: Job[] = []
    let offset = 0
    for (const chunk of this.#chunks) {
      if (offset >= to) break
      if (offset + chunk.length > from) jobs.push(...chunk.slice(Math.max(0, from - offset), to - offset))
      offset += chunk.length
    }
    return jobs
  }

  /** Returns the index of the first chunk whose last job is not before `position`. */
  #findChunk(position: Position): number {
    return lowerBound(this.#chunks, (chunk) => isBefore(chunk.at(-1) as Job, position))
  }
}

function findInChunk(chunk: readonly Job[], position: Position): number {
  return lowerBound(chunk, (job) => isBefore(job, position))
}

/** Binary search for the index of the first item for which `isLess` is false. */
function lowerBound<T>(items: readonly T[], isLess: (item: T) => boolean): number {
  let low = 0
  let high = items.length
  while (low < high) {
    const middle = (low + high) >>> 1
    if (isLess(items[middle] as T)) low = middle + 1
    else high = middle
  }
  return low
}

function isBefore(a: Position, b: Position): boolean {
  return a.rank < b.rank || (a.rank === b.rank && a.order < b.order)
}
