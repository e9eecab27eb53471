import { expect, it } from 'vitest'
import { Log, sizeOf } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { at, entries, put } from '../peer-messages.ts'

const operation = put('k', { bytes: new Uint8Array(1000) })
const ENTRY_BYTES = sizeOf({ operation })

function logOf(count: number): Log {
  const log = new Log()
  for (const entry of entries(...Array.from({ length: count }, (_, index) => `1a:${index + 1}`)))
    log.append({ ...entry, operation })
  return log
}

it('a batch has the entries that fit, but at least one, so that a large entry cannot block replication', () => {
  const log = logOf(5)
  expect([1, 2 * ENTRY_BYTES, 3 * ENTRY_BYTES - 1].map((bytes) => log.after(1, bytes).length)).toEqual([1, 2, 2])
})

it('a log is trimmed only as far as its bounds require, and never beyond the given index', () => {
  const log = logOf(10)
  const baseAfter = (index: number, entries: number, bytes: number) => {
    log.trim(index, { entries, bytes })
    return log.base.sequence
  }
  expect([baseAfter(10, 8, 1 << 20), baseAfter(10, 8, 5 * ENTRY_BYTES), baseAfter(7, 0, 0)]).toEqual([2, 5, 7])
  log.truncate(9)
  expect([log.bytes, log.bytesAfter(8)]).toEqual([2 * ENTRY_BYTES, ENTRY_BYTES])
})

it('entries keep their indexes when thousands before them are trimmed', () => {
  const log = logOf(3000)
  log.trim(2998, { entries: 0, bytes: 0 })
  expect([2997, 2998, 2999, 3000].map((index) => log.at(index))).toEqual([
    undefined,
    ...['1a:2998', '1a:2999', '1a:3000'].map(at),
  ])
})

it('after a snapshot, a log returns nothing of its earlier history', () => {
  const log = logOf(3)
  log.trim(1, { entries: 0, bytes: 0 })
  log.after(2, 1 << 20)
  log.reset(at('2b:2'))
  expect(log.bytes).toBe(0)
  for (const entry of entries('2b:3')) log.append(entry)
  expect([log.after(2, 1 << 20), log.last]).toEqual([entries('2b:3'), at('2b:3')])
})
