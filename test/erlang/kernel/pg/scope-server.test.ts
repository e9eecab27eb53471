/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { Callbacks } from '../../../../src/base/events.ts'
import { defaultLimits } from '../../../../src/base/limits.ts'
import type { ClusterGroups } from '../../../../src/erlang/kernel/mesh/cluster-groups.ts'
import type { PgEvent } from '../../../../src/erlang/kernel/pg/groups.ts'
import { PgScopeRegistry } from '../../../../src/erlang/kernel/pg/pg-scope.ts'
import { ScopeServer } from '../../../../src/erlang/kernel/pg/scope-server.ts'
import { ourFlags } from '../../../../src/erlang/link/flags.ts'
import type { Link } from '../../../../src/erlang/link/link.ts'
import type { NodeCore } from '../../../../src/erlang/peers/node-core.ts'
import { termKey } from '../../../../src/erlang/term/equal.ts'
import { atom, type Pid, type Term, tuple } from '../../../../src/erlang/term/index.ts'
import { FakeNetwork, type FakeNode } from '../../process/network.ts'
import { idle } from '../../process/observe.ts'

const NAME = atom('pg')
const G = termKey('g')

/** The part of a node that a scope needs, with links over a fake network. */
function hostOf(
  node: FakeNode,
  peers: FakeNode[],
  { ours = false, upSince = undefined as number | undefined } = {},
): NodeCore {
  const linkTo = (peer: FakeNode): Link => {
    const send = (to: { readonly pid: Pid } | { readonly name: string }, message: Term): boolean =>
      node.system.send('pid' in to ? to.pid : { name: to.name, node: peer.name }, message)
    return {
      peer: peer.name,
      peerCreation: 7,
      flags: ourFlags(),
      send: {
        sendToName: (_: Pid, name: { name: string }, message: Term) => send(name, message),
        sendToPid: (_: Pid, pid: Pid, message: Term) => send({ pid }, message),
      },
    } as unknown as Link
  }
  const links = new Map(peers.map((peer) => [peer.name, linkTo(peer)]))
  const { clock, log: logger, system: processes } = node
  const options = { clock, logger, limits: defaultLimits }
  return {
    self: node.name,
    creation: 7,
    options,
    processes,
    peers: {
      links: [...links.values()],
      linkTo: (name: typeof NAME) => links.get(name),
      find: () => ({ ours, upSince }),
    },
  } as unknown as NodeCore
}

async function settle(): Promise<void> {
  for (let turn = 0; turn < 10; turn++) await Promise.resolve()
}

function serve(node: FakeNode, peers: FakeNode[], events: PgEvent[] = []): ScopeServer {
  const server = new ScopeServer(NAME, hostOf(node, peers), { shows: () => true })
  server.events = { changed: (list) => void events.push(...list), down() {} }
  return server
}

describe('polling for a scope that a peer lacks', () => {
  /** Opens a scope on a connection of the given age. Returns a function that counts the polls in the next period. */
  async function open(ageMs: number, ours = false): Promise<(periodMs: number) => Promise<number>> {
    const network = new FakeNetwork()
    const [a, b] = [network.node('a@host'), network.node('b@host')]
    const core = hostOf(a, [b], { ours, upSince: a.clock.now() })
    const filter = { shows: () => true, changed: new Callbacks() } as unknown as ClusterGroups
    const registry = new PgScopeRegistry(core, filter, undefined)
    for (const link of core.peers.links) registry.up(link)
    a.clock.advance(ageMs)
    registry.scope(NAME)
    await settle()

    const polls = () => a.sent.filter((name) => name === 'monitor').length
    return async (periodMs) => {
      const before = polls()
      for (let ms = 0; ms < periodMs; ms += 50) {
        a.clock.advance(50)
        await settle()
      }
      return polls() - before
    }
  }

  // The backoff's delays are random, and average 2.5 seconds.
  it('happens every 250 ms for the first 30 seconds of a connection, and then backs off', async () => {
    const pollsIn = await open(1000)
    for (let ms = 1000; ms < 30_000; ms += 250) expect(await pollsIn(250)).toBeGreaterThan(0)
    expect(await pollsIn(20_000)).toBeLessThan(40)
  })

  it('backs off from the start on an old connection', async () => {
    expect(await (await open(30_000))(20_000)).toBeLessThan(40)
  })

  it('backs off from the start for a Tsunagi node, which announces its scopes', async () => {
    expect(await (await open(0, true))(20_000)).toBeLessThan(40)
  })
})

