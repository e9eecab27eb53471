import { describe, expect, it } from 'vitest'
import { Conditions } from '../../../src/base/conditions.ts'
import { TIMED_OUT_CALLS, TIMED_OUT_PROVIDER } from '../../../src/erlang/process/failing-calls.ts'
import { ErrorRates } from '../../../src/observe/report/error-rates.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

function setUp(areErrorsUnexpected = false) {
  const clock = new FakeClock()
  const conditions = new Conditions(clock)
  const rates = new ErrorRates(
    conditions,
    { countUnexpected: () => (areErrorsUnexpected ? counts.error : 0) },
    clock.now(),
  )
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
    expect(run(35, 1, 1)).toEqual([])
  })

  it('that has never worked is a problem if its errors are unexpected', () => {
    expect(setUp(true).run(120, 60, 40)).toEqual([expect.stringMatching(/^warning/)])
  })

  it.for([
    [49, /^notice/],
    [50, /^warning/],
  ] as const)('is known to work after 50 calls: %i', ([calls, level]) => {
    const { run } = setUp()
    run(5, calls, 0)
    expect(run(60, 60, 40)).toEqual([expect.stringMatching(level)])
  })

  it('has not recovered after only a few successes', () => {
    const { run } = setUp()
    run(60, 60, 40)
    expect([run(5, 25, 0).length, run(5, 2, 0).length]).toEqual([1, 0])
  })

  it('is not reported if a burst of errors settles below a quarter of its calls', () => {
    const { run } = setUp()
    run(5, 70, 30)
    expect(run(120, 80, 20)).toEqual([])
  })

  it('is no longer reported once an alarm says that all its calls fail', () => {
    const { conditions, run } = setUp()
    run(60, 0, 100)
    conditions.report({
      kind: 'failing-method',
      subject: 'shop.pay()',
      message: 'all',
      reason: 'fail',
      advice: 'Fix it.',
      after: 0,
    })
    expect(run(5, 0, 100)).toEqual(['alarm: all: fail'])
  })
})

it.for([
  ['module', 'stuck-call', 'shop.pay()', true],
  ['actor', TIMED_OUT_CALLS, 'shop.list()', true],
  ['module', TIMED_OUT_CALLS, 'shop.pay()', false],
  ['module', TIMED_OUT_PROVIDER, 'shop.pay()', false],
  ['server', 'stuck-call', 'shop.pay()', false],
] as const)(
  'reports the timeouts of typed calls unless an alarm covers them: %s, %s, %s',
  ([kind, alarm, about, is]) => {
    const clock = new FakeClock()
    const conditions = new Conditions(clock)
    const rates = new ErrorRates(conditions, { countUnexpected: () => 0 }, clock.now())
    conditions.report({
      kind: alarm,
      subject: 'alarm',
      about: [about],
      message: 'all fail',
      advice: 'Fix it.',
      after: 0,
    })
    for (let i = 1; i <= 5; i++) {
      const outcomes = { ok: 60 * i, expected: 0, error: 0, timeout: 40 * i, canceled: 0 }
      clock.advance(5000)
      rates.check([], [{ kind, module: 'shop', method: 'pay', ...outcomes, latency: [], totalMs: 0 }], clock.now())
    }
    expect(conditions.notices()).toMatchObject(is ? [{ kind: 'rising-timeouts' }] : [])
  },
)
