import type { Operation } from './operation.ts'

/** The limit of the queue, or else that of the worker. */
function limitOf({ queue: { meta }, worker }: Operation): { max: number; duration: number } | undefined {
  if (meta.max !== undefined) return { max: Number(meta.max), duration: Number(meta.duration) }
  return worker?.limiter
}

/** The count after `rateLimit()`, which stops even the workers that have no limit. */
const CLOSED = Number.MAX_SAFE_INTEGER

function remaining({ queue, queues }: Operation): number {
  return Math.max(0, queue.limiter.until - queues.now())
}

/** How long no job may begin, in milliseconds. */
export function limitDelay(at: Operation): number {
  const { count } = at.queue.limiter
  const max = limitOf(at)?.max ?? CLOSED
  return count >= max ? remaining(at) : 0
}

/** A job begins. */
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

/** Returns whether there was one, as the number 1 or 0. */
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
