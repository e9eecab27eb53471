import { expect, it, vi } from 'vitest'
import * as pubsub from '../../src/engines/nats/pubsub/index.ts'
import * as store from '../../src/engines/nats/store/index.ts'
import * as today from '../../src/index.ts'
import type { PubSub } from '../../src/pubsub/pubsub.ts'
import type { Store } from '../../src/store/store.ts'
import { Cluster } from '../support/cluster.ts'
import { NatsServer } from '../support/nats-server.ts'
import { describeTools } from '../support/tools.ts'
import { describeReleased, requireReleased } from './build.ts'

const wait = { timeout: 30_000 }
const seen = (check: () => void) => vi.waitFor(check, { timeout: 25_000, interval: 20 })

describeReleased('nodes of the released build and of today on one NATS server', (released) => {
  const builds = () => [
    { title: 'a', startNode: today.startNode, pubsub: pubsub.nats, store: store.nats },
    {
      title: 'b',
      startNode: released.startNode,
      pubsub: (requireReleased('tsunagi/pubsub/nats') as typeof pubsub).nats,
      store: (requireReleased('tsunagi/store/nats') as typeof store).nats,
    },
  ]

  describeTools('with nats-server', ['nats-server'], () => {
    it('share a bucket, its leases and versions', async () => {
      await using server = await NatsServer.start('jetstream: { store_dir: "js" }')
      await using cluster = await Cluster.create()
      const [ours, theirs] = (await Promise.all(
        builds().map(async ({ title, startNode, store }) => {
          const node = await cluster.start(title, {}, startNode)
          return node.store({ engine: store({ servers: server.address, storage: 'memory' }) })
        }),
      )) as [Store, Store]
      await Promise.all([ours.ready(wait), theirs.ready(wait)])
      for (const [writer, reader] of [
        [ours, theirs],
        [theirs, ours],
      ] as const) {
        await writer.put('k', { celsius: 21.5 }, wait)
        await seen(() => expect(reader.peek('k')).toEqual({ celsius: 21.5 }))
        await reader.delete('k', wait)
        await seen(() => expect(writer.has('k')).toBe(false))
      }
      const computed = vi.fn(async () => 'once')
      const values = await Promise.all([ours, theirs, ours, theirs].map((it) => it.get('c', computed, wait)))
      expect([values, computed.mock.calls.length]).toEqual([['once', 'once', 'once', 'once'], 1])
      await Promise.all([ours, theirs, ours, theirs].map((it) => it.update('n', (n) => Number(n ?? 0) + 1, wait)))
      await seen(() => expect([ours.peek('n'), theirs.peek('n')]).toEqual([4, 4]))
    })

    it('share topics, counts and presence', async () => {
      await using server = await NatsServer.start()
      await using cluster = await Cluster.create()
      const [ours, theirs] = (await Promise.all(
        builds().map(async ({ title, startNode, pubsub }) => {
          const node = await cluster.start(title, {}, startNode)
          return node.pubsub('App', { engine: pubsub({ servers: server.address }) })
        }),
      )) as [PubSub, PubSub]
      const subscriptions = [ours, theirs].map((it) => it.subscribe('news'))
      const presences = [ours, theirs].map((it) => it.presence({ name: 'App.Presence', broadcastPeriod: 50 }))
      await Promise.all([ours.ready({ nodes: 1, ...wait }), theirs.ready({ nodes: 1, ...wait })])
      ours.broadcast('news', 1)
      for (const subscription of subscriptions) expect((await subscription.next()).value).toBe(1)
      for (const it of [ours, theirs]) expect([...(await it.count('news', wait)).values()]).toEqual([1, 1])
      for (const [i, presence] of presences.entries()) presence.track('room', `${i}`)
      for (const presence of presences)
        await seen(() => expect([...presence.list('room').keys()].sort()).toEqual(['0', '1']))
    })
  })
})
