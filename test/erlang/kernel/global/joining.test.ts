/** @module-tag slow */
import { describe, expect, test } from 'vitest'
import { standardMethod } from '../../../../src/erlang/kernel/global/resolve.ts'
import { atom, type Pid, type Term } from '../../../../src/erlang/term/index.ts'
import { GlobalNode, type JoinStep, type ScriptedPeer, settle } from './scripted-peer.ts'

const STEPS: readonly JoinStep[] = [
  'nothing',
  'init_connect',
  'set_lock',
  'lock_set',
  'exchange',
  'no_resolved',
  'resolved',
  'in_sync',
]
const NOTHING = { known: [], pending: [], synced: [], locks: 0, names: 0, watches: 0, syncers: 0, sessions: 0 }

const method = standardMethod('random_exit_name')

/** A node with a peer in the same partition. */
async function joined(names: readonly string[] = ['b@h']): Promise<[GlobalNode, ...ScriptedPeer[]]> {
  const ours = new GlobalNode('a@h')
  const peers: ScriptedPeer[] = []
  for (const name of names) {
    const peer = ours.peer(name)
    ours.connect(peer)
    await peer.join()
    peers.push(peer)
  }
  return [ours, ...peers]
}

function pidOf(peer: { node: GlobalNode['node'] }): Pid {
  return peer.node.system.spawn(async (self) => {
    await new Promise((resolve) => self.signal.addEventListener('abort', resolve))
  })
}

/** A node whose locker has taken the first step of a join. */
async function begun() {
  const ours = new GlobalNode('a@h')
  const peer = ours.peer('b@h')
  ours.connect(peer)
  const theirs = await peer.hears('init_connect')
  peer.cast(peer.initConnect())
  await peer.hears('init_connect_ack')
  // Our locker waits a while for the partner's locker, then starts the join itself.
  ours.node.clock.advance(200)
  return { ours, peer, theirs, lockSet: await peer.hears('lock_set') }
}

