/** @module-tag slow */
import { describe, it } from 'vitest'
import { gossip, localEpmd, postgres, staticNodes } from '../../src/cluster/index.ts'
import { override } from '../../src/config/load-config.ts'
import type { StartOptions } from '../../src/index.ts'
import { runCommand } from '../cli/support.ts'
import { Folder } from '../config/folder.ts'
import { describeServer, POSTGRES } from '../engines/database/servers.ts'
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
    ['members', { store: { name: 'other', members: [BILLING] } }],
    ['loader', { store: { name: 'other', loader: [BILLING] } }],
  ])('are linked by %s', async ([, options], { expect }) => {
    await using cluster = await Cluster.create()
    const billing = await startApp(cluster, 'billing', { visible })
    const shop = await startApp(cluster, 'shop', { visible, ...options })
    await meet(shop, billing)

    await expectOneStore(shop, billing)
    expect(cluster.lines('warn', 'the clusters billing and shop are linked')).toHaveLength(2)
  })

  it('are linked as a whole by one connect(), and stay linked after that node has left', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const billing = await startApp(cluster, 'billing', { visible })
    const [first, second] = [
      await startApp(cluster, 'shop1', { visible }),
      await startApp(cluster, 'shop2', { visible }),
    ]
    billing.expose({ users: { owner: () => 'billing' } })
    await second.expose({ users: { owner: () => 'shop' } }).close()
    await meet(second, billing)

    await first.connect(BILLING)
    await expectOneStore(first, second, billing)
    expect(await users(second).owner()).toBe('billing')
    await first.leave()
    await expectOneStore(second, billing, await startApp(cluster, 'shop3', { visible }))
  })

  it('keep their stores, modules, actors and services when they merely meet', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const billing = await startApp(cluster, 'billing', { visible })
    const shop = await startApp(cluster, 'shop', { visible, topologies: { local: { strategy: localEpmd() } } })
    await meet(shop, billing)
    await Promise.all([provide(shop, 'shop'), provide(billing, 'billing')])

    expect([await ownersSeenBy(shop), await ownersSeenBy(billing)]).toEqual([['shop'], ['billing']])
    expect([await shop.store().get('billing'), await billing.store().get('shop')]).toEqual([undefined, undefined])
    expect(cluster.lines('warn', 'cluster')).toHaveLength(1)
    expect(cluster.lines('warn', 'the clusters shop and billing both use the store')).toHaveLength(1)
  })

  it.for(['imports', 'no topology'])('do not warn about a store that both open with %s', async (how, { expect }) => {
    await using cluster = await Cluster.create()
    const [ofBilling, ofShop] =
      how === 'imports'
        ? [
            { cluster: { name: 'billing', apart: false, imports: {} } },
            { topologies: { local: { strategy: localEpmd() } } },
          ]
        : []
    const billing = await startApp(cluster, 'billing', { visible, ...ofBilling })
    await meet(await startApp(cluster, 'shop', { visible, ...ofShop }), billing)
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

  it('are not linked by a node without a name, which joins the first', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const [shop, billing] = [
      await startApp(cluster, 'shop', { visible }),
      await startApp(cluster, 'billing', { visible }),
    ]
    const script = await cluster.start('script', { visible, store: {} })
    const helper = await cluster.start('helper', { visible, store: {}, connectTo: script.name })
    await expectOneStore(script, helper)

    await meet(script, shop)
    await script.connect(BILLING)
    await meet(script, billing)
    await expectOneStore(shop, script, helper)
    await expectOneStore(billing)
    expect(cluster.lines('warn', 'joined the first cluster that it met')).toHaveLength(1)
    if (!visible) expect(billing.nodes()).toEqual([script.name])
  })

  it("share nothing when one takes over the name of the other's node", async ({ expect }) => {
    await using cluster = await Cluster.create()
    const production = await startApp(cluster, 'production', { visible })
    const topology = production.topology('cluster:production')
    const name = 'web@127.0.0.1'
    const web = await startApp(cluster, 'production2', { visible, name })
    await topology.refresh()
    topology.pause()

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

describe.concurrent('a node without a name that meets clusters by chance', () => {
  const nearby = () => ({ store: {}, topologies: { local: { strategy: localEpmd() } } })

  it('joins the only one, and is followed by later instances', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const shop = await startApp(cluster, 'shop')
    const first = await cluster.start('mailer1', nearby())
    expect(await first.store().get('shop', WAIT)).toBe('shop')

    await meet(shop, await startApp(cluster, 'billing'))
    await expectOneStore(shop, first, await cluster.start('mailer2', nearby()))
    expect(cluster.lines('warn', 'now shares its stores with shop')).toHaveLength(2)
  })

  it('joins neither of two, even while one is down', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const [shop, billing] = [await startApp(cluster, 'shop'), await startApp(cluster, 'billing')]
    await meet(shop, billing)
    for (const alive of ['mailer1', 'mailer2']) {
      await using mailer = await cluster.start(alive, nearby())
      await mailer.store().put('sent', 1, WAIT)
      await expectOneStore(mailer)
      await shop.close()
    }
    expect(cluster.lines('warn', 'cannot tell whether it belongs')).toHaveLength(2)
  })

  it('does not bring a directory into one', async ({ expect }) => {
    using folder = new Folder()
    await using cluster = await Cluster.create()
    const shop = await startApp(cluster, 'shop')
    const mailer = await cluster.start('mailer', { ...nearby(), store: { directory: folder.path } })
    await mailer.store().put('sent', 1, WAIT)
    await meet(mailer, shop)
    expect(await shop.store().get('sent')).toBeUndefined()
  })
})

describe('a strategy', () => {
  it('links clusters only with settings that tell applications apart', ({ expect }) => {
    const open = [localEpmd(), gossip(), gossip({ broadcastOnly: true }), postgres()]
    const specific = [gossip({ secret: 'secret' }), gossip({ port: 45000 }), postgres({ channel: 'shop' })]
    expect(new Set(open.map(({ intent }) => intent))).toEqual(new Set(['any']))
    expect(new Set(specific.map(({ intent }) => intent))).toEqual(new Set(['chosen']))
  })
})

describe.concurrent("another cluster's provider", () => {
  it('is used with a warning until this cluster has its own, except for a service', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const [shop, billing] = [await startApp(cluster, 'shop'), await startApp(cluster, 'billing')]
    await provide(billing, 'billing')
    await meet(shop, billing)

    expect([await users(shop).owner(), await room(shop, '0').owner()]).toEqual(['billing', 'billing'])
    expect(cluster.lines('warn', 'its calls go to the cluster billing')).toHaveLength(2)
    await expect(shop.service('stock').call('owner', BRIEFLY)).rejects.toThrow('belongs to the cluster billing')

    await provide(shop, 'shop')
    expect(await ownersSeenBy(shop)).toEqual(['shop'])
  })

  it('is used only for the listed imports, even while their cluster is down', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const shop = await startApp(cluster, 'shop', { cluster: { name: 'shop', imports: { users: 'billing' } } })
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

  it('is not guessed if two clusters have one', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const shop = await startApp(cluster, 'shop')
    for (const name of ['billing', 'accounts']) {
      const other = await cluster.start(name, { cluster: name })
      other.expose({ users: { owner: () => name } })
      await meet(shop, other)
    }
    await shop.discovered()
    await expect(users(shop, BRIEFLY).owner()).rejects.toThrow('cluster.imports')
  })

  it('is not used once this cluster has had its own, even after a restart', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const [provider, billing] = [await startApp(cluster, 'shop1'), await startApp(cluster, 'billing')]
    await Promise.all([provide(provider, 'shop'), provide(billing, 'billing')])
    await meet(provider, billing)
    await provider.close()

    const late = await startApp(cluster, 'shop3')
    await meet(late, billing)
    await late.discovered()
    await expect(users(late, BRIEFLY).owner()).rejects.toThrow('belongs to the cluster billing')
    await expect(room(late, '0', BRIEFLY).owner()).rejects.toThrow('belongs to the cluster billing')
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

describeServer(POSTGRES, 'two clusters with one URL', (server) => {
  it('share actors and services, also with a node that opens no store', async ({ expect }) => {
    await using cluster = await Cluster.create()
    const stores = server().url
    const [shop, billing] = [
      await startApp(cluster, 'shop', { stores }),
      await startApp(cluster, 'billing', { stores }),
    ]
    const client = await cluster.start('client', { cluster: 'client', stores })
    const blog = await startApp(cluster, 'blog')
    for (const node of [shop, client, blog]) await meet(node, billing)

    await provide(billing, 'billing')
    expect(await ownersSeenBy(billing)).toEqual(['billing'])
    await Promise.all([provide(shop, 'shop'), provide(blog, 'blog')])

    for (const [i, node] of [billing, shop, client].entries()) {
      expect(await room(node, 'lobby').visit()).toBe(i + 1)
      expect(await node.service('stock').call('owner', WAIT)).toBe('billing')
    }
    expect(await ownersSeenBy(blog)).toEqual(['blog'])
    expect([...cluster.lines('error', ''), ...cluster.lines('warn', 'its calls go to')]).toEqual([])
  })
})
