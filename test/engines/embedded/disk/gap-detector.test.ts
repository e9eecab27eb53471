import { expect, it } from 'vitest'
import { GapDetector } from '../../../../src/engines/embedded/disk/gap-detector.ts'
import type { RecordContent } from '../../../../src/engines/embedded/disk/records.ts'

/** The rest of a record does not matter to the detector. */
function toRecord(kind: string, sequence: number): RecordContent {
  return { kind, lastIncluded: { sequence }, entries: [{ version: { sequence } }] } as unknown as RecordContent
}

/**
 * Replays logs, given by number, and returns the gap as `log:offset`. Each record is a kind with any index, and takes
 * one byte. As in a real replay, an entry beyond a gap is skipped.
 */
function findGap(logs: Record<number, string>, table?: { number: number; lastIndex: number }): string | undefined {
  const detector = new GapDetector(table?.number)
  let lastIndex = table?.lastIndex ?? 0
  for (const [number, records] of Object.entries(logs)) {
    detector.startLog(Number(number))
    for (const [offset, record] of records.split(', ').entries()) {
      const [kind = '', index] = record.split(' ')
      detector.add(toRecord(kind, Number(index)), offset, lastIndex)
      if (kind === 'entries' && Number(index) <= lastIndex + 1) lastIndex = Number(index)
    }
  }
  return detector.gap && `${detector.gap.logNumber}:${detector.gap.offset}`
}

it.for<[string, Record<number, string>]>([
  ['consecutive entries', { 1: 'meta, entries 1', 2: 'meta, entries 2' }],
  ['a commit mark that is ahead of the log', { 1: 'meta, entries 1, position 5' }],
  ['an interrupted snapshot', { 1: 'meta, entries 1', 2: 'position 5, meta, entries 6' }],
  ['a gap that a later process has continued', { 1: 'meta, entries 1, entries 3', 2: 'meta, entries 2' }],
])('accepts %s', ([, logs]) => {
  expect(findGap(logs)).toBeUndefined()
})

it.for<[string, Record<number, string>, string]>([
  ['the first of the entries after a missing one', { 1: 'meta, entries 1, entries 3, entries 4' }, '1:2'],
  ['a complete snapshot whose table is missing', { 1: 'meta, entries 1', 2: 'position 5, meta, position 5' }, '2:0'],
  ['a commit mark without any data before it', { 2: 'meta, position 5' }, '2:1'],
  ['a gap in the log after an interrupted snapshot', { 1: 'position 5, meta', 2: 'meta, entries 6' }, '2:1'],
])('finds %s', ([, logs, gap]) => {
  expect(findGap(logs)).toBe(gap)
})

it("requires a table's own log", () => {
  const table = { number: 2, lastIndex: 5 }
  expect(findGap({ 2: 'position 5, meta, position 5' }, table)).toBeUndefined()
  expect([findGap({}, table), findGap({ 3: 'meta' }, table)]).toEqual(['2:0', '2:0'])
})
