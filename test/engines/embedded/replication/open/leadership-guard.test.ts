import { expect, it } from 'vitest'
import { LeadershipGuard } from '../../../../../src/engines/embedded/replication/open/leadership-guard.ts'

it('a stale replica does not count its own stall as the silence of a peer', () => {
  let now = 0
  const sources = { awaitsPeers: (since: number) => now - since < 8000, awaitsDirectories: () => false }
  const guard = new LeadershipGuard(sources, { heartbeat: 1000, lease: 5000, loader: undefined })
  guard.fellBehind(0)
  guard.detectStall(0)
  guard.detectStall(2000)
  guard.peerFellSilent(500)

  now = 9900
  expect(guard.mustWait(now, () => false)).toBe(true)
  now = 10_000
  expect(guard.mustWait(now, () => false)).toBe(false)
})
