import { describe, expect, it } from 'vitest'
import { type Condition, Conditions } from '../../src/base/conditions.ts'
import { FakeClock } from '../../src/testing/index.ts'

const PAYMENTS: Condition = { kind: 'provider', subject: 'payments', message: 'payments fail', advice: 'Fix them.' }

function setUp() {
  const clock = new FakeClock()
  const conditions = new Conditions(clock)
  return { clock, conditions, subjects: () => conditions.list().map(({ subject }) => subject) }
}

describe('a condition', () => {
  it('is reported once it recurs after the delay, with its first time and its latest reason', () => {
    const { clock, conditions } = setUp()
    const since = clock.now()
    conditions.raise({ ...PAYMENTS, reason: 'first' })
    clock.advance(20_000)
    expect(conditions.list()).toEqual([])

    conditions.raise({ ...PAYMENTS, reason: 'second' })
    expect(conditions.list()).toEqual([{ ...PAYMENTS, level: 'alarm', reason: 'second', since }])
  })

  it.each([
    ['a success', (it: ReturnType<typeof setUp>) => it.conditions.clear('provider', 'payments')],
    ['a quiet period', (it: ReturnType<typeof setUp>) => it.clock.advance(60_000)],
  ])('clears and starts over after %s', (_name, recover) => {
    const scene = setUp()
    scene.conditions.raise(PAYMENTS)
    scene.clock.advance(20_000)
    scene.conditions.raise(PAYMENTS)
    expect(scene.subjects()).toEqual(['payments'])

    recover(scene)
    expect(scene.subjects()).toEqual([])
    scene.conditions.raise(PAYMENTS)
    expect(scene.subjects()).toEqual([])
  })

  it('stops slowing down hot paths once it has expired', () => {
    const { clock, conditions } = setUp()
    conditions.raise(PAYMENTS)
    conditions.clear('provider', 'shipping')
    expect(conditions.has('provider')).toBe(true)

    clock.advance(60_000)
    conditions.clear('provider', 'shipping')
    expect(conditions.has('provider')).toBe(false)
  })

  it('is not displaced by a flood of another kind, which is capped', () => {
    const { conditions, subjects } = setUp()
    conditions.raise({ ...PAYMENTS, after: 0 })
    for (let i = 0; i < 1000; i++) conditions.raise({ ...PAYMENTS, kind: 'flood', subject: `${i}`, after: 0 })
    expect(subjects()).toHaveLength(101)
    expect(subjects()).toContain('payments')
  })

  it.each(['subject', 'kind'])('is reported when ten times as many recur as a node tracks, by %s', (field) => {
    const { clock, conditions } = setUp()
    for (let round = 0; round < 3; round++) {
      for (let i = 0; i < 1000; i++) conditions.raise({ ...PAYMENTS, [field]: `${i}` })
      clock.advance(10_000)
    }
    expect(conditions.list()).toHaveLength(50)
  })

  it('is reported during a flood of other subjects that never recur', () => {
    const { clock, conditions, subjects } = setUp()
    for (let i = 0; i < 1000; i++) {
      conditions.raise({ ...PAYMENTS, subject: `${i}` })
      if (i > 200 && i % 10 === 0) conditions.raise(PAYMENTS)
      clock.advance(50)
    }
    expect(subjects()).toEqual(['payments'])
  })

  it('takes the place of expired ones, even behind one that never expires', () => {
    const { clock, conditions, subjects } = setUp()
    conditions.raise({ ...PAYMENTS, ttl: Number.POSITIVE_INFINITY })
    for (const outage of ['old', 'new']) {
      clock.advance(60_000)
      for (let round = 0; round < 3; round++) {
        for (let i = 0; i < 1000; i++) conditions.raise({ ...PAYMENTS, subject: `${outage} ${i}` })
        clock.advance(10_000)
      }
    }
    expect(subjects().filter((subject) => subject.startsWith('new'))).toHaveLength(49)
  })

  it('can be a notice, and can have begun before it was detected', () => {
    const { clock, conditions } = setUp()
    conditions.raise({ ...PAYMENTS, level: 'notice', age: 30_000 })
    expect(conditions.list()).toEqual([])
    expect(conditions.notices()).toEqual([{ ...PAYMENTS, level: 'notice', since: clock.now() - 30_000 }])
  })

  it('needs advice', () => {
    const { advice, ...rest } = PAYMENTS
    expect(() => setUp().conditions.raise(rest as Condition)).toThrow('advice: expected a non-empty string')
  })
})

const STUCK_CALL = { ...PAYMENTS, kind: 'stuck-call' } as const

it('the failures of a peer are withdrawn until they recur, and nothing else is', () => {
  const { conditions, subjects } = setUp()
  const condition = (subject: string, peer: string) => ({ ...STUCK_CALL, subject, peer, after: 0 })
  conditions.reportFailure(condition('failure', 'b@host'))
  conditions.reportFailure(condition('other peer', 'c@host'))
  conditions.raise(condition('state', 'b@host'))

  conditions.suspendFailures('b@host')
  expect(subjects()).toEqual(['other peer', 'state'])
  conditions.reportFailure(condition('failure', 'b@host'))
  expect(subjects()).toHaveLength(3)
})

it('a condition counts as reported only between its delay and its expiry', () => {
  const { clock, conditions } = setUp()
  const isReported = (): boolean => conditions.isReported('provider', 'payments')
  conditions.raise(PAYMENTS)
  expect(isReported()).toBe(false)
  clock.advance(20_000)
  conditions.raise(PAYMENTS)
  clock.advance(59_999)
  expect(isReported()).toBe(true)
  clock.advance(1)
  expect(isReported()).toBe(false)
})

it('a failure that keeps returning after it has expired is reported from its first time, unless it was forgotten', () => {
  const failEvery = (intervalMs: number): number[][] => {
    const { clock, conditions } = setUp()
    const start = clock.now()
    return Array.from({ length: 3 }, () => {
      conditions.reportFailure({ ...STUCK_CALL, ttl: 8000 })
      const reported = conditions.list().map(({ since }) => since - start)
      clock.advance(intervalMs)
      return reported
    })
  }
  expect(failEvery(74_999)).toEqual([[], [], [0]])
  expect(failEvery(75_000)).toEqual([[], [], []])
})
