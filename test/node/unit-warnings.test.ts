import { expect, it } from 'vitest'
import { Cluster } from '../support/cluster.ts'

it.each([
  [60, 1],
  [1000, 0],
])('netTickTime: %d causes %d warnings about its unit', async (netTickTime, count) => {
  await using cluster = await Cluster.create()
  await cluster.start('a', { netTickTime })
  expect(cluster.lines('warn', `set it to ${netTickTime}000`)).toHaveLength(count)
})

it.each([
  ['a timestamp', Date.now() + 5000, 1],
  ['a duration', 5000, 0],
  ['the largest integer', Number.MAX_SAFE_INTEGER, 0],
  ['Infinity', Number.POSITIVE_INFINITY, 0],
])('leave() warns about a deadline only if it is a timestamp: %s', async (_what, deadline, count) => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  await Promise.all([node.leave({ deadline }), node.leave({ deadline })])
  expect(cluster.lines('warn', 'looks like a timestamp')).toHaveLength(count)
})
