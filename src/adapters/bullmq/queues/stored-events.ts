import { type EntryChanges, entryKey } from './entries.ts'
import type { QueueEvent } from './event-log.ts'
import type { Queue } from './queue.ts'

/** Events are dropped at this age. They are also stored for this long after the last read, because a reader may resume. */
export const EVENT_TTL_MS = 3_600_000

/** The stored events of one queue. */
interface Stream {
  expiresAt: number
  /** Events that are not stored yet. */
  pending: QueueEvent[]
  /** One item per stored entry, oldest first. */
  readonly batches: { readonly number: number; readonly size: number }[]
  /** The number of events in all batches. */
  size: number
}

/** Stores the events of queues that have a reader, so that readers miss nothing in a failover. */
export class StoredEvents {
  readonly #changes: EntryChanges
  readonly #now: () => number
  readonly #streams = new Map<Queue, Stream>()
  readonly #withPending = new Set<Queue>()

  constructor(changes: EntryChanges, now: () => number) {
    this.#changes = changes
    this.#now = now
  }

  isRead(queue: Queue): boolean {
    return this.#streams.has(queue)
  }

  /** Starts or keeps storing a queue's events. */
  markRead(queue: Queue): void {
    const stream = this.#streams.get(queue) ?? { expiresAt: 0, pending: [], batches: [], size: 0 }
    stream.expiresAt = this.#now() + EVENT_TTL_MS
    this.#streams.set(queue, stream)
  }

  add(queue: Queue, event: QueueEvent): void {
    const stream = this.#streams.get(queue)
    if (stream === undefined) return

    stream.pending.push(event)
    this.#withPending.add(queue)
  }

  /** Writes each queue's pending events as one batch. */
  save(): void {
    for (const queue of this.#withPending) {
      const stream = this.#streams.get(queue)
      if (stream === undefined) continue

      // Events that the queue has already trimmed are not stored.
      const events = stream.pending.slice(Math.max(0, stream.pending.length - queue.events.size))
      stream.pending = []
      if (events.length > 0) {
        const number = (stream.batches.at(-1)?.number ?? 0) + 1
        this.#changes.set(entryKey('events', queue.key, `${number}`), () => events)
        stream.batches.push({ number, size: events.length })
        stream.size += events.length
      }
      this.trim(queue)
    }
    this.#withPending.clear()
  }

  /** Deletes the batches that the queue no longer holds in memory, or all batches if the readers are gone. */
  trim(queue: Queue): void {
    const stream = this.#streams.get(queue)
    if (stream === undefined) return

    const isExpired = stream.expiresAt < this.#now() && queue.readers.length === 0
    if (isExpired) this.#streams.delete(queue)

    const maxSize = isExpired ? 0 : queue.events.size
    // A batch stays while the queue holds any of its events, because a reader may still need those.
    while (stream.batches[0] !== undefined && stream.size - stream.batches[0].size >= maxSize) {
      const { number, size } = stream.batches.shift() as Stream['batches'][number]
      stream.size -= size
      this.#changes.set(entryKey('events', queue.key, `${number}`), undefined)
    }
  }

  /** Restores one batch. Batches must be restored in the order of their numbers. */
  restore(queue: Queue, number: number, events: readonly QueueEvent[]): void {
    // The previous server's readers may need any of its events.
    if (queue.events.size === 0) queue.events.expectReader('0-0', '', this.#now())
    queue.events.restore(events)
    this.markRead(queue)

    const stream = this.#streams.get(queue) as Stream
    stream.batches.push({ number, size: events.length })
    stream.size += events.length
  }
}
