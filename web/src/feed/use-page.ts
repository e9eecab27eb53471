import { useEffect, useState } from 'preact/hooks'
import type { PageOf, PageQuery } from '../../../src/observe/schema/observatory.ts'
import { feed } from './feed.ts'
import { page } from './requests.ts'

const POLL_INTERVAL_MS = 3_000
const MAX_POLL_INTERVAL_MS = 30_000
/** A query that has to scan a large store is repeated less often, so that it takes a small share of a node's time. */
const MIN_IDLE_RATIO = 20
/** The delay before the first request, which lets the user finish typing. */
const DEBOUNCE_MS = 200

export interface PageState<Q extends PageQuery> {
  readonly page: PageOf<Q> | undefined
  readonly error: string | undefined
}

/**
 * Polls one page of a list while the component is mounted. A paused dashboard still answers each new query once.
 *
 * @param query undefined to request nothing
 */
export function usePage<Q extends PageQuery>(query: Q | undefined): PageState<Q> {
  const [state, setState] = useState<PageState<Q>>({ page: undefined, error: undefined })
  const words = query && JSON.stringify(query)
  useEffect(() => {
    if (words === undefined) return undefined
    const stop = new AbortController()
    const poll = async (isFirst = false) => {
      const startedAt = performance.now()
      if (isFirst || feed.state === 'live') {
        try {
          setState({ page: await page(JSON.parse(words) as Q, stop.signal), error: undefined })
        } catch (error) {
          // Keeps the last page visible.
          if (!stop.signal.aborted) setState((old) => ({ ...old, error: (error as Error).message }))
        }
      }
      const delay = Math.max(POLL_INTERVAL_MS, MIN_IDLE_RATIO * (performance.now() - startedAt))
      if (!stop.signal.aborted) timer = setTimeout(() => void poll(), Math.min(delay, MAX_POLL_INTERVAL_MS))
    }

    let timer = setTimeout(() => void poll(true), DEBOUNCE_MS)
    return () => {
      stop.abort()
      clearTimeout(timer)
    }
  }, [words])

  return state
}
