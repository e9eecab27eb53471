/** @module-tag slow */
import { describe, expect, test } from 'vitest'
import { ASK_INTERVAL_MS, Backing } from '../../../../src/engines/embedded/founding/backing.ts'
import { randomRuns } from '../../../support/random-runs.ts'

/** Nodes with one store, and links that deliver in order. Each end notices the loss of a link by itself. */
class World {
  now = 0
  /** The queue of messages by `from to`, for each end that considers its link up. */
  inboxes = new Map()

  constructor(names, { isCache = false, quorum = names.length } = {}) {
    this.isCache = isCache
    this.quorum = quorum
    this.nodes = names.map((name) => this.#create(name, name))
    for (const a of this.nodes) for (const b of this.nodes) this.connect(a, b)
  }

  #create(name, run) {
    let attempts = 0
    const backing = new Backing(name, run, () => ++attempts)
    return { name, backing, state: 'unopened', isCandidate: true, peers: new Set(), objectsTo: new Set() }
  }

  get founders() {
    return this.nodes.filter((node) => node.isFounder).map(({ name }) => name)
  }

  open(node, openedAt = this.now) {
    Object.assign(node, { state: 'unfounded', openedAt })
    this.advance(node)
  }

  close(node) {
    Object.assign(node, { state: 'unopened', isFounder: false })
    this.advance(node)
  }

  /** A new process takes the name. Nothing proves that the old one has ended. */
  replace(node) {
    for (const other of this.nodes) this.cut(node, other)
    const successor = this.#create(node.name, `${node.name} again`)
    this.nodes[this.nodes.indexOf(node)] = successor
    for (const other of this.nodes) this.connect(successor, other)
    return successor
  }

  connect(a, b) {
    if (a === b || (a.peers.has(b.name) && b.peers.has(a.name))) return
    this.cut(a, b)
    for (const [node, peer] of [
      [a, b],
      [b, a],
    ]) {
      node.peers.add(peer.name)
      this.inboxes.set(`${peer.name} ${node.name}`, [])
    }
    for (const [node, peer] of [
      [a, b],
      [b, a],
    ]) {
      node.backing.connected(peer.name)
      this.advance(node)
    }
  }

  notice(node, peer) {
    if (!node.peers.delete(peer.name)) return
    this.inboxes.delete(`${peer.name} ${node.name}`)
    node.backing.disconnected(peer.name)
    this.advance(node)
  }

  cut(a, b) {
    this.notice(a, b)
    this.notice(b, a)
  }

  advance(node) {
    const view = {
      state: node.state,
      mayRun: node.isCandidate && node.peers.size + 1 >= this.quorum,
      backers: [...node.peers],
      candidate: () => ({ openedAt: node.openedAt, isCache: this.isCache, name: node.name }),
      objection: ({ name }) => (node.objectsTo.has(name) ? 'objects' : undefined),
    }
    if (node.backing.advance(view, this.now)) Object.assign(node, { state: 'founded', isFounder: true })
    for (const { to, message } of node.backing.outbox.splice(0)) {
      if (node.peers.has(to)) this.inboxes.get(`${node.name} ${to}`)?.push(message)
    }
  }

  deliver(from, to) {
    const message = this.inboxes.get(`${from.name} ${to.name}`)?.shift()
    if (message === undefined) return false
    to.backing.receive(from.name, message)
    this.advance(to)
    return true
  }

  /** Delivers all messages without letting time pass. */
  drain() {
    for (let rounds = 0; rounds < 1000; rounds++) {
      const delivered = this.nodes.flatMap((a) => this.nodes.filter((b) => this.deliver(a, b)))
      if (delivered.length === 0) return
    }
    throw new Error('the nodes never stop sending')
  }

  settle() {
    for (let i = 0; i < 3; i++) {
      this.now += ASK_INTERVAL_MS
      for (const node of this.nodes) this.advance(node)
      this.drain()
    }
  }
}

