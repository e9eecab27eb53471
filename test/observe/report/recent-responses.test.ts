import { expect, it } from 'vitest'
import { CALL_OUTCOMES } from '../../../src/erlang/process/response-times.ts'
import { RecentResponses } from '../../../src/observe/report/recent-responses.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

it('reports the calls of the last 60 to 70 seconds, and drops a target that has had none', () => {
  const clock = new FakeClock()
  const none = Object.fromEntries(CALL_OUTCOMES.map((outcome) => [outcome, 0]))
  let calls = 0
  const report = () => [
    { ...none, kind: 'module', module: 'shop', method: 'pay', ok: calls, totalMs: 2 * calls, latency: [calls] },
  ]
  const recent = new RecentResponses({ report } as never, clock)
  function run(seconds: number, callsPerSecond: number) {
    for (let i = 0; i < seconds; i++) {
      calls += callsPerSecond
      clock.advance(1000)
      recent.advance()
    }
    return recent.report()
  }

  expect(recent.report()).toEqual({ seconds: 1, targets: [] })
  expect(run(69, 1)).toMatchObject({ seconds: 69, targets: [{ ok: 69 }] })
  expect(run(1, 1)).toMatchObject({ seconds: 60, targets: [{ ok: 60, totalMs: 120, latency: [60] }] })
  expect(run(60, 0)).toEqual({ seconds: 60, targets: [] })
})
