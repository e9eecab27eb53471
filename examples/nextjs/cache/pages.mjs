const now = () => performance.timeOrigin + performance.now()

export default class PageCache {
  // Next.js creates a handler for each request.
  #timestamp = now()

  async get(key, { tags = [], softTags = [] }) {
    return (await globalThis.sharedCache?.get(key, [...tags, ...softTags])) ?? null
  }

  async set(key, value, { tags, cacheControl }) {
    await globalThis.sharedCache?.set(key, {
      value,
      cacheControl,
      tags: tags ?? value?.headers?.['x-next-cache-tags']?.split(',') ?? [],
      timestamp: this.#timestamp,
      lastModified: now(),
    })
  }

  async revalidateTag(tags) {
    await globalThis.sharedCache?.revalidate([tags].flat())
  }

  resetRequestCache() {}
}
