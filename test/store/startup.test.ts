/** @module-tag long */
import { describe, it, vi } from 'vitest'
import { systemClock } from '../../src/base/clock.ts'
import { atom, type StartOptions } from '../../src/index.ts'
import { internalsOf } from '../../src/node/internals.ts'
import { Cluster } from '../support/cluster.ts'

const A = 'a@127.0.0.1'
const WAIT = { timeout: 20_000 }

describe.concurrent('a starting node', () => {
  it.for([{ loader: A }, { members: [A] }])(
    'holds its first write until it has looked for %o',
    async (options, { expect }) => {
      await using cluster = await Cluster.create()
      const first = (await cluster.start('a')).store(options)
      await first.ready(WAIT)
      await first.put('stock', 5)

      const node = await cluster.join('b')
      expect(await node.store(options).increment('stock')).toBe(6)
    },
  )

  it('is not ready before it has the data of a running loader', async ({ expect }) => {
    await using cluster = await Cluster.create()
    await (await cluster.start('a')).store({ loader: A }).put('stock', 5)
    const node = await cluster.start('b')
    await node.connect(A)

    const store = node.store({ loader: A })
    await vi.waitFor(() => expect(node.isReady()).toBe(true), WAIT)
    expect(store.peek('stock')).toBe(5)
  })

  it('is ready, and rejects writes, once the loader has refused', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('b', { connectTo: A })
    await expect(node.store({ loader: A }).put('stock', 5)).rejects.toThrow('no node that can be loader is connected')
    expect(node.isReady()).toBe(true)
  })
})

/** A loader wakes up without its link to a peer, which does not redial. */
async function resume(cluster: Cluster, options: StartOptions, reason: 'net_tick_timeout' | 'disconnect') {
  let frozenMs = 0
  const clock = { after: systemClock.after.bind(systemClock), now: () => systemClock.now() + frozenMs }
  const node = await cluster.start('a', { clock, ...options })
  await node.store().put('visits', 0)
  const peer = await cluster.start('b')
  await peer.ping(A)
  await peer.store().ready({ nodes: 1, ...WAIT })

  frozenMs = 60_000
  internalsOf(node).linkTo(atom(peer.name))?.close(reason)
  return { node, peer }
}

describe.concurrent('a node that resumes after a freeze', () => {
  it('stays ready, and dials its former peer before it writes', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const { node, peer } = await resume(cluster, {}, 'net_tick_timeout')
    expect(node.isReady()).toBe(true)
    const sums = await Promise.all([node, peer].map((it) => it.store().increment('visits')))
    expect(sums.sort()).toEqual([1, 2])
  })

  it.for([
    ['mesh: false', { mesh: false }, 'net_tick_timeout'],
    ['a filter', { topologies: { app: { strategy: () => [A], filter: () => false } } }, 'net_tick_timeout'],
    ['a deliberate disconnect', {}, 'disconnect'],
  ] as const)('respects %s', async ([, options, reason], { expect }) => {
    await using cluster = await Cluster.create()
    const { node } = await resume(cluster, options, reason)
    expect(node.peers()).toEqual([])
  })
})
