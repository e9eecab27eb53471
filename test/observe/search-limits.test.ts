/** @module-tag long */
import { describe, expect, it, vi } from 'vitest'
import { internalsOf } from '../../src/node/internals.ts'
import { handleRequest } from '../../src/observe/report/request-handler.ts'
import { Cluster } from '../support/cluster.ts'

async function search(node, filter: string, list = 'search') {
  return JSON.parse(await handleRequest(node, false, 'page', JSON.stringify({ list, filter, limit: 10 }), node.name))
}

describe('a search says that it is incomplete', () => {
  it('beyond 20,000 processes', async () => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    for (let i = 0; i <= 20_000; i++) node.spawn((process) => process.receive().then(() => {}))
    expect((await search(node, 'nothing', 'processes')).gaps).toEqual([
      expect.stringContaining('first 20,000 processes'),
    ])
  })

  it('beyond 100,000 topics', async () => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    const options = { onMessage: () => {} }
    for (let i = 0; i <= 100_000; i++) node.pubsub('App').subscribe(`room:${i}`, options)
    expect((await search(node, 'nothing')).gaps).toEqual([expect.stringContaining('first 100,000 topics')])
  })

  it('when its time for a store is up, but finds an exact name', async () => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    await node.store().putMany(Array.from({ length: 30_000 }, (_, i) => [`order.${i}`, i]))
    const { clock } = internalsOf(node)
    const now = clock.now.bind(clock)
    let readings = 0
    using _slow = vi.spyOn(clock, 'now').mockImplementation(() => now() + 1000 * readings++)
    const { gaps, items } = await search(node, 'order.29999')
    expect([gaps, items[0]?.name]).toEqual([[expect.stringContaining('too large to search in full')], 'order.29999'])
  })
})
