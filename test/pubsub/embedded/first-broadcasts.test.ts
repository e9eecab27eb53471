/** @module-tag slow */
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import { Cluster, event } from '../../support/cluster.ts'
import { Inbox } from '../inbox.ts'

const NAME = 'First.PubSub'

let cluster: Cluster
let a: TsunagiNode
let b: TsunagiNode
let inboxes: Inbox[]

/** Two connected nodes with subscribers. */
beforeEach(async () => {
  cluster = await Cluster.create()
  a = await cluster.start('a')
  b = await cluster.start('b', { connectTo: a.name })
  await b.ready()
  inboxes = [a, b].map((node) => new Inbox(node.pubsub(NAME), 't'))
  await a.pubsub(NAME).ready()
})

afterEach(async () => {
  await cluster[Symbol.asyncDispose]()
})

describe('the first broadcasts of a pub/sub', () => {
  it('reach already connected nodes, in order and unchanged', async () => {
    const c = await cluster.start('c', { connectTo: a.name })
    await c.ready({ nodes: 2 })
    const pubsub = c.pubsub(NAME)
    const order = { id: 1 }
    pubsub.broadcast('t', order)
    order.id = 0
    pubsub.broadcast('t', { id: 2 })
    await pubsub.ready({ nodes: 2 })
    pubsub.broadcast('t', { id: 3 })
    for (const inbox of inboxes) expect(await inbox.atLeast(3)).toEqual([{ id: 1 }, { id: 2 }, { id: 3 }])
  })

  it('reach the peers of the node that a new node connects to', async () => {
    const c = await cluster.start('c', { connectTo: a.name })
    c.pubsub(NAME).broadcast('t', 'hello')
    for (const inbox of inboxes) expect(await inbox.atLeast(1)).toEqual(['hello'])
  })

  it.each(['leave', 'close'] as const)('are sent before a node stops with %s', async (end) => {
    const c = await cluster.start('c', { connectTo: a.name })
    c.pubsub(NAME).broadcast('t', 'goodbye')
    await c[end]()
    for (const inbox of inboxes) expect(await inbox.atLeast(1)).toEqual(['goodbye'])
  })

  it('do not reach a node that joins later', async () => {
    const c = await cluster.start('c', { connectTo: a.name })
    await c.ready({ nodes: 2 })
    c.pubsub('Late.PubSub').broadcast('t', 'early')
    await c.pubsub('Late.PubSub').ready({ nodes: 0 })
    const late = new Inbox(a.pubsub('Late.PubSub'), 't')
    await c.pubsub('Late.PubSub').ready()
    c.pubsub('Late.PubSub').broadcast('t', 'now')
    expect(await late.atLeast(1)).toEqual(['now'])
  })

  it('reach subscribers only once if they are retained, even with replay', async () => {
    const replaying = new Inbox(a.pubsub(NAME), 't', { replay: true })
    const c = await cluster.start('c', { connectTo: a.name })
    c.pubsub(NAME).broadcast('t', 'kept', { retain: true })
    c.pubsub(NAME).broadcast('t', 'end')
    for (const inbox of [...inboxes, replaying]) expect(await inbox.including('end')).toEqual(['kept', 'end'])
  })
})

describe('discovered', () => {
  it('waits for the connectTo nodes and their peers', async () => {
    const c = await cluster.start('c', { connectTo: a.name })
    expect(await c.discovered()).toBe(true)
    expect(c.nodes().sort()).toEqual([a.name, b.name])
  })

  it('does not wait again for an unreachable node, and resolves for a standalone node', async () => {
    const c = await cluster.start('c', { connectTo: 'gone@127.0.0.1' })
    // The peers are read at the failure, because the node may be dialing again when discovery ends.
    const peers = event(c, 'connect-failed').then(() => c.peers())
    expect(await c.discovered()).toBe(true)
    expect([c.nodes(), await peers]).toMatchObject([[], [{ state: 'waiting' }]])
  })
})
