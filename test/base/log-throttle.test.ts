import { expect, it } from 'vitest'
import { LogThrottle } from '../../src/base/log-throttle.ts'

it('allows a key once', () => {
  const throttle = new LogThrottle()
  expect(['a', 'b', 'a'].map((key) => throttle.once(key))).toEqual([true, true, false])
})

it('counts an interval from the last allowed line, for each key', () => {
  const throttle = new LogThrottle()
  expect([0, 59, 60, 100, 120].filter((now) => throttle.every(60, now, 'a'))).toEqual([0, 60, 120])
  expect(throttle.every(60, 120, 'b')).toBe(true)
})

it('suppresses new keys while it is full, and makes room as intervals end', () => {
  const throttle = new LogThrottle(2)
  throttle.once('permanent')
  expect([throttle.every(60, 0, 'a'), throttle.every(60, 59, 'b'), throttle.once('c')]).toEqual([true, false, false])
  expect([throttle.every(60, 60, 'b'), throttle.once('permanent')]).toEqual([true, false])
})