describe('the server of a scope', () => {
  it("keeps nothing after a thousand failed attempts to find a peer's scope", async () => {
    const network = new FakeNetwork()
    const [a, b] = [network.node('a@host'), network.node('b@host')]
    serve(a, [b])
    await settle()
    const { references } = a.system.counts
    for (let time = 0; time < 1000; time++) {
      a.clock.advance(5000)
      await settle()
    }
    expect(a.sent.filter((name) => name === 'monitor').length).toBeGreaterThan(1000)
    expect(a.system.counts).toMatchObject({ references })
    expect(b.system.counts).toMatchObject({ references: 0 })
    expect([a.clock.pending, a.log.lines.length]).toEqual([1, 0])
  })

  it('keeps nothing of hundreds of scopes and members that came and went', async () => {
    const network = new FakeNetwork()
    const [a, b] = [network.node('a@host'), network.node('b@host')]
    const events: PgEvent[] = []
    const mine = serve(a, [b], events)
    const waiter = a.system.spawn(idle)
    mine.join(G, { name: 'g', pids: [waiter] })
    const before = a.system.counts
    for (let time = 0; time < 300; time++) {
      const theirs = serve(b, [a])
      const member = b.system.spawn(idle)
      theirs.join(G, { name: 'g', pids: [member, member] })
      await settle()
      a.clock.advance(1000)
      await settle()
      expect(mine.groups.members(G)).toHaveLength(3)
      expect(theirs.groups.members(G)).toHaveLength(3)
      b.system.exit(member, atom('gone'))
      await settle()
      expect(mine.groups.members(G)).toEqual([waiter])
      theirs.close()
      await settle()
    }
    // A process that is in a group twice leaves it twice.
    expect(events).toHaveLength(901)
    expect(a.system.counts.references).toBeLessThanOrEqual(before.references + 1)
    expect(b.system.counts).toMatchObject({ references: 0, processes: 0, names: 0 })
    expect(b.clock.pending).toBe(0)
    mine.close()
    await settle()
    expect(a.system.counts).toMatchObject({ references: 0, processes: 1, names: 0 })
    expect(a.clock.pending).toBe(0)
    expect([...a.log.lines, ...b.log.lines]).toEqual([])
  })

  it('drops a peer with its link, even while listeners are notified', async () => {
    const network = new FakeNetwork()
    const [a, b] = [network.node('a@host'), network.node('b@host')]
    const events: PgEvent[] = []
    const mine = serve(a, [b], events)
    const theirs = serve(b, [a])
    theirs.join(G, { name: 'g', pids: [b.system.spawn(idle)] })
    await settle()
    expect(mine.groups.members(G)).toHaveLength(1)
    network.cut(a, b)
    expect(mine.groups.members(G)).toEqual([])
    mine.down(b.name)
    theirs.down(a.name)
    expect(events.map(({ type }) => type)).toEqual(['join', 'leave'])
    expect([a.clock.pending, b.clock.pending]).toEqual([0, 0])
    theirs.join(G, { name: 'g', pids: [b.system.spawn(idle)] })
    await settle()
    expect(a.system.counts.references).toBe(0)
  })

  it('accepts a DOWN only from its own node', async () => {
    const network = new FakeNetwork()
    const [a, b] = [network.node('a@host'), network.node('b@host')]
    const mine = serve(a, [b])
    const theirs = serve(b, [a])
    theirs.join(G, { name: 'g', pids: [b.system.spawn(idle)] })
    await settle()
    // The peer knows the reference of its monitor, but can only send a DOWN about itself.
    for (let id = 0; id < 20; id++) {
      const ref = tuple(atom('DOWN'), id, atom('process'), theirs.pid, atom('noproc'))
      b.system.send({ name: 'pg', node: a.name }, ref)
    }
    await settle()
    expect(mine.groups.members(G)).toHaveLength(1)
  })
})
