/** @module-tag slow */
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

async function expectOverflow(iterator: AsyncIterator<unknown>, buffered: number): Promise<void> {
  for (let i = 0; i < buffered; i++) expect((await iterator.next()).done).toBe(false)
  await expect(iterator.next()).rejects.toMatchObject({ code: 'ERR_LIMIT' })
}

describe('limits.mailboxBytes bounds', () => {
  it("an iterator's local messages, which it holds once with the other iterators", async () => {
    const streams = [pubsub.subscribe('large'), pubsub.subscribe('large')]
    broadcastTen()
    for (const stream of streams) await expectOverflow(stream, 4)
    expect([pubsub.stats.subscriptions, pubsub.stats.dropped]).toEqual([0, { 'slow-subscriber': 2 }])
  })

  it('the messages that a subscriber broadcasts while it runs', async () => {
    const stream = pubsub.subscribe('large')
    const callback = pubsub.subscribe('large', { onMessage() {} })
    pubsub.subscribe('start', { onMessage: broadcastTen })
    pubsub.broadcast('start', 1)
    expect(callback.dropped).toBe(7)
    await expectOverflow(stream, 0)
  })

  it('the messages that wait for an asynchronous schema', () => {
    const schema = {
      '~standard': { version: 1, vendor: 'test', validate: async (value: unknown) => ({ value }) },
    } as const
    const subscription = pubsub.topic('large', schema).subscribe({ onMessage() {} })
    broadcastTen()
    expect(subscription.dropped).toBe(7)
  })

  it("a presence watch's diffs", async () => {
    const presence = pubsub.presence({ name: 'App.Presence' })
    const watch = presence.watch('room')
    for (let i = 0; i < 10; i++) presence.track('room', i, LARGE)
    await expectOverflow(watch, 4)
  })
})
