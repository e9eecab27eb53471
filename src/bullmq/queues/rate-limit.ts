import type { Operation } from './operation.ts'

/** Returns the queue's global rate limit, falling back to the worker's. */
function limitOf({ queue: { meta }, worker }: Operation): { max: number; duration: number } | undefined {
  if (meta.max !== undefined) return { max: Number(meta.max), duration: Number(meta.duration) }
  return worker?.limiter
}

/** The count that `rateLimit()` sets. It pauses even the workers that have no limiter. */
const CLOSED = Number.MAX_SAFE_INTEGER

function remaining({ queue, queues }: Operation): number {
  return Math.max(0, queue.limiter.until - queues.now())
}

/** Returns how long the rate limit blocks new jobs, in milliseconds. */
export function limitDelay(at: Operation): number {
  const { count } = at.queue.limiter
  const max = limitOf(at)?.max ?? CLOSED
  return count >= max ? remaining(at) : 0
}

/** Counts a starting job against the rate limit. */
export function takeFromLimit(at: Operation): void {
  const limit = limitOf(at)
  if (limit === undefined) return
  const { queue, queues } = at
  if (remaining(at) === 0) queue.limiter = { count: 0, until: queues.now() + limit.duration }
  queue.limiter.count++
  at.saveLimiter()
}

export function setRateLimit(at: Operation, duration: number): void {
  at.queue.limiter = { count: CLOSED, until: at.queues.now() + duration }
  at.saveLimiter()
}

/** Clears the rate limit window. Returns 1 if a window was open, and 0 otherwise. */
export function removeRateLimitKey(at: Operation): number {
  const was = remaining(at) > 0
  at.queue.limiter = { count: 0, until: 0 }
  at.saveLimiter()
  return was ? 1 : 0
}

/**
 * Returns the time left in the current window, or -2 if there is none. With `max` or a global limit, returns 0 unless
 * that many jobs have started.
 */
export function getRateLimitTtl(at: Operation, max?: number): number {
  const { limiter, meta } = at.queue
  const left = remaining(at)
  const limit = max || meta.max
  if (limit !== undefined) return limiter.count >= Number(limit) ? left : 0
  return left > 0 ? left : -2
}
