/**
 * Shares Next.js's caches between the processes of a cluster. See `docs/frameworks/nextjs.md`.
 *
 * @module
 */
import { randomUUID } from 'node:crypto'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { withoutContext } from '../../base/async-context.ts'
import { OptionError, TsunagiError } from '../../base/errors.ts'
import { withNode } from '../../base/node-argument.ts'
import { checkPackage, requireOptional } from '../../base/optional-package.ts'
import { instance, integer, resolveOptions } from '../../base/options.ts'
import { isPromiseLike } from '../../base/promise-like.ts'
import { wallClock } from '../../base/timers.ts'
import type { TsunagiNode } from '../../index.ts'
import { encodeTag, NOT_OPEN, OPEN_CACHE } from './cache.ts'
import { SharedCache } from './shared-cache.ts'

const require = createRequire(import.meta.url)

checkPackage('next', 'tsunagi/next')

/** Options of {@link openCache}. */
export interface NextCacheOptions {
  /**
   * The size of all entries in bytes, above which the least recently used ones are evicted. Every process holds them in
   * memory, and should set the same limit. Default 128 MiB.
   */
  readonly maxBytes?: number | undefined
}

const RULES = { maxBytes: [integer(1, Number.MAX_SAFE_INTEGER), 128 * 1024 * 1024] } as const

/** The settings that {@link withSharedCache} changes. */
interface CacheSettings {
  readonly cacheHandler?: string
  readonly cacheHandlers?: object
  readonly serverExternalPackages?: readonly string[]
  readonly env?: object
}

interface NextCacheModule {
  revalidateTag(tag: string, profile: unknown): void
  revalidatePath(path: string, type: unknown): void
}

let nextCache: NextCacheModule | undefined

/** `next dev` keeps Next.js's own cache, which knows when code was edited. */
const isDevelopment = (): boolean => process.env.NODE_ENV === 'development'

/**
 * Adds the shared cache's handlers to a Next.js config, and keeps Tsunagi out of the bundles. The server must also call
 * {@link openCache}. Your own `cacheHandlers` take precedence.
 *
 * @throws OptionError if `config` is not an object, or has a `cacheHandler`
 * @example
 * export default withSharedCache({ cacheComponents: true })
 */
export function withSharedCache<Config extends object>(config: Config): Config {
  const own = instance<CacheSettings>(config, 'config', 'an object', (it) => !isPromiseLike(it))
  if (own.cacheHandler) throw new OptionError('cacheHandler', own.cacheHandler, 'none, because withSharedCache sets it')

  const external = { ...config, serverExternalPackages: [...(own.serverExternalPackages ?? []), 'tsunagi'] }
  if (isDevelopment()) return external

  const useCache = join(import.meta.dirname, 'use-cache-handler.js')
  return {
    ...external,
    cacheHandler: join(import.meta.dirname, 'incremental-handler.js'),
    cacheHandlers: { default: useCache, remote: useCache, ...own.cacheHandlers },
    // The build records its config, so this dates it, and tells it apart from others with the same `BUILD_ID`.
    env: { ...own.env, NEXT_TSUNAGI_BUILD: `${wallClock()}:${randomUUID()}` },
  }
}

/**
 * Opens the shared cache, in the stores `next-cache` and `next-tags`. Call it once, from `register` in
 * `instrumentation.ts`. It waits up to 10 seconds for the stores. If they are not ready by then, it resolves anyway, and
 * every read is a miss until they are. In `next dev`, it opens nothing.
 *
 * @param node returned by `startNode`, with or without `await`
 * @throws OptionError; like `node.store`
 */
export async function openCache(
  node: TsunagiNode | Promise<TsunagiNode>,
  options: NextCacheOptions = {},
): Promise<void> {
  const { maxBytes } = resolveOptions(options, 'an object such as { maxBytes }', RULES)
  await withNode(node, async (started) => {
    if (isDevelopment()) return
    const cache = withoutContext(() => new SharedCache(started, maxBytes))
    Reflect.set(globalThis, OPEN_CACHE, cache)
    await cache.opened()
  })
}

/**
 * Calls Next.js's `revalidateTag`, and resolves once the revalidation applies to every process. Next.js's function alone
 * takes effect after a route handler has responded.
 *
 * @param profile a `cacheLife` profile such as `'max'`, or how many seconds stale entries may still be served
 * @throws like Next.js's function; TsunagiError `ERR_TIMEOUT` after 10 seconds, while the process keeps retrying the
 *   revalidation; `ERR_CLOSED`; `ERR_UNSUPPORTED` without {@link withSharedCache} and {@link openCache}
 * @example
 * await revalidateTag('menu', { expire: 0 })
 */
export async function revalidateTag(
  tag: string,
  profile: string | { readonly expire?: number | undefined },
): Promise<void> {
  loadNextCache().revalidateTag(tag, profile)
  if (isDevelopment()) return
  await sharedCache().storeRevalidation([encodeTag(tag)], profile)
}

/**
 * Calls Next.js's `revalidatePath`, and resolves once the revalidation applies to every process.
 *
 * @throws like {@link revalidateTag}
 * @example
 * await revalidatePath('/menu')
 */
export async function revalidatePath(path: string, type?: 'layout' | 'page'): Promise<void> {
  loadNextCache().revalidatePath(path, type)
  if (isDevelopment()) return

  // These are the implicit tags that Next.js gives a route.
  const route = path.replace(/\/$/, '')
  const paths = type ? [`${route}/${type}`] : ['', '/index'].includes(route) ? ['/', '/index'] : [route]
  const tags = paths.map((it) => `_N_T_${encodeTag(it)}`)
  await sharedCache().storeRevalidation(tags, undefined)
}

function loadNextCache(): NextCacheModule {
  nextCache ??= requireOptional<NextCacheModule>('next', 'tsunagi/next', () => require('next/cache'))
  return nextCache
}

function sharedCache(): SharedCache {
  const cache: SharedCache | undefined = Reflect.get(globalThis, OPEN_CACHE)
  if (cache === undefined) throw new TsunagiError('ERR_UNSUPPORTED', NOT_OPEN)
  return cache
}
