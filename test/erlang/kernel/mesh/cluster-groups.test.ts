import { expect, it } from 'vitest'
import { Callbacks } from '../../../../src/base/events.ts'
import { ClusterGroups, type Fact } from '../../../../src/erlang/kernel/mesh/cluster-groups.ts'
import type { NodeCore } from '../../../../src/erlang/peers/node-core.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'
import { LogBook } from '../../process/network.ts'

const PRICING: Fact = ['module:pricing', '']

/** A node of the cluster `own`. Peers are named `node@cluster`, and the node `old` is outdated. */
function setUp(imports?: Record<string, string>) {
  const [clock, logger] = [new FakeClock(), new LogBook()]
  const clusterOf = (peer: string): string => peer.replace(/.*@/, '')
  const clusters = {
    changed: new Callbacks(),
    shares: (peer: string) => clusterOf(peer) === 'own',
    isForeign: (peer: string) => clusterOf(peer) !== 'own',
    isOutdated: (peer: string) => peer.startsWith('old@'),
    describe: clusterOf,
    links: {
      tags: ['own'],
      isNamed: true,
      includes: (tag: string) => tag === 'own',
      peer: (peer: string) => ({ affiliation: { tags: [clusterOf(peer)] } }),
    },
  }
  const options = { clock, logger, imports: imports && new Map(Object.entries(imports)) }
  return { clock, logger, groups: new ClusterGroups({ clusters, options } as unknown as NodeCore) }
}

it('another cluster provides a missing module once discovery is over, and only until this cluster does', () => {
  const { clock, groups, logger } = setUp()
  const usesLater = (): boolean => {
    clock.advance(1000)
    return groups.uses('a@shop', 'module', 'pricing')
  }
  groups.receive('a@shop', [PRICING])
  groups.receive('a@blog', [])
  groups.isDiscovered = () => false
  groups.searchOtherClusters('module', 'pricing')
  expect(usesLater()).toBe(false)
  expect(groups.explainUnused('module', 'pricing')).toContain('a@shop does not count')

  groups.isDiscovered = () => true
  expect(usesLater()).toBe(true)
  groups.searchOtherClusters('module', 'pricing')
  expect([usesLater(), logger.messages('warn').length, groups.explainUnused('module', 'pricing')]).toEqual([
    true,
    1,
    '',
  ])
  groups.receive('b@own', [PRICING])
  groups.disconnected('b@own')
  groups.searchOtherClusters('module', 'pricing')
  expect(usesLater()).toBe(false)
})

it('no cluster is chosen while two of them provide a module', () => {
  const { clock, groups } = setUp()
  for (const peer of ['a@shop', 'a@blog']) groups.receive(peer, [PRICING])
  groups.searchOtherClusters('module', 'pricing')
  clock.advance(1000)
  expect(groups.uses('a@shop', 'module', 'pricing')).toBe(false)
  groups.disconnected('a@blog')
  clock.advance(1000)
  expect(groups.uses('a@shop', 'module', 'pricing')).toBe(true)
})

it.each<[string, (groups: ClusterGroups) => void, Record<string, string>?]>([
  ['the node has imports', () => {}, {}],
  ['the node provides it', (groups) => groups.provide('module', 'pricing')],
  ['a member remembers a provider', (groups) => groups.receive('b@own', [['once module:pricing', '']])],
  ['another cluster remembers a provider here', (groups) => groups.receive('b@blog', [['once module:pricing', '']])],
  ['the node has closed', (groups) => groups.close()],
])('no other cluster is chosen for a module if %s', (_, prepare, imports) => {
  const { clock, groups } = setUp(imports)
  groups.receive('a@shop', [PRICING])
  groups.searchOtherClusters('module', 'pricing')
  prepare(groups)
  expect(groups.uses('a@shop', 'module', 'pricing')).toBe(false)
  clock.advance(1000)
  expect(groups.uses('a@shop', 'module', 'pricing')).toBe(false)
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

it('a fact is announced when it changes, and a cluster hears only of its own former providers', () => {
  const { groups } = setUp()
  const declared: Fact[] = []
  groups.onDeclared = (facts) => declared.push(...facts)
  for (const id of ['first', 'first', 'second']) groups.setStoreId('main', id)
  expect(declared.map(([, id]) => id)).toEqual(['first', 'second'])

  groups.receive('a@shop', [PRICING])
  groups.receive('b@own', [['module:users', '']])
  const remembered = (tag: string | undefined) =>
    groups
      .factsFor(tag)
      .map(([key]) => key)
      .slice(1)
  expect(['shop', 'own', undefined].map(remembered)).toEqual([
    ['once module:pricing'],
    ['once module:users'],
    ['once module:users'],
  ])
})
