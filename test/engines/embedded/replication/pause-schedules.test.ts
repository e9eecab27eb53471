/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { seed } from '../../../support/seed.ts'
import { checkPauses, type PauseOptions } from '../simulation/pause-checker.ts'
import type { Mutation } from '../simulation/simulated-process.ts'
import { ScheduleError } from '../simulation/store-checker.ts'

/** Number of schedules of each kind. `npm run check:store` runs many more. */
const RUNS = Number(process.env.TSUNAGI_STORE_RUNS ?? 50)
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

  it('fail if voters elect a candidate with a shorter log', { timeout: 300_000 }, () => {
    const mutation: Mutation = {
      tamper: (message) => (message.kind === 'vote' ? { ...message, granted: true } : message),
    }
    const check = (): void => {
      for (let run = 0; run < DETECTION_RUNS; run++) checkPauses({ seed: seed + run, durable: false, mutation })
    }
    expect(check).toThrow(ScheduleError)
  })
})
