/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { isSizeKey } from '../../../../src/engines/embedded/replication/log/side-size.ts'
import { DELETED_KEY } from '../../../../src/engines/embedded/replication/merge/state-upload.ts'
import { seed } from '../../../support/seed.ts'
import { checkPartition } from '../simulation/partition-checker.ts'
import type { Mutation } from '../simulation/simulated-process.ts'
import { ScheduleError } from '../simulation/store-checker.ts'

/** Number of schedules. `npm run check:store` runs many more. */
const RUNS = Number(process.env.TSUNAGI_STORE_RUNS ?? 20)
/** A broken rule must be detected within this number of schedules. */
const DETECTION_RUNS = 100

describe('random partitions', () => {
  it('keep what the larger side has acknowledged', { timeout: 60_000 + RUNS * 1000 }, () => {
    let conflicts = 0
    for (let run = 0; run < RUNS; run++) conflicts += checkPartition(seed + run)
    // Schedules in which nothing happens would prove nothing.
    expect(conflicts / RUNS).toBeGreaterThan(10)
  })

  it.each([
    ['size', isSizeKey],
    ['deletions', (key: string) => key === DELETED_KEY],
  ])('fail if a joining node hides its %s', (_what, isHidden) => {
    const hide: Mutation = {
      tamper: (message) =>
        message.kind === 'merge-part'
          ? { ...message, entries: message.entries.filter(({ key }) => !isHidden(key)) }
          : message,
    }
    const check = (): void => {
      for (let run = 0; run < DETECTION_RUNS; run++) checkPartition(seed + run, hide)
    }
    expect(check).toThrow(ScheduleError)
  })
})
