import { expect, it } from 'vitest'
import { CHART_STEP_MS, Charts } from '../../../src/observe/sections/charts.ts'

const NOW = 1_000_000

it('charts always cover ten minutes, and the history of each node fills them', () => {
  const charts = new Charts(NOW)
  expect(charts.view.times).toHaveLength(120)
  expect([charts.view.times.at(-1), charts.view.step]).toEqual([NOW, CHART_STEP_MS])
  charts.fill('a@h', [
    { at: NOW - 2 * CHART_STEP_MS + 100, values: { cpu: 1, nonsense: 3 } },
    { at: NOW - 10 * 60_000_000, values: { cpu: 9 } },
    { at: NOW + 60_000, values: { cpu: 9 } },
  ])
  const [node] = charts.view.nodes
  expect(Object.keys(node?.series ?? {})).toEqual(['cpu'])
  expect(node?.series.cpu?.slice(-3)).toEqual([1, null, null])
  expect(node?.series.cpu).toHaveLength(120)
})

it('a new column shifts the existing columns, and a node without data for ten minutes is removed', () => {
  const charts = new Charts(NOW)
  const column = charts.add(NOW + CHART_STEP_MS, new Map([['a@h', { cpu: 0.5, memory: 7 }]]))
  expect(column).toEqual({ at: NOW + CHART_STEP_MS, nodes: { 'a@h': { cpu: 0.5, memory: 7 } } })
  expect(charts.view.nodes[0]?.series.cpu?.at(-1)).toBe(0.5)
  const { view } = charts
  expect(charts.view).toBe(view)
  for (let i = 2; i <= 120; i++) charts.add(NOW + i * CHART_STEP_MS, new Map())
  expect(charts.view.nodes[0]?.series.cpu?.[0]).toBe(0.5)
  charts.add(NOW + 121 * CHART_STEP_MS, new Map())
  expect(charts.view.nodes).toEqual([])
})

it('charts contain at most a hundred nodes', () => {
  const charts = new Charts(NOW)
  charts.add(NOW, new Map(Array.from({ length: 1000 }, (_, i) => [`n${i}@h`, { cpu: 1 }])))
  expect(charts.view.nodes).toHaveLength(100)
})
