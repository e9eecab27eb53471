import { checkPackage } from '../base/optional-package.ts'
import { withDefaults } from '../base/options.ts'
import type { TsunagiNode } from '../index.ts'
import type { Counter, Store, StoreOptions, Values } from '../store/index.ts'
import { CounterStore } from './counter-store.ts'
import { lifetime, toApplicationTime } from './expiry.ts'
import { milliseconds, storeKey, text } from './input.ts'

checkPackage('express-rate-limit', 'tsunagi/rate-limit')

/** Options for {@link TsunagiRateLimitStore}: the `node.store` options, plus `prefix`. */
export interface TsunagiRateLimitOptions extends StoreOptions {
  /** Key prefix. Each rate limiter needs a unique prefix to keep its counters separate. Default `'rl:'`. */
  readonly prefix?: string | undefined
}

/** A client's hit count, and the time when the count resets. */
export interface RateLimitHits {
  readonly totalHits: number
  readonly resetTime: Date | undefined
}

/**
 * An express-rate-limit store that counts requests across all nodes. A window starts with a client's first request.
 *
 * While the store has no loader or no majority, every request fails unless the rate limiter's `passOnStoreError` option
 * is set.
 *
 * @example
 * app.use(rateLimit({ windowMs: 60_000, limit: 100, store: new TsunagiRateLimitStore(node) }))
 */
export class TsunagiRateLimitStore {
  /** Tells express-rate-limit that instances with the same prefix share their counters. */
  readonly localKeys = false
  readonly prefix: string
  readonly #counters: CounterStore
  #windowMs = 60_000

  /**
   * @param node returned by `startNode`, with or without `await`
   * @param options `name` is `rate-limit` by default
   * @throws like `node.store`
   */
  constructor(node: TsunagiNode | Promise<TsunagiNode>, options: TsunagiRateLimitOptions = {}) {
    const { prefix, ...own } = withDefaults(options, { name: 'rate-limit' })
    this.#counters = new CounterStore(node, own)
    this.prefix = text(prefix ?? 'rl:')
  }

  /** Called by express-rate-limit with its options. */
  init({ windowMs }: { readonly windowMs: number }): void {
    this.#windowMs = milliseconds(windowMs, 'windowMs') ?? this.#windowMs
  }

  async increment(client: string): Promise<RateLimitHits> {
    const options = { ...lifetime(this.#windowMs), withExpiry: true } as const
    return toHits(await this.#withCounter(client, (hits, key) => hits.increment(key, 1, options)))
  }

  async get(client: string): Promise<RateLimitHits | undefined> {
    const counter = await this.#withCounter(client, (hits, key) => hits.getEntry<number>(key))
    return counter && toHits(counter)
  }

  /**
   * Decrements the hit count, unless it is already zero because the window expired during a slow request.
   * express-rate-limit does not await this call, so failures are logged instead of thrown.
   */
  async decrement(client: string): Promise<void> {
    const opened = await this.#counters.open().catch(() => undefined)
    // If the store failed to open, the hit was never counted.
    if (opened === undefined) return

    try {
      await this.#withCounter(client, async (hits, key) => {
        if (!(await hits.getEntry(key))?.value) return
        const remaining = await hits.increment(key, -1, lifetime(this.#windowMs))
        // A concurrent request already decremented the counter to zero, so undo this decrement.
        if (remaining < 0) await hits.increment(key, 1, lifetime(this.#windowMs))
      })
    } catch (err) {
      opened.node.logger.warn({ err, client }, 'rate limit: failed to decrement the hit count')
    }
  }

  async resetKey(client: string): Promise<void> {
    await this.#withCounter(client, (hits, key) => hits.delete(key))
  }

  async resetAll(): Promise<void> {
    await this.#hits((await this.#counters.open()).store).clear()
  }

  #hits(store: Store): Values {
    return this.prefix === '' ? store : store.namespace(this.prefix)
  }

  #withCounter<T>(client: string, operation: (hits: Values, key: string) => Promise<T>): Promise<T> {
    return this.#counters.use((store) => operation(this.#hits(store), storeKey(client, this.prefix)))
  }
}

function toHits({ value: totalHits, expiresAt }: Counter): RateLimitHits {
  return { totalHits, resetTime: expiresAt === undefined ? undefined : new Date(toApplicationTime(expiresAt)) }
}
