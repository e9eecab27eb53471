import type { NodeInternals } from '../node/node-internals.ts'
import type { ShutdownParticipant } from '../node/shutdown.ts'
import type { PubSubImpl } from './pubsub-impl.ts'

/** The most time that subscribers get for the last messages. Nothing tells when a loop over a subscription is idle. */
const MAX_SETTLE_MS = 5000

/**
 * The pub/subs' part in a shutdown. They emit `leaving` when the node withdraws, but keep receiving while its running work
 * may need a broadcast. If a message arrives during that time, its subscriber needs time to handle it, and nothing tells
 * when it has. As an estimate, the node waits for as long as it kept receiving, and then for any running calls.
 *
 * For example, a job runs for 800 ms after the node withdraws, and a broadcast arrives at 700 ms. The pub/subs stop
 * receiving at 800 ms, and the node waits until 1,600 ms. If the subscriber has made a call that is still running then,
 * the node waits for that too, until 5,800 ms at most. Without the broadcast, it would not wait at all.
 */
export function leavingPubSubs(
  { clock, shutdown }: NodeInternals,
  open: ReadonlyMap<string, PubSubImpl>,
): ShutdownParticipant {
  const countDelivered = (): number => [...open.values()].reduce((sum, { stats }) => sum + stats.delivered, 0)
  let announced: { readonly at: number; readonly delivered: number } | undefined
  let stopped: { readonly at: number; readonly settleMs: number | undefined } | undefined

  function isSettling(): boolean {
    if (stopped?.settleMs === undefined) return false
    const waitedMs = clock.now() - stopped.at
    return waitedMs < MAX_SETTLE_MS && (waitedMs < stopped.settleMs || shutdown.has('call'))
  }

  return {
    has: (kind) => kind === 'cleanup' && isSettling(),
    advance(phase) {
      const now = clock.now()
      if (phase === 'withdraw' && announced === undefined) {
        announced = { at: now, delivered: countDelivered() }
        for (const pubsub of open.values()) pubsub.announceLeaving()
      }
      if (announced === undefined || stopped !== undefined || shutdown.expectsBroadcasts) return

      stopped = { at: now, settleMs: countDelivered() > announced.delivered ? now - announced.at : undefined }
      for (const pubsub of open.values()) pubsub.withdraw()
    },
  }
}
