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

const OPTIONS = { heartbeat: 1000, lease: 5000, loader: undefined }

/** A guard that started at time 0, whose sources wait for a peer only if they are asked about the given time. */
function guardWaitingSince(time: number, bootstrapProblem?: string): LeadershipGuard {
  const sources = { awaitsPeers: (since: number) => since === time, awaitsDirectories: () => false }
  const guard = new LeadershipGuard({ ...sources, bootstrapProblem: () => bootstrapProblem }, OPTIONS)
  guard.started(0)
  return guard
}

it.each<[string, (guard: LeadershipGuard) => unknown]>([
  ['falls behind', (guard) => guard.fellBehind(700)],
  ['loses the leader that it was copying', (guard) => guard.leaderLost(700)],
  ['may not start empty', (guard) => guard.checkEmptyStart(700)],
])('the wait for peers starts over when a replica %s', (_name, event) => {
  const guard = guardWaitingSince(700, 'no data')
  event(guard)
  expect(guard.mustWait(800, () => false)).toBe(true)
})

it('the wait for peers does not start over if nothing forbids an empty start', () => {
  const guard = guardWaitingSince(0)
  guard.checkEmptyStart(700)
  expect(guard.mustWait(800, () => false)).toBe(true)
})

it('catching up ends the wait for peers, unless the replica is stale', () => {
  const [current, stale] = [guardWaitingSince(0), guardWaitingSince(0)]
  stale.fellBehind(0)
  for (const guard of [current, stale]) guard.caughtUp()
  expect([current, stale].map((guard) => guard.mustWait(800, () => false))).toEqual([false, true])
})

it('a pause makes a replica stale only once it has started', () => {
  const guards = [new LeadershipGuard(undefined, OPTIONS), guardWaitingSince(0)]
  for (const guard of guards) for (const now of [0, 6000]) guard.detectStall(now)
  expect(guards.map(({ isStale }) => isStale)).toEqual([false, true])
})

it('a stale replica reads its waiting messages after a stall, but one that stalls all the time still fails over', () => {
  const guard = guardWaitingSince(-1)
  guard.fellBehind(0)
  const waitsAt = Array.from({ length: 10 }, (_, stall) => stall * 2000).filter((now) => {
    guard.detectStall(now)
    return guard.mustWait(now, () => false)
  })
  expect([waitsAt[0], waitsAt.at(-1)]).toEqual([2000, 14_000])
})

it('a replica that falls behind again needs two more turns of a doubtful leader', () => {
  const guard = guardWaitingSince(0)
  for (const sentAt of [1, 2]) {
    guard.fellBehind(0)
    guard.reachedCommit(0, sentAt, false)
  }
  expect(guard.isStale).toBe(true)
})
