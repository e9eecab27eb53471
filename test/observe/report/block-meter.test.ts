/**
 * @module-tag isolated
 * @module-tag slow
 */
import { performance } from 'node:perf_hooks'
import { expect, it, onTestFinished, vi } from 'vitest'
import { systemClock } from '../../../src/base/clock.ts'
import { BlockMeter } from '../../../src/observe/report/block-meter.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

it('rarely wakes an idle process, and still notices a block between two ticks', () => {
  const clock = new FakeClock()
  const loop = { active: 0, idle: 0, utilization: 0 }
  vi.spyOn(performance, 'eventLoopUtilization').mockReturnValue(loop)
  vi.spyOn(systemClock, 'now').mockImplementation(() => clock.now())
  const after = vi.spyOn(systemClock, 'after').mockImplementation((ms, callback) => clock.after(ms, callback))
  const meter = new BlockMeter()
  onTestFinished(() => {
    meter.close()
    vi.restoreAllMocks()
  })
  function ticksIn(ms: number): number {
    after.mockClear()
    clock.advance(ms)
    return after.mock.calls.length
  }

  clock.advance(30_000)
  expect(ticksIn(10_000)).toBe(5)

  loop.active += 700
  clock.advance(2000)
  expect(meter.read().longestMs).toBe(700)
  expect(ticksIn(10_000)).toBe(100)

  // Meters share the timer, which stops when the last one closes.
  const second = new BlockMeter()
  second.close()
  second.close()
  expect(clock.pending).toBe(1)
  meter.close()
  meter.read()
  expect(clock.pending).toBe(0)
})
