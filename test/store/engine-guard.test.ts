import { expect, it, vi } from 'vitest'
import { NODE_INTERNALS } from '../../src/base/node-argument.ts'
import { atom, tuple } from '../../src/index.ts'
import { ANNOUNCEMENT, packIdentity, STORE_TAG, unpackIdentity } from '../../src/store/engine/engine-identity.ts'
import { EngineGuard } from '../../src/store/engine-guard.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'
import { EVENTUALLY } from '../actors/hosts.ts'
import { clusterOf, roundTrip } from '../calls/support.ts'
import { MemoryCluster } from './memory-engine.ts'

it('keeps excluding a peer with another engine, whatever else the peer sends', async () => {
  const [a, b] = (await clusterOf(2)).nodes
  const engine = new MemoryCluster().factory()
  const store = a.store({ engine })
  b.store({ engine: { ...engine, name: 'other' } })
  await expect.poll(() => store.status.excluded, EVENTUALLY).toMatchObject([{ node: b.name }])

  const likeDown = tuple(atom('other'), 0, atom('process'), tuple(atom('name'), atom(b.name)), atom('normal'))
  b.send({ name: `${store.name}.mesh`, node: a.name }, likeDown)
  await roundTrip(b)
  expect(store.status.excluded).toMatchObject([{ node: b.name }])
})

/** A guard on a server with the id 1, whose peer `b` has announced the same id, and is not among the store's nodes. */
function guardWithPeer() {
  const [clock, serve, followCluster] = [new FakeClock(), vi.fn(), vi.fn()]
  const [end, monitor, unfollow, error, sendToName] = [vi.fn(), vi.fn(), vi.fn(), vi.fn(), vi.fn()]
  const internals = {
    serve: serve.mockReturnValue({ monitor, end }),
    followCluster: followCluster.mockReturnValue(unfollow),
    clusters: { shares: (node: string) => node === 'b' },
    groups: { setStoreId() {} },
    linkTo: () => ({ send: { sendToName } }),
  }
  const host = {
    clock,
    [NODE_INTERNALS]: internals,
    logger: { error },
    whereis() {},
    ping: () => new Promise(() => {}),
  }
  const status = { nodes: [] as string[], server: { id: '1' } }
  const engine = { status: () => status, session: { isValid: true }, ready: async () => {} }
  const guard = EngineGuard.open(host as never, 'shop', 'redis', engine as never) as EngineGuard

  const receive = (message: unknown, from = 'b') => serve.mock.lastCall?.[2](message, atom(from))
  const announce = (identity: object = {}, from = 'b') =>
    receive(tuple(STORE_TAG, ANNOUNCEMENT, packIdentity({ engine: 'redis', serverId: '1', ...identity })), from)
  /** Returns how many peers are excluded after each check. */
  const check = (...lacksThisNode: boolean[]): number[] =>
    lacksThisNode.map((lacksReceiver) => {
      if (lacksReceiver) announce({ lacksReceiver })
      clock.advance(5000)
      return guard.excluded.length
    })
  const leave = () => followCluster.mock.lastCall?.[0].left({ name: 'b' })
  announce()
  return { announce, check, clock, end, engine, error, guard, leave, monitor, receive, sendToName, status, unfollow }
}

it('reports a copy of the server after three checks at which the peer has said that it lacks this node', () => {
  const { check, error } = guardWithPeer()
  expect(check(true, false, false, true, true, true)).toEqual([0, 0, 0, 0, 1, 1])
  expect(error).toHaveBeenCalledOnce()
})

it.each(['the peer is listed', "this node's session is invalid"])('restarts that count when %s', (event) => {
  const { check, engine, status } = guardWithPeer()
  check(true, true)
  if (event === 'the peer is listed') status.nodes = ['b']
  else engine.session.isValid = false
  check(true)

  status.nodes = []
  engine.session.isValid = true
  expect(check(true, true, true)).toEqual([0, 0, 1])
})

it("announces a wiped server's new id, and excludes a peer until it has that id too", () => {
  const { announce, check, guard, sendToName, status } = guardWithPeer()
  status.server.id = '2'
  expect([check(false), unpackIdentity(sendToName.mock.lastCall?.[2][2])?.serverId]).toEqual([[1], '2'])
  announce({ serverId: '2' })
  expect(guard.excluded).toEqual([])
})

it.each(['disconnects', 'closes its store'])('forgets a peer that %s, and ignores other clusters', (event) => {
  const { announce, guard, leave, receive } = guardWithPeer()
  for (const from of ['b', 'outsider']) announce({ engine: 'nats' }, from)
  expect(guard.excluded).toMatchObject([{ node: 'b' }])

  if (event === 'disconnects') leave()
  else receive(tuple(atom('DOWN'), 0, atom('process'), tuple(atom('shop.mesh'), atom('b')), atom('normal')))
  expect(guard.excluded).toEqual([])
})

it('releases its timer, its subscription and its name when it closes', () => {
  const { clock, end, guard, unfollow } = guardWithPeer()
  guard.close()
  expect([clock.pending, unfollow.mock.calls.length, end.mock.calls.length]).toEqual([0, 1, 1])
})

it('monitors and greets a new peer, and tells it that it is missing only while it is', () => {
  const { check, monitor, sendToName, status } = guardWithPeer()
  check(false)
  status.nodes = ['b']
  check(false)
  expect(sendToName.mock.calls.map(([, , message]) => unpackIdentity(message[2])?.lacksReceiver)).toEqual([false, true])
  expect(monitor.mock.calls).toEqual([[{ name: 'shop.mesh', node: 'b' }]])
})

it('logs a mismatch as soon as it is announced, and ignores a malformed announcement', () => {
  const { announce, error, guard } = guardWithPeer()
  announce({ engine: 'nats' })
  announce({ engine: 1 })
  expect([error.mock.calls.length, guard.excluded.length]).toEqual([1, 1])
})
