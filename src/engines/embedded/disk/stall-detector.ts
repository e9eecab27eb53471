/** A file operation that has been pending for this long is stalled. */
export const STALL_SECONDS = 10
/** The range of {@link StallDetector.stepBytes}. */
const [MIN_STEP_BYTES, MAX_STEP_BYTES] = [128 * 1024, 4 * 1024 * 1024]

/**
 * Notices file operations that do not return. It counts ticks instead of measuring time, so that a suspended process or
 * a blocked event loop does not look like a stalled disk.
 */
export class StallDetector {
  /**
   * How much to flush at once. On a throttled volume, one large flush would look like a stall, and so would the rewrite
   * that follows it. The step therefore shrinks after a stall, and grows back while full steps are fast.
   */
  stepBytes = MAX_STEP_BYTES
  readonly #pending = new Set<{ ticks: number }>()

  /** @param flushedBytes how much the operation flushes */
  watch<T>(operation: Promise<T>, flushedBytes = 0): Promise<T> {
    const pending = { ticks: 0 }
    this.#pending.add(pending)
    const finish = (): void => {
      this.#pending.delete(pending)
      if (pending.ticks > STALL_SECONDS) this.stepBytes = MIN_STEP_BYTES
      else if (pending.ticks === 0 && flushedBytes >= this.stepBytes) {
        this.stepBytes = Math.min(MAX_STEP_BYTES, 2 * this.stepBytes)
      }
    }
    operation.then(finish, finish)
    return operation
  }

  /** Call it once per second. Returns whether an operation is stalled. */
  tick(): boolean {
    let isStalled = false
    for (const pending of this.#pending) if (++pending.ticks > STALL_SECONDS) isStalled = true
    return isStalled
  }
}
