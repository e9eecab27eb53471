import {
  type Build,
  currentCache,
  type Durations,
  localTime,
  type RouteRequest,
  routeTag,
  tagsOfRoute,
} from './cache.ts'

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

interface HandlerContext {
  readonly serverDistDir: string
  readonly _requestHeaders?: Readonly<Record<string, unknown>>
}

/** Makes Next.js render a page. After a plain miss, it would answer with the build's 404 instead. */
const EXPIRED: IncrementalEntry = { value: null, lastModified: -1 }

/** Next.js's `cacheHandler`, for pages, route handlers, `fetch` and `unstable_cache`. Each request has its own. */
export default class IncrementalHandler {
  readonly #createdAt = localTime()
  /** When each key was read, which is just before Next.js renders it. */
  readonly #reads = new Map<string, number | 'unavailable'>()
  readonly #build: Build | undefined
  /** Whether this request comes from `res.revalidate()`. */
  readonly #isOnDemand: boolean

  constructor({ serverDistDir, _requestHeaders: headers }: HandlerContext) {
    const build = currentCache().useBuild(serverDistDir)
    this.#build = build
    this.#isOnDemand = build !== undefined && headers?.['x-prerender-revalidate'] === build.revalidationToken
  }

  async get(key: string, context: GetContext): Promise<IncrementalEntry | null> {
    const { kind, tags = [], softTags = [] } = context
    const route = kind === 'FETCH' ? undefined : context
    const found = await currentCache().read<IncrementalEntry>(key, [...tags, ...softTags], route)
    // If renders of one key overlap, the earliest read counts.
    if (typeof this.#reads.get(key) !== 'number') this.#reads.set(key, found === 'unavailable' ? found : localTime())
    if (typeof found === 'string') return this.#build?.hasNotFound(key, context) ? EXPIRED : null
    if (!found.isStale) return found.data

    // A handler cannot say that an entry is stale, so we shorten its lifetime. Backdating it further would make it
    // older than this process's earlier revalidations, and Next.js would then discard it.
    const { data } = found
    if (route === undefined) {
      context.revalidate = -1
      return data
    }
    // This lifetime replaces all of the one that Next.js would look up for a prerendered route.
    const expire = data.cacheControl ? data.cacheControl.expire : this.#build?.expireOf(key)
    return {
      value: data.value,
      lastModified: Math.min(data.lastModified, localTime() - MIN_REVALIDATE_SECONDS * 1000 - 1),
      cacheControl: { revalidate: MIN_REVALIDATE_SECONDS, expire },
    }
  }

  async set(key: string, value: IncrementalEntry['value'], { cacheControl, ...context }: SetContext): Promise<void> {
    const startedAt = this.#reads.get(key) ?? this.#createdAt
    this.#reads.delete(key)
    const kind = context.kind ?? value?.kind ?? 'PAGES'
    // The tags of a `fetch` are those that each reader passes.
    const route = kind === 'FETCH' ? undefined : { ...context, kind }
    const isOnDemand = this.#isOnDemand && route !== undefined
    // Other builds have their own copies of the route, which this entry does not replace.
    if (isOnDemand) await currentCache().revalidate([routeTag(key)])
    // The cache may hold a valid entry, such as the build's page, that a brief outage must not replace.
    if (startedAt === 'unavailable') return

    // Next.js sends a page's props as JSON, so `toJSON` must apply before they lose their classes.
    const stored =
      value?.kind === 'PAGES' ? { ...value, pageData: JSON.parse(JSON.stringify(value.pageData ?? {})) } : value
    const data: IncrementalEntry = { value: stored, lastModified: localTime(), cacheControl }
    await currentCache().write(key, { data, tags: tagsOfRoute(value), startedAt, route, isOnDemand })
  }

  async revalidateTag(tags: string | readonly string[], durations?: Durations): Promise<void> {
    await currentCache().revalidate([tags].flat(), durations)
  }

  resetRequestCache(): void {}
}
