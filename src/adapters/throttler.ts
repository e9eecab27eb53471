import { checkPackage } from '../base/optional-package.ts'
import { withDefaults } from '../base/options.ts'
import type { TsunagiNode } from '../index.ts'
import type { StoreOptions } from '../store/index.ts'
import { CounterStore } from './counter-store.ts'
import { lifetime, remainingMs } from './expiry.ts'
import { milliseconds, numeric, storeKey, text } from './input.ts'

checkPackage('@nestjs/throttler', 'tsunagi/throttler')

/** Added to the counter of a blocked client, so that the block holds even if the limit changes. */
const BLOCKED_OFFSET = 2 ** 40

/** A client's throttling state. Times are in seconds. */
export interface ThrottledRequests {
  readonly totalHits: number
  readonly timeToExpire: number
  readonly isBlocked: boolean
  readonly timeToBlockExpire: number
}

/**
 * Storage for Nest's throttler that counts requests across all nodes. A window starts with a client's first request.
 * Requests from a blocked client are not counted, so they cause no writes.
 *
 * @example
 * ThrottlerModule.forRoot({ throttlers: [{ ttl: 60_000, limit: 100 }], storage: new TsunagiThrottlerStorage(node) })
 */
export class TsunagiThrottlerStorage {
  readonly #counters: CounterStore

  /**
   * @param node returned by `startNode`, with or without `await`
   * @param options the `node.store` options; `name` is `throttler` by default
   * @throws like `node.store`
   */
  constructor(node: TsunagiNode | Promise<TsunagiNode>, options: StoreOptions = {}) {
    this.#counters = new CounterStore(node, withDefaults(options, { name: 'throttler' }))
  }

  /**
   * Called by the throttler for each request. The numbers may be strings, as Nest's `ConfigService` returns them.
   *
   * @param ttl milliseconds, like `blockDuration`
   */
  async increment(
    client: string,
    ttl: number,
    limit: number,
    blockDuration: number,
    throttler: string,
  ): Promise<ThrottledRequests> {
    const windowMs = numeric(ttl, 'ttl', 'milliseconds')
    const blockMs = milliseconds(blockDuration, 'blockDuration')
    // Like Redis, and like Nest's own storage, never block with a limit of NaN.
    const maxHits = Number.isNaN(limit) ? Number.POSITIVE_INFINITY : numeric(limit, 'limit')

    const key = storeKey(`${text(throttler)}:${text(client)}`)

    const stored = await this.#counters.use((store) => store.getEntry<number>(key))
    const { value, expiresAt = 0 } =
      stored !== undefined && stored.value >= BLOCKED_OFFSET
        ? stored
        : await this.#counters.use((store) => store.increment(key, 1, { ...lifetime(windowMs), withExpiry: true }))

    let counter = value
    let leftMs = remainingMs(expiresAt)
    if (counter < BLOCKED_OFFSET && counter > maxHits) {
      counter += BLOCKED_OFFSET
      leftMs = blockMs || leftMs
      await this.#counters.use((store) => store.put(key, counter, lifetime(leftMs)))
    }

    const isBlocked = counter >= BLOCKED_OFFSET
    const timeToExpire = Math.ceil(leftMs / 1000)
    return {
      totalHits: counter % BLOCKED_OFFSET,
      timeToExpire,
      isBlocked,
      timeToBlockExpire: isBlocked ? timeToExpire : 0,
    }
  }
}
