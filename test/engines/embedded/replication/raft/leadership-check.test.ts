import { expect, it } from 'vitest'
import { LeadershipCheck } from '../../../../../src/engines/embedded/replication/raft/leadership-check.ts'
import type { FollowerProgress } from '../../../../../src/engines/embedded/replication/replica/followers.ts'

const voter = () => ({ countsTowardQuorum: true }) as FollowerProgress

it('only the echo of a later append confirms a round, even if the clock stands still', () => {
  const [check, follower] = [new LeadershipCheck(100), voter()]
  for (let read = 0; read < 3; read++) {
    const earlier = check.stamp(100)
    const round = check.begin()
    expect([check.begin(), check.isDue]).toEqual([round, true])

    const later = check.stamp(100)
    check.acknowledged(follower, earlier)
    // An earlier leader's clock can be ahead.
    check.acknowledged(follower, 5000)
    expect(check.confirmedBy(follower)).toBeLessThan(round)
    check.acknowledged(follower, later)
    expect([check.confirmedBy(follower), check.isDue]).toEqual([round, false])
  }

  Object.assign(follower, { countsTowardQuorum: false })
  expect(check.confirmedBy(follower)).toBe(Number.NEGATIVE_INFINITY)
})

it('a follower gets one probe at a time, and none once it has confirmed the latest round', () => {
  const [check, follower] = [new LeadershipCheck(0), voter()]
  const read = (now: number) => {
    check.begin()
    check.stamp(now)
    return check.takeProbe(follower)
  }

  check.acknowledged(follower, 0)
  expect([read(1), read(2)]).toEqual([true, false])
  check.acknowledged(follower, 1)
  expect(check.takeProbe(follower)).toBe(true)
  check.acknowledged(follower, 2)
  expect(check.takeProbe(follower)).toBe(false)
})

it('a follower gets no probe if its copy does not count, or if it has confirmed exactly the latest round', () => {
  const [check, uncounted, confirmed] = [new LeadershipCheck(0), voter(), voter()]
  Object.assign(uncounted, { countsTowardQuorum: false })
  check.acknowledged(uncounted, 0)
  check.begin()
  check.acknowledged(confirmed, check.stamp(0))
  expect([check.takeProbe(uncounted), check.takeProbe(confirmed)]).toEqual([false, false])
})
