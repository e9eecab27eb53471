import { createHash } from 'node:crypto'
import { deserialize, serialize } from 'node:v8'
import { withoutContext } from '../../base/async-context.ts'
import { errorMessage, hasCode, TsunagiError } from '../../base/errors.ts'
import { pause, type WaitOptions, withTimeout } from '../../base/wait.ts'
import type { TsunagiNode } from '../../index.ts'
import type { Store } from '../../store/index.ts'
import { BuildOutput, pathTagOf, routeOf } from './build-output.ts'
import {
  type Build,
  type Cache,
  type Durations,
  type Hit,
  localTime,
  type Rendered,
  type RouteRequest,
  routeTag,
  tagsOfRoute,
} from './cache.ts'
import type { IncrementalEntry } from './incremental-handler.ts'
import { filterResults } from './postponed-state.ts'
import { type Freshness, Revalidations } from './revalidations.ts'

/** A request waits this long for a store, and then renders without the cache. Loading a route can block a peer for seconds. */
const REQUEST: WaitOptions = { timeout: 3000 }
/** How long the start of the server, or a revalidation, waits for the stores. */
const WAIT_MS = 10_000
const PROBE_INTERVAL_MS = 250

interface StoredEntry {
  readonly data: unknown
  readonly tags: readonly string[]
  readonly seen: string
}

/**
 * The cluster's cache. Entries are in a size-limited store, which may lose any of them, so revalidations have their own.
 * Stores read `Date`, which Next.js forbids during a prerender, so they are only used outside the request's context.
 */
export class SharedCache implements Cache {
  readonly #node: TsunagiNode
  readonly #entries: Store
  readonly #revalidations: Revalidations
  /**
   * The routes with a page that is known to be newer than the build. When such a page misses, Next.js resumes the route's
   * fallback shell. The build has put its pages' results into that shell, and untagged ones look like the shell's own.
   */
  readonly #outdatedRoutes = new Set<string>()
  /** Set until the stores respond. Meanwhile, requests do not wait for them. */
  #outage: Promise<void> | undefined

  /** @throws like `node.store` */
  constructor(node: TsunagiNode, maxBytes: number) {
    this.#node = node
    this.#revalidations = new Revalidations(node)
    this.#entries = node.store({ name: 'next-cache', maxBytes })
    this.#outage = this.#probe()
  }

  /** Waits for the stores, but not forever, and never rejects. */
  async opened(): Promise<void> {
    await this.#wait('its stores were not ready', Promise.resolve(this.#outage)).catch((error) => this.#warn(error))
  }

  useBuild(serverDistDir: string): Build {
    this.#revalidations.build ??= new BuildOutput(serverDistDir)
    return this.#revalidations.build
  }

  /** @throws TsunagiError `ERR_UNSUPPORTED` if Next.js has not loaded the handlers */
  get #build(): BuildOutput {
    if (this.#revalidations.build !== undefined) return this.#revalidations.build
    const message = 'Next.js does not use the shared cache. Wrap the config in next.config.ts in withSharedCache()'
    throw new TsunagiError('ERR_UNSUPPORTED', message)
  }

