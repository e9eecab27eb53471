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
  ['members without disks', { hasMembers: true, durable: false }],
  ['members with disks', { hasMembers: true, durable: true }],
  ['automatic voters without disks', { hasMembers: false, durable: false }],
  ['automatic voters with disks', { hasMembers: false, durable: true }],
  ['members with bad disks', { hasMembers: true, durable: true, diskFaults: true }],
  ['automatic voters with bad disks', { hasMembers: false, durable: true, diskFaults: true }],
]

describe('random schedules', () => {
  it.each(kinds)('find no error in %s', { timeout: 60_000 + RUNS * 2000 }, (_name, options) => {
    const seen = { acknowledged: 0, leases: 0, faults: 0, epochs: 0 }
    for (let run = 0; run < RUNS; run++) {
      const report = checkSchedule({ ...options, seed: seed + run })
      seen.acknowledged += report.acknowledged
      seen.leases += report.leases
      seen.epochs += report.epochs
      for (const count of Object.values(report.faults)) seen.faults += count
    }
    // Schedules in which nothing happens would prove nothing.
    expect(seen.acknowledged / RUNS).toBeGreaterThan(100)
    expect(seen.leases / RUNS).toBeGreaterThan(5)
    expect(seen.faults / RUNS).toBeGreaterThan(5)
    expect(seen.epochs / RUNS).toBeGreaterThan(1)
  })

  it('are deterministic', () => {
    const options = { hasMembers: true, durable: true, seed }
    expect(checkSchedule(options)).toEqual(checkSchedule(options))
  })
})

const mutations: [string, Omit<ScheduleOptions, 'seed' | 'mutation'>, Mutation][] = [
  [
    'a voter that has lost its state, and keeps its vote',
    { hasMembers: true, durable: false },
    { patch: ({ copy }) => Object.assign(copy, { ids: [copy.name] }) },
  ],
  [
    'a follower that acknowledges entries which it has not received',
    { hasMembers: false, durable: false },
    { tamper: (message) => (message.kind === 'appended' ? { ...message, matchIndex: 2 ** 40 } : message) },
  ],
  [
    'a leader that commits entries which only it has',
    { hasMembers: false, durable: false },
    {
      tamper: (message) =>
        message.kind === 'append'
          ? { ...message, commitIndex: message.previous.sequence + message.entries.length }
          : message,
    },
  ],
  [
    'a follower that commits entries without a majority',
    { hasMembers: true, durable: false },
    {
      tamper: (message) =>
        message.kind === 'append' && message.commitIfStored !== undefined
          ? { ...message, commitIfStored: 2 ** 40 }
          : message,
    },
  ],
  [
    'a disk that confirms writes which it has not made',
    { hasMembers: false, durable: true },
    { save: (save) => ({ ...save, entries: [] }) },
  ],
  [
    'a voter that votes for a candidate with a shorter log',
    { hasMembers: true, durable: true },
    { tamper: (message) => (message.kind === 'vote' ? { ...message, granted: true } : message) },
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
