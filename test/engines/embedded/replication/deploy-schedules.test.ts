/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { seed } from '../../../support/seed.ts'
import { checkDeploys } from '../simulation/deploy-checker.ts'
import { checkMemberShutdown } from '../simulation/member-shutdown-checker.ts'
import { ScheduleError } from '../simulation/store-checker.ts'

/** Number of schedules of each kind. `npm run check:store` runs many more. */
const RUNS = Number(process.env.TSUNAGI_STORE_RUNS ?? 100)
/** A disabled rule must be detected within this number of schedules. */
const DETECTION_RUNS = 200

describe('random deploys', () => {
  it.each([
    ['without disks', { durable: false }],
    ['with disks', { durable: true }],
    ['with bad disks', { durable: true, diskFaults: true }],
  ])('lose no acknowledged write %s', { timeout: 60_000 + RUNS * 500 }, (_name, disks) => {
    const reports = Array.from({ length: RUNS }, (_, run) => checkDeploys({ seed: seed + run, ...disks }))
    const average = (field: keyof (typeof reports)[0]): number =>
      reports.reduce((sum, report) => sum + report[field], 0) / RUNS

    // Schedules in which nothing happens would prove nothing.
    expect(average('acknowledged')).toBeGreaterThan(80)
    expect(average('leftDuringCopy')).toBeGreaterThan(0.5)
    expect(average('startedBesideBusy')).toBeGreaterThan(0.05)
  })

  it('fail if nodes leave without handing over', () => {
    const check = (): void => {
      for (let run = 0; run < DETECTION_RUNS; run++)
        checkDeploys({ seed: seed + run, durable: false, handsOver: false })
    }
    expect(check).toThrow(ScheduleError)
  })
})

describe('members that leave together', () => {
  const check = (runs: number, keepsQuorum: boolean) => (): void => {
    for (let run = 0; run < runs; run++) checkMemberShutdown(seed + run, keepsQuorum)
  }

  it('commit their last writes, and do not deadlock', { timeout: 60_000 + RUNS * 100 }, () => {
    expect(check(RUNS, true)).not.toThrow()
  })

  it('fail if they do not stay for the quorum', () => {
    expect(check(DETECTION_RUNS, false)).toThrow(/could not commit/)
  })
})
