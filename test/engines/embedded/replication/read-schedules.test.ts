/** @module-tag long */
import { describe, expect, it } from 'vitest'
import type { ReplicaMessage } from '../../../../src/engines/embedded/replication/log/messages.ts'
import { Version } from '../../../../src/store/engine/version.ts'
import { seed } from '../../../support/seed.ts'
import { checkPauses } from '../simulation/pause-checker.ts'
import { checkReads, type ReadScheduleOptions } from '../simulation/read-checker.ts'

/** Number of schedules of each kind. `npm run check:store` runs many more. */
const RUNS = Number(process.env.TSUNAGI_STORE_RUNS ?? 30)
/** A broken protocol must be detected within this number of schedules. */
const DETECTION_RUNS = 400

type Kind = [string, Omit<ReadScheduleOptions, 'seed' | 'hasMembers'>]

function countReads(runs: number, options: Kind[1]): number {
  let reads = 0
  for (let run = 0; run < runs; run++) reads += checkReads({ ...options, seed: seed + run, hasMembers: run % 2 === 0 })
  return reads
}

function lowerIndex(message: ReplicaMessage): ReplicaMessage {
  if (message.kind !== 'read-index-reply') return message
  const { epoch, loader } = message.index
  return { ...message, index: new Version(epoch, loader, 0) }
}

describe('strict reads in random schedules', { timeout: 300_000 + RUNS * 2000 }, () => {
  it('are linearizable, with and without members', () => {
    expect(countReads(RUNS, {}) / RUNS).toBeGreaterThan(5)
  })

  it('include every acknowledged write, however many nodes pause', () => {
    for (let run = 0; run < RUNS; run++) {
      expect(() => checkPauses({ seed: seed + run, durable: run % 2 === 0, reads: true })).not.toThrow()
    }
  })

  it.each<Kind>([
    ['trusts its lease', { trustsLease: true }],
    ['replies with an old index', { mutation: { tamper: lowerIndex } }],
  ])('expose a loader that %s', (_name, options) => {
    expect(() => countReads(DETECTION_RUNS, options)).toThrow('a stale read')
  })
})
