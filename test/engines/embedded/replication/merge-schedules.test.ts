/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { seed } from '../../../support/seed.ts'
import { checkQueues } from '../simulation/queue-checker.ts'
import { checkStorage } from '../simulation/storage-checker.ts'

/** Number of schedules of each kind. These are slow, so they get a tenth of the runs of `npm run check:store`. */
const RUNS = Math.max(10, Number(process.env.TSUNAGI_STORE_RUNS ?? 0) / 10)
const OPTIONS = { timeout: 60_000 + RUNS * 3000 }

describe('in random schedules, a merge', () => {
  it("keeps an older actor's state and all keys, and deletes an actor completely or not at all", OPTIONS, async () => {
    const seen = { commits: 0, moved: 0, trashed: 0 }
    for (let run = 0; run < RUNS; run++) {
      const report = await checkStorage({ seed: seed + run })
      seen.commits += report.commits
      seen.moved += report.moved
      seen.trashed += report.trashed
    }
    // Schedules in which nothing happens would prove nothing.
    expect(seen.commits / RUNS).toBeGreaterThan(100)
    expect(Math.min(seen.moved, seen.trashed)).toBeGreaterThan(0)
  })

  it.each([
    [141_020_014, 'an id is reused after its record has expired'],
    [141_050_034, 'an id is reused before its record expires'],
    [141_120_028, 'a merge keeps a marker that another side has finished with'],
  ])("cleans up a third side's keys with seed %i, in which %s", OPTIONS, async (seed) => {
    expect((await checkStorage({ seed })).commits).toBeGreaterThan(0)
  })

  it('does not fail a BullMQ job that succeeds in the meantime', OPTIONS, async () => {
    let rejected = 0
    for (let run = 0; run < RUNS; run++) rejected += (await checkQueues({ seed: seed + run })).rejected
    expect(rejected).toBeGreaterThan(0)
  })
})
