import { expect, it } from 'vitest'
import { PROTOCOL_VERSION } from '../../../src/base/protocol-version.ts'
import { Clusters } from '../../../src/erlang/peers/clusters.ts'
import type { ResolvedNodeOptions } from '../../../src/erlang/peers/node-options.ts'
import type { Peers } from '../../../src/erlang/peers/peers.ts'
import { atom } from '../../../src/erlang/term/index.ts'

const B = 'b@host'

function setUp(given: object = {}) {
  const connector = { peer: atom(B), wanted: true }
  const options = { cluster: 'shop', name: { full: 'a@host' }, ...given } as unknown as ResolvedNodeOptions
  const clusters = new Clusters(options, { find: () => connector, connectors: [connector] } as unknown as Peers)
  const meet = (tag = '', peer = B) => clusters.greeted(peer, { protocol: PROTOCOL_VERSION, version: '2.0.0', tag })
  const meetOld = ([tag = '', ...linkedTags]: string[], peer = B) =>
    clusters.greeted(peer, { protocol: 1, version: '1.x', tag, linkedTags })
  return { clusters, connector, meet, meetOld }
}

it.each([
  ['shop', 'shop', true],
  ['shop', 'blog', false],
  ['shop', undefined, false],
  [undefined, 'shop', false],
  [undefined, undefined, true],
  ['shop', 'shop/test/a/1', false],
  ['shop/test/a/1', 'shop/test/a/', true],
  ['shop/test/a/1', 'blog/test/a/1', false],
])('a node of %s and a node of %s share data: %s', (cluster, tag, shares) => {
  const { clusters, meet } = setUp({ cluster })
  meet(tag)
  expect([clusters.shares(B), clusters.isMember(B), clusters.isForeign(B)]).toEqual([shares, shares, !shares])
})

it.each([
  ['shop', ['shop'], true],
  ['shop', ['blog', 'shop'], true],
  ['shop', [], true],
  [undefined, ['blog'], true],
  [undefined, [], true],
  ['shop', ['blog'], false],
])('for a node of %s, a 1.x node of %j shares nothing, and is a rival: %s', (cluster, tags, isRival) => {
  const { clusters, meetOld } = setUp({ cluster })
  meetOld(tags)
  expect([clusters.shares(B), clusters.isRival(B)]).toEqual([false, isRival])
})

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

it('a redial is refused if a former member now belongs to another cluster', () => {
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
})

it('a node without a name needs one while it keeps a named peer connected', () => {
  const { clusters, connector, meet } = setUp({ cluster: undefined })
  meet('blog')
  expect(clusters.namingProblem).toContain('Set `cluster` to blog')
  clusters.disconnected(B)
  expect(clusters.namingProblem).toContain('Set `cluster` to blog')
  connector.wanted = false
  expect(clusters.namingProblem).toBeUndefined()
})

it('a rival is introduced only to members, and the workers of a test run not to each other', () => {
  const { clusters, meet, meetOld } = setUp()
  meetOld(['shop'])
  meetOld([], 'script@host')
  for (const [name, tag] of Object.entries({ member: 'shop', one: 'blog/test/a/1', two: 'blog/test/a/2' }))
    meet(tag, name)
  expect(['member', 'one', 'script@host'].filter((peer) => clusters.introduces(B, peer))).toEqual(['member'])
  expect(['member', 'two'].filter((peer) => clusters.introduces('one', peer))).toEqual(['member'])
})

it('a node without a name is not introduced to a node of another cluster', () => {
  const { clusters, meet } = setUp()
  meet('blog')
  meet('shop', 'member@host')
  meet(undefined, 'script@host')
  expect(clusters.introduces(B, 'member@host')).toBe(true)
  expect([clusters.introduces(B, 'script@host'), clusters.introduces('script@host', B)]).toEqual([false, false])
})
