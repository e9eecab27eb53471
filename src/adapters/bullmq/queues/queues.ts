import { heapLimitBytes } from '../../../base/heap.ts'
import { getOrAdd } from '../../../base/maps.ts'
import { EntryChanges, entryKey } from './entries.ts'
import { eventBytes, type QueueEvent } from './event-log.ts'
import type { Job } from './job.ts'
import { isExpired, Queue } from './queue.ts'
import type { QueueSteps } from './steps.ts'
import { EVENT_TTL_MS, StoredEvents } from './stored-events.ts'
import { parseEntries } from './stored-queues.ts'

/** The default lock duration, in milliseconds. */
export const DEFAULT_LOCK_MS = 30_000

/** Ids are reserved in blocks, so most jobs need no write for their id. A failover skips the rest of the block. */
const RESERVED_IDS = 1000

/** Limits on the total size of all queues' events, which contain the jobs' results. */
export interface EventLimits {
  /** Beyond this size, the oldest events that no reader is waiting for are dropped. */
  readonly read: number
  /** Beyond this size, slow readers lose events. */
  readonly any: number
}

function defaultEventLimits(): EventLimits {
  return { read: Math.min(64 * 2 ** 20, heapLimitBytes() / 16), any: heapLimitBytes() / 5 }
}

/**
 * All queues of a cluster, in memory. Operations run one at a time, so they need no locks, even across queues. Their
 * changes collect in `changes` until the server stores them.
 */
export class Queues {
  readonly changes = new EntryChanges()
  /** The server's monotonic clock, used for locks, rate limits and events. */
  readonly now: () => number
  readonly #queues = new Map<string, Queue>()
  readonly #storedEvents: StoredEvents
  readonly #eventLimits: EventLimits
  /** The keys of the queues that have dropped unread events. The server reports and removes them. */
  readonly withLostEvents = new Set<string>()
  /** The size of the events that were added since the limits were last checked. */
  #uncheckedBytes = 0
  #order = 0

  constructor(now: () => number, eventLimits = defaultEventLimits()) {
    this.#eventLimits = eventLimits
    this.now = now
    this.#storedEvents = new StoredEvents(this.changes, now)
  }

  get all(): Iterable<Queue> {
    return this.#queues.values()
  }

  get(key: string): Queue {
    return getOrAdd(this.#queues, key, () => new Queue(key))
  }

  /** Finds a job by its full key. Both prefixes and ids can contain colons, so every split is tried. */
  find(jobKey: string): { readonly queue: Queue; readonly job: Job } | undefined {
    for (let end = jobKey.indexOf(':'); end > 0; end = jobKey.indexOf(':', end + 1)) {
      const queue = this.#queues.get(jobKey.slice(0, end))
      const job = queue?.jobs.get(jobKey.slice(end + 1))
      if (queue !== undefined && job !== undefined) return { queue, job }
    }
    return undefined
  }

  nextOrder(): number {
    return ++this.#order
  }

  /** Returns a queue's next automatic job id. Ids are sequential integers. */
  nextId(queue: Queue): string {
    // A merge of 1.x can have brought in a job with the next id.
    do queue.lastId++
    while (queue.jobs.has(`${queue.lastId}`))

    if (queue.lastId > queue.reservedIds) {
      queue.reservedIds = queue.lastId + RESERVED_IDS - 1
      this.saveQueue(queue)
    }
    return `${queue.lastId}`
  }

  saveQueue(queue: Queue): void {
    this.changes.set(entryKey('queue', queue.key), () => queue.toRecord())
  }

  // --- Events ---

  /** Records that a queue has an event reader, so that its events are stored. */
  markRead(queue: Queue): void {
    this.#storedEvents.markRead(queue)
  }

  recordEvent(queue: Queue, event: QueueEvent): void {
    this.#storedEvents.add(queue, event)
    this.#uncheckedBytes += eventBytes(event)
  }

  get eventBytes(): number {
    let bytes = 0
    for (const { events } of this.all) bytes += events.bytes
    return bytes
  }

  /** Adds the new events of queues with a reader to `changes`. */
  saveEvents(): void {
    this.#storedEvents.save()
    if (this.#uncheckedBytes > this.#eventLimits.read / 16) this.#limitEvents()
  }

  /** Gives each queue an equal share of the limit. What the smaller logs leave unused goes to the larger ones. */
  #limitEvents(): void {
    this.#uncheckedBytes = 0
    for (const which of ['read', 'any'] as const) {
      let available = this.#eventLimits[which]
      if (this.eventBytes <= available) return

      const queues = [...this.all].sort((a, b) => a.events.bytes - b.events.bytes)
      for (const [i, queue] of queues.entries()) {
        const { events, key } = queue
        const share = available / (queues.length - i)
        if (which === 'any' && events.bytes > share) this.withLostEvents.add(key)
        events.trimBytes(share, which, this.now())
        this.#storedEvents.trim(queue)
        available -= Math.min(share, events.bytes)
      }
    }
  }

  // --- Releasing memory ---

  /** The last step of obliterating a queue: clears its settings, counters and events. */
  reset(queue: Queue): void {
    queue.load([{}, {}, 0])
    queue.limiter = { count: 0, until: 0 }
    for (const kind of ['queue', 'limiter'] as const) this.changes.set(entryKey(kind, queue.key), undefined)

    queue.events.trim(0)
    this.#storedEvents.trim(queue)
  }

  /** Deletes expired deduplication ids, old events and unused queues. */
  *sweep(): QueueSteps {
    this.#limitEvents()
    for (const queue of this.all) {
      const now = this.now()
      for (const [id, deduplication] of queue.deduplications) {
        if (isExpired(deduplication, now)) {
          queue.deduplications.delete(id)
          this.changes.set(entryKey('deduplication', queue.key, id), undefined)
        }
        yield
      }

      queue.events.expire(now - EVENT_TTL_MS)
      this.#storedEvents.trim(queue)
      if (queue.isUnused && !this.#storedEvents.isRead(queue)) this.#queues.delete(queue.key)
      yield
    }
  }

  // --- Failover ---

  /** Loads the entries that a previous server stored. */
  *restore(entries: Iterable<readonly [key: string, json: string]>): QueueSteps {
    for (const { queue, eventBatches } of yield* parseEntries(entries)) {
      this.#queues.set(queue.key, queue)
      for (const job of queue.jobs.values()) {
        queue.lists[job.place].add(job)
        this.#order = Math.max(this.#order, Math.abs(job.order))
        // Lock deadlines are not stored, so each lock gets its full duration again.
        if (job.token !== undefined) queue.locks.set(job.id, this.now() + (job.lock ?? DEFAULT_LOCK_MS))
        yield
      }

      for (const [number, events] of [...eventBatches].sort(([a], [b]) => a - b)) {
        this.#storedEvents.restore(queue, number, events)
        yield
      }
    }
  }
}
