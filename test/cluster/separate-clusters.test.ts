/** @module-tag long */
import { describe, it } from 'vitest'
import { localEpmd, staticNodes } from '../../src/cluster/index.ts'
import { override } from '../../src/config/load-config.ts'
import type { StartOptions } from '../../src/index.ts'
import { runCommand } from '../cli/support.ts'
import { Cluster } from '../support/cluster.ts'
import { expectOneStore, meet, ownersSeenBy, provide, room, startApp, users, WAIT } from './applications.ts'

const BILLING = 'billing@127.0.0.1'
const BRIEFLY = { timeout: 300 }

// These tests mostly wait for a new store's first election.
describe.concurrent.each([false, true])('two clusters (visible: %s)', (visible) => {
  it.for<[string, StartOptions]>([
    ['connectTo', { connectTo: BILLING }],
    ['syncNodes', { syncNodes: { mandatory: [BILLING], ...WAIT } }],
    ['a topology', { topologies: { billing: { strategy: staticNodes([BILLING]) } } }],
    ['loader', { connectTo: BILLING, store: { name: 'other', loader: [BILLING] } }],
  ])('keep their own data when one lists the other in %s', async ([, options], { expect }) => {
    await using cluster = await Cluster.create()
    const billing = await startApp(cluster, 'billing', { visible })
    const shop = await startApp(cluster, 'shop', { visible, ...options })
    await meet(shop, billing)

    for (const node of [shop, billing]) await expectOneStore(node)
    expect([await shop.store().get('billing'), await billing.store().get('shop')]).toEqual([undefined, undefined])
  })

  it('keep their stores, modules, actors and services when they merely meet', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const billing = await startApp(cluster, 'billing', { visible })
    const shop = await startApp(cluster, 'shop', { visible, topologies: { local: { strategy: localEpmd() } } })
    await meet(shop, billing)
    await Promise.all([provide(shop, 'shop'), provide(billing, 'billing')])

    expect([await ownersSeenBy(shop), await ownersSeenBy(billing)]).toEqual([['shop'], ['billing']])
    expect([await shop.store().get('billing'), await billing.store().get('shop')]).toEqual([undefined, undefined])
    expect(cluster.lines('warn', 'cluster')).toEqual([])
  })

  it("share groups and pub/subs, except for the adapters' defaults", async ({ expect }) => {
    await using cluster = await Cluster.create()
    const [shop, billing] = [
      await startApp(cluster, 'shop', { visible }),
      await startApp(cluster, 'billing', { visible }),
    ]
    const names = ['events', 'socket.io', 'graphql', 'nestjs']
    for (const node of [shop, billing]) {
      const member = node.spawn((self) => self.receive())
      for (const group of ['workers', 'nestjs:sum']) node.pg().join(group, member)
      for (const name of names) node.pubsub(name)
    }
    await meet(shop, billing)

    expect(names.map((name) => shop.pubsub(name).nodes())).toEqual([[BILLING], [], [], []])
    expect(['workers', 'nestjs:sum'].map((group) => shop.pg().members(group).length)).toEqual([2, 1])
  })

  it("share nothing when one takes over the name of the other's node", async ({ expect }) => {
    await using cluster = await Cluster.create()
    const production = await startApp(cluster, 'production', { visible })
    const topology = production.topology('cluster:production')
    const name = 'web@127.0.0.1'
    const web = await startApp(cluster, 'production2', { visible, name })
    await topology.refresh()
    topology.update({ strategy: { ...staticNodes([name]), intent: 'member' } })
    await topology.refresh()

    await web.close()
    const staging = await startApp(cluster, 'staging', { visible, name })
    if (visible) await meet(production, staging)
    else {
      await expect.poll(() => production.lastError(name)?.code, WAIT).toBe('ERR_CONNECT_OTHER_CLUSTER')
      expect(cluster.lines('warn', 'now belongs to the cluster staging')).toHaveLength(1)
      expect(staging.nodes()).toEqual([])
    }
    await expectOneStore(staging)
    expect(await staging.store().get('production')).toBeUndefined()
  })
})

