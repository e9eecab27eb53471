import disk from 'next/dist/server/lib/incremental-cache/file-system-cache.js'

const FileSystemCache = disk.default ?? disk
const now = () => performance.timeOrigin + performance.now()
const tagsOf = (page) => page?.headers?.['x-next-cache-tags']?.split(',') ?? []

export default class PageCache {
  // Next.js creates a handler for each request.
  #timestamp = now()
  #options

  constructor(options) {
    this.#options = { ...options, flushToDisk: false, maxMemoryCacheSize: 0 }
  }

  async get(key, context) {
    const { tags = [], softTags = [], isFallback } = context
    const cache = globalThis.sharedCache
    const entry = await cache?.get(key, [...tags, ...softTags])
    if (entry || !cache || !isFallback) return entry ?? null

    // Next.js can fail to render an empty fallback shell, so use the build's.
    const shell = await new FileSystemCache(this.#options).get(key, context)
    if (shell?.value.html !== '') return null
    const isStale = await cache.isStale(tagsOf(shell.value), shell.lastModified)
    return isStale ? null : shell
  }

  async set(key, value, { tags, cacheControl }) {
    await globalThis.sharedCache?.set(key, {
      value,
      cacheControl,
      tags: tags ?? tagsOf(value),
      timestamp: this.#timestamp,
      lastModified: now(),
    })
  }

  async revalidateTag(tags) {
    await globalThis.sharedCache?.revalidate([tags].flat())
  }

  resetRequestCache() {}
}
