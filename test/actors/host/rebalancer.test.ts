import { expect, it, vi } from 'vitest'
import {
  ageGroup,
  hostsStartedAfter,
  Rebalancer,
  type RebalancerEnvironment,
} from '../../../src/actors/host/rebalancer.ts'
import { yieldToEventLoop } from '../../../src/base/timers.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

/** A host with one actor that belongs on a newer host. */
function setUp(overrides: Partial<RebalancerEnvironment> = {}) {
  const clock = new FakeClock()
  const [release, restart, warn] = [vi.fn(async () => true), vi.fn(async () => {}), vi.fn()]
  const hosts = { hosts: () => ['new'], newerHosts: () => new Set(['new']), actors: () => ['Cart:1'] }
  const rebalancer = new Rebalancer({ ...hosts, ...overrides, clock, logger: { warn } as never, release, restart })
  rebalancer.hostsChanged()

  async function countMoves(passes: number): Promise<number> {
    release.mockClear()
    for (let i = 0; i < passes; i++) {
      clock.advance(15_000)
      await yieldToEventLoop()
    }
    return release.mock.calls.length
  }
  return { clock, countMoves, rebalancer, release, restart, warn }
}

it('gives up on a class after three failed moves in a row, until the hosts change', async () => {
  const { countMoves, rebalancer, restart, warn } = setUp()
  restart.mockRejectedValue(new Error('no'))
  expect(await countMoves(2)).toBe(2)
  restart.mockResolvedValueOnce()
  expect(await countMoves(6)).toBe(4)
  expect(warn).toHaveBeenCalledOnce()
  rebalancer.hostsChanged()
  expect(await countMoves(6)).toBe(3)
})

it('tries a busy actor again, but not one that is still moving', async () => {
  const { countMoves, release } = setUp()
  release.mockResolvedValueOnce(false).mockReturnValueOnce(new Promise(() => {}))
  expect(await countMoves(4)).toBe(2)
})

it('moves nothing until the hosts have been stable for 15 seconds, or after it has closed', () => {
  const { clock, rebalancer, release } = setUp()
  clock.advance(14_999)
  rebalancer.hostsChanged()
  clock.advance(14_999)
  rebalancer.close()
  rebalancer.hostsChanged()
  expect([release.mock.calls, clock.pending]).toEqual([[], 0])
})

it('moves no actor to an older host, and then stops looking', async () => {
  const { clock, countMoves } = setUp({ hosts: () => ['old'] })
  expect([await countMoves(1), clock.pending]).toEqual([0, 0])
})

it('spreads a pass over 100 steps, and abandons it when the hosts change', () => {
  const { clock, rebalancer, release } = setUp({ actors: () => Array.from({ length: 200 }, (_, i) => `Cart:${i}`) })
  clock.advance(15_400)
  expect(release).toHaveBeenCalledTimes(6)
  rebalancer.hostsChanged()
  clock.advance(14_999)
  expect(release).toHaveBeenCalledTimes(6)
  rebalancer.close()
  expect(clock.pending).toBe(0)
})

it('counts only a host that started later as newer', () => {
  const groups = [ageGroup(1), ageGroup(2), ageGroup(3), 'Cart']
  const scope = { groups: () => groups, members: (group: never) => [{ node: `host${groups.indexOf(group) + 1}` }] }
  expect([...hostsStartedAfter(scope as never, 2)]).toEqual(['host3'])
})
