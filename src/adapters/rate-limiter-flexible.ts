import { createRequire } from 'node:module'
import type { RateLimiterAbstract, RateLimiterRes as Result } from 'rate-limiter-flexible'
import { OptionError } from '../base/errors.ts'
import { requireOptional } from '../base/optional-package.ts'
import { withDefaults } from '../base/options.ts'
import type { TsunagiNode } from '../index.ts'
import type { StoreOptions } from '../store/index.ts'
import { CounterStore } from './counter-store.ts'
import { lifetime, remainingMs } from './expiry.ts'
import { numeric, storeKey } from './input.ts'

const require = createRequire(import.meta.url)
const { RateLimiterRedis, RateLimiterRes } = requireOptional<typeof import('rate-limiter-flexible')>(
  'rate-limiter-flexible',
  'tsunagi/rate-limiter-flexible',
  () => require('rate-limiter-flexible'),
)
/** The base class of the package's store-backed limiters. The package declares its type but does not export it. */
const RateLimiterStore: typeof import('rate-limiter-flexible').RateLimiterStoreAbstract =
  Object.getPrototypeOf(RateLimiterRedis)

/** Options for {@link RateLimiterTsunagi}: the common rate-limiter-flexible options, plus `store`. */
export interface RateLimiterTsunagiOptions
  extends Omit<ConstructorParameters<typeof RateLimiterStore>[0], 'storeClient'> {
  /** Returned by `startNode`, with or without `await`. */
  readonly storeClient: TsunagiNode | Promise<TsunagiNode>
  /** Options of `node.store`. `name` is `rate-limiter-flexible` by default. */
  readonly store?: StoreOptions | undefined
}

/** A key's consumed points, and the milliseconds until they expire (-1 if they never do). */
type Consumed = readonly [points: number, left: number]

/** A century, used for keys that never expire. A counter without a TTL would inherit the TTL of the next increment. */
const NO_EXPIRY_TTL_MS = 3.2e12

/**
 * A rate-limiter-flexible limiter that counts across all nodes.
 *
 * @example
 * const limiter = new RateLimiterTsunagi({ storeClient: node, points: 5, duration: 60 })
 * await limiter.consume(request.ip)
 */
export class RateLimiterTsunagi extends RateLimiterStore {
  readonly #counters: CounterStore

  /** @throws like `node.store` */
  constructor({ store, ...options }: RateLimiterTsunagiOptions) {
    super(options)
    this.#counters = new CounterStore(options.storeClient, withDefaults(store ?? {}, { name: 'rate-limiter-flexible' }))
  }

  /** Converts points that are given as a string, which the base class would concatenate to its limit. */
  override consume(...[key, points, options]: Parameters<RateLimiterAbstract['consume']>): Promise<Result> {
    const given: unknown = points
    return super.consume(key, typeof given === 'string' && given.trim() !== '' ? Number(given) : points, options)
  }

  /** Called by rate-limiter-flexible to add points, or to set them with a new duration. */
  async _upsert(given: string, givenPoints: number, duration: number, isSet = false): Promise<Consumed> {
    const points = numeric(givenPoints, 'points', 'an integer')
    if (!Number.isSafeInteger(points)) throw new OptionError('points', givenPoints, 'an integer')

    const key = toStoreKey(given)
    const ttl = duration > 0 ? duration : NO_EXPIRY_TTL_MS
    if (!isSet) {
      const { value, expiresAt } = await this.#counters.use((store) =>
        store.increment(key, points, { ...lifetime(ttl), withExpiry: true }),
      )
      return [value, timeToExpiry(expiresAt, ttl)]
    }

    await this.#counters.use((store) => store.put(key, points, lifetime(ttl)))
    return [points, timeToExpiry(undefined, ttl)]
  }

  async _get(given: string): Promise<Consumed | null> {
    const entry = await this.#counters.use((store) => store.getEntry<number>(toStoreKey(given)))
    return entry === undefined ? null : [entry.value, timeToExpiry(entry.expiresAt)]
  }

  async _delete(given: string): Promise<boolean> {
    return await this.#counters.use((store) => store.delete(toStoreKey(given)))
  }

  _getRateLimiterRes(_key: string, added: number, [points, left]: Consumed): Result {
    return new RateLimiterRes(Math.max(this.points - points, 0), left, points, points === Number(added))
  }
}

/** Without a `keyPrefix`, a missing key arrives unconverted. ioredis sends it as an empty string. */
function toStoreKey(given: unknown): string {
  return storeKey(given ?? '')
}

/** @param ttl the fallback for a counter that has already expired */
function timeToExpiry(expiresAt: number | undefined, ttl = 0): number {
  const left = expiresAt === undefined ? ttl : remainingMs(expiresAt)
  return left > NO_EXPIRY_TTL_MS / 2 ? -1 : left
}
