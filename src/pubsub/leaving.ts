import type { ServiceHost } from '../node/service-host.ts'
import type { ShutdownParticipant } from '../node/shutdown.ts'
import type { PubSub } from './pubsub.ts'

/** The most time that subscribers get for the last messages. Nothing tells when a loop over a subscription is idle. */
const MAX_SETTLE_MS = 5000

/**
 * The pub/subs' part in a shutdown. They emit `leaving` when the node withdraws, but keep receiving while its running work
 * may need a broadcast. If messages have arrived meanwhile, the node then waits as long again for their subscribers,
 * including the calls that they make. If the subscribers look idle, servers need not wait for that to terminate.
 */
export function leavingPubSubs(
  { clock, shutdown }: ServiceHost,
  open: ReadonlyMap<string, PubSub>,
): ShutdownParticipant {
  const countDelivered = (): number => [...open.values()].reduce((sum, { stats }) => sum + stats.delivered, 0)
  let announced: { readonly at: number; readonly delivered: number } | undefined
  let stopped: { readonly at: number; readonly settleMs: number | undefined } | undefined
  let waitKind: 'cleanup' | 'deferred' = 'cleanup'

  function isSettling(): boolean {
    if (stopped?.settleMs === undefined) return false
    const waitedMs = clock.now() - stopped.at
    return waitedMs < MAX_SETTLE_MS && (waitedMs < stopped.settleMs || (waitKind === 'cleanup' && shutdown.has('call')))
  }

  const isIdle = (): boolean => !shutdown.has('call') && [...open.values()].every((it) => it.hasIdleSubscribers)

  return {
    has: (kind) => kind === waitKind && isSettling(),
    advance(phase) {
      if (shutdown.defersWaits && !shutdown.hasReached('servers')) waitKind = isIdle() ? 'deferred' : 'cleanup'

      const now = clock.now()
      if (phase === 'withdraw' && announced === undefined) {
        announced = { at: now, delivered: countDelivered() }
        if (shutdown.mayDeferWaits) for (const pubsub of open.values()) pubsub.watchSubscribers()
        for (const pubsub of open.values()) pubsub.announceLeaving()
      }
      if (announced === undefined || stopped !== undefined || shutdown.expectsBroadcasts) return

      // Subscribers must not lose time because a backlog has stopped their subscriptions early.
      const settleMs = now - announced.at + (shutdown.has('backlog') ? shutdown.broadcastsLeftMs : 0)
      stopped = { at: now, settleMs: countDelivered() > announced.delivered ? settleMs : undefined }
      for (const pubsub of open.values()) pubsub.withdraw()
    },
  }
}
