/** @module-tag long */
import { expect, it } from 'vitest'
import type { TsunagiNode } from '../../src/index.ts'
import { runHere } from '../cli/support.ts'
import { expectOneStore, meet, startApp, users, WAIT } from '../cluster/applications.ts'
import { Cluster } from '../support/cluster.ts'
import { type Build, describeRelease } from './build.ts'

const OUTDATED = /old@\S+ runs a version of Tsunagi before 0\.7\.0/
const ADVICE = /Upgrade every node to 0\.7\.0 first/
const BRIEF = { timeout: 300 }

function describeOutdated(released: Build): void {
  it.each([
    { title: 'the same cluster name', options: { cluster: { name: 'shop', apart: false } } },
    { title: 'no cluster name', options: {} },
  ])('stays connected but shares no store, with $title', async ({ options }) => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', options, released.startNode)
    await old.store().put('old', 1, WAIT)
    const node = await cluster.start('new', { ...options, connectTo: old.name })
    await node.store().put('new', 1, WAIT)
    await meet(old, node)

    await expectOneStore(node)
    await expectOneStore(old)
    expect([old, node].map((it) => [...it.store().keys()])).toEqual([['old'], ['new']])
    expect(node.peers()).toMatchObject([{ node: old.name, ups: 1 }])
    expect(cluster.lines('error', '')).toEqual([expect.stringMatching(OUTDATED)])
    expect(cluster.lines('error', '')[0]).toMatch(ADVICE)

    expect(node.conditions.list()).toMatchObject([{ kind: 'outdated-peer', subject: old.name }])
    await old.leave()
    await expect.poll(() => node.conditions.list(), WAIT).toEqual([])
    const upgraded = await cluster.start('old', { ...options, store: {}, connectTo: node.name })
    await expectOneStore(node, upgraded)
  })

  it('gives a store with members no vote', async () => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', {}, released.startNode)
    const node = await cluster.start('new', { connectTo: old.name })
    const stores = [old, node].map((it) => it.store({ members: [old.name, node.name], heartbeat: 100 }))
    await meet(old, node)

    await Promise.all(stores.map((store) => expect(store.put('key', 1, { timeout: 2000 })).rejects.toThrow()))
    await expectOneStore(node)
  })

  it('neither calls nor serves modules, but answers rpc', async () => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', {}, released.startNode)
    const node = await cluster.start('new')
    old.expose({ users: { owner: () => 'old' } })
    node.expose({ stock: { count: () => 1 } })
    await node.connect(old.name)
    node.expose({ orders: { count: () => 1 } })
    await meet(old, node)

    await expect(users(node, BRIEF).owner()).rejects.toThrow()
    for (const module of ['stock', 'orders']) {
      await expect(old.proxy(module, BRIEF).count?.()).rejects.toThrow('found no provider')
    }
    expect(await node.rpc(old.name, 'users', 'owner', [])).toBe('old')
  })

  it('takes part in global', async () => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', { visible: true }, released.startNode)
    const a = await cluster.start('a', { visible: true, connectTo: old.name })
    const b = await cluster.start('b', { visible: true, connectTo: a.name })
    const nodes = [old, a, b]
    await expect.poll(() => nodes.map((it) => it.nodes().length), WAIT).toEqual([2, 2, 2])
    await Promise.all(nodes.map((it) => it.global.sync(WAIT)))

    const register = (node: TsunagiNode) =>
      node.global.registerName(
        'name',
        node.spawn((self) => self.receive()),
      )
    expect([await register(old), await register(a)]).toEqual(['yes', 'no'])
    expect(String(b.global.whereisName('name'))).toBe(String(old.global.whereisName('name')))
    expect(nodes.flatMap((it) => it.peers().map(({ ups }) => ups))).toEqual([1, 1, 1, 1, 1, 1])
  })

  it.each(['an outdated node', 'a current node'])('fails `tsunagi status` through %s', async (asked) => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', { cluster: { name: 'shop', apart: false } }, released.startNode)
    const node = await startApp(cluster, 'shop', { connectTo: old.name })
    await meet(old, node)

    // Through an outdated node, the command may wait for reports until its time limit.
    const [{ name }, timeout] = asked === 'an outdated node' ? [old, '5000'] : [node, '30000']
    const flags = ['--cookie', cluster.cookie, '--epmd-port', String(cluster.epmdPort), '--timeout', timeout]
    const result = await runHere(['status', name, ...flags])
    expect(result.code).toBe(1)
    expect(result.text).not.toContain('other clusters')
    expect(result.text).toMatch(OUTDATED)
    expect(result.text).toMatch(ADVICE)
  })
}

for (const version of ['0.4.0', '0.6.0']) describeRelease(version, 'an outdated peer', describeOutdated)
