/** The time when an event was added, and its sequence number within that millisecond. */
export type EventId = readonly [time: number, number: number]
/** An event in BullMQ's format: its id as a string, and a flat list of alternating field names and values. */
export type QueueEvent = [id: string, fields: string[]]

/** A bounded log of a queue's events. */
export class EventLog {
  #events: QueueEvent[] = []
  #last: EventId = [0, 0]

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
    this.#events.push(event)
    return event
  }

  /** Appends events that a previous server stored. They must be newer than the events already in the log. */
  restore(events: readonly QueueEvent[]): void {
    for (const event of events) this.#events.push(event)
    const [id] = events.at(-1) ?? []
    if (id !== undefined) this.skipTo(id)
  }

  /** Ensures that all future events have ids greater than `id`. */
  skipTo(id: string): void {
    if (compare(parseEventId(id), this.#last) > 0) this.#last = parseEventId(id)
  }

  after(id: string): QueueEvent[] {
    const after = parseEventId(id)
    let first = this.#events.length
    // Most readers are only a few events behind.
    while (first > 0 && compare(parseEventId((this.#events[first - 1] as QueueEvent)[0]), after) > 0) first--
    return this.#events.slice(first)
  }

  /** Returns how many events were removed. */
  trim(max: number): number {
    return this.#events.splice(0, Math.max(0, this.#events.length - max)).length
  }

  /** Removes the events that were added before `time`. */
  expire(time: number): void {
    const firstKept = this.#events.findIndex(([id]) => parseEventId(id)[0] >= time)
    this.#events.splice(0, firstKept < 0 ? this.#events.length : firstKept)
  }

  /** Like `trim`, but amortized: trims only after the log overshoots `max`, because trimming shifts every event. */
  trimAmortized(max: number): void {
    if (this.#events.length > max * 1.1 + 100) this.trim(max)
  }
}

function parseEventId(text: string): EventId {
  const [time, number = 0] = text.split('-').map(Number)
  return [time || 0, number || 0]
}

function compare([time, number]: EventId, [otherTime, otherNumber]: EventId): number {
  return time - otherTime || number - otherNumber
}
