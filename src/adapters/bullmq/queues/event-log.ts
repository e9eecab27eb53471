import { stringBytes } from '../../../base/estimate-bytes.ts'

/** The time when an event was added, and its sequence number within that millisecond. */
export type EventId = readonly [time: number, number: number]
/** An event in BullMQ's format: its id as a string, and a flat list of alternating field names and values. */
export type QueueEvent = [id: string, fields: string[]]

/** A reader that has not polled again after this long no longer holds events back. It covers a failover. */
const READER_RETURN_MS = 30_000
/** A reader gets this much per poll, plus one event. */
const MAX_PAGE_BYTES = 16 * 2 ** 20
const MAX_CURSORS = 10_000
const EVENT_OVERHEAD_BYTES = 200

/** A reader between two polls. */
interface Cursor {
  /** The last event that it certainly has. The reply with later events may still be lost. */
  readonly confirmed: EventId
  /** The id with which it will poll next. */
  readonly next: string
  readonly at: number
}

/** A bounded log of a queue's events. */
export class EventLog {
  #events: QueueEvent[] = []
  #last: EventId = [0, 0]
  #bytes = 0
  #cursors: Cursor[] = []

  /** The estimated memory use. */
  get bytes(): number {
    return this.#bytes
  }

  get size(): number {
    return this.#events.length
  }

  get last(): string {
    return `${this.#last[0]}-${this.#last[1]}`
  }

  /** Appends an event. Ids always increase, even if the clock moves backward. */
  add(now: number, fields: string[]): QueueEvent {
    const [time, number] = this.#last
    this.#last = now > time ? [now, 0] : [time, number + 1]
    const event: QueueEvent = [this.last, fields]
    this.#append(event)
    return event
  }

  /** Appends events that a previous server stored. They must be newer than the events already in the log. */
  restore(events: readonly QueueEvent[]): void {
    for (const event of events) this.#append(event)
    const [id] = events.at(-1) ?? []
    if (id !== undefined) this.skipTo(id)
  }

  /** Ensures that all future events have ids greater than `id`. */
  skipTo(id: string): void {
    if (compare(parseEventId(id), this.#last) > 0) this.#last = parseEventId(id)
  }

  /** Returns the next page of events. */
  after(id: string): QueueEvent[] {
    const after = parseEventId(id)
    let first = this.#events.length
    // Most readers are only a few events behind.
    while (first > 0 && compare(parseEventId((this.#events[first - 1] as QueueEvent)[0]), after) > 0) first--

    let end = first
    for (let bytes = 0; end < this.size && bytes < MAX_PAGE_BYTES; end++)
      bytes += eventBytes(this.#events[end] as QueueEvent)
    return this.#events.slice(first, end)
  }

  /** Records that a reader needs the events after `confirmed` until it polls with `next`. */
  expectReader(confirmed: string, next: string, now: number): void {
    if (this.#cursors.push({ confirmed: parseEventId(confirmed), next, at: now }) > MAX_CURSORS) this.#cursors.shift()
  }

  readerReturned(id: string, now: number): void {
    // Readers are anonymous. If several are expected with this id, the cursor that holds back the most must stay.
    let own: Cursor | undefined
    for (const cursor of this.#cursors) {
      if (cursor.next === id && (own === undefined || compare(cursor.confirmed, own.confirmed) > 0)) own = cursor
    }
    this.#cursors = this.#cursors.filter((cursor) => cursor !== own && now - cursor.at < READER_RETURN_MS)
  }

  /** Returns how many events were removed. */
  trim(max: number): number {
    const removed = this.#events.splice(0, Math.max(0, this.#events.length - max))
    for (const event of removed) this.#bytes -= eventBytes(event)
    return removed.length
  }

  /** Removes the oldest events until the rest fit into `maxBytes`. With `which: 'read'`, it stops at an unread event. */
  trimBytes(maxBytes: number, which: 'read' | 'any', now: number): void {
    let last = this.#last
    for (const { confirmed, at } of which === 'read' ? this.#cursors : []) {
      if (now - at < READER_RETURN_MS && compare(confirmed, last) < 0) last = confirmed
    }

    let [bytes, kept] = [this.#bytes, this.size]
    for (const event of this.#events) {
      if (bytes <= maxBytes || compare(parseEventId(event[0]), last) > 0) break
      bytes -= eventBytes(event)
      kept--
    }
    this.trim(kept)
  }

  /** Removes the events that were added before `time`. */
  expire(time: number): void {
    const firstKept = this.#events.findIndex(([id]) => parseEventId(id)[0] >= time)
    this.trim(firstKept < 0 ? 0 : this.size - firstKept)
  }

  /** Like `trim`, but amortized: trims only after the log overshoots `max`, because trimming shifts every event. */
  trimAmortized(max: number): void {
    if (this.#events.length > max * 1.1 + 100) this.trim(max)
  }

  #append(event: QueueEvent): void {
    this.#events.push(event)
    this.#bytes += eventBytes(event)
  }
}

export function eventBytes([, fields]: QueueEvent): number {
  let bytes = EVENT_OVERHEAD_BYTES
  for (const field of fields) bytes += stringBytes(field)
  return bytes
}

function parseEventId(text: string): EventId {
  const [time, number = 0] = text.split('-').map(Number)
  return [time || 0, number || 0]
}

function compare([time, number]: EventId, [otherTime, otherNumber]: EventId): number {
  return time - otherTime || number - otherNumber
}
