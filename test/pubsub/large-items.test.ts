import { beforeEach, describe, expect, it } from 'vitest'
import type { PubSub } from '../../src/pubsub/index.ts'
import { Cluster } from '../support/cluster.ts'

const LARGE = { text: 'x'.repeat(300_000) }
let pubsub: PubSub

beforeEach(async () => {
  const cluster = await Cluster.create()
  pubsub = (await cluster.start('a', { limits: { mailboxBytes: 1_000_000 } })).pubsub('App')
  return () => cluster[Symbol.asyncDispose]()
})

function broadcastTen(): void {
  for (let i = 0; i < 10; i++) pubsub.broadcast('large', LARGE)
}

describe('limits.mailboxBytes bounds', () => {
  it("an iterator's local messages", () => {
    const stream = pubsub.subscribe('large')
    broadcastTen()
    expect([stream.length, stream.dropped]).toEqual([3, 7])
  })

  it('the messages that a subscriber broadcasts while it runs', () => {
    pubsub.subscribe('start', { onMessage: broadcastTen })
    pubsub.broadcast('start', 1)
    expect(pubsub.stats.dropped).toMatchObject({ 'slow-subscriber': 7 })
  })

  it('the messages that wait for an asynchronous schema', () => {
    const schema = {
      '~standard': { version: 1, vendor: 'test', validate: async (value: unknown) => ({ value }) },
    } as const
    const subscription = pubsub.topic('large', schema).subscribe({ onMessage() {} })
    broadcastTen()
    expect(subscription.dropped).toBe(7)
  })

  it("a presence watch's diffs", () => {
    const presence = pubsub.presence({ name: 'App.Presence' })
    const watch = presence.watch('room')
    for (let i = 0; i < 10; i++) presence.track('room', i, LARGE)
    expect([watch.length, watch.dropped]).toEqual([3, 7])
  })
})
