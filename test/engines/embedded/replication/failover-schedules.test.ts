/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { seed } from '../../../support/seed.ts'
import { checkFailover } from '../simulation/failover-checker.ts'
import type { Mutation } from '../simulation/simulated-process.ts'
import { ScheduleError } from '../simulation/store-checker.ts'

/** Number of schedules. `npm run check:store` runs many more. */
const RUNS = Math.ceil(Number(process.env.TSUNAGI_STORE_RUNS ?? 60) / 4)
/** A broken rule must be detected within this number of schedules. */
const DETECTION_RUNS = 100

describe('random failovers', () => {
  it('acknowledge a write only when enough nodes have it', { timeout: 60_000 + RUNS * 500 }, () => {
    let checked = 0
    for (let run = 0; run < RUNS; run++) checked += checkFailover(seed + run)
    // Schedules in which nothing happens would prove nothing.
    expect(checked / RUNS).toBeGreaterThan(100)
  })

  it('fail if a loader claims that all nodes have its entries', () => {
    const overstate: Mutation = {
      tamper: (message) => (message.kind === 'append' ? { ...message, allIndex: 2 ** 40 } : message),
    }
    const check = (): void => {
      for (let run = 0; run < DETECTION_RUNS; run++) checkFailover(seed + run, overstate)
    }
    expect(check).toThrow(ScheduleError)
  })
})
