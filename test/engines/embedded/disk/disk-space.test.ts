import { expect, it } from 'vitest'
import { dataLimit, planWrite, type Workload } from '../../../../src/engines/embedded/disk/disk-space.ts'

const usual: Workload = {
  ...{ data: 20, used: 20, free: 80, batch: 1, unapplied: 0, overhead: 0 },
  ...{ hasTable: false, hasLostFile: false, isLogLong: false, isDispensable: false },
}

it.each([
  ['there is little garbage', 'append', {}],
  ['the log is long', 'compact', { isLogLong: true }],
  ['garbage is a quarter of the free space', 'compact', { used: 36, free: 64 }],
  ['the table is only larger than estimated', 'append', { used: 36, free: 64, overhead: 16 }],
  ['the batch would take the room for a table', 'rewrite', { batch: 60 }],
  ['that batch is not committed yet', 'append', { batch: 50, unapplied: 50 }],
  ['other files have taken the room for a table', 'append', { free: 5, isLogLong: true, isDispensable: true }],
  ['a file is lost', 'rewrite', { hasLostFile: true }],
  ['a file is lost, and no table fits', 'refuse', { hasLostFile: true, free: 5 }],
  ['a table fits', 'append', { hasTable: true, isLogLong: true }],
  ['a table fits only without the entries', 'rewrite', { hasTable: true, batch: 70 }],
  ['a table does not fit', 'refuse', { hasTable: true, free: 19 }],
  ['the data outgrows only this node', 'refuse', { data: 46, used: 45, free: 55, isDispensable: true }],
  ['the data outgrows every node', 'append', { data: 46, used: 45, free: 55 }],
  ['the size of the volume is unknown', 'append', { used: 1000, free: Number.POSITIVE_INFINITY }],
])('if %s, the plan is to %s', (_title, plan, changes) => {
  expect(planWrite({ ...usual, ...changes })).toBe(plan)
})

it('data may take a third of the capacity, as long as a new table fits', () => {
  expect(dataLimit({ data: 10, used: 79, free: 11 }, 90, 0)).toBe(30)
  expect(dataLimit({ data: 10, used: 10, free: 62 }, 90, 15)).toBe(15)
  expect(dataLimit({ data: 10, used: 81, free: 9 }, 90, 0)).toBe(0)
})
