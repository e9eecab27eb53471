import { expect, it } from 'vitest'
import { Cluster } from '../support/cluster.ts'
import { describeReleased } from './build.ts'

const pricing = { quote: (sku: string, count = 1) => `${count} ${sku}` }

describeReleased('typed calls in a cluster with a released node', (released) => {
  it('let the released node call a module through rpc and its own proxy', async () => {
    await using cluster = await Cluster.create()
    const provider = await cluster.start('provider')
    provider.expose({ pricing })
    const old = await cluster.start('old', {}, released.startNode)

    expect(await old.rpc(provider.name, 'pricing', 'quote', ['tea'])).toBe('1 tea')
    expect(await old.proxy<typeof pricing>(provider.name, 'pricing').quote('tea', 2)).toBe('2 tea')

    await provider.leave()
    expect(cluster.log.filter(({ level }) => level === 'warn' || level === 'error')).toEqual([])
  })

  it('reach the released node through a selector', async () => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', {}, released.startNode)
    old.expose('pricing', pricing)
    const caller = await cluster.join('caller')

    expect(await caller.proxy<typeof pricing>({ nodes: 'old@*' }, 'pricing').quote('tea')).toBe('1 tea')
  })
})
