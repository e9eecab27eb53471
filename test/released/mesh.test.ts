/** @module-tag long */
import { expect, it } from 'vitest'
import { startNode, type TsunagiNode } from '../../src/index.ts'
import type { Presence } from '../../src/pubsub/index.ts'
import { Cluster } from '../support/cluster.ts'
import { describeReleased } from './build.ts'

describeReleased('a cluster of released and current nodes', (released) => {
  it('forms a full mesh in which every node sees every presence and answers calls', async () => {
    await using cluster = await Cluster.create()
    const members: { node: TsunagiNode; presence: Presence }[] = []
    for (let i = 0; i < 7; i++) {
      // Each node knows only its predecessor.
      const connectTo = i === 0 ? [] : [`n${i - 1}@127.0.0.1`]
      const node = await cluster.start(`n${i}`, { connectTo }, i % 3 === 1 ? released.startNode : startNode)
      await node.start({ handleCall: (request) => request }, { name: 'echo' })
      const presence = node.pubsub('Topics').presence({ name: 'People' })
      presence.track('room', node.name, {})
      members.push({ node, presence })
      await node.ready({ nodes: i, timeout: 25_000 })
    }

    for (const { node, presence } of members) {
      await expect.poll(() => presence.list('room').size, { timeout: 25_000 }).toBe(members.length)
      for (const other of members) expect(await node.call({ name: 'echo', node: other.node.name }, 7)).toBe(7)
    }
  }, 60_000)
})
