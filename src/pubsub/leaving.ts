import type { ServiceHost } from '../node/service-host.ts'
import type { ShutdownParticipant } from '../node/shutdown.ts'
import type { PubSub } from './pubsub.ts'

/** The most time that subscribers get for the last messages. Nothing tells when a loop over a subscription is idle. */
const MAX_SETTLE_MS = 1000

/**
 * The pub/subs' part in a shutdown. They emit `leaving` when the node withdraws, but keep receiving while its running work
 * may need a broadcast. If messages have arrived meanwhile, the node then waits as long again for their subscribers.
 */
export function leavingPubSubs(
  { clock, shutdown }: ServiceHost,
  open: ReadonlyMap<string, PubSub>,
): ShutdownParticipant {
  const countDelivered = (): number => [...open.values()].reduce((sum, { stats }) => sum + stats.delivered, 0)
  let announced: { readonly at: number; readonly delivered: number } | undefined
  let settlesAt: number | undefined

  return {
    has: (kind) => kind === 'cleanup' && settlesAt !== undefined && clock.now() < settlesAt,
    advance(phase) {
      const now = clock.now()
      if (phase === 'withdraw' && announced === undefined) {
        announced = { at: now, delivered: countDelivered() }
        for (const pubsub of open.values()) pubsub.announceLeaving()
      }
      if (announced === undefined || settlesAt !== undefined || shutdown.expectsBroadcasts) return

      settlesAt = now + (countDelivered() > announced.delivered ? Math.min(MAX_SETTLE_MS, now - announced.at) : 0)
      for (const pubsub of open.values()) pubsub.withdraw()
    },
  }
}
