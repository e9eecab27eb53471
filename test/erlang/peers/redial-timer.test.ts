import { expect, it, onTestFinished, vi } from 'vitest'
import { RedialTimer } from '../../../src/erlang/peers/redial-timer.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

it('schedules one redial at a time, and backs off until it is reset', () => {
  const random = vi.spyOn(Math, 'random').mockReturnValue(0.5)
  onTestFinished(() => random.mockRestore())
  const [clock, dial] = [new FakeClock(), vi.fn()]
  const timer = new RedialTimer(clock)
  const redial = (): number | undefined => {
    timer.schedule(dial)
    clock.advance(50)
    timer.schedule(dial)
    const { dueIn } = timer
    clock.advance(5000)
    return dueIn
  }

  expect(Array.from({ length: 6 }, redial)).toEqual([200, 450, 950, 1950, 2450, 2450])
  timer.schedule(dial)
  timer.cancel()
  expect([timer.dueIn, clock.pending, dial.mock.calls.length]).toEqual([undefined, 0, 6])
  expect(redial()).toBe(2450)
  timer.reset()
  expect(redial()).toBe(200)
})
