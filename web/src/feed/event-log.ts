import type { TimelineEvent } from '../../../src/observe/schema/view.ts'

/** The same limit as on the server. */
const MAX_EVENTS = 1000

/** Events of the timeline. An event replaces an earlier one with the same `id`. */
export class EventLog {
  readonly #events = new Map<number, TimelineEvent>()
  #sorted: readonly TimelineEvent[] | undefined
  /** The last cursor received. After a reconnect, the server resumes from this cursor. */
  cursor = 0

  add(event: TimelineEvent): void {
    this.cursor = Math.max(this.cursor, event.cursor)
    const known = this.#events.get(event.id)
    if (known !== undefined && known.cursor >= event.cursor) return
    // Keeps the map in the order of the last change, so that its first entry is the oldest.
    this.#events.delete(event.id)
    this.#events.set(event.id, event)
    if (this.#events.size > MAX_EVENTS) {
      const oldest = this.#events.keys().next()
      if (oldest.done !== true) this.#events.delete(oldest.value)
    }
    this.#sorted = undefined
  }

  clear(): void {
    this.#events.clear()
    this.#sorted = undefined
    this.cursor = 0
  }

  /** Newest first. Returns the same array until an event arrives. */
  get events(): readonly TimelineEvent[] {
    this.#sorted ??= [...this.#events.values()].sort((a, b) => b.lastAt - a.lastAt || b.cursor - a.cursor)
    return this.#sorted
  }
}
