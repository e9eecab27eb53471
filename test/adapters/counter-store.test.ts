/** @module-tag slow */
import { expect, it, vi } from 'vitest'
import { CounterStore } from '../../src/adapters/counter-store.ts'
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

it('an outage does not fail requests to a new loader, and other errors start no outage', async () => {
  await using cluster = await startCluster(1)
  const counter = new CounterStore(cluster.nodes[0], { name: 'hits' })
  const { store } = await counter.open()
  const probe = deferred<number>()
  const increment = vi.spyOn(store, 'increment').mockReturnValue(probe.promise as never)
  const fail = (code: 'ERR_LIMIT' | 'ERR_NO_LOADER') =>
    expect(counter.use(() => Promise.reject(new TsunagiError(code, 'failed')))).rejects.toMatchObject({ code })

  await fail('ERR_LIMIT')
  expect(increment).not.toHaveBeenCalled()
  await Promise.all([fail('ERR_NO_LOADER'), fail('ERR_NO_LOADER')])
  expect(increment).toHaveBeenCalledOnce()

  const status = vi.spyOn(store, 'status', 'get').mockReturnValue({ ...store.status, loader: 'new@host' })
  expect(await counter.use(async () => 'counted')).toBe('counted')
  status.mockRestore()
  probe.resolve(0)
})