describe.concurrent('a node without a name', () => {
  it('starts no empty store beside a named node, and says which name to set', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const shop = await startApp(cluster, 'shop')
    const script = await cluster.start('script', { connectTo: shop.name, store: {} })
    await expect.poll(() => script.unreadyReason(), WAIT).toContain('Set `cluster` to shop')
    await expect(script.store().put('shop', 'script', BRIEFLY)).rejects.toThrow('Set `cluster` to shop')
    expect(await shop.store().get('shop')).toBe('shop')
  })

  it('keeps a store that is already running, and shares it with other unnamed nodes', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const [shop, first] = [await startApp(cluster, 'shop'), await cluster.start('mailer1')]
    await first.store().put('sent', 1, WAIT)
    await first.connect(shop.name)
    const second = await cluster.start('mailer2', { connectTo: [first.name, shop.name], store: {} })

    expect(await second.store().get('sent', WAIT)).toBe(1)
    await expectOneStore(first, second)
    expect(await shop.store().get('sent')).toBeUndefined()
  })
})

describe.concurrent("another cluster's provider", () => {
  it('is not used without an import', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const [shop, billing] = [await startApp(cluster, 'shop'), await startApp(cluster, 'billing')]
    await provide(billing, 'billing')
    await meet(shop, billing)

    await expect(users(shop, BRIEFLY).owner()).rejects.toThrow('cluster.imports')
    await expect(room(shop, '0', BRIEFLY).owner()).rejects.toThrow('cluster.imports')
    await expect(shop.service('stock').call('owner', BRIEFLY)).rejects.toThrow('belongs to the cluster billing')

    await provide(shop, 'shop')
    expect(await ownersSeenBy(shop)).toEqual(['shop'])
  })

  it('is used only for the listed imports, even while their cluster is down', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const shop = await startApp(cluster, 'shop', {
      cluster: { name: 'shop', apart: false, imports: { users: 'billing' } },
    })
    const [billing, accounts] = [await startApp(cluster, 'billing'), await startApp(cluster, 'accounts')]
    await shop.expose({ users: { owner: () => 'shop' } }).close()
    await provide(billing, 'billing')
    await shop.connect([billing.name, accounts.name])

    expect(await users(shop).owner()).toBe('billing')
    await expect(room(shop, '0', BRIEFLY).owner()).rejects.toThrow('cluster.imports')
    accounts.expose({ users: { owner: () => 'accounts' } })
    await billing.leave()
    await expect(users(shop, BRIEFLY).owner()).rejects.toThrow('imported from billing')
    expect(cluster.lines('warn', 'cluster')).toEqual([])
  })

  it('is the only one for an imported actor class', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const [host, billing] = [await startApp(cluster, 'shop1'), await startApp(cluster, 'billing')]
    await Promise.all([provide(host, 'shop'), provide(billing, 'billing')])
    const file = { cluster: { name: 'unset', imports: { Room: 'billing' } }, connectTo: [host.name, BILLING] }
    const named = override(file, { cluster: 'shop' })
    expect(named.cluster).toEqual({ ...file.cluster, name: 'shop' })

    const options = { ...named, cluster: { ...file.cluster, name: 'shop', apart: false } }
    const caller = await startApp(cluster, 'shop2', options)
    for (const id of 'abcdef') expect(await room(caller, id).owner()).toBe('billing')
    await expect(provide(caller, 'shop')).rejects.toThrow('cluster.imports.Room')
  })
})

describe('tsunagi status', { tags: ['build'] }, () => {
  it("ignores another cluster's nodes", async ({ expect }) => {
    await using cluster = await Cluster.create()
    const [shop, billing] = [await startApp(cluster, 'shop'), await startApp(cluster, 'billing')]
    await meet(shop, billing)
    billing.conditions.raise({ kind: 'test', subject: 'x', message: 'billing is stuck', advice: 'Wait.', after: 0 })

    const flags = ['--cookie', cluster.cookie, '--epmd-port', `${cluster.epmdPort}`]
    const { code, text } = await runCommand(['status', shop.name, ...flags])
    expect(text).toContain('cluster shop')
    expect(text).toContain('1 node is up')
    expect(text).not.toContain('billing is stuck')
    expect(code, text).toBe(0)
  })
})
