import { expect, it, vi } from 'vitest'
import { Cluster } from '../support/cluster.ts'
import { describeReleased } from './build.ts'

/** Enough for two current nodes to compare their tables. */
const KEYS = 100
const VALUE = 'x'.repeat(10_000)
const WAIT = { timeout: 30_000 }

describeReleased('a large store that is shared with the last release', (released) => {
  it.each(['loader', 'follower'])('merges after a partition, with the older node as the %s', async (role) => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a', {}, role === 'loader' ? released.startNode : undefined)
    const b = await cluster.start('b', { connectTo: a.name }, role === 'follower' ? released.startNode : undefined)
    const options = { heartbeat: 100, lease: 5000, loader: [a.name, b.name] }
    const [first, second] = [a.store(options), b.store(options)]
    await Promise.all([first.ready({ ...WAIT, nodes: 1 }), second.ready({ ...WAIT, nodes: 1 })])
    await first.putMany(
      Array.from({ length: KEYS }, (_, i) => [`k${i}`, VALUE]),
      { ...WAIT, durability: 'all' },
    )

    await b.disconnect(a.name)
    await vi.waitFor(() => expect(second.status.loader).toBe(b.name), WAIT)
    await Promise.all([first.put('k0', 'a'), first.delete('k1'), second.put('k2', 'b'), second.delete('k3')])
    await b.connect(a.name)
    await vi.waitFor(() => expect(second.peek('k0')).toBe('a'), WAIT)

    for (const store of [first, second]) {
      expect([1, 2, 3, 4].map((i) => store.peek(`k${i}`))).toEqual([undefined, 'b', undefined, VALUE])
    }
  })
})
