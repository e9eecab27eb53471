import { expect, it } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import * as today from '../../src/index.ts'
import { Cluster } from '../support/cluster.ts'
import { describeReleased } from './build.ts'

describeReleased('a node with forwardOutput: false', (released) => {
  it.each([
    ['current', today],
    ['released', released],
  ])('calls, casts to and spawns on a %s node', async (_, build) => {
    await using cluster = await Cluster.create()
    const [cast, spawned] = [deferred(), deferred()]
    const shop = { double: (n: number) => n * 2, cast: () => cast.resolve(), spawned: () => spawned.resolve() }
    const provider = await cluster.start('provider', {}, build.startNode)
    provider.expose({ shop })
    const caller = await cluster.join('caller', { forwardOutput: false })

    expect(await caller.rpc(provider.name, 'shop', 'double', [2])).toBe(4)
    expect(await caller.proxy<typeof shop>('shop').double(3)).toBe(6)
    caller.rpcCast(provider.name, 'shop', 'cast')
    expect((await caller.spawnAt(provider.name, 'shop', 'spawned')).node).toBe(provider.name)
    await Promise.all([cast.promise, spawned.promise])
    expect(cluster.lines('warn', '')).toEqual([])
  })
})
