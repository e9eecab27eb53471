import { EventEmitter } from 'node:events'
import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { NamespaceChannel } from '../../../src/adapters/socket-io/namespace-channel.ts'
import { deferred } from '../../../src/base/wait.ts'
import { startCluster } from '../../../src/testing/cluster.ts'

async function setUp(isStarted = true) {
  const cluster = await startCluster(1)
  const [node] = cluster.nodes
  const started = deferred<typeof node>()
  const sent: unknown[] = []
  const pubsub = Object.assign(new EventEmitter(), {
    engine: 'mesh',
    closed: false,
    nodes: () => ['member'],
    ready: async () => {},
    count: async () => 0,
    isDetached: () => undefined,
    subscribe: vi.fn(() => ({ close: vi.fn() })),
    directBroadcast: (_node: string, _topic: string, term: unknown) => sent.push(term),
    broadcastFrom(_from: unknown, _topic: string, term: unknown): void {
      if (String(term).includes('invalid')) throw new Error('cannot send')
      sent.push(term)
    },
  })
  vi.spyOn(node, 'pubsub').mockReturnValue(pubsub as never)
  const onSendError = vi.fn()
  const options = { name: 'io', namespace: '/', uid: 'me', events: { nodedown() {} }, onSendError, onWithdrawal() {} }
  const channel = new NamespaceChannel(isStarted ? node : started.promise, options as never)
  const start = (): Promise<void> => {
    started.resolve(node)
    return channel.discovered
  }
  return { channel, onSendError, pubsub, sent, start, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() }
}

it('batches JSON messages, but lets no other message overtake them', async () => {
  await using fixture = await setUp()
  const { channel, sent } = fixture
  for (const term of ['1', '2', 3, '4']) channel.broadcast(term)
  channel.sendTo('member', 'uid', 5)
  channel.broadcast('6')
  await setImmediate()
  expect(sent).toEqual(['[1,2]', 3, '[4]', 5, '[6]'])
})

it('starts a new batch after 16,384 characters', async () => {
  await using fixture = await setUp()
  for (let i = 0; i < 4; i++) fixture.channel.broadcast('1'.repeat(8192))
  await setImmediate()
  expect(fixture.sent).toHaveLength(2)
})

it('loses only the invalid message of a batch', async () => {
  await using fixture = await setUp()
  for (const term of ['1', '"invalid"', '2']) fixture.channel.broadcast(term)
  await setImmediate()
  expect([fixture.sent, fixture.onSendError.mock.calls.length]).toEqual([['[1]', '[2]'], 1])
})

it('holds messages until the node has started, and sends them once', async () => {
  await using fixture = await setUp(false)
  const { channel, sent, start } = fixture
  channel.broadcast(1)
  await start()
  channel.broadcast(2)
  channel.sendTo('member', 'uid', 3)
  expect([sent, channel.connecting]).toEqual([[1, 2, 3], undefined])
})

it('sends its last batch when it closes, and leaves no subscription or listener', async () => {
  await using fixture = await setUp()
  const { channel, pubsub, sent } = fixture
  channel.broadcast('1')
  channel.close()
  expect([sent, pubsub.eventNames()]).toEqual([['[1]'], []])
  expect(pubsub.subscribe.mock.results.map(({ value }) => value.close.mock.calls.length)).toEqual([1, 1])

  pubsub.closed = true
  channel.broadcast(2)
  expect(sent).toHaveLength(1)
})
