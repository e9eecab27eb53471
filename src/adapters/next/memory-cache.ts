/** The default size of Next.js's own in-memory cache. */
const MAX_BYTES = 50 * 1024 * 1024

/** An LRU cache of Next.js's entries in this process. Like `cache.ts`, it must import nothing. */
export class MemoryCache<T> {
  readonly #entries = new Map<string, { readonly value: T; readonly bytes: number }>()
  #bytes = 0

  get(key: string): T | undefined {
    const entry = this.#entries.get(key)
    if (this.#entries.delete(key) && entry) this.#entries.set(key, entry)
    return entry?.value
  }

  set(key: string, value: T): void {
    this.#delete(key)
    const bytes = key.length + sizeOf(value)
    this.#entries.set(key, { value, bytes })
    this.#bytes += bytes
    for (const oldest of this.#entries.keys()) {
      if (this.#bytes <= MAX_BYTES) break
      this.#delete(oldest)
    }
  }

  #delete(key: string): void {
    this.#bytes -= this.#entries.get(key)?.bytes ?? 0
    this.#entries.delete(key)
  }
}

/** Entries are JSON, apart from their buffers and maps. */
function sizeOf(value: unknown): number {
  if (typeof value === 'string') return value.length
  if (ArrayBuffer.isView(value)) return value.byteLength
  if (typeof value !== 'object' || value === null) return 8
  const parts = value instanceof Map ? [...value.values()] : Object.values(value)
  return parts.reduce((sum: number, part) => sum + sizeOf(part), 8)
}
