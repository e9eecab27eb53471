/** @module-tag long */
import { ThrottlerStorageRedisService } from '@nest-lab/throttler-storage-redis'
import fc from 'fast-check'
import { RedisStore } from 'rate-limit-redis'
import { RateLimiterRedis, RateLimiterRes } from 'rate-limiter-flexible'
import { it } from 'vitest'
import { type RateLimitHits, TsunagiRateLimitStore } from '../../../src/adapters/rate-limit.ts'
import { RateLimiterTsunagi } from '../../../src/adapters/rate-limiter-flexible.ts'
import { type ThrottledRequests, TsunagiThrottlerStorage } from '../../../src/adapters/throttler.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { describeTools } from '../../support/tools.ts'
import { Backends, coarse, type Data, HOUR, STORE_OPTIONS } from './backends.ts'
import { compareWithRedis, mostly, operationsOn, type Side, TEST_OPTIONS } from './compare.ts'
import { deliberate } from './differences.ts'
import { ODD_KEYS } from './keys.ts'

/** With the default `lag`, every local read would first have to wait for 10 ms. */
const OPTIONS = { ...STORE_OPTIONS, lag: 0 }
/** The tests use only whole seconds. */
const HOUR_S = deliberate('flexibleExactDurations', HOUR / 1000)

interface Client<Limiter> {
  readonly limiter: Limiter
  readonly data: Data
  readonly isRedis: boolean
  /** Waits out the `lag` of a local read. Counting must be exact without it. */
  replicated(): Promise<unknown>
}

const client = mostly(['10.0.0.1', '::1'], [42, '42', undefined, null, ...ODD_KEYS])

