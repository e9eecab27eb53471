import type { QueueOperation } from './operation.ts'

/** Returns the queue's global rate limit, falling back to the worker's. */
function effectiveLimit({ queue: { meta }, worker }: QueueOperation): { max: number; duration: number } | undefined {
  if (meta.max !== undefined) return { max: Number(meta.max), duration: Number(meta.duration) }
  return worker?.limiter
}

/** The count that `rateLimit()` sets. It pauses even the workers that have no limiter. */
const EXHAUSTED_COUNT = Number.MAX_SAFE_INTEGER

function remaining({ queue, queues }: QueueOperation): number {
  return Math.max(0, queue.limiter.until - queues.now())
}

/** Returns how long the rate limit blocks new jobs, in milliseconds. */
export function limitDelay(op: QueueOperation): number {
  const { count } = op.queue.limiter
  const max = effectiveLimit(op)?.max ?? EXHAUSTED_COUNT
  return count >= max ? remaining(op) : 0
}

/** Counts a starting job against the rate limit. */
export function takeFromLimit(op: QueueOperation): void {
  const limit = effectiveLimit(op)
  if (limit === undefined) return
  const { queue, queues } = op
  if (remaining(op) === 0) queue.limiter = { count: 0, until: queues.now() + limit.duration }
  queue.limiter.count++
  op.saveLimiter()
}

export function setRateLimit(op: QueueOperation, duration: number): void {
  op.queue.limiter = { count: EXHAUSTED_COUNT, until: op.queues.now() + duration }
  op.saveLimiter()
}

/** Clears the rate limit window. Returns 1 if a window was open, and 0 otherwise. */
export function removeRateLimitKey(op: QueueOperation): number {
  const wasOpen = remaining(op) > 0
  op.queue.limiter = { count: 0, until: 0 }
  op.saveLimiter()
  return wasOpen ? 1 : 0
}

/**
 * Returns the time left in the current window, or -2 if there is none. With `max` or a global limit, returns 0 unless
 * that many jobs have started.
 */
export function getRateLimitTtl(op: QueueOperation, max?: number): number {
  const { limiter, meta } = op.queue
  const left = remaining(op)
  const limit = max || meta.max
  if (limit !== undefined) return limiter.count >= Number(limit) ? left : 0
  return left > 0 ? left : -2
}
