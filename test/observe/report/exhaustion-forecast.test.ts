import { expect, it } from 'vitest'
import { ExhaustionForecast } from '../../../src/observe/report/vitals.ts'

/** Adds a reading and a later spike every 15 seconds, with a limit of 100. */
function forecastOf(...readings: number[]): ExhaustionForecast {
  const forecast = new ExhaustionForecast()
  for (const [i, used] of readings.entries()) {
    forecast.add(i * 15_000, used, 100, false)
    forecast.add(i * 15_000 + 14_999, 99, 100, false)
  }
  return forecast
}

it.for([
  ['steady growth to 60%', [30, 40, 50, 60, 0], 105_000],
  ['growth after an earlier peak', [90, 30, 40, 50, 60, 0], 120_000],
  ['less than a minute of growth', [40, 50, 60, 70], undefined],
  ['growth to less than 60%', [29, 39, 49, 59, 69], undefined],
  ['growth with a pause', [30, 40, 40, 60, 70], undefined],
  ['growth that leaves five minutes', [77, 78, 79, 80, 81], undefined],
] as const)('extrapolates only recent, sustained and fast growth: %s', ([, readings, fullAt]) => {
  expect(forecastOf(...readings).fullAt).toBe(fullAt)
})

it('a shortage keeps its start time until it ends', () => {
  const forecast = new ExhaustionForecast()
  const starts = [true, true, false, true].map((isNearLimit, now) => {
    forecast.add(now, 1, 100, isNearLimit)
    return forecast.since
  })
  expect(starts).toEqual([0, 0, undefined, 3])
})

it('takes no rising peaks between garbage collections for growth', () => {
  const forecast = new ExhaustionForecast()
  for (let i = 0; i < 5; i++) {
    forecast.add(i * 15_000, 700 + 50 * i, 1000, false)
    forecast.add(i * 15_000 + 5000, 650, 1000, false)
  }
  expect(forecast.fullAt).toBeUndefined()
})