describe('joining a partition', () => {
  test('both nodes have all names after the exchange, and the lock is released', async () => {
    const ours = new GlobalNode('a@h')
    await ours.global.registerName('mine', pidOf(ours))
    const peer = ours.peer('b@h')
    const pid = pidOf(peer)
    ours.connect(peer)
    await peer.join('in_sync', { names: [{ name: 'theirs', pid, method }] })
    expect(ours.global.whereisName('theirs')).toEqual(pid)
    expect(ours.held).toMatchObject({ known: [peer.name], synced: [peer.name], pending: [], locks: 0, sessions: 0 })
  })

  test('either node can take the first step', async () => {
    const { ours, peer, theirs, lockSet } = await begun()
    expect(lockSet.set).toBe(true)
    expect(peer.locks).toEqual(['global'])
    peer.cast(peer.lockSet(theirs.sender.tag))
    await peer.hears('exchange')
    peer.cast(peer.exchange(theirs.sender.tag))
    await peer.hears('resolved')
    peer.cast(peer.resolved(theirs.sender.tag))
    await settle()
    expect(ours.held).toMatchObject({ known: [peer.name], locks: 0, sessions: 0 })
  })

  test('a refusal and a request that arrive together are both answered', async () => {
    const { peer, theirs } = await begun()
    peer.cast({ ...peer.lockSet(theirs.sender.tag), set: false } as never)
    peer.cast(peer.lockSet(theirs.sender.tag))
    expect((await peer.hears('lock_set')).set).toBe(true)
    await peer.hears('exchange')
  })

  test('the exchange may arrive before our own lock is known to be set', async () => {
    const ours = new GlobalNode('a@h')
    const peer = ours.peer('b@h')
    ours.connect(peer)
    const theirs = await peer.hears('init_connect')
    peer.cast(peer.initConnect())
    peer.cast(peer.exchange(theirs.sender.tag, [{ name: 'x', pid: pidOf(peer), method }]))
    peer.cast(peer.resolved(theirs.sender.tag))
    await peer.lockerCalls({ kind: 'set_lock', id: peer.lockId(theirs) })
    peer.cast(peer.lockSet(theirs.sender.tag))
    await peer.hears('resolved')
    await settle()
    expect(ours.global.registeredNames()).toEqual(['x'])
  })

  test("the nodes and names of the partner's partition are forwarded, and its nodes are connected", async () => {
    const [ours, b] = (await joined()) as [GlobalNode, ScriptedPeer]
    const [c, d] = [ours.peer('c@h'), ours.peer('d@h')]
    d.dialable = true
    ours.connect(c)
    const pid = pidOf(c)
    await c.join('in_sync', { names: [{ name: 'x', pid, method }], known: [[d.name, 8]] })
    const told = await b.hears('new_nodes')
    expect(told.nodes).toEqual([
      [c.name, 8],
      [d.name, 8],
    ])
    expect(told.operations).toMatchObject([{ kind: 'insert', entry: { name: 'x' } }])
    expect(ours.isConnected(d)).toBe(true)
    expect((await d.hears('in_sync')).node).toBe(ours.node.name)
    expect(ours.held).toMatchObject({ known: [b.name, c.name, d.name] })
  })

  test('a node that joined another node of the partition is connected and gets in_sync', async () => {
    const [ours, b] = (await joined()) as [GlobalNode, ScriptedPeer]
    const c = ours.peer('c@h')
    c.dialable = true
    const pid = pidOf(c)
    await b.newNodes([[c.name, 8]], [{ kind: 'insert', entry: { name: 'x', pid, method } }])
    expect((await c.hears('in_sync')).node).toBe(ours.node.name)
    expect(ours.held).toMatchObject({ known: [b.name, c.name], names: 1 })
    // The node is known already, so there is nothing to join.
    expect(c.told.map(({ kind }) => kind)).toEqual([])
  })

  test('a process that lost its name is killed, even if the resolving node could not reach it', async () => {
    const [ours, b] = (await joined()) as [GlobalNode, ScriptedPeer]
    const own = pidOf(ours)
    await ours.global.registerName('x', own)
    await b.newNodes([], [{ kind: 'insert', entry: { name: 'x', pid: pidOf(b), method } }])
    expect(ours.node.system.isAlive(own)).toBe(false)
  })

  test('a node that considers us part of its partition is joined again if we do not know it', async () => {
    const ours = new GlobalNode('a@h')
    const b = ours.peer('b@h')
    ours.connect(b)
    await b.join('nothing')
    b.cast({ kind: 'in_sync', node: b.name })
    await settle()
    ours.node.clock.advance(5000)
    await b.join()
    expect(ours.held).toMatchObject({ known: [b.name] })
    ours.node.clock.advance(5000)
    await settle()
    expect(b.told).toEqual([])
  })

  test('a node that considers us part of its partition cannot lock the names until we know it', async () => {
    const ours = new GlobalNode('a@h')
    const peer = ours.peer('b@h')
    const lockNames = { kind: 'set_lock', id: { resource: atom('global'), requester: 'registrar' } } as const
    ours.connect(peer)
    expect(await peer.call(lockNames)).toBe(false)
    expect(await peer.call({ kind: 'set_lock', id: { resource: 'invoices', requester: 'app' } })).toBe(true)

    await peer.join()
    expect(await peer.call(lockNames)).toBe(true)
  })

  test("the partner's names are forwarded even if this node already has them", async () => {
    const [ours, member] = await joined()
    const partner = ours.peer('c@h')
    const entry = { name: 'left over', pid: pidOf(partner), method }
    ours.connect(partner)
    ours.service.state.insert(entry, undefined)

    await partner.join('in_sync', { names: [entry] })
    expect((await member?.hears('new_nodes'))?.operations).toEqual([{ kind: 'insert', entry }])
  })

  test('cancelling a join with a node that has joined through another node keeps its names', async () => {
    const [ours, member] = await joined()
    const other = ours.peer('c@h')
    const pid = pidOf(other)
    ours.connect(other)
    const tag = await other.join('init_connect')
    await member?.newNodes([[other.name, 8]], [{ kind: 'insert', entry: { name: 'theirs', pid, method } }])

    other.say({ kind: 'cancel_connect', node: other.name, tag })
    await settle()
    expect(ours.global.whereisName('theirs')).toEqual(pid)
  })

  test('a node that asks to join again is removed first, because it does not know us', async () => {
    const [ours, b] = (await joined()) as [GlobalNode, ScriptedPeer]
    b.told.length = 0
    b.cast(b.initConnect(2))
    await settle()
    expect(ours.held).toMatchObject({ known: [b.name] })
    b.cast(b.initConnect(3))
    expect((await b.hears('init_connect_ack')).tag).toBe(3)
    expect(ours.held).toMatchObject({ known: [], pending: [b.name] })
  })

  test('a node of the partition that cannot be reached is reported as lost to all others', async () => {
    const [ours, b, c] = (await joined(['b@h', 'c@h'])) as [GlobalNode, ScriptedPeer, ScriptedPeer]
    const d = ours.peer('d@h')
    await b.newNodes([[d.name, 8]])
    for (const peer of [b, c]) {
      expect(await peer.hears('lost_connection')).toMatchObject({ from: ours.node.name, to: d.name })
    }
    expect(ours.node.log.messages('warn')).toContain("'global' at a@h failed to connect to d@h")
    expect(ours.held).toMatchObject({ known: [b.name, c.name] })
  })

  test('a node that may not connect to another one leaves the cluster, and reports no loss', async () => {
    const [ours, b] = (await joined()) as [GlobalNode, ScriptedPeer]
    const c = ours.peer('c@h')
    c.dialable = true
    ours.forbidden.add('c@h')
    await b.newNodes([[c.name, 8]])
    await settle()
    expect([b, c].some((peer) => ours.isConnected(peer))).toBe(false)
    expect(b.told).toEqual([])
    expect(ours.held).toEqual(NOTHING)
    expect(ours.node.log.messages('error').join()).toContain('may not connect to c@h')
  })

  test.each(STEPS)('a peer that disconnects after %s leaves nothing behind', async (step) => {
    const ours = new GlobalNode('a@h')
    const peer = ours.peer('b@h')
    ours.connect(peer)
    await peer.join(step, { names: [{ name: 'x', pid: pidOf(peer), method }] })
    ours.disconnect(peer)
    await settle()
    expect(ours.held).toEqual(NOTHING)
    // It comes back, and joins as if for the first time.
    peer.told.length = 0
    ours.connect(peer)
    await peer.join()
    expect(ours.held).toMatchObject({ known: [peer.name], synced: [peer.name], locks: 0, sessions: 0 })
  })

  test('many peers that disconnect after different steps leave nothing behind', async () => {
    const ours = new GlobalNode('a@h')
    const before = ours.node.system.counts
    for (let i = 0; i < 200; i++) {
      const peer = ours.peer(`p${i}@h`)
      ours.connect(peer)
      await peer.join(STEPS[i % STEPS.length] as JoinStep, { names: [{ name: i, pid: pidOf(peer), method }] })
      ours.disconnect(peer)
    }
    await settle()
    expect(ours.held).toEqual(NOTHING)
    expect(ours.node.system.counts).toEqual(before)
    expect(ours.node.clock.pending).toBe(0)
  })

  test.each(STEPS)('while a peer hangs after %s, other nodes get replies', async (step) => {
    const ours = new GlobalNode('a@h')
    const [peer, other] = [ours.peer('b@h'), ours.peer('c@h')]
    ours.connect(peer)
    await peer.join(step)
    ours.connect(other)
    await other.hears('init_connect')
    expect(await other.call(atom('get_known'))).toBeInstanceOf(Array)
    expect(await other.call({ kind: 'set_lock', id: { resource: 'r', requester: 1 } })).toBe(true)
    expect(typeof (await other.call({ kind: 'set_lock', id: { resource: atom('global'), requester: 1 } }))).toBe(
      'boolean',
    )
  })

  test('a name conflict is resolved by the node with the lesser name', async () => {
    const ours = new GlobalNode('a@h')
    const mine = pidOf(ours)
    await ours.global.registerName('x', mine)
    const peer = ours.peer('b@h')
    const pid = pidOf(peer)
    ours.connect(peer)
    await peer.join('no_resolved', { names: [{ name: 'x', pid, method }] })
    // The process of the lesser node keeps the name. The peer is notified, and its own process was killed.
    await settle()
    expect(peer.node.system.isAlive(pid)).toBe(false)
    expect(ours.global.whereisName('x')).toEqual(mine)
  })

  test('a resolve function runs on the node of its process; if it fails there, the partner keeps the name', async () => {
    const [ours, b] = (await joined(['b@h'])) as [GlobalNode, ScriptedPeer]
    const own = pidOf(b)
    await ours.global.registerName('x', own)
    const c = ours.peer('c@h')
    const pid = pidOf(c)
    ours.connect(c)
    await c.join('in_sync', { names: [{ name: 'x', pid, method }] })
    expect(ours.asked).toMatchObject([['b@h', 'global', 'resolve_it', method, 'x', pid, own]])
    expect(ours.global.whereisName('x')).toEqual(pid)
    const told = await b.hears('new_nodes')
    expect(told.operations).toMatchObject([{ kind: 'insert', entry: { name: 'x' } }])
  })

  test('a partner in another state restarts the exchange', async () => {
    const ours = new GlobalNode('a@h')
    const peer = ours.peer('b@h')
    ours.connect(peer)
    const first = await peer.hears('init_connect')
    peer.cast(peer.initConnect(1))
    await peer.hears('init_connect_ack')
    peer.say({ kind: 'cancel_connect', node: peer.name, tag: first.sender.tag })
    const second = await peer.hears('init_connect')
    expect(second.sender.tag).not.toBe(first.sender.tag)
    // The same happens after an acknowledgment with unknown tags.
    peer.cast(peer.initConnect(2))
    await peer.hears('init_connect_ack')
    peer.say({ kind: 'init_connect_ack', node: peer.name, tag: 4711, senderTag: 4712 })
    await peer.hears('cancel_connect')
    const third = await peer.hears('init_connect')
    peer.told.unshift(third)
    await peer.join()
    expect(ours.held).toMatchObject({ known: [peer.name], locks: 0, sessions: 0 })
  })

  test.each([
    [
      'the partner',
      (_ours: GlobalNode, _b: ScriptedPeer, c: ScriptedPeer) => {
        c.say({ kind: 'lost_connection', from: c.name, creation: 1, operation: 1, to: atom('d@h') })
      },
    ],
    ['our partition', (ours: GlobalNode, b: ScriptedPeer) => ours.disconnect(b)],
  ])('when %s loses a node before the names are compared, they are exchanged again', async (_, lose) => {
    const [ours, b] = (await joined()) as [GlobalNode, ScriptedPeer]
    await ours.global.registerName('x', pidOf(b))
    ours.answer = () => new Promise(() => {})
    const c = ours.peer('c@h')
    ours.connect(c)
    await c.join('exchange', { names: [{ name: 'x', pid: pidOf(c), method }] })
    await settle()
    expect(ours.asked).toHaveLength(1)
    lose(ours, b, c)
    await c.hears('cancel_connect')
    await c.join()
    expect(ours.held).toMatchObject({ locks: 0, sessions: 0 })
    expect(ours.service.state.known.has(c.name)).toBe(true)
  })

  test('messages of an earlier exchange are ignored', async () => {
    const ours = new GlobalNode('a@h')
    const peer = ours.peer('b@h')
    ours.connect(peer)
    const { tag } = (await peer.hears('init_connect')).sender
    const names = [{ name: 'x', pid: pidOf(peer), method }]
    for (const stale of [0, undefined, 'text', (tag as number) + 1] as Term[]) {
      peer.cast(peer.lockSet(stale))
      peer.cast(peer.exchange(stale, names))
      peer.cast(peer.resolved(stale, [{ kind: 'insert', entry: names[0] as never }]))
      peer.say({ kind: 'cancel_connect', node: peer.name, tag: stale })
    }
    await settle()
    expect(ours.held).toMatchObject({ names: 0, locks: 0, known: [] })
  })

  test('a node older than OTP 25 is disconnected at once, with a reason in the log', async () => {
    const ours = new GlobalNode('a@h')
    const peer = ours.peer('b@h')
    ours.connect(peer)
    peer.cast(peer.initConnect(1, 6))
    await settle()
    expect(ours.isConnected(peer)).toBe(false)
    expect(ours.node.log.messages('error').join()).toContain('speaks version 6')
    expect(ours.held).toEqual(NOTHING)
  })

  test('a node with version 7 gets messages without confirmations and tags', async () => {
    const ours = new GlobalNode('a@h')
    const peer = ours.peer('b@h')
    ours.connect(peer)
    const theirs = await peer.hears('init_connect')
    peer.cast(peer.initConnect(1, 7))
    await peer.lockerCalls({ kind: 'set_lock', id: peer.lockId(theirs) })
    peer.cast(peer.lockSet())
    expect(await peer.hears('lock_set')).toMatchObject({ set: true, tag: [] })
    peer.cast(peer.exchange(theirs.sender.tag))
    await peer.hears('resolved')
    peer.cast(peer.resolved(theirs.sender.tag))
    await settle()
    await peer.lockerCalls({ kind: 'del_lock', id: peer.lockId(theirs) })
    await settle()
    expect(peer.told.map(({ kind }) => kind)).toEqual(['exchange'])
    expect(ours.held).toMatchObject({ known: [peer.name], locks: 0, sessions: 0 })
  })

  test('a newer node gets messages in our version', async () => {
    const ours = new GlobalNode('a@h')
    const peer = ours.peer('b@h')
    ours.connect(peer)
    await peer.hears('init_connect')
    peer.cast(peer.initConnect(1, 9))
    expect((await peer.hears('init_connect_ack')).senderTag).toBe(1)
  })

  test('hidden nodes do not participate', async () => {
    const ours = new GlobalNode('a@h')
    const peer = ours.peer('b@h')
    ours.connect(peer, { hidden: true })
    peer.cast(peer.initConnect())
    peer.cast({
      kind: 'new_nodes',
      node: peer.name,
      operations: [],
      external: [],
      nodes: [[atom('x@h'), 8]],
      extra: { version: 8, lock: undefined },
    })
    await settle()
    expect(peer.told).toEqual([])
    expect(ours.held).toEqual(NOTHING)
  })

  test('with connectAll off, the node joins no partition, whichever side starts', async () => {
    const ours = new GlobalNode('a@h', { connectAll: false })
    const peer = ours.peer('b@h')
    ours.connect(peer)
    peer.cast(peer.initConnect())
    await settle()
    expect(peer.told).toEqual([])
    ours.disconnect(peer)
    expect(ours.held).toEqual(NOTHING)
  })
})
