import { currentCache, type Durations, localTime, type RouteRequest, tagsOfRoute } from './cache.ts'

/** The shortest lifetime that Next.js allows a prerendered page. */
const MIN_REVALIDATE_SECONDS = 1

/** What Next.js stores, and gets back. A null value is a page that was not found. */
export interface IncrementalEntry {
  readonly value: { readonly kind: string; readonly headers?: Record<string, unknown>; [field: string]: unknown } | null
  readonly lastModified: number
  readonly cacheControl?: { readonly revalidate: number | false; readonly expire?: number | undefined } | undefined
}

interface GetContext extends RouteRequest {
  readonly tags?: readonly string[] | undefined
  readonly softTags?: readonly string[] | undefined
  revalidate?: number | false | undefined
}

interface SetContext extends Partial<RouteRequest>, Pick<IncrementalEntry, 'cacheControl'> {}

/** Next.js's `cacheHandler`, for pages, route handlers, `fetch` and `unstable_cache`. Each request has its own. */
export default class IncrementalHandler {
  readonly #createdAt = localTime()
  /** When each key was read, which is just before Next.js renders it. */
  readonly #reads = new Map<string, number | 'unavailable'>()

  constructor({ serverDistDir }: { readonly serverDistDir: string }) {
    currentCache().useBuild(serverDistDir)
  }

  async get(key: string, context: GetContext): Promise<IncrementalEntry | null> {
    const { kind, tags = [], softTags = [] } = context
    const route = kind === 'FETCH' ? undefined : context
    const found = await currentCache().read<IncrementalEntry>(key, [...tags, ...softTags], route)
    // If renders of one key overlap, the earliest read counts.
    if (typeof this.#reads.get(key) !== 'number') this.#reads.set(key, found === 'unavailable' ? found : localTime())
    if (typeof found === 'string') return null
    if (!found.isStale) return found.data

    // A handler cannot say that an entry is stale, so we shorten its lifetime. Backdating it further would make it
    // older than this process's earlier revalidations, and Next.js would then discard it.
    const { data } = found
    if (route === undefined) {
      context.revalidate = -1
      return data
    }
    return {
      value: data.value,
      lastModified: Math.min(data.lastModified, localTime() - MIN_REVALIDATE_SECONDS * 1000 - 1),
      cacheControl: { revalidate: MIN_REVALIDATE_SECONDS, expire: data.cacheControl?.expire },
    }
  }

  async set(key: string, value: IncrementalEntry['value'], { cacheControl, ...context }: SetContext): Promise<void> {
    const startedAt = this.#reads.get(key) ?? this.#createdAt
    this.#reads.delete(key)
    // The cache may hold a valid entry, such as the build's page, that a brief outage must not replace.
    if (startedAt === 'unavailable') return

    const data: IncrementalEntry = { value, lastModified: localTime(), cacheControl }
    const kind = context.kind ?? value?.kind ?? 'PAGES'
    // The tags of a `fetch` are those that each reader passes.
    const route = kind === 'FETCH' ? undefined : { ...context, kind }
    await currentCache().write(key, { data, tags: tagsOfRoute(value), startedAt, route })
  }

  async revalidateTag(tags: string | readonly string[], durations?: Durations): Promise<void> {
    await currentCache().revalidate([tags].flat(), durations)
  }

  resetRequestCache(): void {}
}
