import { expect, it, vi } from 'vitest'
import { GuessThrottle } from '../../../src/observe/http/guess-throttle.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

it('allows an address ten different wrong cookie names per minute, and counts each name once', () => {
  const clock = new FakeClock()
  const warn = vi.fn()
  const throttle = new GuessThrottle(clock, { warn } as never)
  const admit = (names: string, address = '127.0.0.1') => throttle.admit(address, [...names])

  expect([admit('abcdefghi'), admit('abcdefghi'), admit('j'), admit('k')]).toEqual([true, true, false, false])
  expect(admit('l', '127.0.0.2')).toBe(true)
  expect(warn).toHaveBeenCalledOnce()
  clock.advance(6000)
  expect([admit('a'), admit('k')]).toEqual([true, false])
})
