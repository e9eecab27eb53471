/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { seed } from '../../../support/seed.ts'
import { checkService } from '../simulation/service-checker.ts'

/** Number of schedules of each kind. `npm run check:store` runs many more. */
const RUNS = Number(process.env.TSUNAGI_STORE_RUNS ?? 10)

describe('a service', () => {
  it.each([
    { title: 'with members', hasMembers: true },
    { title: 'with automatic voters', hasMembers: false },
  ])(
    'does each call once, and loses none, in random schedules $title',
    { timeout: 60_000 + RUNS * 3000 },
    async ({ hasMembers }) => {
      const seen = { answered: 0, instances: 0 }
      for (let run = 0; run < RUNS; run++) {
        const report = await checkService({ hasMembers, seed: seed + run })
        seen.answered += report.answered
        seen.instances += report.instances
      }
      // Schedules in which nothing happens would prove nothing.
      expect(seen.answered / RUNS).toBeGreaterThan(100)
      expect(seen.instances / RUNS).toBeGreaterThan(2)
    },
  )
})
