import type { Clock, Timer } from '../../base/clock.ts'
import { errorMessage } from '../../base/errors.ts'
import { abortable } from '../../base/wait.ts'

interface RaceOptions {
  readonly headStart: number
  readonly clock: Clock
  readonly signal: AbortSignal
  /** Whether the other tasks would fail with this error too, so that it ends the race. */
  readonly isFatal?: (error: unknown) => boolean
}

/**
 * Starts one task per item, in order. Each task starts as soon as the previous one has failed or has run for
 * `headStart` ms. Resolves with the first successful result and aborts all other tasks.
 *
 * @throws AggregateError when all tasks have failed; a fatal error; or the signal's reason
 */
export async function staggeredRace<I, T>(
  items: readonly I[],
  { headStart, clock, signal, isFatal }: RaceOptions,
  start: (item: I, signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const tasks: AbortController[] = []
  const errors: unknown[] = []
  let failed = 0
  let timer: Timer | undefined
  let winner: AbortController | undefined
  /** Aborted tasks fail after the race, and must not start others, which nothing would abort. */
  let isOver = false

  const first = new Promise<T>((resolve, reject) => {
    const next = (): void => {
      timer?.cancel()
      if (winner !== undefined || isOver || signal.aborted) return
      const i = tasks.length
      if (i === items.length) {
        if (failed === i) reject(new AggregateError(errors, 'all have failed'))
        return
      }
      const task = new AbortController()
      tasks.push(task)
      timer = clock.after(headStart, next)
      start(items[i] as I, AbortSignal.any([signal, task.signal])).then(
        (result) => {
          winner ??= task
          resolve(result)
        },
        (error: unknown) => {
          if (isFatal?.(error)) return reject(error)
          errors[i] = error
          failed++
          next()
        },
      )
    }
    next()
  })

  try {
    return await abortable(first, signal)
  } finally {
    isOver = true
    timer?.cancel()
    for (const task of tasks) if (task !== winner) task.abort()
  }
}

const MAX_CONCURRENT_QUERIES = 16

/** Like `Promise.all` over `items.map(query)`, but with a limit on the queries that run at once. */
export async function mapConcurrently<I, T>(items: readonly I[], query: (item: I) => Promise<T>): Promise<T[]> {
  const results: T[] = []
  const queue = items.entries()
  const work = async (): Promise<void> => {
    for (const [i, item] of queue) results[i] = await query(item)
  }
  await Promise.all(Array.from({ length: Math.min(MAX_CONCURRENT_QUERIES, items.length) }, work))
  return results
}

/** Maximum number of distinct reasons in a {@link combinedError} message. */
const MAX_REASONS = 5

/** Returns a single error unchanged, or combines several into an AggregateError whose message lists the reasons. */
export function combinedError(errors: readonly unknown[]): Error {
  if (errors.length === 1 && errors[0] instanceof Error) return errors[0]
  const reasons = [...new Set(errors.map(errorMessage))]
  const rest = reasons.length > MAX_REASONS ? [`and ${reasons.length - MAX_REASONS} more`] : []
  return new AggregateError(errors, [...reasons.slice(0, MAX_REASONS), ...rest].join('; '))
}
