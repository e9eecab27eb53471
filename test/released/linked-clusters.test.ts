/** @module-tag long */
import { expect, it } from 'vitest'
import { expectOneStore, meet, provide, startApp, users, WAIT } from '../cluster/applications.ts'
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

  it.each([undefined, 'shop'])(
    'does not let an old node link clusters that are separate (its name: %s)',
    async (name) => {
      await using cluster = await Cluster.create()
      const [shop, billing] = [await startApp(cluster, 'shop'), await startApp(cluster, 'billing')]
      await meet(shop, billing)
      await Promise.all([provide(shop, 'shop'), provide(billing, 'billing')])

      const options = { store: {}, connectTo: shop.name, ...(name && { cluster: { name, apart: false } }) }
      const old = await cluster.start('old', options, released.startNode)
      await expectOneStore(shop, old)
      const proxy = users(old)
      await meet(old, billing)
      await expect.poll(() => cluster.lines('warn', 'would merge separate clusters'), WAIT).toHaveLength(1)

      await expectOneStore(billing)
      expect(new Set(await Promise.all(Array.from({ length: 10 }, () => proxy.owner())))).toEqual(new Set(['shop']))
    },
  )

  it('does not link a node with imports, which can still call an old cluster', async () => {
    await using cluster = await Cluster.create()
    const billing = await startApp(cluster, 'billing', {}, released)
    billing.expose({ users: { owner: () => 'billing' } })
    const options = { cluster: { name: 'shop', imports: { users: 'billing' } }, connectTo: billing.name }
    const shop = await startApp(cluster, 'shop', options)

    expect(await users(shop).owner()).toBe('billing')
    await expectOneStore(shop)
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
