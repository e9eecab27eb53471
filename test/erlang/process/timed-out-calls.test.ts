import { expect, it } from 'vitest'
import { Conditions } from '../../../src/base/conditions.ts'
import { clearTimeouts, recordTypedTimeout } from '../../../src/erlang/process/timed-out-calls.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const CALL = { label: 'method', providerLabel: 'provider', module: 'shop', method: 'pay', delayReason: undefined }
const ELSEWHERE = { ...CALL, providerLabel: 'healthy provider' }

function setUp() {
  const clock = new FakeClock()
  const conditions = new Conditions(clock)
  const reportedAfterRepeating = (step: () => void): string[] => {
    for (let i = 0; i < 6; i++) {
      clock.advance(5000)
      step()
    }
    return conditions.list().map(({ subject }) => subject)
  }
  return { conditions, reportedAfterRepeating }
}

it('a method whose calls all time out is reported instead of its provider, until it replies', () => {
  const { conditions, reportedAfterRepeating } = setUp()
  expect(reportedAfterRepeating(() => recordTypedTimeout(conditions, CALL, 1000, 'b@host'))).toEqual(['method'])
  clearTimeouts(conditions, CALL)
  expect(conditions.list()).toEqual([])
})

it.each([
  ['is reported', 'b@host', undefined, ['provider']],
  ['is not reported if it has explained the delay', 'b@host', 'busy', []],
  ['is not reported if its node is unknown', undefined, undefined, []],
])('a provider that times out while others reply %s', (_, peer, delayReason, expected) => {
  const { conditions, reportedAfterRepeating } = setUp()
  const reported = reportedAfterRepeating(() => {
    recordTypedTimeout(conditions, { ...CALL, delayReason }, 1000, peer)
    clearTimeouts(conditions, ELSEWHERE)
  })
  expect(reported).toEqual(expected)
  clearTimeouts(conditions, CALL)
  expect(conditions.list()).toEqual([])
})
