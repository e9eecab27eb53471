// What the two handlers know about the cache. Next.js loads them in the build's workers, and bundles them into edge
// routes, so they and this file must import neither Node.js nor the rest of the package.
import { MemoryCache } from './memory-cache.ts'

/** Identifies a page, a route handler's response or a fallback shell, as Next.js asks for it. */
export interface RouteRequest {
  readonly kind: string
  readonly isFallback?: boolean | undefined
  readonly isRoutePPREnabled?: boolean | undefined
}

/** An entry that has not expired. A stale one may be served while Next.js replaces it. */
export interface Hit<T> {
  readonly data: T
  readonly isStale: boolean
}

/** An entry to store. */
export interface Rendered {
  readonly data: unknown
  readonly tags: readonly string[]
  /** The {@link localTime} when the render began. It may have missed any revalidation that this process saw later. */
  readonly startedAt: number
  readonly route?: RouteRequest | undefined
  /** Whether `res.revalidate()` asked for this render, which then follows a revalidation of its {@link routeTag}. */
  readonly isOnDemand?: boolean | undefined
}

/** What the incremental handler needs to know about the build. */
export interface Build {
  /** The secret with which `res.revalidate()` marks its request. */
  readonly revalidationToken: string
  /** Whether `getStaticProps` returned `notFound` for this page. */
  hasNotFound(key: string, route: RouteRequest): boolean
  /** The age in seconds at which a prerendered route may no longer be served, even as a stale one. */
  expireOf(key: string): number | undefined
}

/** The `expire` of a revalidation's profile, in seconds. Without durations, the entries expire at once. */
export interface Durations {
  readonly expire?: number | undefined
}

/** The cache behind both handlers. A store that fails never makes a method reject. */
export interface Cache {
  /** Names the build that this process serves. Next.js tells only the incremental handler where it is. */
  useBuild(serverDistDir: string): Build | undefined
  /**
   * @param tags checked in addition to the entry's own
   * @param route falls back to what the build has prerendered
   */
  read<T>(key: string, tags: readonly string[], route?: RouteRequest): Promise<Hit<T> | 'miss' | 'unavailable'>
  write(key: string, rendered: Rendered): Promise<void>
  revalidate(tags: readonly string[], durations?: Durations): Promise<void>
}

/** Where `openCache` puts the cache. Next.js may load several copies of this file. */
export const OPEN_CACHE = Symbol.for('tsunagi.next-cache.1')

export const NOT_OPEN =
  "tsunagi/next: the shared cache is not open. Call openCache(node) in instrumentation.ts, and use Next.js's Node.js runtime"

/** The clock of Next.js's timestamps. Unlike `Date`, it is monotonic, and may be read during a prerender. */
// biome-ignore lint/style/noRestrictedGlobals: this must be the clock that Next.js reads, even if it is faked.
export const localTime = (): number => performance.timeOrigin + performance.now()

/** The tags that Next.js has collected for a page or a route handler's response. */
export function tagsOfRoute(value: { readonly headers?: Readonly<Record<string, unknown>> } | null): string[] {
  const header = value?.headers?.['x-next-cache-tags']
  return typeof header === 'string' ? header.split(',') : []
}

/** The tag that stands for one route in every build. Next.js gives no tags to a page of the Pages Router. */
export const routeTag = (key: string): string => `_N_T_${key}`

/** Next.js encodes tags so that they fit into a header. */
export const encodeTag = (tag: string): string => tag.replace(/[^\t -~]+/g, encodeURIComponent)

const rendered = new MemoryCache<unknown>()

/** A build must not join the cluster. Each of its workers keeps what it has loaded, for its other pages. */
const buildCache: Cache = {
  useBuild: () => undefined,
  async read<T>(key: string) {
    const data = rendered.get(key) as T | undefined
    return data === undefined ? 'miss' : { data, isStale: false }
  },
  write: async (key, { data }) => rendered.set(key, data),
  async revalidate() {},
}

let hasWarned = false

const closedCache: Cache = {
  useBuild: () => undefined,
  async read() {
    // biome-ignore lint/suspicious/noConsole: there is no node, and so no logger.
    if (!hasWarned) console.warn(NOT_OPEN)
    hasWarned = true
    return 'unavailable'
  },
  async write() {},
  revalidate: () => Promise.reject(new Error(NOT_OPEN)),
}

export function currentCache(): Cache {
  return (
    Reflect.get(globalThis, OPEN_CACHE) ??
    (process.env.NEXT_PHASE === 'phase-production-build' ? buildCache : closedCache)
  )
}
