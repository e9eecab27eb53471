/** @module-tag long */
import { expect, it } from 'vitest'
import * as today from '../../src/index.ts'
import { meet, startApp, WAIT } from '../cluster/applications.ts'
import { Cluster } from '../support/cluster.ts'
import { describeRelease } from './build.ts'

describeRelease('0.7.0', 'a visitor without a cluster name', (released) => {
  it.each([
    ['script', '0.7.0', true],
    ['script', 'today', false],
    ['tsunagi-0123456789ab', '0.7.0', true],
    ['tsunagi-0123456789ab', 'today', false],
  ])('%s of %s reads its cluster, and merges another service into it: %s', async (name, version, merges) => {
    const build = version === 'today' ? today : released
    await using cluster = await Cluster.create()
    const [shop, mailer] = await Promise.all([
      startApp(cluster, 'shop', { cluster: { name: 'shop', imports: {} } }, build),
      cluster.start('mailer', { store: {} }, build.startNode),
    ])
    await meet(shop, mailer)

    const visitor = await cluster.start(name, { connectTo: shop.name }, build.startNode)
    expect(await visitor.store().get('shop', WAIT)).toBe('shop')

    await visitor.connect(mailer.name)
    await meet(visitor, mailer)
    await meet(shop, mailer)
    expect(shop.store().status.nodes.includes(mailer.name)).toBe(merges)
  })
})
