import { expect, it } from 'vitest'
import { initialAffiliation } from '../../../src/erlang/peers/cluster-links.ts'
import { Clusters } from '../../../src/erlang/peers/clusters.ts'
import type { ResolvedNodeOptions } from '../../../src/erlang/peers/node-options.ts'
import type { Peers } from '../../../src/erlang/peers/peers.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { LogBook } from '../process/network.ts'

const B = 'b@host'

function setUp(given: object = {}) {
  const [clock, logger, connector] = [new FakeClock(), new LogBook(), { wanted: true }]
  const options = {
    clock,
    logger,
    cluster: 'shop',
    name: { full: 'a@host' },
    ...given,
  } as unknown as ResolvedNodeOptions
  const clusters = new Clusters(options, { find: () => connector } as unknown as Peers)
  const meet = (tag: string | undefined, peer = B): void => clusters.links.update(peer, initialAffiliation(tag))
  return { clock, clusters, connector, logger, meet }
}

it('a former peer stays foreign, unless discovery lists it as a member or it returns as one', () => {
  const { clusters, meet } = setUp()
  expect(clusters.isForeign(B)).toBe(false)
  meet('blog')
  clusters.disconnected(B)
  expect(clusters.isForeign(B)).toBe(true)
  clusters.intend(B, 'topology', 'member')
  expect(clusters.isForeign(B)).toBe(false)
  clusters.intend(B, 'topology', 'any')
  expect(clusters.isForeign(B)).toBe(true)

  meet('shop')
  expect(clusters.isForeign(B)).toBe(false)
  clusters.disconnected(B)
  expect(clusters.isForeign(B)).toBe(false)
})

it('a redial is refused if a former member now belongs to another cluster, unless the application chose it', () => {
  const { clusters, connector, meet } = setUp()
  const isRefused = (tag?: string): boolean => clusters.refusal(B, tag) !== undefined
  expect(isRefused('blog')).toBe(false)
  meet('blog')
  clusters.disconnected(B)
  expect(isRefused('blog')).toBe(false)

  meet('shop')
  clusters.disconnected(B)
  expect(['blog', 'shop', undefined].map(isRefused)).toEqual([true, false, false])
  connector.wanted = false
  expect(isRefused('blog')).toBe(false)
  clusters.intend(B, 'topology', 'member')
  expect(isRefused('blog')).toBe(true)
  clusters.intend(B, 'application', 'chosen')
  expect(isRefused('blog')).toBe(false)
})

it('choosing a connected node of another cluster links the clusters, with one warning', () => {
  const { clusters, logger, meet } = setUp()
  meet('blog')
  expect([clusters.shares(B), clusters.isApartByDefault(B)]).toEqual([false, true])
  clusters.intend(B, 'application', 'chosen')
  meet('blog', 'c@host')
  expect([clusters.shares(B), clusters.isApartByDefault(B)]).toEqual([true, false])
  expect(logger.messages('warn')).toEqual([expect.stringContaining('blog and shop are linked')])
})

it('a node without a name joins a cluster that it meets by chance only after discovery has finished', () => {
  const { clock, clusters, logger, meet } = setUp({ cluster: undefined })
  clusters.hasSearched = () => false
  meet('blog')
  clock.advance(1000)
  expect([clusters.isDeciding(B), clusters.isMember(B)]).toEqual([true, false])
  clusters.hasSearched = () => true
  clock.advance(1000)
  expect([clusters.isDeciding(B), clusters.isMember(B), clock.pending]).toEqual([false, true, 0])
  expect(logger.messages('warn')).toEqual([expect.stringContaining('now shares its stores with blog')])
})

it('a node without a name is not introduced to a node of another cluster', () => {
  const { clusters, meet } = setUp()
  meet('blog')
  meet('shop', 'member@host')
  meet(undefined, 'script@host')
  expect(clusters.introduces(B, 'member@host')).toBe(true)
  expect([clusters.introduces(B, 'script@host'), clusters.introduces('script@host', B)]).toEqual([false, false])
})
