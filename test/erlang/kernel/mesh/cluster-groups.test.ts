import { expect, it } from 'vitest'
import { ClusterGroups, type Fact } from '../../../../src/erlang/kernel/mesh/cluster-groups.ts'
import { Clusters } from '../../../../src/erlang/peers/clusters.ts'
import type { NodeCore } from '../../../../src/erlang/peers/node-core.ts'

/** A node of the cluster `own`. Peers are named `node@cluster`, and the node `old` runs 1.x. */
function setUp(imports: Record<string, string> = {}) {
  const options = { cluster: 'own', name: { full: 'self@own' }, imports: new Map(Object.entries(imports)) }
  const clusters = new Clusters(options, {})
  for (const peer of ['a@own', 'a@shop', 'old@shop', 'a@blog'])
    clusters.greeted(peer, { protocol: peer.startsWith('old@') ? 1 : 2, version: '', tag: peer.replace(/.*@/, '') })
  return { groups: new ClusterGroups({ clusters, options } as unknown as NodeCore) }
}

it('another cluster does not provide a module that is not imported', () => {
  const { groups } = setUp()
  groups.receive('a@shop', [['module:pricing', '']])
  expect(groups.uses('a@shop', 'module', 'pricing')).toBe(false)
  expect(groups.explainUnused('module', 'pricing')).toMatch(/a@shop does not count.*cluster\.imports/)
})

it('an import adds a cluster for a module, replaces this cluster for an actor class, and never applies to a service', () => {
  const { groups } = setUp({ cart: 'shop' })
  const peers = ['a@own', 'a@shop', 'old@shop', 'a@blog']
  const used = (['module', 'actor class', 'service'] as const).map((kind) =>
    peers.filter((peer) => groups.uses(peer, kind, 'cart')),
  )
  expect(used).toEqual([['a@own', 'a@shop'], ['a@shop'], ['a@own']])
  expect(() => groups.provide('actor class', 'cart')).toThrow('cluster.imports.cart')
})

it.each<[string, Fact[], boolean]>([
  ['the same id', [['store:main', 'id']], true],
  ['another id', [['store:main', 'other']], false],
  ['no id', [], false],
])('a foreign provider whose store has %s counts only if that is the store of this node', (_, facts, expected) => {
  const { groups } = setUp()
  groups.setStoreId('main', 'id')
  groups.receive('a@shop', [['service:jobs', 'main'], ...facts])
  expect(groups.uses('a@shop', 'service', 'jobs')).toBe(expected)
  groups.provide('service', 'jobs', 'elsewhere')
  expect(groups.uses('a@shop', 'service', 'jobs')).toBe(false)
})

it("the default groups of integrations stay within a cluster, and other groups don't", () => {
  const { groups } = setUp()
  const all = [
    ['bullmq_workers', 'mail'],
    ['bullmq_members', 'mail'],
    ['pg', 'nestjs:orders'],
    ['tsunagi.pubsub', 'socket.io'],
    ['Elixir.Phoenix.PubSub', 'Elixir.graphql.Adapter'],
    ['tsunagi', 'pricing'],
    ['pg', 'chat'],
    ['tsunagi.pubsub', 'chat'],
  ] as const
  const shownTo = (peer: string) => all.filter(([scope, group]) => groups.shows(peer, scope, group))
  expect([shownTo('a@own'), shownTo('a@shop')]).toEqual([all, all.slice(-2)])
})

it('a fact is announced when it changes', () => {
  const { groups } = setUp()
  const declared: Fact[] = []
  groups.onDeclared = (facts) => declared.push(...facts)
  for (const id of ['first', 'first', 'second']) groups.setStoreId('main', id)
  expect(declared.map(([, id]) => id)).toEqual(['first', 'second'])
})
