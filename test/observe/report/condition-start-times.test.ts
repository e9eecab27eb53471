import { expect, it } from 'vitest'
import { ConditionStartTimes } from '../../../src/observe/report/condition-start-times.ts'

it('a condition keeps its start time until it has not been observed for 12 seconds', () => {
  const times = new ConditionStartTimes()
  for (const now of [0, 11_999, 23_998]) times.note(['full'], now)
  expect(times.all).toEqual([['full', 0]])
  times.note(['full'], 35_998)
  expect(times.all).toEqual([['full', 35_998]])
})

it('tracks at most 50 conditions', () => {
  const times = new ConditionStartTimes()
  times.note([...new Array(51).keys()].map(String), 0)
  expect([...times.all]).toHaveLength(50)
})
