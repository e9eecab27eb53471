import { expect, it } from 'vitest'
import { PauseDetector } from '../../src/base/pause-detector.ts'

const LEASE_MS = 1000

it('counts half a lease between two ticks as a pause, but not the time before the first tick', () => {
  const detector = new PauseDetector(LEASE_MS)
  expect(detector.wasRecentlyPaused(5000)).toBe(false)
  expect([5000, 5499, 5999, 6000].map((now) => detector.tick(now))).toEqual([false, false, true, false])
  expect(detector.resumedAt).toBe(5999)
})

it('reports a pause before the overdue tick has run, and for two leases after it', () => {
  const detector = new PauseDetector(LEASE_MS)
  detector.tick(0)
  expect([499, 500].map((now) => detector.wasRecentlyPaused(now))).toEqual([false, true])

  for (let now = 500; now < 2500; now += 100) detector.tick(now)
  expect([2499, 2500].map((now) => detector.wasRecentlyPaused(now))).toEqual([true, false])
})
