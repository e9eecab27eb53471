import { expect, it } from 'vitest'
import { LeadershipClaim } from '../../../../../src/engines/embedded/replication/open/leadership-claim.ts'

it.each([
  ['a prompt claim ends with its turn', false, 99, 99],
  ['a delayed claim stays pending for a tenth of a heartbeat', false, 100, 200],
  ['a claim that passes over a peer stays pending for a tenth of a heartbeat', true, 0, 100],
])('%s', (_, hasPassedOver, sentAt, endsAt) => {
  const wakeups = new Set<number>()
  const wakeAfter = (delay: number): void => void wakeups.add(replica.now + delay)
  const replica = { now: 0, options: { heartbeat: 1000 }, wakeAfter }
  const claim = new LeadershipClaim(replica, { isContested: true, hasPassedOver })

  const ends: number[] = []
  for (replica.now = sentAt; replica.now < 300; replica.now++) if (claim.turnEnded()) ends.push(replica.now)
  expect([ends, [...wakeups], claim.isPending]).toEqual([[endsAt], endsAt > sentAt ? [endsAt] : [], false])
})
