import { checkPackage } from '../base/optional-package.ts'
import type { TsunagiNode } from '../index.ts'
import type { Store, StoreOptions, Values } from '../store/index.ts'
import { toApplicationTime } from './expiry.ts'
import { milliseconds, storeKey, text } from './input.ts'
import { LIMIT_LAG, openStore } from './open-store.ts'

checkPackage('express-rate-limit', 'tsunagi/rate-limit')

/** Options of {@link TsunagiRateLimitStore}: those of `node.store`, and `prefix`. */
export interface TsunagiRateLimitOptions extends StoreOptions {
  /** Separates the counters of several rate limiters. Each needs its own. Default `'rl:'`. */
  readonly prefix?: string
}

/** The hits of one client, and when they are forgotten. */
export interface RateLimitHits {
  readonly totalHits: number
  readonly resetTime: Date | undefined
}

/**
 * Counts the requests of express-rate-limit over all nodes. A window begins with the first request of a client.
 *
 * While there is no loader or no majority, each request fails, unless the rate limiter has the option
 * `passOnStoreError`.
 *
 * @example
 * app.use(rateLimit({ windowMs: 60_000, limit: 100, store: new TsunagiRateLimitStore(node) }))
 */
export class TsunagiRateLimitStore {
  /** Tells express-rate-limit that instances with the same prefix share their counters. */
  readonly localKeys = false
  readonly prefix: string
  readonly #open: ReturnType<typeof openStore>
  #window = 60_000

  /**
   * @param node returned by `startNode`, with or without `await`
   * @param options `name` is `rate-limit` by default
   * @throws like `node.store`
   */
  constructor(node: TsunagiNode | Promise<TsunagiNode>, { prefix, ...options }: TsunagiRateLimitOptions = {}) {
    this.#open = openStore(node, { name: 'rate-limit', lag: LIMIT_LAG, ...options })
    this.prefix = text(prefix ?? 'rl:')
  }

  /** Called by express-rate-limit with its options. */
  init({ windowMs }: { readonly windowMs: number }): void {
    this.#window = milliseconds(windowMs, 'windowMs') ?? this.#window
  }

  async increment(client: string): Promise<RateLimitHits> {
    const { hits, key } = await this.#of(client)
    return resultOf(hits, key, await hits.increment(key, 1, { ttl: this.#window }))
  }

  async get(client: string): Promise<RateLimitHits | undefined> {
    const { hits, key } = await this.#of(client)
    const totalHits = hits.peek<number>(key)
    return totalHits === undefined ? undefined : resultOf(hits, key, totalHits)
  }

  /**
   * Takes a hit back, unless there is none: the window of a slow request can be over. express-rate-limit does not wait
   * for it, so a failure is logged instead of thrown.
   */
  async decrement(client: string): Promise<void> {
    const opened = await this.#of(client).catch(() => undefined)
    // Nothing was counted either.
    if (opened === undefined) return
    const { node, hits, key } = opened
    if (!hits.peek(key)) return
    try {
      const left = await hits.increment(key, -1, { ttl: this.#window })
      // Others have taken the last hit back at the same time.
      if (left < 0) await hits.increment(key, 1, { ttl: this.#window })
    } catch (err) {
      node.logger.warn({ err, client }, 'rate limit: a request could not be uncounted')
    }
  }

  async resetKey(client: string): Promise<void> {
    const { hits, key } = await this.#of(client)
    await hits.delete(key)
  }

  async resetAll(): Promise<void> {
    const hits = this.#hits((await this.#open()).store)
    // Otherwise the counters that have not reached this node yet would survive.
    await hits.catchUp()
    await hits.clear()
  }

  #hits(store: Store): Values {
    return this.prefix === '' ? store : store.namespace(this.prefix)
  }

  async #of(client: string) {
    const { node, store } = await this.#open()
    const hits = this.#hits(store)
    return { node, hits, key: storeKey(hits, client) }
  }
}

function resultOf(hits: Values, key: string, totalHits: number): RateLimitHits {
  const expiresAt = hits.entry(key)?.expiresAt
  return { totalHits, resetTime: expiresAt === undefined ? undefined : new Date(toApplicationTime(expiresAt)) }
}
