import type { StoredEntry } from './stored-entry.ts'
import type { Version } from './version.ts'

export interface Expiry {
  readonly at: number
  readonly key: string
  readonly version: Version
}

/** A binary min-heap of expiry times. An overwritten value stays in the heap until it is due or pruned. */
export class Expiries {
  #heap: Expiry[] = []
  /** Where {@link Expiries.prune} continues. */
  #pruneAt = 0

  get size(): number {
    return this.#heap.length
  }

  /** The earliest expiry as a Unix timestamp in milliseconds, or undefined if the heap is empty. */
  get next(): number | undefined {
    return this.#heap[0]?.at
  }

  add({ key, version, expiresAt }: StoredEntry): void {
    if (expiresAt === undefined) return
    const added = { at: expiresAt, key, version }
    this.#siftUp(this.#heap.push(added) - 1, added)
  }

  /** Removes and returns at most `limit` values that have expired by `now`. */
  takeExpired(now: number, limit: number): Expiry[] {
    const expired: Expiry[] = []
    while (expired.length < limit && (this.#heap[0]?.at ?? Number.POSITIVE_INFINITY) <= now)
      expired.push(this.#remove(0))
    return expired
  }

  /** Checks the next `count` values, round-robin, and removes the ones that were replaced. */
  prune(count: number, isCurrent: (expiry: Expiry) => boolean): void {
    for (let checked = 0; checked < count && this.#heap.length > 0; checked++) {
      if (this.#pruneAt >= this.#heap.length) this.#pruneAt = 0
      if (!isCurrent(this.#heap[this.#pruneAt] as Expiry)) this.#remove(this.#pruneAt)
      this.#pruneAt++
    }
  }

  clear(): void {
    this.#heap = []
  }

  #remove(index: number): Expiry {
    const heap = this.#heap
    const removed = heap[index] as Expiry
    const moved = heap.pop() as Expiry
    if (index < heap.length) this.#siftUp(this.#siftDown(index, moved), moved)
    return removed
  }

  /** Moves the gap at `index` up until `expiry` fits into it, and stores it there. */
  #siftUp(index: number, expiry: Expiry): void {
    const heap = this.#heap
    let gap = index
    while (gap > 0) {
      const parent = (gap - 1) >> 1
      const above = heap[parent] as Expiry
      if (above.at <= expiry.at) break
      heap[gap] = above
      gap = parent
    }
    heap[gap] = expiry
  }

  /** Moves the gap at `index` down until no child is earlier than `expiry`, and returns its position. */
  #siftDown(index: number, expiry: Expiry): number {
    const heap = this.#heap
    let gap = index
    for (let child = 2 * gap + 1; child < heap.length; child = 2 * gap + 1) {
      if (child + 1 < heap.length && (heap[child + 1] as Expiry).at < (heap[child] as Expiry).at) child++
      if ((heap[child] as Expiry).at >= expiry.at) break
      heap[gap] = heap[child] as Expiry
      gap = child
    }
    return gap
  }
}
