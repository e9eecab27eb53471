import { type Cache, currentCache, type Durations, localTime } from './cache.ts'

/** The result of a cached function. `timestamp` is when it was called, and the durations are in seconds. */
export interface FunctionEntry<Value = ReadableStream<Uint8Array>> {
  readonly value: Value
  readonly tags: readonly string[]
  readonly timestamp: number
  readonly stale: number
  readonly revalidate: number
  readonly expire: number
}

/** Next.js requires a read to wait for this process's unfinished write of the same key. */
const writes = new Map<string, Promise<void>>()

async function write(cache: Cache, key: string, pendingEntry: Promise<FunctionEntry>): Promise<void> {
  const entry = await pendingEntry
  // Such an entry is dynamic, and would never be served.
  if (entry.expire === 0) return
  const value = new Uint8Array(await new Response(entry.value).arrayBuffer())
  await cache.write(key, { data: { ...entry, value }, tags: entry.tags, startedAt: entry.timestamp })
}

/** The stream needs no I/O, because a prerender treats whatever takes longer than a microtask as dynamic. */
function streamOf(bytes: Uint8Array): ReadableStream<Uint8Array> {
  return new ReadableStream({
    start(controller) {
      controller.enqueue(bytes)
      controller.close()
    },
  })
}

/** Next.js's handler for `'use cache'`, in `cacheHandlers`. */
export default {
  async get(key: string, softTags: readonly string[]): Promise<FunctionEntry | undefined> {
    const cache = currentCache()
    await writes.get(key)
    const found = await cache.read<FunctionEntry<Uint8Array>>(key, softTags)
    if (typeof found === 'string') return undefined

    const { data, isStale } = found
    // Next.js's own handler also drops an entry after `revalidate`, rather than after `expire`.
    if (localTime() > data.timestamp + data.revalidate * 1000) return undefined
    return { ...data, revalidate: isStale ? -1 : data.revalidate, value: streamOf(data.value) }
  },

  async set(key: string, pendingEntry: Promise<FunctionEntry>): Promise<void> {
    // A failed render leaves the old entry in place, and Next.js reports its error.
    const written = write(currentCache(), key, pendingEntry).catch(() => {})
    writes.set(key, written)
    await written
    if (writes.get(key) === written) writes.delete(key)
  },

  updateTags: (tags: readonly string[], durations?: Durations): Promise<void> =>
    currentCache().revalidate(tags, durations),

  /** Makes Next.js pass the route's tags to `get`, rather than compare timestamps itself. */
  getExpiration: async (): Promise<number> => Number.POSITIVE_INFINITY,
  async refreshTags(): Promise<void> {},
}
