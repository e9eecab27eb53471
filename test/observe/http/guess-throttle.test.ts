import { expect, it } from 'vitest'
import { GuessThrottle } from '../../../src/observe/http/credentials.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { LogBook } from '../../erlang/process/network.ts'

it('allows an address ten different wrong cookie names per minute, and counts each name once', () => {
  const clock = new FakeClock()
  const log = new LogBook()
  const throttle = new GuessThrottle(clock, log)
  const admit = (names: string, address = '127.0.0.1') => throttle.admit(address, [...names])

  expect([admit('abcdefghi'), admit('abcdefghi'), admit('j'), admit('k')]).toEqual([true, true, false, false])
  expect(admit('l', '127.0.0.2')).toBe(true)
  expect(log.lines).toMatchObject([{ level: 'warn' }])
  clock.advance(6000)
  expect([admit('a'), admit('k')]).toEqual([true, false])
})
