import { expect, it, vi } from 'vitest'
import type { Operation } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { Table, type TableChange } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { OPTIONS } from '../driver.ts'
import { at, put } from '../peer-messages.ts'

function setUp() {
  const changes: TableChange[] = []
  /** The keys that each replacement of the table has reported. Undefined marks a point to yield to the event loop. */
  const replaced: (string | undefined)[][] = []
  const table = new Table(OPTIONS.reader, {
    change: (change) => changes.push(change),
    replaced: (all) => replaced.push(Array.from({ [Symbol.iterator]: () => all }, (change) => change?.key)),
  })
  const apply = (operation: Operation) =>
    table.apply({
      version: at(`1a:${table.lastApplied.sequence + 1}`),
      at: 0,
      client: '',
      request: 0,
      floor: 0,
      operation,
    })
  return { table, apply, changes, replaced }
}

const MERGE = { kind: 'merge', writes: [], vector: [], sessions: [] } as const

it('a put and a deletion are changes, unless the deleted key is missing', () => {
  const { apply, changes } = setUp()
  const deletion = put('k', { bytes: undefined })
  expect([put('k'), deletion, deletion].map((operation) => apply(operation)?.changed)).toEqual([
    [true],
    [true],
    [false],
  ])
  expect(changes.map(({ cause }) => cause)).toEqual(['put', 'delete'])
})

it('a snapshot and its differences report only the keys that have changed, whereas an announcement has all', () => {
  const [source, installing, patching] = [setUp(), setUp(), setUp()]
  for (const { apply } of [source, installing, patching]) for (const key of ['same', 'changed']) apply(put(key))
  source.apply(put('changed'))
  const copy = () => ({ ...source.table.state(), entries: new Map(source.table.entries()) })

  installing.table.install(copy())
  patching.table.patch(copy(), new Map())
  source.table.announce('a')
  expect([installing, patching, source].map(({ replaced }) => replaced.flat().filter(Boolean))).toEqual([
    ['changed'],
    ['changed'],
    ['same', 'changed'],
  ])
})

it('the search for the changes of a snapshot can pause every 256 keys, even if nothing differs', () => {
  const { table, apply, replaced } = setUp()
  for (let key = 0; key < 600; key++) apply(put(`k${key}`))
  table.install(table.state())
  // It passes over the new entries, and then over the old ones.
  expect(replaced).toEqual([new Array(3 + 2).fill(undefined)])
})

it("a table's stored size counts keys in bytes, and returns to zero", () => {
  const { table, apply } = setUp()
  const [key, bytes] = ['繋'.repeat(100), new Uint8Array(1000)]
  const merged = { ...MERGE, writes: [{ key, bytes, staleAt: undefined, expiresAt: undefined }] }
  const sizes = [put(key, { bytes }), merged, put(key, { bytes }), put(key, { bytes: undefined })].map((operation) => {
    apply(operation)
    return table.storedBytes
  })
  const recordBytes = 24 + 300
  expect(sizes).toEqual([1000 + recordBytes, 1000 + recordBytes, 1000 + recordBytes, 0])
})

it('an overwritten key still counts as recently read', () => {
  const { table, apply } = setUp()
  apply(put('k'))
  expect(table.read('k')?.value).toBe(1)
  apply(put('k'))
  expect(table.read('k')?.forgetValue(0)).toBe(false)
})

it('the snapshot from which changes are reported is closed afterwards', () => {
  const { table } = setUp()
  const taken = table.snapshot()
  const close = vi.spyOn(taken, 'close')
  table.snapshot = () => taken
  table.announce('a')
  expect(close).toHaveBeenCalledOnce()
})

it('a value has expiry times only if it was written with a TTL', () => {
  const { table, apply } = setUp()
  const lifetimes = [undefined, 10].map((ttl) => {
    apply(put('k', { ttl, stale: 5 }))
    return table.read('k')?.lifetime
  })
  expect(lifetimes).toEqual([
    { staleAt: undefined, expiresAt: undefined },
    { staleAt: 10, expiresAt: 15 },
  ])
})

it('an expiry skips the values that have been replaced, and removes the rest', () => {
  const { table, apply } = setUp()
  for (const key of ['replaced', 'old', 'replaced']) apply(put(key))
  apply({
    kind: 'expire',
    expired: [
      { key: 'replaced', version: at('1a:1') },
      { key: 'old', version: at('1a:2') },
    ],
  })
  expect(table.values()).toMatchObject([{ key: 'replaced' }])
})

it.each([
  ['1a:1', undefined, 2],
  ['1a:9', { key: 'k', current: at('1a:1') }, 1],
])('a batch takes effect only if every expected version matches: %s', (expected, refused, size) => {
  const { table, apply } = setUp()
  apply(put('k'))
  const writes = [put('plain'), put('k', { expected: at(expected) })].flatMap((it) =>
    it.kind === 'write' ? it.writes : [],
  )
  expect([apply({ kind: 'write', writes })?.refused, table.size]).toEqual([refused, size])
})

it('a merge in a log from 1.x can delete a key', () => {
  const { table, apply, changes } = setUp()
  apply(put('k'))
  apply({
    ...MERGE,
    writes: [{ key: 'k', bytes: undefined, staleAt: undefined, expiresAt: undefined }],
  })
  expect([table.size, changes.at(-1)]).toMatchObject([0, { cause: 'resync', entry: undefined }])
})

it.each([false, true])(
  'an equal version is a change only in a snapshot of an unrelated history (%s)',
  (isUnrelated) => {
    const [own, other] = [setUp(), setUp()]
    for (const { apply } of [own, other]) apply(put('k'))
    own.table.install(other.table.state(), isUnrelated)
    expect(own.replaced.flat().includes('k')).toBe(isUnrelated)
  },
)
