import { expect, it, vi } from 'vitest'
import type { NodeInternals } from '../../src/node/node-internals.ts'
import type { PubSub } from '../../src/pubsub/pubsub.ts'
import { leavingPubSubs } from '../../src/pubsub/pubsubs.ts'
import { startCluster } from '../../src/testing/cluster.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'
import { LogBook } from '../erlang/process/network.ts'

it.each([
  { waitMs: 0, deliveries: 0, drainMs: 300, hasCalls: true },
  { waitMs: 300, deliveries: 1, drainMs: 300, hasCalls: false },
  { waitMs: 5000, deliveries: 1, drainMs: 9000, hasCalls: false },
  { waitMs: 5000, deliveries: 1, drainMs: 300, hasCalls: true },
])(
  'a leaving node waits $waitMs ms after a drain of $drainMs ms (deliveries: $deliveries, open calls: $hasCalls)',
  ({ waitMs, deliveries, drainMs, hasCalls }) => {
    const clock = new FakeClock(1000)
    const shutdown = { expectsBroadcasts: true, has: () => hasCalls }
    const pubsub = { stats: { delivered: 7 }, announceLeaving: vi.fn(), withdraw: vi.fn() }
    const open = new Map([['app', pubsub as unknown as PubSub]])
    const leaving = leavingPubSubs({ clock, shutdown } as unknown as NodeInternals, open)

    leaving.advance?.('withdraw')
    expect(pubsub.withdraw).not.toHaveBeenCalled()
    pubsub.stats.delivered += deliveries
    clock.advance(drainMs)
    shutdown.expectsBroadcasts = false
    leaving.advance?.('withdraw')

    let waitedMs = 0
    for (; waitedMs < 10_000 && leaving.has('cleanup'); waitedMs += 100) {
      clock.advance(100)
      leaving.advance?.('withdraw')
    }
    expect(waitedMs).toBe(waitMs)
    for (const step of [pubsub.announceLeaving, pubsub.withdraw]) expect(step).toHaveBeenCalledOnce()
  },
)

it.each([
  { hasPubSub: true, warnings: ['leave() cut work short: broadcasts may not have been sent'] },
  { hasPubSub: false, warnings: [] },
])('leave() without time blames broadcasts only if there is a pub/sub: $hasPubSub', async ({ hasPubSub, warnings }) => {
  const logger = new LogBook()
  await using cluster = await startCluster(1, { logger })
  const [node] = cluster.nodes
  if (hasPubSub) node.pubsub('app').broadcast('topic', 1)
  await node.leave({ deadline: 0 })
  expect(logger.messages('warn')).toEqual(warnings)
})
