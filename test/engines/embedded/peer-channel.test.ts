import { expect, it, vi } from 'vitest'
import { TsunagiError } from '../../../src/base/errors.ts'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import { clientSuffix, createSecret } from '../../../src/engines/embedded/incarnation.ts'
import { PeerChannel } from '../../../src/engines/embedded/peer-channel.ts'
import type { ReplicaMessage } from '../../../src/engines/embedded/replication/log/messages.ts'
import { atom, tuple } from '../../../src/erlang/term/index.ts'
import { ANNOUNCEMENT, packIdentity, STORE_TAG } from '../../../src/store/engine/engine-identity.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const SECRET = createSecret()
const MESSAGE: ReplicaMessage = { kind: 'read-index', id: 7 }
const B = atom('b')

/** A channel that is connected to the node `b`. */
function setUp() {
  const clock = new FakeClock()
  const events: string[] = []
  const record = (event: string) => () => void events.push(event)
  const state = { isMember: true, shares: true, wasPaused: false }
  const [sendToName, warn] = [vi.fn(), vi.fn()]
  const serve = vi.fn().mockReturnValue({ end: record('ended') })
  const followCluster = vi.fn().mockReturnValue(record('unsubscribed'))
  const onExitNotice = vi.fn().mockReturnValue(() => {})
  const internals = {
    clock,
    serve,
    followCluster,
    onExitNotice,
    lostWhileFrozen: record('lost while frozen'),
    linkTo: () => ({ send: { sendToName }, featureValue: () => undefined }),
    clusters: {
      isMember: () => state.isMember,
      shares: () => state.shares,
    },
  }
  const context = {
    clock,
    host: { [NODE_INTERNALS]: internals },
    logger: { warn, error: warn },
    name: 'shop',
    options: { heartbeat: 1000 },
  }
  const peers = new Map([['b', { client: `b${clientSuffix(SECRET)}` }]])
  const peerExited = vi.fn()
  const replica = {
    peers,
    options: {},
    handshake: { greet: record('up') },
    peerDown: record('down'),
    peerExited,
    voters: { all: [] },
  }
  const channel = new PeerChannel(context as never, replica as never, {
    handle: (event) => event(clock.now()),
    checkLock() {},
    wasPaused: () => state.wasPaused,
    received: record('received'),
    noticeReceived: (_, kind) => events.push(kind),
  })
  channel.join()
  const receive = (message: unknown) => serve.mock.lastCall?.[2](message, B)
  const leave = () => followCluster.mock.lastCall?.[0].left(B)
  const reveal = (secret: Uint8Array) => onExitNotice.mock.lastCall?.[0](secret)
  return { channel, clock, events, leave, peerExited, peers, reveal, receive, sendToName, state, warn }
}

it.each([true, false])('a peer that has missed a message is down for a heartbeat (still connected: %s)', (isMember) => {
  const { channel, clock, events, sendToName, state } = setUp()
  sendToName.mockImplementation(() => {
    throw new TsunagiError('ERR_LINK_FULL', 'full')
  })
  channel.sendNotice('b', 'full', new Uint8Array())
  channel.send('b', MESSAGE)
  clock.advance(999)
  expect(events.splice(0)).toEqual(['down'])
  state.isMember = isMember
  clock.advance(1)
  expect(events).toEqual(isMember ? ['up'] : [])
})

it('messages are exchanged only within the cluster, and unknown kinds are ignored', () => {
  const { channel, events, receive, sendToName, state } = setUp()
  channel.send('b', MESSAGE)
  for (const kind of ['full', 'quota'] as const) channel.sendNotice('b', kind, new Uint8Array())
  const messages = sendToName.mock.calls.map(([, , message]) => message)
  messages.push(tuple(STORE_TAG, 1, new Uint8Array()))

  for (const isMember of [true, false]) {
    state.isMember = isMember
    for (const message of messages) receive(message)
  }
  Object.assign(state, { isMember: true, shares: false })
  receive(messages[0])
  channel.send('b', MESSAGE)
  expect([events, sendToName.mock.calls.length]).toEqual([['received', 'full', 'quota'], 3])
})

it('a peer that sends invalid messages is excluded, with one warning per connection', () => {
  const { channel, events, leave, receive, warn } = setUp()
  for (let connection = 1; connection <= 2; connection++) {
    for (let i = 0; i < 2; i++) receive(tuple(STORE_TAG, 2, Buffer.from([255])))
    expect([channel.excluded.has('b'), warn.mock.calls.length]).toEqual([true, connection])
    leave()
    expect([channel.excluded.size, events.splice(0)]).toEqual([0, ['down', 'down', 'down']])
  }
})

it('a node reports a peer that it lost while paused, if that peer had the store open', () => {
  const { events, leave, peers, state } = setUp()
  state.wasPaused = true
  leave()
  peers.clear()
  leave()
  expect(events).toEqual(['lost while frozen', 'down', 'down'])
})

it('a closed channel has ended its subscriptions and its process', () => {
  const { channel, events } = setUp()
  channel.close()
  expect(events).toEqual(['unsubscribed', 'ended'])
})

it('a peer that announces another engine is excluded, and other messages do not readmit it', () => {
  const { channel, receive, sendToName } = setUp()
  receive(tuple(STORE_TAG, ANNOUNCEMENT, packIdentity({ engine: 'redis' })))
  channel.send('b', MESSAGE)
  receive(sendToName.mock.lastCall?.[2])
  expect(channel.excluded.get('b')).toContain('redis')
})

it.each(['before', 'after'])("only a peer's own secret proves its exit, %s its link has closed", (when) => {
  for (const secret of [createSecret(), SECRET]) {
    const { clock, leave, peerExited, peers, reveal } = setUp()
    const client = peers.get('b')?.client
    if (when === 'before') reveal(secret)
    expect(peerExited).not.toHaveBeenCalled()
    leave()
    peers.delete('b')
    if (when === 'after') reveal(secret)
    clock.advance(2)
    expect(peerExited.mock.calls.map(([exited]) => exited)).toEqual(secret === SECRET ? [client] : [])
  }
})

it("a peer's secret says nothing about its next incarnation", () => {
  const { clock, leave, peerExited, peers, reveal } = setUp()
  reveal(SECRET)
  peers.set('b', { client: `b${clientSuffix(createSecret())}` })
  leave()
  clock.advance(10_000)
  expect(peerExited).not.toHaveBeenCalled()
})
