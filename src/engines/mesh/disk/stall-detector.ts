/** A file operation that has been pending for this long is stalled. */
export const STALL_SECONDS = 10

/**
 * Notices file operations that do not return. It counts ticks instead of measuring time, so that a suspended process or
 * a blocked event loop does not look like a stalled disk.
 */
export class StallDetector {
  readonly #pending = new Set<{ ticks: number }>()

  watch<T>(operation: Promise<T>): Promise<T> {
    const pending = { ticks: 0 }
    this.#pending.add(pending)
    const forget = (): boolean => this.#pending.delete(pending)
    operation.then(forget, forget)
    return operation
  }

  /** Call it once per second. Returns whether an operation is stalled. */
  tick(): boolean {
    let isStalled = false
    for (const pending of this.#pending) if (++pending.ticks > STALL_SECONDS) isStalled = true
    return isStalled
  }
}
