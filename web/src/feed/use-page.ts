import { useEffect, useState } from 'preact/hooks'
import type { PageOf, PageQuery } from '../../../src/observe/schema/observatory.ts'
import { feed } from './feed.ts'
import { page } from './requests.ts'

const POLL_INTERVAL_MS = 3_000
/** The delay before the first request, which lets the user finish typing. */
const DEBOUNCE_MS = 200

export interface PageState<Q extends PageQuery> {
  readonly page: PageOf<Q> | undefined
  readonly error: string | undefined
}

/** Polls one page of a list while the component is mounted. */
export function usePage<Q extends PageQuery>(query: Q): PageState<Q> {
  const [state, setState] = useState<PageState<Q>>({ page: undefined, error: undefined })
  const words = JSON.stringify(query)
  useEffect(() => {
    const stop = new AbortController()
    const poll = async () => {
      if (feed.state === 'live') {
        try {
          setState({ page: await page(JSON.parse(words) as Q, stop.signal), error: undefined })
        } catch (error) {
          // Keeps the last page visible.
          if (!stop.signal.aborted) setState((old) => ({ ...old, error: (error as Error).message }))
        }
      }
      if (!stop.signal.aborted) timer = setTimeout(() => void poll(), POLL_INTERVAL_MS)
    }

    let timer = setTimeout(() => void poll(), DEBOUNCE_MS)
    return () => {
      stop.abort()
      clearTimeout(timer)
    }
  }, [words])

  return state
}
