import { useEffect, useState } from 'preact/hooks'

/** The page state, as stored in the URL: `#/links?filter=haru&sort=rtt`. */
export interface Route {
  /** The first path segment; empty for the overview. */
  readonly panel: string
  /** The second path segment, which is a node name. */
  readonly item: string | undefined
  readonly params: URLSearchParams
}

function parseRoute(): Route {
  const [path = '', query = ''] = location.hash.replace(/^#\/?/, '').split('?', 2)
  const [panel = '', item] = path.split('/').map(decode)
  return { panel, item: item === '' ? undefined : item, params: new URLSearchParams(query) }
}

function decode(word: string): string {
  try {
    return decodeURIComponent(word)
  } catch {
    return word
  }
}

/** Builds the URL of a panel. */
export function panelHref(panel: string, item?: string, params: Readonly<Record<string, string>> = {}): string {
  const query = new URLSearchParams(params).toString()
  const path = item === undefined ? panel : `${panel}/${encodeURIComponent(item)}`
  return `#/${path}${query === '' ? '' : `?${query}`}`
}

const listeners = new Set<(route: Route) => void>()

function notifyListeners(): void {
  const route = parseRoute()
  for (const listener of listeners) listener(route)
}

addEventListener('hashchange', notifyListeners)

export function useRoute(): Route {
  const [route, setRoute] = useState(parseRoute)
  useEffect(() => {
    listeners.add(setRoute)
    return () => {
      listeners.delete(setRoute)
    }
  }, [])
  return route
}

/**
 * Binds a URL parameter, such as a filter. The default value is omitted from the URL, and changes add no history
 * entries.
 */
export function useParam(name: string, initial = ''): [string, (value: string) => void] {
  const { params } = useRoute()
  const set = (value: string) => {
    const { panel, item, params } = parseRoute()
    params.delete(name)
    if (value !== initial) params.set(name, value)
    history.replaceState(null, '', panelHref(panel, item, Object.fromEntries(params)))
    notifyListeners()
  }
  return [params.get(name) ?? initial, set]
}
