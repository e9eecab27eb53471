/** @module-tag long */
import { expect, it } from 'vitest'
import { expectOneStore, meet, startApp, WAIT } from '../cluster/applications.ts'
import { Cluster } from '../support/cluster.ts'
import { describeRelease } from './build.ts'

describeRelease('0.6.0', 'an upgrade', (released) => {
  it('keeps clusters linked that already share', async () => {
    await using cluster = await Cluster.create()
    const oldShop = await startApp(cluster, 'shop1', {}, released)
    const oldBilling = await startApp(cluster, 'billing1', {}, released)
    await meet(oldShop, oldBilling)

    const shop = await startApp(cluster, 'shop2')
    const script = await cluster.start('script', { store: {}, connectTo: oldShop.name })
    await expectOneStore(oldShop, oldBilling, shop, script)
    for (const node of [script, oldShop, oldBilling]) await node.leave()

    const billing = await startApp(cluster, 'billing2')
    await meet(billing, shop)
    await expectOneStore(shop, billing)
    await expect.poll(() => billing.store().get('billing1'), WAIT).toBe('billing1')
    expect(cluster.lines('warn', 'a node of version 0.6.0')).toHaveLength(1)
  })

  it('links no clusters whose new nodes meet, or that a new script visits', async () => {
    await using cluster = await Cluster.create()
    const oldShop = await startApp(cluster, 'shop1', {}, released)
    const oldBilling = await startApp(cluster, 'billing1', {}, released)
    const [shop, billing] = [await startApp(cluster, 'shop2'), await startApp(cluster, 'billing2')]
    const script = await cluster.start('script', { store: {} })

    await meet(shop, billing)
    await meet(script, oldShop)
    await meet(script, oldBilling)
    // This node learns of its peers through the same reports that would introduce the old nodes.
    const late = await startApp(cluster, 'shop3')
    await expect.poll(() => late.nodes(), WAIT).toContain(billing.name)

    await expectOneStore(oldShop, shop, late, script)
    await expectOneStore(oldBilling, billing)
  })

  it('links clusters through an old node without a name only if it replicates a store with both', async () => {
    await using cluster = await Cluster.create()
    const [shop, billing] = [await startApp(cluster, 'shop'), await startApp(cluster, 'billing')]
    const script = await cluster.start('script', {}, released.startNode)
    await meet(script, shop)
    await meet(script, billing)
    await meet(shop, billing)
    await expectOneStore(shop)

    await expectOneStore(shop, billing, script)
  })
})
