/** A binary min-heap of deadlines. An item that is no longer needed stays in the heap until it is due or pruned. */
export class DeadlineHeap<Item extends { readonly at: number }> {
  #heap: Item[] = []
  /** Where {@link DeadlineHeap.prune} continues. */
  #pruneAt = 0

  get size(): number {
    return this.#heap.length
  }

  /** The earliest deadline, or undefined if the heap is empty. */
  get next(): number | undefined {
    return this.#heap[0]?.at
  }

  push(item: Item): void {
    this.#siftUp(this.#heap.push(item) - 1, item)
  }

  /** Removes and returns at most `limit` items that have expired by `now`. */
  takeExpired(now: number, limit: number): Item[] {
    const expired: Item[] = []
    while (expired.length < limit && (this.#heap[0]?.at ?? Number.POSITIVE_INFINITY) <= now)
      expired.push(this.#remove(0))
    return expired
  }

  /** Checks the next `count` items, round-robin, and removes the ones that are outdated. */
  prune(count: number, isCurrent: (item: Item) => boolean): void {
    for (let checked = 0; checked < count && this.#heap.length > 0; checked++) {
      if (this.#pruneAt >= this.#heap.length) this.#pruneAt = 0
      if (!isCurrent(this.#heap[this.#pruneAt] as Item)) this.#remove(this.#pruneAt)
      this.#pruneAt++
    }
  }

  clear(): void {
    this.#heap = []
  }

  #remove(index: number): Item {
    const heap = this.#heap
    const removed = heap[index] as Item
    const moved = heap.pop() as Item
    if (index < heap.length) this.#siftUp(this.#siftDown(index, moved), moved)
    return removed
  }

  /** Moves the gap at `index` up until `item` fits into it, and stores it there. */
  #siftUp(index: number, item: Item): void {
    const heap = this.#heap
    let gap = index
    while (gap > 0) {
      const parent = (gap - 1) >> 1
      const above = heap[parent] as Item
      if (above.at <= item.at) break
      heap[gap] = above
      gap = parent
    }
    heap[gap] = item
  }

  /** Moves the gap at `index` down until no child is earlier than `item`, and returns its position. */
  #siftDown(index: number, item: Item): number {
    const heap = this.#heap
    let gap = index
    for (let child = 2 * gap + 1; child < heap.length; child = 2 * gap + 1) {
      if (child + 1 < heap.length && (heap[child + 1] as Item).at < (heap[child] as Item).at) child++
      if ((heap[child] as Item).at >= item.at) break
      heap[gap] = heap[child] as Item
      gap = child
    }
    return gap
  }
}
