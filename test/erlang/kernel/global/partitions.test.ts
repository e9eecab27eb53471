import { expect, test } from 'vitest'
import { atom } from '../../../../src/erlang/term/index.ts'
import { GlobalNode, type ScriptedPeer, settle } from './scripted-peer.ts'

const HOUR_MS = 60 * 60 * 1000

/** A node with peers in the same partition. */
async function joined(...names: string[]): Promise<[GlobalNode, ...ScriptedPeer[]]> {
  const ours = new GlobalNode('a@h')
  const peers: ScriptedPeer[] = []
  for (const name of names) {
    const peer = ours.peer(name)
    ours.connect(peer)
    await peer.join()
    peers.push(peer)
  }
  for (const peer of peers) peer.told.length = 0
  return [ours, ...peers]
}

const loss = (from: ScriptedPeer, to: ScriptedPeer, operation = 1) =>
  ({ kind: 'lost_connection', from: from.name, creation: 99n, operation, to: to.name }) as const

test('a lost connection is reported to all known nodes, once', async () => {
  const [ours, b, c, d] = (await joined('b@h', 'c@h', 'd@h')) as [GlobalNode, ScriptedPeer, ScriptedPeer, ScriptedPeer]
  ours.disconnect(b)
  await settle()
  for (const peer of [c, d])
    expect(peer.told).toMatchObject([{ kind: 'lost_connection', from: ours.node.name, to: b.name }])
  const first = c.told.pop()
  ours.connect(b)
  await b.join()
  c.told.length = 0
  ours.disconnect(b)
  const second = await c.hears('lost_connection')
  expect(first?.kind === 'lost_connection' && first.creation === second.creation).toBe(true)
  expect(first?.kind === 'lost_connection' && first.operation < second.operation).toBe(true)
})

test('a connection that another node lost is reported to others, and the lost node is asked to disconnect', async () => {
  const [ours, b, c, d] = (await joined('b@h', 'c@h', 'd@h')) as [GlobalNode, ScriptedPeer, ScriptedPeer, ScriptedPeer]
  b.say(loss(b, c))
  await settle()
  expect(d.told).toMatchObject([{ kind: 'lost_connection', from: b.name, to: c.name }])
  expect(c.told.map(({ kind }) => kind).sort()).toEqual(['lost_connection', 'remove_connection'])
  expect(b.told).toEqual([])
  expect(ours.held).toMatchObject({ known: [b.name, d.name] })
  const text = "'global' at node a@h requested disconnect from node c@h in order to prevent overlapping partitions"
  expect(ours.node.log.messages('warn')).toEqual([text])
  // It disconnects, which is not reported to the others.
  d.told.length = 0
  ours.disconnect(c)
  await settle()
  expect(d.told).toEqual([])
})

test('a report is relayed only once, and older reports from the same node are dropped', async () => {
  const [, b, c, d] = (await joined('b@h', 'c@h', 'd@h')) as [GlobalNode, ScriptedPeer, ScriptedPeer, ScriptedPeer]
  b.say(loss(b, c, 2))
  c.say(loss(b, c, 2))
  b.say(loss(b, c, 1))
  await settle()
  expect(d.told).toHaveLength(1)
  b.say(loss(b, c, 3))
  await settle()
  expect(d.told).toHaveLength(2)
})

test('a report is forgotten after an hour', async () => {
  const [ours, b, c, d] = (await joined('b@h', 'c@h', 'd@h')) as [GlobalNode, ScriptedPeer, ScriptedPeer, ScriptedPeer]
  b.say(loss(b, c))
  await settle()
  ours.disconnect(c)
  ours.node.clock.advance(HOUR_MS - 1)
  b.say(loss(b, c))
  await settle()
  expect(d.told).toHaveLength(1)
  ours.node.clock.advance(1)
  b.say(loss(b, c))
  await settle()
  expect(d.told).toHaveLength(2)
})

test('if this node is the lost one, it asks the reporter to disconnect', async () => {
  const [ours, b] = (await joined('b@h', 'c@h')) as [GlobalNode, ScriptedPeer]
  b.say({ kind: 'lost_connection', from: b.name, creation: 99n, operation: 1, to: ours.node.name })
  expect((await b.hears('remove_connection')).node).toBe(ours.node.name)
})

test('a node that requests disconnection is disconnected, and the others are not informed', async () => {
  const [ours, b, c] = (await joined('b@h', 'c@h')) as [GlobalNode, ScriptedPeer, ScriptedPeer]
  b.say({ kind: 'remove_connection', node: b.name })
  await settle()
  expect(ours.isConnected(b)).toBe(false)
  expect(c.told).toEqual([])
  expect(ours.held).toMatchObject({ known: [c.name] })
  const text = "'global' at node a@h disconnected node b@h in order to prevent overlapping partitions"
  expect(ours.node.log.messages('warn')).toEqual([text])
})

