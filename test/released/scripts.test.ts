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

  it.each([
    ['nothing', false],
    ['one cluster name', true],
    ['mutual listing', true],
  ])('shares with a peer without a name given %s: %s, and otherwise both warn', async (fix, shares) => {
    await using cluster = await Cluster.create()
    const shop = await startApp(cluster, 'shop', { cluster: { name: 'shop', imports: {} } })
    const named = fix === 'one cluster name' ? { cluster: { name: 'mail', imports: {} } } : {}
    const listed = fix === 'mutual listing' ? { connectTo: 'web@127.0.0.1' } : {}
    const worker = await cluster.start('worker', { store: {}, ...named, ...listed })
    const web = await cluster.start('web', { store: {}, ...named, connectTo: [shop.name, worker.name] })

    const warnings = () => cluster.lines('warn', 'give both nodes one `cluster` name')
    await Promise.all([meet(web, shop), meet(web, worker)])
    await expect.poll(() => web.store().status.nodes.includes(worker.name), WAIT).toBe(shares)
    await expect.poll(warnings, WAIT).toHaveLength(shares ? 0 : 2)
  })
})
