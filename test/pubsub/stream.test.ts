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
