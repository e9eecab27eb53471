import type { Clock, Timer } from '../../src/base/clock.ts'

/** A clock for millions of timers: one bucket for each millisecond. */
export class BucketClock implements Clock {
  #now = 0
  #last = 0
  readonly #buckets = new Map<number, Set<ScheduledTimer>>()

  now(): number {
    return this.#now
  }

  after(ms: number, callback: () => void): Timer {
    const at = this.#now + Math.max(1, Math.ceil(ms))
    let bucket = this.#buckets.get(at)
    if (bucket === undefined) {
      bucket = new Set()
      this.#buckets.set(at, bucket)
    }
    const due = new ScheduledTimer(callback, bucket)
    bucket.add(due)
    this.#last = Math.max(this.#last, at)
    return due
  }

  /** Advances one millisecond at a time until no timers remain. Returns false if `end` is reached first. */
  async run(end: number): Promise<boolean> {
    while (this.#now < this.#last) {
      if (++this.#now > end) return false
      const bucket = this.#buckets.get(this.#now)
      if (bucket === undefined) continue
      for (const due of bucket) due.callback()
      this.#buckets.delete(this.#now)
      await new Promise(setImmediate)
    }
    return true
  }
}

class ScheduledTimer implements Timer {
  readonly callback: () => void
  readonly #bucket: Set<ScheduledTimer>

  constructor(callback: () => void, bucket: Set<ScheduledTimer>) {
    this.callback = callback
    this.#bucket = bucket
  }

  cancel(): void {
    this.#bucket.delete(this)
  }
}
