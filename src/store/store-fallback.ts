import type { EngineOptions } from './engine/engine.ts'
import { StateDirectory } from './state-directory.ts'

/**
 * Where a node keeps the embedded stores for which neither it nor the store sets a directory.
 *
 * - `memory`: by choice, or because the node belongs to a test.
 * - `guest`: the node has no name under which it could find a directory again. It may use other nodes' stores, but its
 *   memory must never be what keeps a write safe.
 * - `visitor`: a CLI node, which is a guest even of a cache.
 */
export type StoreFallback = StateDirectory | 'memory' | 'guest' | 'visitor'

/** Completes an embedded store's options, and creates its default directory. @throws StoreError `ERR_STORE_DISK` */
export function applyFallback(store: string, options: EngineOptions, fallback: StoreFallback): EngineOptions {
  if (options.directory !== undefined) return options

  const isCache = (options.maxEntries ?? options.maxBytes) !== undefined
  const state = options.keep === 'used' ? undefined : stateDirectoryOf(fallback, isCache)
  if (state === undefined) return { ...options, isGuest: fallback === 'visitor' || (fallback === 'guest' && !isCache) }

  const directory = state.create(store)
  return { ...options, directory, defaultDirectory: { siblings: () => state.siblings(store, directory) } }
}

/** A size-limited store may drop any key, so it defaults to memory. */
export function stateDirectoryOf(fallback: StoreFallback, isCache: boolean): StateDirectory | undefined {
  return fallback instanceof StateDirectory && !isCache ? fallback : undefined
}
