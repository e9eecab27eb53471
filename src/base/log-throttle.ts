const DEFAULT_MAX_KEYS = 1000

/**
 * Decides whether to log something that may repeat: once, or once per interval, for each key.
 *
 * Peers and clients can influence keys, so their number is bounded. While every remembered key is within its interval, a
 * full throttle suppresses new keys too, which also bounds the number of lines.
 */
export class LogThrottle {
  readonly #maxKeys: number
  /** When each key may be logged again. */
  readonly #dueAt = new Map<string, number>()

  constructor(maxKeys: number = DEFAULT_MAX_KEYS) {
    this.#maxKeys = maxKeys
  }

  /** Returns true only for the first call with a key. Do not mix it with `every`, whose expired keys it cannot evict. */
  once(key: string): boolean {
    return this.every(Number.POSITIVE_INFINITY, Number.MIN_SAFE_INTEGER, key)
  }

  /** Returns true if the key has not been allowed within the last `intervalMs`. */
  every(intervalMs: number, now: number, key = ''): boolean {
    const dueAt = this.#dueAt.get(key)
    const isDue = dueAt === undefined ? this.#makeRoom(now) : now >= dueAt
    if (isDue) this.#dueAt.set(key, now + intervalMs)
    return isDue
  }

  #makeRoom(now: number): boolean {
    if (this.#dueAt.size < this.#maxKeys) return true
    for (const [key, dueAt] of this.#dueAt) if (now >= dueAt) return this.#dueAt.delete(key)
    return false
  }
}
