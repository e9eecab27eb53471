import { describe, expect, it } from 'vitest'
import { Conditions } from '../../../src/base/conditions.ts'
import { ErrorRates } from '../../../src/observe/report/error-rates.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

function setUp() {
  const clock = new FakeClock()
  const conditions = new Conditions(clock)
  const rates = new ErrorRates(conditions, { countUnexpected: () => 0 }, clock.now())
  const name = { module: 'shop', method: 'pay', isActor: false }
  const counts = { ...name, ok: 0, expected: 0, error: 0, rejected: 0, canceled: 0, latency: [], totalMs: 0 }

  /** Adds the given calls every five seconds, and returns what is then reported. */
  function run(seconds: number, ok: number, error: number, expected = 0): string[] {
    for (let i = 0; i < seconds; i += 5) {
      Object.assign(counts, { ok: counts.ok + ok, error: counts.error + error, expected: counts.expected + expected })
      clock.advance(5000)
      rates.check([counts], [], clock.now())
    }
    return [...conditions.list(), ...conditions.notices()].map((it) => `${it.level}: ${it.message}: ${it.reason}`)
  }
  return { clock, conditions, run }
}

describe('a method', () => {
  it('that starts failing on many calls is a problem from when it began, until it recovers', () => {
    const { clock, conditions, run } = setUp()
    run(60, 100, 1)
    const since = clock.now()
    expect(run(20, 60, 40)).toEqual([])
    expect(run(5, 60, 40)).toEqual(['warning: shop.pay() fails on many calls: 40% of recent calls'])
    expect(conditions.list()).toMatchObject([{ since }])
    expect(run(5, 100, 0)).toEqual([])
  })

  it('that has always failed on many calls is only a notice', () => {
    expect(setUp().run(120, 60, 40)).toEqual(['notice: shop.pay() fails on many calls: 40% of recent calls'])
  })

  it('counts expected errors among the calls that did not fail', () => {
    expect(setUp().run(120, 10, 10, 80)).toEqual([])
  })

  it('is not reported for expected errors, a brief outage or a few calls', () => {
    const { run } = setUp()
    expect(run(60, 20, 0, 80)).toEqual([])
    expect([run(15, 0, 100), run(5, 0, 0), run(5, 0, 0), run(5, 99, 1), run(30, 99, 1)].flat()).toEqual([])
    expect(run(40, 1, 1)).toEqual([])
  })
})
