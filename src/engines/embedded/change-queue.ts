import { isSizeKey } from './replication/log/size-records.ts'
import type { TableChange, TableEvent } from './replication/log/table.ts'

/** The budget that {@link ChangeQueue.deliver} charges for a snapshot step that yields no change. */
const EMPTY_STEP_COST = 50

/** Delivers changes in order. Delivery is immediate, except that a snapshot's changes are spread over several turns. */
export class ChangeQueue {
  readonly #listener: (change: TableChange) => void
  readonly #queue: TableEvent[] = []
  #next = 0

  constructor(listener: (change: TableChange) => void) {
    this.#listener = listener
  }

  get isEmpty(): boolean {
    return this.#next === this.#queue.length
  }

  add(event: TableEvent): void {
    if (this.isEmpty && event.kind !== 'replaced') this.#deliverChange(event.change)
    else this.#queue.push(event)
  }

  /** Delivers about `limit` of the queued changes. */
  deliver(limit: number): void {
    for (let left = limit; left > 0 && !this.isEmpty; ) {
      const event = this.#queue[this.#next] as TableEvent
      if (event.kind === 'replaced') {
        const { done, value } = event.changes.next()
        if (!done) {
          left -= value === undefined ? EMPTY_STEP_COST : 1
          if (value !== undefined) this.#deliverChange(value)
          continue
        }
      } else this.#deliverChange(event.change)

      left--
      this.#next++
    }

    if (this.#next < 4096 && !this.isEmpty) return
    this.#queue.splice(0, this.#next)
    this.#next = 0
  }

  #deliverChange(change: TableChange): void {
    if (!isSizeKey(change.key)) this.#listener(change)
  }
}
