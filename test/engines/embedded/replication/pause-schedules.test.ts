/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { seed } from '../../../support/seed.ts'
import { checkPauses, type PauseOptions } from '../simulation/pause-checker.ts'
import { ScheduleError } from '../simulation/store-checker.ts'

/** Number of schedules of each kind. `npm run check:store` runs many more. */
const RUNS = Number(process.env.TSUNAGI_STORE_RUNS ?? 100)
/** A broken rule must be detected within this number of schedules. */
const DETECTION_RUNS = 1000

describe('random pauses', () => {
  it.each<[string, Partial<PauseOptions>]>([
    ['without disks', {}],
    ['with disks', { durable: true }],
    ['with a list of loaders', { listsLoaders: true }],
    ['when new loaders freeze before they announce themselves', { delaysClaims: true }],
  ])('lose no acknowledged increment %s', { timeout: 60_000 + RUNS * 500 }, (_name, options) => {
    const reports = Array.from({ length: RUNS }, (_, run) =>
      checkPauses({ seed: seed + run, durable: false, ...options }),
    )
    const average = (field: keyof (typeof reports)[0]): number =>
      reports.reduce((sum, report) => sum + report[field], 0) / RUNS

    // Schedules in which nothing happens would prove nothing.
    expect(average('acknowledged')).toBeGreaterThan(100)
    expect(average('pauses')).toBeGreaterThan(10)
    expect(average('loaders')).toBeGreaterThan(2)
    expect(average('rejected')).toBeLessThan(average('acknowledged') / 100)
  })

  it('lose no acknowledged increment when a follower freezes just before it acknowledges', () => {
    expect(checkPauses({ seed: 7000681, durable: false, listsLoaders: true }).acknowledged).toBeGreaterThan(0)
  })

  it.each<[string, Partial<PauseOptions>]>([
    ['all nodes with the latest write stay paused for longer than 8 s', { maxOutageMs: 20_000 }],
    [
      'a joining node hides its writes',
      { mutation: { tamper: (message) => (message.kind === 'join' ? { ...message, vector: [] } : message) } },
    ],
  ])('fail if %s', { timeout: 300_000 }, (_name, options) => {
    const check = (): void => {
      for (let run = 0; run < DETECTION_RUNS; run++) checkPauses({ seed: seed + run, durable: false, ...options })
    }
    expect(check).toThrow(ScheduleError)
  })
})
