/** How many finished jobs a queue keeps. `age` is in seconds, and a negative `count` keeps all. */
export interface Retention {
  readonly age?: number | undefined
  readonly count?: number | undefined
  /** The maximum number of expired jobs that one call removes. */
  readonly limit?: number | undefined
}

/** Interprets a `removeOnComplete` or `removeOnFail` option as BullMQ's Redis backend does. */
export function retention(option: unknown): Retention {
  if (typeof option === 'number') return { count: bound(option) }
  if (typeof option !== 'object' || option === null) return option ? { count: 0 } : {}

  const { age, count, limit } = option as Record<keyof Retention, unknown>
  return { age: bound(age), count: bound(count), limit: bound(limit) }
}

/** Null and Infinity set no bound. */
function bound(value: unknown): number | undefined {
  const number = Number(value ?? Number.NaN)
  return Number.isFinite(number) ? number : undefined
}
