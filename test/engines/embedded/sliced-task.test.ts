import { setImmediate } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { runToEnd, runUpTo, runWhile, SlicedTask, type Steps } from '../../../src/engines/embedded/sliced-task.ts'

function* work(events: string[]): Steps<string> {
  try {
    for (let step = 0; step < 3; step++) yield 10
    return 'done'
  } finally {
    events.push('released')
  }
}

it.each([
  ['finish', ['released', 'done']],
  ['cancel', ['released']],
] as const)('after %s(), a task has released its resources, and does not call back again', async (end, expected) => {
  const events: string[] = []
  const steps = work(events)
  steps.next()
  const record = (outcome: unknown) => events.push(`${outcome}`)
  new SlicedTask(steps, record, record)[end]()
  await setImmediate()
  expect(events).toEqual(expected)
})

it('steps stop once they exceed their budget, and release their resources if they are no longer wanted', () => {
  expect([runUpTo(work([]), 29), runUpTo(work([]), 30)]).toEqual([undefined, { result: 'done' }])

  const events: string[] = []
  let wanted = 2
  expect([runToEnd(runWhile(work(events), () => wanted-- > 0)), events]).toEqual([undefined, ['released']])
})
