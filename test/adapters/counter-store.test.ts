import { expect, it, vi } from 'vitest'
import { TsunagiRateLimitStore } from '../../src/adapters/rate-limit.ts'
import { RateLimiterTsunagi } from '../../src/adapters/rate-limiter-flexible.ts'
import { TsunagiThrottlerStorage } from '../../src/adapters/throttler.ts'
import { TsunagiError } from '../../src/base/errors.ts'
import { deferred } from '../../src/base/wait.ts'
import { startCluster } from '../../src/testing/cluster.ts'

it('after a timeout, rate limiters fail without waiting, until their store responds again', async () => {
  await using cluster = await startCluster(1)
  const [node] = cluster.nodes
  const options = { name: 'hits' }
  const express = new TsunagiRateLimitStore(node, { ...options, prefix: '' })
  const flexible = new RateLimiterTsunagi({ storeClient: node, points: 100, duration: 60, store: options })
  const throttler = new TsunagiThrottlerStorage(node, options)
  const counts = [
    () => express.increment('a'),
    () => flexible.consume('a'),
    () => throttler.increment('a', 1000, 9, 0, ''),
  ]

  for (const count of counts) {
    const [timeout, outage] = [new TsunagiError('ERR_TIMEOUT', 'no reply'), deferred<number>()]
    const increment = vi.spyOn(node.store(options), 'increment').mockReturnValue(outage.promise as never)
    increment.mockRejectedValueOnce(timeout)
    await expect(count()).rejects.toBe(timeout)
    await expect(count()).rejects.toBe(timeout)
    increment.mockRestore()
    outage.resolve(0)
    await vi.waitFor<unknown>(count)
  }
})