  async read<T>(key: string, tags: readonly string[], route?: RouteRequest): Promise<Hit<T> | 'miss' | 'unavailable'> {
    const found = await this.#attempt(() => this.#read(key, tags, route))
    if (found !== 'unavailable' || !route?.isFallback) return found as Hit<T> | 'miss' | 'unavailable'

    const shell = emptyShell(await this.#build.read(key, route))
    return shell === undefined ? found : { data: shell as T, isStale: false }
  }

  async write(key: string, { data, tags, startedAt, route, isOnDemand }: Rendered): Promise<void> {
    let seen = this.#revalidations.seenAt(startedAt)
    if (isOnDemand) {
      // The render's own revalidation must not expire it, but any other one since its start must.
      await this.#attempt(() => this.#revalidations.catchUp(REQUEST))
      if (this.#revalidations.checkEntry(tags, seen) === 'fresh') seen = this.#revalidations.seenAt(localTime())
    }

    const entry: StoredEntry = { data, tags, seen }
    const bytes = serialize(entry)
    await this.#attempt(async () => {
      if (route && (await this.#build.read(key, route))) await this.#revalidations.replaceBuiltRoute(key, REQUEST)
      await this.#entries.put(this.#storeKey(key), bytes, REQUEST)
    })
  }

  /** A Server Action waits for this after it has made its change, so a delay must not make it fail. */
  async revalidate(tags: readonly string[], durations?: Durations): Promise<void> {
    await this.storeRevalidation(tags, durations).catch((error) => {
      if (!hasCode(error, 'ERR_TIMEOUT')) throw error
    })
  }

  /** @throws TsunagiError `ERR_TIMEOUT`, after which the revalidation is still retried; `ERR_CLOSED`, `ERR_UNSUPPORTED` */
  async storeRevalidation(tags: readonly string[], profile: string | Durations | undefined): Promise<void> {
    const { profiles } = this.#build
    const durations = typeof profile === 'string' ? (profiles[profile] ?? {}) : profile
    await withoutContext(() => this.#wait('the revalidation was not stored', this.#revalidations.add(tags, durations)))
  }

  async #read(key: string, tags: readonly string[], route?: RouteRequest): Promise<Hit<unknown> | 'miss'> {
    await Promise.all([this.#revalidations.catchUp(REQUEST), this.#entries.catchUp(REQUEST)])
    const bytes = await this.#entries.get<Buffer>(this.#storeKey(key), REQUEST)
    const implied = route ? [routeTag(key)] : []
    if (route?.kind === 'APP_PAGE' && this.#revalidations.checkBuiltRoute(key, [pathTagOf(key)]) === 'expired')
      this.#outdatedRoutes.add(routeOf(key))

    if (bytes !== undefined) {
      const entry: StoredEntry = deserialize(bytes)
      return toHit(entry.data, this.#revalidations.checkEntry([...entry.tags, ...tags, ...implied], entry.seen))
    }

    let built = route && (await this.#build.read(key, route))
    if (route?.isFallback && this.#outdatedRoutes.has(routeOf(key))) built = emptyShell(built)
    if (!built) return 'miss'
    return toHit(built, this.#revalidations.checkBuiltRoute(key, [...tagsOfRoute(built.value), ...implied]))
  }

  /** A page refers to its build's scripts and actions, so builds share no entries. */
  #storeKey(key: string): string {
    return createHash('sha256').update(this.#build.id).update(key, 'utf16le').digest('base64url')
  }

  async #attempt<T>(operation: () => Promise<T>): Promise<T | 'unavailable'> {
    if (this.#outage !== undefined) return 'unavailable'
    return await withoutContext(() =>
      operation().catch((error) => {
        if (this.#outage === undefined && !this.#isClosed) {
          this.#warn(error)
          this.#outage = this.#probe()
        }
        return 'unavailable' as const
      }),
    )
  }

  get #isClosed(): boolean {
    return this.#entries.closed || this.#revalidations.store.closed
  }

  /** Ends the outage once both stores respond. */
  async #probe(): Promise<void> {
    while (!this.#isClosed) {
      try {
        await Promise.all([this.#node.discovered(), this.#entries.ready(), this.#revalidations.store.ready()])
        await Promise.all([this.#revalidations.catchUp(REQUEST), this.#entries.catchUp(REQUEST)])
        this.#outage = undefined
        return
      } catch {
        await pause(PROBE_INTERVAL_MS, this.#node.clock, new AbortController().signal)
      }
    }
  }

  #wait(problem: string, work: Promise<void>): Promise<void> {
    return withTimeout({ clock: this.#node.clock, timeout: WAIT_MS }, problem, work)
  }

  #warn(err: unknown): void {
    const message = `Next.js renders without the shared cache until it responds: ${errorMessage(err)}`
    this.#node.logger.warn({ err }, message)
  }
}

/**
 * Returns a fallback shell without its results, so that nothing in it can be outdated. A shell that shows some of them
 * must be rendered again instead, but Next.js can fail to render an empty one.
 */
function emptyShell(shell: IncrementalEntry | undefined): IncrementalEntry | undefined {
  if (shell?.value?.html !== '') return undefined
  const { postponed } = shell.value
  if (typeof postponed !== 'string') return shell
  return { ...shell, value: { ...shell.value, postponed: filterResults(postponed, () => false) } }
}

function toHit(data: unknown, freshness: Freshness): Hit<unknown> | 'miss' {
  return freshness === 'expired' ? 'miss' : { data, isStale: freshness === 'stale' }
}
