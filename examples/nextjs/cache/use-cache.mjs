const writes = new Map()

async function write(key, pendingEntry) {
  const entry = await pendingEntry
  const value = await new Response(entry.value).arrayBuffer()
  if (entry.expire > 0) await globalThis.sharedCache?.set(key, { ...entry, value })
}

export default {
  async get(key, softTags) {
    await writes.get(key)
    const entry = await globalThis.sharedCache?.get(key, softTags)
    return entry && { ...entry, value: new Response(entry.value).body }
  },

  async set(key, pendingEntry) {
    // A failed render is not cached, and Next.js reports its error.
    const written = write(key, pendingEntry).catch(() => {})
    writes.set(key, written)
    await written
    if (writes.get(key) === written) writes.delete(key)
  },

  async updateTags(tags) {
    await globalThis.sharedCache?.revalidate(tags)
  },

  // `get` checks every tag itself.
  getExpiration: async () => Infinity,
  refreshTags: async () => {},
}
