/** @module-tag slow */
import { expect, it } from 'vitest'
import { Cluster } from '../support/cluster.ts'

it('ends a pending next() when its deliveries are closed', async () => {
  await using cluster = await Cluster.create()
  const stream = (await cluster.start('a')).pubsub('App').subscribe('quiet')
  const deliveries = stream.deliveries()
  const results = [deliveries.next(), deliveries.return()]
  expect(stream.closed).toBe(true)
  expect(await Promise.all(results)).toMatchObject([{ done: true }, { done: true }])
})

it('yields a whole burst, with or without an asynchronous schema', async () => {
  await using cluster = await Cluster.create()
  const pubsub = (await cluster.start('a')).pubsub('App')
  const schema = {
    '~standard': { version: 1, vendor: 'test', validate: async (value: unknown) => ({ value }) },
  } as const
  const streams = [pubsub.subscribe('orders'), pubsub.topic('orders', schema).subscribe()]
  const burst = Array.from({ length: 5000 }, (_, n) => n)
  for (const n of burst) pubsub.broadcast('orders', n)

  for (const stream of streams) {
    const received: unknown[] = []
    for await (const n of stream) if (received.push(n) === burst.length) break
    expect(received).toEqual(burst)
  }
})

it('unsubscribes at its capacity, and throws after the buffered messages', async () => {
  await using cluster = await Cluster.create()
  const pubsub = (await cluster.start('a')).pubsub('App')
  const stream = pubsub.subscribe('orders', { capacity: 1 })
  for (const n of [1, 2, 3]) pubsub.broadcast('orders', n)
  expect([stream.closed, pubsub.stats.subscriptions]).toEqual([true, 0])

  const deliveries = stream.deliveries()
  expect((await deliveries.next()).value).toMatchObject({ message: 1 })
  await expect(deliveries.next()).rejects.toMatchObject({ code: 'ERR_LIMIT' })
})
