/** A file operation that has been pending for this long is stalled. */
export const STALL_SECONDS = 10
/** An operation that took this long is slow. A write can wait for two flushes, so timeouts start at 5 s per flush. */
export const SLOW_SECONDS = 3

type DiskSpeed = 'normal' | 'slow' | 'stalled'

/**
 * Notices file operations that are slow or do not return. It counts ticks instead of measuring time, so that a
 * suspended process or a blocked event loop does not look like a stalled disk.
 */
export class StallDetector {
  readonly #pending = new Set<{ ticks: number }>()
  #wasSlow = false

  watch<T>(operation: Promise<T>): Promise<T> {
    const pending = { ticks: 0 }
    this.#pending.add(pending)
    const finish = (): void => {
      this.#pending.delete(pending)
      // A stall has been reported already.
      this.#wasSlow ||= pending.ticks > SLOW_SECONDS && pending.ticks <= STALL_SECONDS
    }
    operation.then(finish, finish)
    return operation
  }

  /** Call it once per second. `slow` means that a slow operation has returned since the last call. */
  tick(): DiskSpeed {
    let speed: DiskSpeed = this.#wasSlow ? 'slow' : 'normal'
    this.#wasSlow = false
    for (const pending of this.#pending) if (++pending.ticks > STALL_SECONDS) speed = 'stalled'
    return speed
  }
}
