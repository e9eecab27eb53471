/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import { atom, tuple } from '../../src/erlang/term/index.ts'
import { Cluster } from '../support/cluster.ts'

class Money {
  cents = 5
}

const types = { Money: { is: (it: unknown) => it instanceof Money, encode: () => 5, decode: () => new Money() } }
const sample = () => ({
  rows: [{ id: 1 }],
  pair: tuple(atom('ok'), [1]),
  byName: new Map([['a', [1]]]),
  tags: new Set(['a']),
  bytes: Buffer.from([255]),
  at: new Date(0),
  price: new Money(),
})
type Sample = ReturnType<typeof sample>

function spoil({ rows, pair, byName, tags, bytes, at, price }: Sample): void {
  for (const list of [rows, pair[1], byName.get('a')]) (list as unknown[]).pop()
  tags.clear()
  bytes.fill(0)
  at.setTime(1)
  price.cents = 0
}

describe.each(['its own', 'another'])('a broadcast from %s node', (origin) => {
  it('gives every kind of subscriber its own copy, as it was when it was sent', async () => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a', { types })
    const pubsub = node.pubsub('App')
    const sender =
      origin === 'its own' ? pubsub : (await cluster.start('b', { types, connectTo: node.name })).pubsub('App')
    if (sender !== pubsub) await sender.ready()

    pubsub.subscribe<Sample>('news', { onMessage: spoil })
    const inMailbox = deferred<unknown>()
    pubsub.subscribe('news', { to: node.spawn(async (self) => inMailbox.resolve(await self.receive())) })
    const streams = [pubsub.subscribe<Sample>('news'), pubsub.subscribe<Sample>('n*', { pattern: true })]
    const sent = sample()
    sender.broadcast('news', sent)
    expect(sent).toEqual(sample())
    spoil(sent)

    for (const stream of streams) {
      const { value } = await stream.next()
      expect(value).toEqual(sample())
      spoil(value as Sample)
    }
    expect(await inMailbox.promise).toEqual(sample())
  })
})

it('a dispatcher can edit a message between its recipients', async () => {
  await using cluster = await Cluster.create()
  const pubsub = (await cluster.start('a')).pubsub('App', {
    dispatchers: {
      Count: (recipients, { message }) => {
        for (const recipient of recipients) recipient.deliver(Object.assign(message as number[], [recipient.metadata]))
      },
    },
  })
  const streams = [1, 2].map((metadata) => pubsub.subscribe('news', { metadata }))
  const sent = [0]
  pubsub.broadcast('news', sent, { dispatcher: 'Count' })
  expect([sent, ...(await Promise.all(streams.map(async (it) => (await it.next()).value)))]).toEqual([[0], [1], [2]])
})

it('messages, casts, calls and replies within a node are copied', async () => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a', { types })
  const kept: unknown[] = []
  const keep = (message: unknown) => void kept.push(message)
  const server = await node.start({ handleInfo: keep, handleCast: keep, handleCall: (it) => keep(it) ?? kept })

  const sent = sample()
  node.send(server.pid, sent)
  server.cast(sent as never)
  const reply = server.call(sent as never)
  spoil(sent)
  for (const item of (await reply) as never as Sample[]) spoil(item)
  expect(kept).toEqual([sample(), sample(), sample()])
})

const cycle: Record<string, unknown> = {}
cycle.self = new Map([[1, cycle]])

it.each([
  ['a function', { done() {} }, '.done'],
  ['a symbol', [Symbol()], '[0]'],
  ['an instance of an unregistered class', { price: new Money() }, '.price'],
  ['a sparse array', { holes: new Array(3) }, '.holes'],
  ['a cycle', cycle, ''],
])('a local receiver cannot be sent %s', async (_, message, path) => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  const server = await node.start({ handleCall: () => 1 })
  const error = expect.objectContaining({ code: 'ERR_ENCODE', path })
  expect(() => node.send(server.pid, message)).toThrow(error)
  expect(() => node.pubsub('App').localBroadcast('news', message)).toThrow(error)
  await expect(server.call(message as never)).rejects.toEqual(error)
})
