import { expect, it, vi } from 'vitest'
import { TaskProblems } from '../../../src/actors/runtime/task-problems.ts'

const TASK = { id: 'send:1', dueAt: 0, fence: 1, failures: 3 }

function setUp() {
  const conditions = { report: vi.fn(), clear: vi.fn() }
  const problems = new TaskProblems({ node: { conditions }, wallClock: () => 0 } as never)
  return { ...conditions, problems }
}

it('reports each retry of a task once', () => {
  const { problems, report } = setUp()
  for (const dueAt of [1, 1, 2]) problems.failing('Cart:1', { ...TASK, dueAt } as never)
  expect(report).toHaveBeenCalledTimes(2)
})

it.for([
  ['crashing-task', undefined],
  ['failing-task', 30_000],
] as const)('a task is crashing only until a run has finished: %s', ([kind, until]) => {
  const { problems, report } = setUp()
  problems.failing('Cart:1', { ...TASK, mark: { startedBy: 1, crashes: 1, until } } as never)
  expect(report.mock.calls).toMatchObject([[{ kind }]])
})

it('clears the report of a blocking or unknown task once there is none', () => {
  const { clear, problems, report } = setUp()
  problems.blocking('Cart:1', { name: 'send', ms: 1 })
  problems.unknown('Cart:1', 'send')
  problems.blocking('Cart:1')
  problems.unknown('Cart:1')
  const expected = ['blocking-task', 'unknown-task'].map((kind) => [kind, 'Cart:1'])
  expect([report.mock.calls.map(([{ kind, subject }]) => [kind, subject]), clear.mock.calls]).toEqual([
    expected,
    expected,
  ])
})
