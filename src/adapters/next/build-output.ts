// Reads what `next build` has written. The layout is the one that Next.js's `FileSystemCache` reads:
//
//   server/app/PATH.html, .rsc, .meta, .segments/SEGMENT.segment.rsc   a page of the App Router
//   server/app/PATH.body, .meta                                        a route handler's response
//   server/pages/PATH.html, .json, .meta                               a page of the Pages Router
//   prerender-manifest.json                                            lists the routes' lifetimes, and the pages that were not found
//
// A route's cache key is `/route-cache/KIND/HASH/$PATH`, and its `.meta` file repeats that key.
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { readFile, stat } from 'node:fs/promises'
import { join, sep } from 'node:path'
import { type Build, type Durations, encodeTag, type RouteRequest, tagsOfRoute } from './cache.ts'
import type { IncrementalEntry } from './incremental-handler.ts'
import { MemoryCache } from './memory-cache.ts'
import { filterResults } from './postponed-state.ts'

interface Meta {
  readonly status?: number
  readonly headers?: Record<string, unknown>
  readonly postponed?: string | null
  readonly segmentPaths?: readonly string[]
  readonly routeCache?: { readonly key: string; readonly isFallback: boolean }
}

/** The build that this process serves. */
export class BuildOutput implements Build {
  /** The same in every copy of the build. `BUILD_ID` alone is not enough, because some applications make it constant. */
  readonly id: string
  /** When the build began, by the clock of the machine that built it. Copying the files can reset their times. */
  readonly builtAt: number
  /** The application's `cacheLife` profiles. */
  readonly profiles: Readonly<Record<string, Durations>>
  readonly revalidationToken: string
  readonly #notFound: ReadonlySet<string>
  /** In seconds, by page path. */
  readonly #expires = new Map<string, number | undefined>()
  readonly #serverDistDir: string
  readonly #routes = new MemoryCache<IncrementalEntry>()

  constructor(serverDistDir: string) {
    const manifest = readFileSync(join(serverDistDir, '../required-server-files.json'), 'utf8')
    const { env, cacheLife = {} } = JSON.parse(manifest).config
    this.id = createHash('sha256')
      .update(manifest)
      .update(readFileSync(join(serverDistDir, '../BUILD_ID')))
      .digest('base64url')
    this.builtAt = Number.parseInt(env?.NEXT_TSUNAGI_BUILD, 10) || 0
    this.profiles = cacheLife
    this.#serverDistDir = serverDistDir

    const { notFoundRoutes, preview, routes, dynamicRoutes } = JSON.parse(
      readFileSync(join(serverDistDir, '../prerender-manifest.json'), 'utf8'),
    )
    this.revalidationToken = preview.previewModeId
    this.#notFound = new Set(notFoundRoutes.map(toPagePath))
    for (const [path, it] of Object.entries<Record<string, number>>({ ...dynamicRoutes, ...routes }))
      this.#expires.set(toPagePath(path), it.initialExpireSeconds ?? it.fallbackExpire)
  }

  expireOf(key: string): number | undefined {
    return this.#expires.get(pagePathOf(key))
  }

  hasNotFound(key: string, { kind, isFallback }: RouteRequest): boolean {
    return kind === 'PAGES' && !isFallback && this.#notFound.has(pagePathOf(key))
  }

  /** Returns a route as the build has prerendered it, if it has. */
  async read(key: string, route: RouteRequest): Promise<IncrementalEntry | undefined> {
    if (this.hasNotFound(key, route)) return { value: null, lastModified: this.builtAt }

    const id = `${Boolean(route.isFallback)}:${key}`
    const known = this.#routes.get(id)
    if (known !== undefined) return known

    // The key comes from a URL, so it need not even be a valid file name.
    const entry = await this.#load(key, route).catch(() => undefined)
    if (entry !== undefined) this.#routes.set(id, entry)
    return entry
  }

  async #load(key: string, route: RouteRequest): Promise<IncrementalEntry | undefined> {
    const folder = join(this.#serverDistDir, route.kind === 'PAGES' ? 'pages' : 'app')
    const path = join(folder, pagePathOf(key))
    if (!path.startsWith(folder + sep)) return undefined

    const meta: Meta = JSON.parse(await readFile(`${path}.meta`, 'utf8'))
    const { kind, isFallback = false } = route
    // Next.js also asks for a partially prerendered fallback shell as if it were a page.
    const isPartial = Boolean(route.isRoutePPREnabled) && typeof meta.postponed === 'string'
    if (meta.routeCache?.key !== key || (meta.routeCache.isFallback !== isFallback && !isPartial)) return undefined

    const file = kind === 'APP_ROUTE' ? `${path}.body` : `${path}.html`
    const [body, { mtimeMs }] = await Promise.all([readFile(file), stat(file)])
    const entry = (fields: object): IncrementalEntry => ({
      value: { kind, status: meta.status, ...(meta.headers && { headers: meta.headers }), ...fields },
      lastModified: Math.floor(mtimeMs),
    })
    if (kind === 'APP_ROUTE') return entry({ body })

    const html = body.toString()
    if (kind === 'PAGES') {
      return entry({ html, pageData: isFallback ? {} : JSON.parse(await readFile(`${path}.json`, 'utf8')) })
    }
    return entry({
      html,
      postponed: postponedOf(meta),
      rscData: isFallback || isPartial ? undefined : await readFile(`${path}.rsc`),
      segmentData: meta.segmentPaths && (await readSegments(path, meta.segmentPaths)),
    })
  }
}

/** A fallback shell also carries the results of its route's built pages. Their tags would not expire the shell. */
function postponedOf(meta: Meta): Meta['postponed'] {
  if (!meta.postponed || !meta.routeCache?.isFallback) return meta.postponed
  const own = tagsOfRoute(meta)
  return filterResults(meta.postponed, (tags) => tags.every((tag) => own.includes(tag)))
}

/** The start of a key, which a route's pages share with its fallback shells. */
export const routeOf = (key: string): string => key.slice(0, key.indexOf('/$/'))

/** The tag with which `revalidatePath` expires a page. */
export const pathTagOf = (key: string): string => `_N_T_${encodeTag(pagePathOf(key))}`

function pagePathOf(key: string): string {
  return key.slice(key.indexOf('/$/') + 2)
}

/** Next.js stores the root as `/index`, and moves the real `/index` out of its way. */
function toPagePath(pathname: string): string {
  if (pathname === '/') return '/index'
  return /^\/index(\/|$)/.test(pathname) ? `/index${pathname}` : pathname
}

/** A segment without a file is not prefetched. */
async function readSegments(path: string, segments: readonly string[]): Promise<Map<string, Buffer>> {
  const read = async (segment: string): Promise<[string, Buffer]> => [
    segment,
    await readFile(`${path}.segments${segment}.segment.rsc`),
  ]
  const results = await Promise.allSettled(segments.map(read))
  return new Map(results.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : [])))
}
