import { monotonicNow } from './timers.ts'
import { nextTurn } from './turn.ts'

const SLICE_MS = 10

/**
 * One queue's share of an event loop turn. A queue of synchronous work must let the node read its sockets, or its
 * backlog grows there, unseen and unbounded. With the budget of `takeTurn`, a queue that is never empty would starve
 * all others.
 */
export class TimeSlice {
  #endsAt: number | undefined

  /** Whether more work may start in this turn. If not, wait for `nextTurn`. */
  take(): boolean {
    if (this.#endsAt !== undefined) return monotonicNow() < this.#endsAt

    this.#endsAt = monotonicNow() + SLICE_MS
    nextTurn(() => {
      this.#endsAt = undefined
    })
    return true
  }
}