describe('backing', () => {
  test('a lone node founds at once', () => {
    const world = new World(['a'])
    world.open(world.nodes[0])
    expect(world.founders).toEqual(['a'])
  })

  test('a candidate founds after one round trip to nodes that have not opened the store', () => {
    const world = new World(['a', 'b', 'c'])
    const [a, b, c] = world.nodes
    world.open(a)
    for (const [from, to] of [
      [a, b],
      [a, c],
      [b, a],
    ])
      world.deliver(from, to)
    expect(world.founders).toEqual([])
    world.deliver(c, a)
    expect(world.founders).toEqual(['a'])
  })

  test('the oldest of several candidates founds, without waiting for a timer', () => {
    const world = new World(['a', 'b', 'c'])
    for (const [i, openedAt] of [3, 1, 2].entries()) world.open(world.nodes[i], openedAt)
    world.drain()
    expect(world.founders).toEqual(['b'])
  })

  test('candidates that share their backers but not a link do not deadlock', () => {
    const world = new World(['a', 'b', 'x', 'y'], { quorum: 3 })
    const [a, b, x, y] = world.nodes
    world.cut(a, b)
    world.open(a, 1)
    world.open(b, 2)
    world.deliver(a, x)
    world.deliver(b, y)
    world.drain()
    expect(world.founders).toEqual(['a'])
  })

  test('a refused candidate makes way for a younger one', () => {
    const world = new World(['a', 'b', 'c'])
    const [a, b, c] = world.nodes
    c.objectsTo.add('a')
    world.open(a, 1)
    world.open(b, 2)
    world.drain()
    expect(world.founders).toEqual(['b'])
  })

  test('a candidate founds once a refusal has ended', () => {
    const world = new World(['a', 'b'])
    const [a, b] = world.nodes
    b.objectsTo.add('a')
    world.open(a)
    world.settle()
    expect(world.founders).toEqual([])
    b.objectsTo.clear()
    world.settle()
    expect(world.founders).toEqual(['a'])
  })

  test('an opening store answers only when it has opened', () => {
    const world = new World(['a', 'b'])
    const [a, b] = world.nodes
    b.state = 'opening'
    world.open(a, 1)
    world.settle()
    expect(world.founders).toEqual([])
    world.open(b, 2)
    world.drain()
    expect(world.founders).toEqual(['a'])
  })

  test('neither a lost link nor a reused name releases a backer, but a proof does', () => {
    const world = new World(['a', 'b'])
    const [a, b] = world.nodes
    world.open(a)
    world.drain()
    world.open(world.replace(a))
    world.settle()
    expect(world.founders).toEqual([])
    b.backing.pledgeEnded()
    world.settle()
    expect(world.founders).toEqual(['a'])
  })

  test('a candidate does not count the backing of a peer that has restarted since', () => {
    const world = new World(['a', 'b', 'c'], { quorum: 2 })
    const [a, b, c] = world.nodes
    world.open(a)
    world.deliver(a, b)
    world.deliver(b, a)

    const restarted = world.replace(b)
    restarted.objectsTo.add('a')
    world.deliver(a, c)
    world.deliver(c, a)
    world.settle()
    expect(world.founders).toEqual([])

    restarted.objectsTo.clear()
    world.settle()
    expect(world.founders).toEqual(['a'])
  })

  test('a cache is founded again after its founder has disconnected', () => {
    const world = new World(['a', 'b', 'c'], { isCache: true, quorum: 2 })
    const [a, b, c] = world.nodes
    world.open(a)
    world.drain()
    for (const other of [b, c]) world.cut(a, other)
    world.open(b)
    world.drain()
    expect(b.isFounder).toBe(true)
  })

  test('the founder of a cache that has lost its leader backs a new candidate', () => {
    const world = new World(['a', 'b'], { isCache: true })
    const [a, b] = world.nodes
    world.open(a)
    world.settle()
    Object.assign(a, { state: 'unfounded', isFounder: false, isCandidate: false })
    world.open(b)
    world.settle()
    expect(world.founders).toEqual(['b'])
  })

  /** Returns the most founders that existed at once, and the world after all faults have ended. */
  function runSchedule(random, size, quorum) {
    const next = (bound) => random.below(bound)
    const world = new World(['a', 'b', 'c', 'd', 'e'].slice(0, size), { quorum })
    let most = 0
    for (let step = 0; step < 300; step++) {
      const [node, peer] = [world.nodes[next(size)], world.nodes[next(size)]]
      const choice = next(40)
      if (choice < 4 && node.state === 'unopened') world.open(node, next(4))
      else if (choice === 4) world.close(node)
      else if (choice === 5) node.isCandidate = !node.isCandidate
      else if (choice === 6) node.objectsTo[next(2) ? 'add' : 'delete'](peer.name)
      else if (choice < 10) world.notice(node, peer)
      else if (choice < 13) world.connect(node, peer)
      else if (choice === 13) world.now += ASK_INTERVAL_MS
      else if (choice === 14) world.advance(node)
      else world.deliver(node, peer)
      most = Math.max(most, world.founders.length)
    }

    for (const node of world.nodes) {
      node.isCandidate = true
      node.objectsTo.clear()
      for (const peer of world.nodes) world.connect(node, peer)
    }
    for (const node of world.nodes) if (node.state === 'unopened') world.open(node)
    world.settle()
    return { most, world }
  }

  test.each([
    [2, 2],
    [3, 2],
    [4, 3],
    [5, 3],
  ])('%i nodes with a quorum of %i never have two founders, and end with one', (size, quorum) => {
    for (const random of randomRuns(1000)) {
      const { most, world } = runSchedule(random, size, quorum)
      expect(most).toBeLessThanOrEqual(1)
      expect(world.founders).toHaveLength(1)
    }
  })

  test('the schedules find two founders if the required nodes need not overlap', () => {
    expect([...randomRuns(1000)].some((random) => runSchedule(random, 4, 2).most > 1)).toBe(true)
  })
})
