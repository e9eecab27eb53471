// A partially prerendered page has a postponed state, from which Next.js resumes its render: `LENGTH:STATE` and then the
// results of cached functions and of `fetch`, as deflated JSON in base64, or `null`. Next.js asks no handler about those.
import { deflateSync, inflateSync } from 'node:zlib'

type Tagged = { readonly tags?: readonly string[] }

interface Results {
  cache: Record<string, { readonly entry: Tagged }>
  fetch: Record<string, Tagged>
}

/** Returns a postponed state with only the results whose tags are accepted. */
export function filterResults(postponed: string, accepts: (tags: readonly string[]) => boolean): string {
  const start = postponed.indexOf(':') + 1 + Number.parseInt(postponed, 10)
  if (postponed.slice(start) === 'null') return postponed

  const json: { store: Results } = JSON.parse(inflateSync(Buffer.from(postponed.slice(start), 'base64')).toString())
  const { store } = json
  store.cache = Object.fromEntries(Object.entries(store.cache).filter(([, { entry }]) => accepts(entry.tags ?? [])))
  store.fetch = Object.fromEntries(Object.entries(store.fetch).filter(([, { tags = [] }]) => accepts(tags)))
  return postponed.slice(0, start) + deflateSync(JSON.stringify(json)).toString('base64')
}
