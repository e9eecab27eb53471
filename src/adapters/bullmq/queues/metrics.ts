import type { QueueOperation } from './operation.ts'
import { range } from './sorted-job-list.ts'

const MINUTE_MS = 60_000

/** Counts a finished job, if its worker has metrics enabled. */
export function countMetric(op: QueueOperation, type: 'completed' | 'failed'): void {
  const { now, queue, worker } = op
  const points = worker?.metricPoints
  if (!points) return

  const metrics = queue.metrics[type] ?? { count: 0, time: now, counted: 0, minutes: [] }
  queue.metrics[type] = metrics
  const elapsedMinutes = Math.min(Math.floor(now / MINUTE_MS) - Math.floor(metrics.time / MINUTE_MS), points)
  if (elapsedMinutes > 0) {
    // The list is newest first, so the idle minutes precede the last minute that had jobs.
    metrics.minutes.unshift(...new Array<number>(elapsedMinutes - 1).fill(0), metrics.count - metrics.counted)
    metrics.minutes.length = Math.min(metrics.minutes.length, points)
    metrics.counted = metrics.count
    metrics.time = now
  }

  metrics.count++
  op.saveQueue()
}

/** Returns the metadata (count, timestamp and previous count), a range of per-minute counts, and the total length. */
export function getMetrics(
  { queue }: QueueOperation,
  type: 'completed' | 'failed',
  start = 0,
  end = -1,
): [string[], string[], number] {
  const metrics = queue.metrics[type]
  if (metrics === undefined) return [[], [], 0]
  const { count, counted, minutes, time } = metrics
  return [[count, time, counted].map(String), range(minutes, start, end).map(String), minutes.length]
}
