import { expect, it } from 'vitest'
import { CallStats, methodKey } from '../../../src/calls/protocol/call-stats.ts'
import { RecentCalls } from '../../../src/observe/report/recent-calls.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

function setUp() {
  const clock = new FakeClock()
  const stats = new CallStats()
  const recent = new RecentCalls(() => stats.report(), methodKey, clock)
  const expose = () => stats.add('shop', ['pay'], false).get('pay')
  const pay = expose()
  function run(seconds: number, callsPerSecond: number) {
    for (let i = 0; i < seconds; i++) {
      for (let call = 0; call < callsPerSecond; call++) pay?.record('ok', 0.25)
      clock.advance(1000)
      recent.advance()
    }
    return recent.report()
  }
  return { expose, run, stats }
}

it('reports the calls of the last 60 to 70 seconds, including the first ones of a new method', () => {
  const { run } = setUp()
  expect(run(0, 0)).toMatchObject({ seconds: 1, targets: [{ ok: 0 }] })
  expect(run(69, 1)).toMatchObject({ seconds: 69, targets: [{ ok: 69 }] })
  expect(run(1, 1)).toMatchObject({ seconds: 60, targets: [{ ok: 60, totalMs: 15, latency: [60] }] })
  expect(run(60, 0)).toMatchObject({ seconds: 60, targets: [{ ok: 0, totalMs: 0, latency: [0] }] })
})

it('leaves out the old calls of a method that was withdrawn for a while', () => {
  const { expose, run, stats } = setUp()
  run(10, 10)
  stats.removeModule('shop')
  expect(run(100, 0).targets).toEqual([])
  expose()
  expect(run(1, 1).targets).toMatchObject([{ ok: 1 }])
})
