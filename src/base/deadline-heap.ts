import TinyQueue from 'tinyqueue'

interface Deadline {
  readonly at: number
}

const byDeadline = (a: Deadline, b: Deadline): number => a.at - b.at

/**
 * A priority queue of deadlines. An item that is no longer needed stays in it until it is due or pruned.
 *
 * TinyQueue cannot remove an item from the middle, and rebuilding a large one would block the event loop. So pruning moves the
 * current items from one heap to another, a few at a time.
 */
export class DeadlineHeap<Item extends Deadline> {
  /** The items that this round of {@link DeadlineHeap.prune} has yet to check. */
  #unchecked = new TinyQueue<Item>([], byDeadline)
  #checked = new TinyQueue<Item>([], byDeadline)

  get size(): number {
    return this.#unchecked.length + this.#checked.length
  }

  /** The earliest deadline, or undefined if the heap is empty. */
  get next(): number | undefined {
    return this.#earliest().peek()?.at
  }

  push(item: Item): void {
    this.#checked.push(item)
  }

  /** Removes and returns at most `limit` items that have expired by `now`. */
  takeExpired(now: number, limit: number): Item[] {
    const expired: Item[] = []
    while (expired.length < limit && this.size > 0 && (this.next as number) <= now)
      expired.push(this.#earliest().pop() as Item)
    return expired
  }

  /** Checks the next `count` items, round-robin, and removes the ones that are outdated. */
  prune(count: number, isCurrent: (item: Item) => boolean): void {
    for (let checked = 0; checked < count && this.size > 0; checked++) {
      if (this.#unchecked.length === 0) [this.#unchecked, this.#checked] = [this.#checked, this.#unchecked]
      // A heap stays valid without its last item, whereas `pop` would reorder it.
      const item = this.#unchecked.data.pop() as Item
      this.#unchecked.length--
      if (isCurrent(item)) this.#checked.push(item)
    }
  }

  #earliest(): TinyQueue<Item> {
    const [unchecked, checked] = [this.#unchecked.peek(), this.#checked.peek()]
    return unchecked !== undefined && (checked === undefined || unchecked.at <= checked.at)
      ? this.#unchecked
      : this.#checked
  }
}
