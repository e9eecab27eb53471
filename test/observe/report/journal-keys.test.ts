import { expect, it } from 'vitest'
import { Journal, JournalWriter } from '../../../src/observe/report/journal.ts'
import { startCluster } from '../../../src/testing/cluster.ts'

it('the timeline shows keys, but no session ids', async () => {
  await using cluster = await startCluster(1)
  const [node] = cluster.nodes
  const store = node.store({ name: 'app' })
  const journal = new Journal(() => 0)
  const writer = new JournalWriter(node, journal)
  for (const key of ['token:private', 'price']) store.emit('refresh-failed', key, new Error('down'))
  writer.close()

  expect(journal.since(0, 10).map(({ text, reason }) => [text, reason])).toEqual([
    ['store app could not recompute a value', 'down'],
    ['store app could not recompute price', 'down'],
  ])
})
