import { expect, it, onTestFinished, vi } from 'vitest'
import { formatLocalTime } from '../../src/base/local-time.ts'

it.each([
  ['Pacific/Auckland', '2026-03-10', '11:30:00'],
  ['America/Los_Angeles', '2026-03-09', '15:30:00'],
])('shows the date and the time of day in the same zone, in %s', (zone, date, time) => {
  vi.stubEnv('TZ', zone)
  onTestFinished(() => void vi.unstubAllEnvs())
  const at = Date.parse('2026-03-09T22:30:00Z')

  expect(formatLocalTime(at, at + 86_400_000)).toBe(`${date} ${time}`)
  expect(formatLocalTime(at, at + 2 * 3_600_000)).toBe(time)
})