test('a node that asks us to disconnect is disconnected even if we do not know it yet', async () => {
  const [ours, b] = (await joined('b@h')) as [GlobalNode, ScriptedPeer]
  const c = ours.peer('c@h')
  ours.connect(c)
  c.say({ kind: 'remove_connection', node: c.name })
  await settle()
  expect(ours.isConnected(c)).toBe(false)
  expect(b.told).toEqual([])
})

test('a node that does not disconnect when asked is disconnected by us, without a report', async () => {
  const [ours, b, c, d] = (await joined('b@h', 'c@h', 'd@h')) as [GlobalNode, ScriptedPeer, ScriptedPeer, ScriptedPeer]
  b.say(loss(b, c))
  await c.hears('remove_connection')
  expect(ours.isConnected(c)).toBe(true)
  d.told.length = 0
  ours.node.clock.advance(5000)
  await settle()
  expect(ours.isConnected(c)).toBe(false)
  expect(d.told).toEqual([])
  // A node that has connected again since is not disconnected.
  ours.connect(c)
  await c.join()
  b.say(loss(b, c, 2))
  await c.hears('remove_connection')
  ours.disconnect(c)
  ours.connect(c)
  await c.join()
  ours.node.clock.advance(5000)
  await settle()
  expect(ours.isConnected(c)).toBe(true)
  // Neither is a node that has rejoined the cluster through another node.
  b.say(loss(b, c, 3))
  await c.hears('remove_connection')
  await b.newNodes([[c.name, 8]])
  await settle()
  ours.node.clock.advance(5000)
  await settle()
  expect(ours.isConnected(c)).toBe(true)
})

test('a node cannot have a third node disconnected, or impersonate it', async () => {
  const [ours, b, c] = (await joined('b@h', 'c@h')) as [GlobalNode, ScriptedPeer, ScriptedPeer]
  b.say({ kind: 'remove_connection', node: c.name })
  b.cast({ kind: 'in_sync', node: c.name })
  b.cast({
    kind: 'new_nodes',
    node: c.name,
    operations: [],
    external: [],
    nodes: [[atom('x@h'), 8]],
    extra: { version: 8, lock: undefined },
  })
  await settle()
  expect(ours.isConnected(c)).toBe(true)
  expect(ours.held).toMatchObject({ known: [b.name, c.name] })
})

test('disconnect leaves the others connected to each other, and reports no loss', async () => {
  const [ours, b, c] = (await joined('b@h', 'c@h')) as [GlobalNode, ScriptedPeer, ScriptedPeer]
  expect(ours.global.disconnect()).toEqual([b.name.name, c.name.name])
  await settle()
  expect([...b.told, ...c.told]).toEqual([])
  expect([b, c].some((peer) => ours.isConnected(peer))).toBe(false)
  expect(ours.held).toMatchObject({ known: [], sessions: 0 })
})

test('with connectAll off, losses are neither reported nor acted on', async () => {
  const ours = new GlobalNode('a@h', { connectAll: false })
  const [b, c] = [ours.peer('b@h'), ours.peer('c@h')]
  for (const peer of [b, c]) ours.connect(peer)
  b.say(loss(b, c))
  await settle()
  ours.disconnect(b)
  await settle()
  expect(c.told).toEqual([])
  expect(ours.isConnected(c)).toBe(true)
})

test('a lost connection to a BEAM node is left for that node to report', async () => {
  const [ours, lost, other] = (await joined('beam1@h', 'beam2@h')) as [GlobalNode, ScriptedPeer, ScriptedPeer]
  ours.disconnect(lost)
  await settle()
  expect(other.told).toEqual([])
  expect(ours.held).toMatchObject({ known: [other.name] })
})

test.each([
  ['beam@h', ['x@h']],
  ['tsunagi@h', ['x@h', 'y@h']],
])(
  'a peer of %s that still cannot reach %j after a while leaves, because they may be BEAM nodes',
  async (name, members) => {
    const [ours, peer] = (await joined(name)) as [GlobalNode, ScriptedPeer]
    await peer.newNodes(members.map((member) => [ours.peer(member).name, 8]))
    await settle()
    ours.node.clock.advance(21_000)
    await settle()
    expect(peer.told).toEqual([])
    expect(ours.isConnected(peer)).toBe(false)
    expect(ours.node.log.messages('error').join()).toContain('cannot connect to x@h')
  },
)

test('an established member stays if a newcomer that it cannot reach leaves', async () => {
  const [ours, beam] = (await joined('beam@h')) as [GlobalNode, ScriptedPeer]
  const newcomer = ours.peer('new@h')
  for (let attempt = 1; attempt <= 3; attempt++) {
    await beam.newNodes([[newcomer.name, 8]])
    await settle()
    ours.node.clock.advance(14_000)
    beam.say(loss(beam, newcomer, attempt))
    await settle()
  }
  expect(ours.held).toMatchObject({ known: [beam.name] })
  expect(ours.node.log.messages('warn').filter((line) => line.includes('failed to connect'))).toHaveLength(1)
})
