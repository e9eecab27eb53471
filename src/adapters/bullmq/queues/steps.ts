import { monotonicNow, yieldToEventLoop } from '../../../base/timers.ts'

/** Long-running work that yields wherever it can safely be paused. */
export type QueueSteps<Result = void> = Generator<undefined, Result, undefined>

/** How long work may run before it yields to the event loop. */
const SLICE_MS = 10

/**
 * Runs work in time slices, so that it does not block the event loop.
 *
 * @param signal abandons the work between two slices. The promise then rejects with the signal's reason
 */
export async function runInSlices<Result>(steps: QueueSteps<Result>, signal: AbortSignal): Promise<Result> {
  for (;;) {
    signal.throwIfAborted()

    const deadline = monotonicNow() + SLICE_MS
    do {
      const step = steps.next()
      if (step.done) return step.value
    } while (monotonicNow() < deadline)

    await yieldToEventLoop()
  }
}
