import { expect, it } from 'vitest'
import { TsunagiRateLimitStore } from '../../src/adapters/rate-limit.ts'
import { RateLimiterTsunagi } from '../../src/adapters/rate-limiter-flexible.ts'
import { TsunagiThrottlerStorage } from '../../src/adapters/throttler.ts'
import { startCluster } from '../../src/testing/cluster.ts'

const HOUR_MS = 3_600_000

it('express-rate-limit never counts below zero, and resets only its own prefix', async () => {
  await using cluster = await startCluster(1)
  const [own, other] = ['a:', 'b:'].map((prefix) => new TsunagiRateLimitStore(cluster.nodes[0], { prefix })) as [
    TsunagiRateLimitStore,
    TsunagiRateLimitStore,
  ]
  await own.decrement('client')
  expect(await own.get('client')).toBeUndefined()
  for (const store of [own, other]) await store.increment('client')
  await Promise.all([own.decrement('client'), own.decrement('client')])
  expect((await own.increment('client')).totalHits).toBe(1)
  await own.resetAll()
  expect([await own.get('client'), (await other.get('client'))?.totalHits]).toEqual([undefined, 1])
})

it("Nest's throttler blocks a client beyond its limit, counts it no further, and ignores a raised limit", async () => {
  await using cluster = await startCluster(1)
  const storage = new TsunagiThrottlerStorage(cluster.nodes[0])
  const results: string[] = []
  for (const limit of [2, 2, 2, 2, 100]) {
    const { totalHits, isBlocked, timeToBlockExpire } = await storage.increment(
      'client',
      HOUR_MS,
      limit,
      5 * HOUR_MS,
      'api',
    )
    results.push(`${totalHits} ${isBlocked} ${Math.round(timeToBlockExpire / 3600)}`)
  }
  expect(results).toEqual(['1 false 0', '2 false 0', '3 true 5', '3 true 5', '3 true 5'])
  expect(await storage.increment('client', HOUR_MS, 2, 0, 'other')).toMatchObject({ totalHits: 1 })
})

it('rate-limiter-flexible replaces points when it sets them, and keeps a permanent key permanent', async () => {
  await using cluster = await startCluster(1)
  const limiter = new RateLimiterTsunagi({ storeClient: cluster.nodes[0], points: 5, duration: 3600 })
  expect(await limiter.consume('client', 2)).toMatchObject({ remainingPoints: 3, isFirstInDuration: true })
  await limiter.set('client', 1, 0)
  expect(await limiter.consume('client')).toMatchObject({
    consumedPoints: 2,
    msBeforeNext: -1,
    isFirstInDuration: false,
  })
  await expect(limiter.consume('client', 9)).rejects.toMatchObject({ remainingPoints: 0 })
  expect([await limiter.delete('client'), await limiter.get('client')]).toEqual([true, null])
})
