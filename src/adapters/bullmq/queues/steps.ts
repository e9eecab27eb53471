import { TimeSlice } from '../../../base/time-slice.ts'
import { yieldToEventLoop } from '../../../base/timers.ts'

/** Long-running work that yields wherever it can safely be paused. */
export type QueueSteps<Result = void> = Generator<undefined, Result, undefined>

/**
 * Runs work in time slices, so that it does not block the event loop.
 *
 * @param signal abandons the work between two slices. The promise then rejects with the signal's reason
 * @param afterStep called wherever the work yields, before anything else can run
 */
export async function runInSlices(steps: QueueSteps, signal: AbortSignal, afterStep?: () => void): Promise<void> {
  const slice = new TimeSlice()
  signal.throwIfAborted()
  for (const _ of steps) {
    afterStep?.()
    if (slice.take()) continue

    await yieldToEventLoop()
    signal.throwIfAborted()
  }
}
