import { describe, expect, it } from 'vitest'
import {
  Log,
  type LogEntry,
  type MergeOperation,
  type Operation,
  retentionBounds,
  sizeOf,
} from '../../../../../src/engines/embedded/replication/log/log.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { OPTIONS } from '../driver.ts'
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

it("reconnecting nodes are kept an eighth of the table's size, between a minimum and the log's bounds", () => {
  const max = { entries: 100_000, bytes: 100 << 20 }
  const tables = [0, 80, 8000].map((scale) => ({ size: scale * 1000, bytes: scale * 2 ** 20 }))
  expect(tables.map((table) => retentionBounds(table, max))).toEqual([
    { entries: 4096, bytes: 4 << 20 },
    { entries: 10_000, bytes: 10 << 20 },
    max,
  ])
})

it("an operation's size includes all of its keys and values", () => {
  const [key, bytes, version] = ['k'.repeat(1000), new Uint8Array(1000), at('1a:1')]
  const merge = { kind: 'merge', writes: [], vector: [], sessions: [] } as const
  const operations: Operation[] = [
    { kind: 'expire', expired: [{ key, version }] },
    { ...merge, writes: [{ key, bytes, staleAt: undefined, expiresAt: undefined, origin: version }] },
  ]
  expect(operations.map((operation) => Math.floor(sizeOf({ operation }) / 1000))).toEqual([1, 2])
})

describe('an applied entry', () => {
  /** A value inside a much larger message. */
  const slice = (fill: number) => new Uint8Array(100_000).fill(fill).subarray(0, 5000)

  function setUp() {
    const [log, table] = [new Log(), Table.detached(OPTIONS.reader, undefined)]
    const apply = (operation: Operation) => {
      const entry = { ...(entries(`1a:${log.last.sequence + 1}`)[0] as LogEntry), operation }
      log.append(entry)
      table.apply(entry)
    }
    const share = () => log.share(log.last.sequence, (key) => table.read(key))
    const bytesAt = (index: number) => (log.entry(index) as { operation: MergeOperation }).operation.writes[0]?.bytes
    return { log, table, apply, share, bytesAt }
  }

  it('shares its value with the table, or has its own copy if the table has moved on', () => {
    const { log, table, apply, share, bytesAt } = setUp()
    for (const bytes of [slice(1), undefined, slice(3)]) apply(put('k', { bytes }))
    share()
    expect([bytesAt(1)?.[0], bytesAt(1)?.buffer.byteLength, bytesAt(2)]).toEqual([1, 5000, undefined])
    expect(bytesAt(3)).toBe(table.read('k')?.bytes)
    expect(log.bytesAfter(0)).toBe(log.bytes)
  })

  it('keeps its value if the table has already dropped it', () => {
    const { table, apply, share, bytesAt } = setUp()
    apply(put('k', { bytes: slice(1) }))
    table.read('k')?.dropBytes()
    share()
    expect(bytesAt(1)?.length).toBe(5000)
  })

  it.each<[string, (log: Log) => void]>([
    ['a truncation', (log) => log.truncate(0)],
    ['a snapshot', (log) => log.reset(at('1a:0'))],
  ])('is visited once, and so is its replacement after %s', (_name, rewind) => {
    const { log, apply } = setUp()
    const visited: string[] = []
    const share = () => log.share(1, (key) => void visited.push(key))
    apply(put('first'))
    share()
    share()
    rewind(log)
    apply(put('second'))
    share()
    expect(visited).toEqual(['first', 'second'])
  })
})

it('every applied value is detached from its message, and reads back as the same bytes', () => {
  const log = new Log()
  const bytes = new Uint8Array(100_000).fill(200).subarray(0, 10)
  const write = { key: 'k', ttl: undefined, stale: 0, expected: undefined }
  const writes = [
    { ...write, bytes: undefined },
    { ...write, bytes },
  ]
  const [first, second] = entries('1a:1', '1a:2') as [LogEntry, LogEntry]
  for (const entry of [first, { ...second, operation: { kind: 'write', writes } as const }]) log.append(entry)
  log.share(2, () => undefined)

  expect(writes[1]?.bytes).toEqual(Buffer.from(bytes))
  expect(writes[1]?.bytes?.buffer).not.toBe(bytes.buffer)
})