describeTools('the rate limiter', ['redis-server'], () => {
  const backends = new Backends()

  async function openSides<Limiter>(
    redis: Limiter,
    onNode: (node: TsunagiNode) => Limiter,
    [name, namespace]: [name: string, namespace?: string],
    finalState = (data: Data): Promise<unknown> => data.lifetimes(),
  ): Promise<Record<'redis' | 'tsunagi', Side<Client<Limiter>>>> {
    const { nodes, redisData } = backends
    const limiters = nodes.map((node) => ({ limiter: onNode(node), replicated: () => node.store({ name }).catchUp() }))
    const data = backends.storeData(name, namespace)
    await Promise.all([redisData.clear(), data.clear()])

    return {
      redis: {
        clients: nodes.map(() => ({ limiter: redis, data: redisData, isRedis: true, replicated: async () => {} })),
        finalState: () => finalState(redisData),
      },
      tsunagi: { clients: limiters.map((it) => ({ ...it, data, isRedis: false })), finalState: () => finalState(data) },
    }
  }

  it('for express-rate-limit behaves like rate-limit-redis', TEST_OPTIONS, async () => {
    type Limiter = Pick<TsunagiRateLimitStore, 'increment' | 'decrement' | 'get' | 'resetKey'>
    const operation = operationsOn<Client<Limiter>>()
    const summary = ({ totalHits, resetTime }: RateLimitHits) => [totalHits, coarse(Number(resetTime) - Date.now())]
    const increment = operation('increment', [client], ({ limiter }, key) => limiter.increment(key).then(summary))

    await compareWithRedis({
      config: fc.record({
        prefix: mostly(['rl:', 'login:v2:'], ['', 7, null, undefined]),
        windowMs: mostly([HOUR, 2 * HOUR], [String(HOUR)]),
      }),
      operations: fc.oneof(
        { weight: 6, arbitrary: increment },
        operation('decrement', [client], async ({ limiter, isRedis, replicated }, key) => {
          await replicated()
          if (isRedis && deliberate('limitNeverNegative', !(await limiter.get(key))?.totalHits)) return
          await limiter.decrement(key)
        }),
        operation('get', [client], async ({ limiter, replicated }, key) => {
          await replicated()
          const hits = await limiter.get(key)
          return hits === undefined || deliberate('limitUnknownClient', Number.isNaN(hits.totalHits)) || summary(hits)
        }),
        operation('resetKey', [client], ({ limiter }, key) => limiter.resetKey(key)),
        operation('elapse', [], ({ data }) => data.elapse()),
      ),
      pipelined: increment,
      async open({ prefix, windowMs }) {
        const sendCommand = (command: string, ...args: string[]) => backends.redis.call(command, args) as never
        const redis = new RedisStore({ sendCommand, prefix })
        await redis.init({ windowMs } as never)
        const onNode = (node: TsunagiNode): Limiter => {
          const store = new TsunagiRateLimitStore(node, { ...OPTIONS, prefix })
          store.init({ windowMs })
          return store
        }
        return openSides(redis as Limiter, onNode, ['rate-limit', String(prefix ?? 'rl:')])
      },
    })
  })

  it('for rate-limiter-flexible behaves like RateLimiterRedis', TEST_OPTIONS, async () => {
    const operation = operationsOn<Client<RateLimiterRedis | RateLimiterTsunagi>>()
    const points = mostly(
      [1, 2, undefined],
      [0, -1, 5, 1.5, '2', '1.5', 'many', '', null, Number.NaN, Number.POSITIVE_INFINITY],
    )
    const seconds = mostly([HOUR_S, 2 * HOUR_S], [0, -1, String(HOUR_S), undefined, null, Number.NaN])
    const options = mostly(
      [{}],
      [{ customDuration: 2 * HOUR_S }, { customDuration: String(HOUR_S) }, { customDuration: 0 }],
    )
    const pointsFor = <T>({ isRedis }: { isRedis: boolean }, given: T) =>
      deliberate('flexibleNumericStrings', isRedis && given === '2' ? 2 : given)
    const summary = (result: RateLimiterRes | null) =>
      result && { ...result.toJSON(), msBeforeNext: result.msBeforeNext === -1 ? 'never' : coarse(result.msBeforeNext) }
    const rejection = (reason: unknown) =>
      reason instanceof RateLimiterRes ? { rejected: summary(reason) } : Promise.reject(reason)
    const count = (method: 'consume' | 'penalty' | 'reward') =>
      operation(method, [client, points, options], (client, key, points, options) =>
        client.limiter[method](key, pointsFor(client, points), options).then(summary, rejection),
      )
    const customIncrTtlLuaScript = deliberate(
      'flexiblePermanentKeys',
      `redis.call('set', KEYS[1], 0, 'EX', ARGV[2], 'NX')
       return { redis.call('incrby', KEYS[1], ARGV[1]), redis.call('pttl', KEYS[1]) }`,
    )

    await compareWithRedis({
      config: fc.record({
        points: mostly([3], [0]),
        duration: mostly([HOUR_S], [0]),
        blockDuration: mostly([0, 2 * HOUR_S], [String(2 * HOUR_S)]),
        keyPrefix: fc.constantFrom('rlflx', '', 'login:v2'),
      }),
      operations: fc.oneof(
        { weight: 6, arbitrary: count('consume') },
        count('penalty'),
        count('reward'),
        operation('set', [client, points, seconds], (client, key, points, seconds) =>
          client.limiter.set(key, points as number, seconds).then(summary),
        ),
        operation('block', [client, seconds], ({ limiter }, key, seconds) => limiter.block(key, seconds).then(summary)),
        operation('get', [client], ({ limiter, replicated }, key) =>
          replicated().then(() => limiter.get(key).then(summary)),
        ),
        operation('delete', [client], ({ limiter }, key) => limiter.delete(key)),
        operation('elapse', [], ({ data }) => data.elapse()),
      ),
      open: (config) =>
        openSides<RateLimiterRedis | RateLimiterTsunagi>(
          new RateLimiterRedis({ ...config, storeClient: backends.redis, customIncrTtlLuaScript }),
          (node) => new RateLimiterTsunagi({ ...config, storeClient: node, store: OPTIONS }),
          ['rate-limiter-flexible'],
        ),
    })
  })

  it("for Nest's throttler behaves like @nest-lab/throttler-storage-redis", TEST_OPTIONS, async () => {
    type Limiter = (key: string, limit: number, throttler: string) => Promise<ThrottledRequests>
    const operation = operationsOn<Client<Limiter>>()
    const limit = mostly([2], [0, 4, 1.5, '2', Number.NaN, Number.POSITIVE_INFINITY])
    const summary = ({ totalHits, timeToExpire, isBlocked, timeToBlockExpire }: ThrottledRequests) => ({
      blockedFor: isBlocked && coarse(1000 * timeToBlockExpire),
      ...deliberate('throttlerBlock', !isBlocked && { totalHits, timeToExpire: coarse(1000 * timeToExpire) }),
    })
    const { redis } = backends
    const redisStorage = new ThrottlerStorageRedisService(redis)

    await compareWithRedis({
      config: fc.record({
        ttl: mostly([HOUR, 2 * HOUR], [String(HOUR), Number.NaN, undefined, '1h']),
        blockDuration: mostly([HOUR, 2 * HOUR], [String(2 * HOUR), 0]),
      }),
      operations: fc.oneof(
        {
          weight: 8,
          arbitrary: operation('increment', [client, limit, mostly(['default'], ['login'])], ({ limiter }, ...args) =>
            limiter(...args).then(summary),
          ),
        },
        operation('elapse', [], ({ data }) => data.elapse()),
      ),
      open({ ttl, blockDuration }) {
        const onRedis: Limiter = async (key, limit, throttler) => {
          const prefix = `{${key}:${throttler}}`
          const restOfWindow = async () => Math.max(await redis.pttl(`${prefix}:hits`), 0) || ttl
          const duration = blockDuration || (await deliberate('throttlerZeroBlock', restOfWindow()))
          const result = await redisStorage.increment(key, ttl, limit, duration, throttler)
          if (result.isBlocked) {
            await deliberate('throttlerBlock', redis.pexpire(`${prefix}:hits`, 1000 * result.timeToBlockExpire))
          }
          return result
        }
        const onNode = (node: TsunagiNode): Limiter => {
          const storage = new TsunagiThrottlerStorage(node, OPTIONS)
          return (key, limit, throttler) => storage.increment(key, ttl, limit, blockDuration, throttler)
        }
        // The two sides store different keys, and every result already contains the lifetimes.
        return openSides(onRedis, onNode, ['throttler'], async () => undefined)
      },
    })
  })
})
