import { AsyncLocalStorage } from 'node:async_hooks'
import { hash } from 'node:crypto'
import { deserialize, serialize } from 'node:v8'
import type { TsunagiNode } from 'tsunagi'

const MAX_BYTES = 128 * 1024 * 1024
const TIMEOUT_MS = 1000
const BYPASS_MS = 2000
const STRICT = { consistent: true, timeout: TIMEOUT_MS } as const

/** `timestamp` is when the render began, so it cannot hide a revalidation. */
type Entry = { tags: string[]; timestamp: number }

const now = () => performance.timeOrigin + performance.now()
const entryKey = (key: string) =>
  hash('sha256', JSON.stringify([process.env.BUILD_KEY, key]))
// Evicting a tag would revive its entries, so tags share 65,536 permanent slots.
const tagSlot = (tag: string) => hash('sha256', tag).slice(0, 4)

export async function openCache(node: TsunagiNode) {
  // A size-limited store may lose any key, so the tags need an ordinary one.
  const slots = node.store({ name: 'next-tags' })
  await slots.ready()
  const entries = node.store({ name: 'next-cache', maxBytes: MAX_BYTES })
  await entries.ready()

  // The store reads the clock, which Next.js forbids inside a prerender.
  const outsideRender = AsyncLocalStorage.snapshot()
  let bypassUntil = 0

  async function attempt<T>(operation: () => Promise<T>) {
    if (now() < bypassUntil) return
    try {
      return await outsideRender(operation)
    } catch (error) {
      if (now() >= bypassUntil) console.warn(`Bypassing the cache: ${error}`)
      bypassUntil = now() + BYPASS_MS
    }
  }

  async function isStale(tags: string[], timestamp: number) {
    const times = await slots.getMany<number>(tags.map(tagSlot), STRICT)
    return times.some((time = 0) => time >= timestamp)
  }

  async function read(key: string, moreTags: string[]) {
    const bytes = await entries.get<Buffer>(entryKey(key), STRICT)
    if (!bytes) return
    const entry: Entry = deserialize(bytes)
    const tags = [...entry.tags, ...moreTags]
    return (await isStale(tags, entry.timestamp)) ? undefined : entry
  }

  const write = (key: string, entry: Entry) =>
    entries.put(entryKey(key), serialize(entry), { timeout: TIMEOUT_MS })

  const revalidate = (tag: string) =>
    slots
      .update<number>(tagSlot(tag), (time = 0) => Math.max(time + 1, now()), {
        timeout: 30_000,
      })
      .catch((error) => console.error(`Could not revalidate ${tag}: ${error}`))

  Object.assign(globalThis, {
    sharedCache: {
      get: (key: string, tags: string[]) => attempt(() => read(key, tags)),
      set: (key: string, entry: Entry) => attempt(() => write(key, entry)),
      isStale: (tags: string[], at: number) => attempt(() => isStale(tags, at)),
      revalidate: (tags: string[]) => Promise.all(tags.map(revalidate)),
    },
  })
}
