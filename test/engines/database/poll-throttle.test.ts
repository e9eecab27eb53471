import { expect, test, vi } from 'vitest'
import { BATCH_INTERVAL_MS, PollThrottle } from '../../../src/engines/database/poll-throttle.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

test('a throttle polls at once after a quiet interval, and otherwise when the interval ends or it is disabled', () => {
  const [clock, poll] = [new FakeClock(), vi.fn()]
  const throttle = new PollThrottle(clock, poll)
  const burst = () => {
    for (let i = 0; i < 10; i++) throttle.wake()
  }

  throttle.setEnabled(true)
  burst()
  expect(poll).toHaveBeenCalledTimes(1)
  clock.advance(5 * BATCH_INTERVAL_MS)
  expect(poll).toHaveBeenCalledTimes(2)

  burst()
  expect(poll).toHaveBeenCalledTimes(3)
  throttle.setEnabled(false)
  expect(poll).toHaveBeenCalledTimes(4)
  burst()
  expect(poll).toHaveBeenCalledTimes(14)
})
