/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { seed } from '../../../support/seed.ts'
import type { Mutation } from '../simulation/simulated-process.ts'
import { checkSchedule, ScheduleError, type ScheduleOptions } from '../simulation/store-checker.ts'

/** Number of schedules of each kind. `npm run check:store` runs many more. */
const RUNS = Number(process.env.TSUNAGI_STORE_RUNS ?? 60)
/** A broken protocol must be detected within this number of schedules. */
const DETECTION_RUNS = 400

const kinds: [string, Omit<ScheduleOptions, 'seed'>][] = [
  ['fixed voters without disks', { voters: true, durable: false }],
  ['fixed voters with disks', { voters: true, durable: true }],
  ['open stores without disks', { voters: false, durable: false }],
  ['open stores with disks', { voters: false, durable: true }],
  ['fixed voters with bad disks', { voters: true, durable: true, diskFaults: true }],
  ['open stores with bad disks', { voters: false, durable: true, diskFaults: true }],
]

describe('random schedules', () => {
  it.each(kinds)('find no error in %s', { timeout: 60_000 + RUNS * 2000 }, (_name, options) => {
    const seen = { acknowledged: 0, leases: 0, faults: 0, epochs: 0, conflicts: 0 }
    for (let run = 0; run < RUNS; run++) {
      const report = checkSchedule({ ...options, seed: seed + run })
      seen.acknowledged += report.acknowledged
      seen.leases += report.leases
      seen.epochs += report.epochs
      seen.conflicts += report.conflicts
      for (const count of Object.values(report.faults)) seen.faults += count
    }
    // Schedules in which nothing happens would prove nothing.
    expect(seen.acknowledged / RUNS).toBeGreaterThan(100)
    expect(seen.leases / RUNS).toBeGreaterThan(5)
    expect(seen.faults / RUNS).toBeGreaterThan(5)
    expect(seen.epochs / RUNS).toBeGreaterThan(1)
    if (!options.voters) expect(seen.conflicts).toBeGreaterThan(0)
  })

  it('finish a member change that is under way when the faults end', () => {
    expect(checkSchedule({ voters: true, durable: false, seed: 2141417640 }).acknowledged).toBeGreaterThan(0)
  })

  it('deliver an expiry that happens as they end', () => {
    expect(checkSchedule({ voters: true, durable: false, seed: 102428435 }).acknowledged).toBeGreaterThan(0)
  })

  it('recover a disk that is repaired twice during one pause', () => {
    const options = { voters: true, durable: true, diskFaults: true, seed: 141080097 }
    expect(checkSchedule(options).acknowledged).toBeGreaterThan(0)
  })

  it('are deterministic', () => {
    const options = { voters: true, durable: true, seed }
    expect(checkSchedule(options)).toEqual(checkSchedule(options))
  })
})

const mutations: [string, Omit<ScheduleOptions, 'seed' | 'mutation'>, Mutation][] = [
  [
    'a voter that has lost its state and claims to have it',
    { voters: true, durable: true },
    {
      load: (saved, name) =>
        saved ?? {
          meta: { currentTerm: { epoch: 1, loader: name }, incarnation: 1, incarnations: [], recovered: true },
          state: undefined,
          entries: [],
        },
    },
  ],
  [
    'a follower that acknowledges entries which it has not received',
    { voters: true, durable: false },
    { tamper: (message) => (message.kind === 'appended' ? { ...message, matchIndex: 2 ** 40 } : message) },
  ],
  [
    'a leader that commits entries which only it has',
    { voters: true, durable: false },
    {
      tamper: (message) =>
        message.kind === 'append'
          ? { ...message, commitIndex: message.previous.sequence + message.entries.length }
          : message,
    },
  ],
  [
    'a follower that commits entries without a majority',
    { voters: true, durable: false },
    {
      tamper: (message) =>
        message.kind === 'append' && message.commitIfStored !== undefined
          ? { ...message, commitIfStored: 2 ** 40 }
          : message,
    },
  ],
  [
    'a disk that confirms writes which it has not made',
    { voters: true, durable: true },
    { save: (save) => ({ ...save, entries: [] }) },
  ],
  [
    'a voter that votes for a candidate with a shorter log',
    { voters: true, durable: true },
    { tamper: (message) => (message.kind === 'vote' ? { ...message, granted: true, recovered: true } : message) },
  ],
  [
    'a merge that discards values without a conflict event',
    { voters: false, durable: false },
    {
      tamper: (message) =>
        message.kind === 'merge-part'
          ? { ...message, entries: message.entries.map((entry) => ({ ...entry, bytes: undefined })) }
          : message,
    },
  ],
  [
    'a merge that does not know which requests the other side has, too',
    { voters: false, durable: false },
    {
      tamper: (message) =>
        message.kind === 'merge-part' && message.last !== undefined
          ? { ...message, last: { ...message.last, sessions: [] } }
          : message,
    },
  ],
  [
    'a joining node that hides its own writes',
    { voters: false, durable: false },
    { tamper: (message) => (message.kind === 'join' ? { ...message, vector: [] } : message) },
  ],
]

describe('a broken protocol', () => {
  it.each(mutations)('is noticed: %s', { timeout: 300_000 }, (_name, options, mutation) => {
    let found: unknown
    for (let run = 0; run < DETECTION_RUNS && found === undefined; run++) {
      try {
        checkSchedule({ ...options, mutation, seed: seed + run })
      } catch (error) {
        found = error
      }
    }
    expect(found).toBeInstanceOf(ScheduleError)
  })
})
