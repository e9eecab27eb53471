import { expect, it } from 'vitest'
import { LatencyHistogram } from '../../src/base/latency-histogram.ts'

it('counts a duration in the first bucket whose bound it does not exceed, and leaves earlier readings unchanged', () => {
  const histogram = new LatencyHistogram([1, 10, 100])
  histogram.add(100)
  const earlier = histogram.read()
  for (const ms of [0, 1, 1.5, 101, 5000]) histogram.add(ms)
  expect(earlier).toEqual({ latency: [0, 0, 1], totalMs: 100 })
  expect(histogram.read()).toEqual({ latency: [2, 1, 1, 2], totalMs: 5203.5 })
})
