import { useEffect, useState } from 'preact/hooks'
import type { PageOf, PageQuery } from '../../../src/observe/observatory.ts'
import { feed } from './feed.ts'
import { page } from './requests.ts'

const INTERVAL = 3_000
/** The delay before the first request, which lets the user finish typing. */
const DEBOUNCE = 200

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
    const ask = async () => {
      if (feed.state === 'live') {
        try {
          setState({ page: await page(JSON.parse(words) as Q, stop.signal), error: undefined })
        } catch (error) {
          // Keeps the last page visible.
          if (!stop.signal.aborted) setState((old) => ({ ...old, error: (error as Error).message }))
        }
      }
      if (!stop.signal.aborted) timer = setTimeout(() => void ask(), INTERVAL)
    }
    let timer = setTimeout(() => void ask(), DEBOUNCE)
    return () => {
      stop.abort()
      clearTimeout(timer)
    }
  }, [words])
  return state
}
