import { expect, it, vi } from 'vitest'
import { ActorProblems } from '../../../src/actors/runtime/problems.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

function setUp() {
  const clock = new FakeClock()
  const conditions = { report: vi.fn(), clear: vi.fn() }
  const logger = { warn: vi.fn() }
  return { clock, conditions, logger, problems: new ActorProblems({ clock, logger, node: { conditions } } as never) }
}

it('reports an alarm from its third failure, with the age of the current series', () => {
  const { clock, conditions, problems } = setUp()
  const fail = (attempts: number[]): void => {
    for (const attempt of attempts) {
      problems.alarmFailed('Cart:1', attempt, new Error('no'))
      clock.advance(1000)
    }
  }
  fail([1, 2, 3, 4, 1, 2, 3])
  problems.alarmRecovered('Cart:1')
  expect(conditions.clear.mock.calls).toEqual([['failing-alarm', 'Cart:1']])
  fail([3])
  expect(conditions.report.mock.calls.map(([{ age }]) => age)).toEqual([2000, 3000, 2000, 0])
})

it('reports ten calls that have queued for two seconds once per second, unless one turn explains the wait', () => {
  const { clock, conditions, problems } = setUp()
  const actor = { address: 'Cart:1', running: {}, mailbox: [] as unknown[] }
  const isReported = (ms: number, length = 10, runningMs = 0): boolean => {
    clock.advance(ms)
    conditions.report.mockClear()
    Object.assign(actor, {
      running: { startedAt: clock.now() - runningMs },
      mailbox: new Array(length).fill({ queuedAt: 0 }),
    })
    problems.admitted(actor as never, {} as never)
    return conditions.report.mock.calls.length > 0
  }
  expect([isReported(1999), isReported(1, 9), isReported(0, 10, 1001)]).toEqual([false, false, false])
  expect([isReported(0, 10, 1000), isReported(999), isReported(1)]).toEqual([true, false, true])
})

it('logs an unknown task once a minute for each class and name', () => {
  const { clock, logger, problems } = setUp()
  for (const ms of [0, 59_999, 2]) {
    clock.advance(ms)
    for (const address of ['Cart:1', 'Cart:2', 'User:1']) problems.taskUnknown(address, 'send')
    problems.taskUnknown('Cart:1', 'bill')
  }
  expect(logger.warn).toHaveBeenCalledTimes(6)
})
