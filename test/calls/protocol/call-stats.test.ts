import { expect, it } from 'vitest'
import { CallStats, MAX_MEASURED_METHODS } from '../../../src/calls/protocol/call-stats.ts'

it('reports only what is provided, and resumes the counts of a module that is exposed again', () => {
  const stats = new CallStats()
  const get = stats.add('cart', ['get'], false).get('get')
  for (const outcome of ['ok', 'timeout', 'canceled', 'rejected'] as const) get?.record(outcome, 10)
  stats.add('cart', ['get'], true)

  stats.removeModule('cart')
  expect(stats.report()).toMatchObject([{ isActor: true, ok: 0 }])
  stats.add('cart', ['get'], false)
  stats.removeClasses()
  expect(stats.report()).toMatchObject([{ isActor: false, ok: 1, canceled: 2, rejected: 1, totalMs: 30 }])
})

it('counts the methods beyond its limit together', () => {
  const stats = new CallStats()
  const methods = Array.from({ length: MAX_MEASURED_METHODS + 2 }, (_, i) => `m${i}`)
  for (let i = 0; i < 2; i++) for (const method of stats.add('big', methods, false).values()) method.record('ok', 1)
  const report = stats.report()
  expect(report).toHaveLength(MAX_MEASURED_METHODS + 1)
  expect(report.filter(({ ok }) => ok !== 2)).toMatchObject([{ module: '(other)', ok: 4 }])
})
