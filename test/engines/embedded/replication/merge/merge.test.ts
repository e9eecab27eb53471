import { describe, expect, it } from 'vitest'
import { type Operation, sizeOf } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { Merge } from '../../../../../src/engines/embedded/replication/merge/merge.ts'
import { Tombstones } from '../../../../../src/engines/embedded/replication/merge/merge-history.ts'
import { StateUpload } from '../../../../../src/engines/embedded/replication/merge/state-upload.ts'
import { encode } from '../../../../../src/erlang/term/index.ts'
import { StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../../src/store/engine/version.ts'

const reader = { read: () => ({ value: 1, shared: true }) }

function tableOf(loader: string, keys: number, bytes: Uint8Array): Table {
  const table = new Table(reader, { change: () => {}, replaced: () => {}, conflict: () => {} })
  const entries = new Map<string, StoredEntry>()
  for (let i = 0; i < keys; i++) {
    const version = new Version(3, loader, i + 1)
    entries.set(`k${i}`, new StoredEntry(reader, `k${i}`, version, bytes, undefined, undefined))
  }
  const lastIncluded = new Version(3, loader, keys)
  table.load({ lastIncluded, entries, vector: [{ epoch: 3, loader, sequence: keys }], sessions: [] })
  return table
}

/** A table in which loaders have applied one client's requests. Each request writes its own number. */
function tableWith(writes: readonly [version: Version, request: number][]): Table {
  const table = new Table(reader, { change: () => {}, replaced: () => {}, conflict: () => {} })
  for (const [version, request] of writes) {
    const write = { key: 'k', bytes: Buffer.from(`${request}`), ttl: undefined, stale: 0, expected: undefined }
    table.apply({ version, at: 0, client: 'c', request, floor: 1, operation: { kind: 'write', writes: [write] } })
  }
  return table
}

/** Merges one side's whole state into the other side's table, and returns the keys with conflicts. */
function mergeInto(own: Table, theirs: Table, term: number): string[] {
  const join = { kind: 'join', joinId: 7, lastApplied: theirs.lastApplied, vector: theirs.vector.copy() } as const
  const merge = new Merge('b', join, own, new Tombstones(), () => true, 0)
  const upload = new StateUpload(theirs, { kind: 'merge-request', joinId: 7, vector: own.vector.copy() })
  let { sequence } = own.lastApplied
  const apply = (operations: readonly Operation[] = []): void => {
    for (const operation of operations) {
      own.apply({ version: new Version(term, 'm', ++sequence), at: 0, client: '', request: 0, floor: 0, operation })
    }
  }
  for (const part of upload.nextParts()) merge.add(part)
  const conflicts: string[] = []
  for (let done = false; !done; ) {
    const finished = merge.finish()
    apply(finished.operations)
    conflicts.push(...finished.discarded.map(({ key }) => key))
    done = finished.done
  }
  return conflicts
}

describe('equal values on both sides', () => {
  /** Each client's first request writes the next sum. */
  function counter(loader: string, clients: readonly string[], key = 'k'): Table {
    const table = Table.detached(reader, undefined)
    for (const [i, client] of clients.entries()) {
      const writes = [{ key, bytes: encode(i + 1), ttl: undefined, stale: 0, expected: undefined }]
      const version = new Version(3, loader, i + 1)
      table.apply({ version, at: 0, client, request: 1, floor: 1, operation: { kind: 'write', writes } })
    }
    return table
  }

  it.each([
    ['conflict if different requests wrote them', ['x'], ['y'], ['k']],
    ['do not conflict if the requests were resent', ['x', 'y'], ['x', 'y'], []],
    ['do not conflict if the requests were resent in another order', ['x', 'y'], ['y', 'x'], []],
    ['conflict if only the last increment was resent', ['x', 'z'], ['y', 'z'], ['k']],
  ])('%s', (_title, first, second, conflicts) => {
    expect(mergeInto(counter('a', first), counter('b', second), 4)).toEqual(conflicts)
    expect(mergeInto(counter('b', second), counter('a', first), 4)).toEqual(conflicts)
  })

  it('do not conflict if they define the same function', () => {
    const key = '\0function\0sum'
    expect(mergeInto(counter('a', ['x'], key), counter('b', ['y'], key), 4)).toEqual([])
  })
})

describe('a write that two loaders have applied', () => {
  const [first, second] = [new Version(3, 'a', 1), new Version(3, 'b', 1)]

  it.each([
    ['the first', first, second],
    ['the second', second, first],
  ])(
    'does not undo a later write from the same client, on a side that knows only the copy from %s',
    (_which, known, other) => {
      const merged = tableWith([[other, 1]])
      mergeInto(merged, tableWith([[known, 1]]), 4)
      // This loader applied the other copy, and installs the merge result.
      const own = tableWith([[known, 1]])
      mergeInto(own, merged, 5)
      const later = tableWith([
        [known, 1],
        [new Version(4, 'd', 2), 2],
      ])
      mergeInto(own, later, 6)
      expect(`${Buffer.from(own.read('k')?.bytes ?? '')}`).toBe('2')
    },
  )
})

describe('the state of a joining node', () => {
  it('is sent in parts, with a limit on those that the leader has not acknowledged yet', () => {
    const upload = new StateUpload(tableOf('b', 50_000, Buffer.alloc(100)), {
      kind: 'merge-request',
      joinId: 7,
      vector: [],
    })
    const first = [...upload.nextParts()]
    expect(first.map(({ index }) => index)).toEqual([0, 1, 2, 3])
    expect([...upload.nextParts()]).toEqual([])
    // The leader cannot acknowledge a part that was not sent.
    upload.partReceived(1000)
    expect([...upload.nextParts()]).toEqual([])
    upload.partReceived(1)
    expect([...upload.nextParts()].map(({ index }) => index)).toEqual([4, 5])
    for (const { entries } of first) {
      const size = entries.reduce((sum, { key, bytes }) => sum + key.length + (bytes?.length ?? 0), 0)
      expect(size).toBeLessThan(256 * 1024 + 200)
    }
  })

  it('is merged by operations of limited size, in several turns of the event loop', () => {
    const theirs = tableOf('b', 20_000, Buffer.alloc(1000))
    const own = tableOf('a', 30_000, Buffer.alloc(10_000))
    const vector = [
      { epoch: 3, loader: 'a', sequence: 30_000 },
      { epoch: 3, loader: 'b', sequence: 20_000 },
    ]
    const join = { kind: 'join', joinId: 7, lastApplied: theirs.lastApplied, vector } as const
    const merge = new Merge('b', join, own, new Tombstones(), () => true, 0)
    const upload = new StateUpload(theirs, { kind: 'merge-request', joinId: 7, vector: [] })
    let sequence = 30_000
    const apply = (operations: readonly Operation[]): void => {
      for (const operation of operations) {
        expect(sizeOf({ operation })).toBeLessThan(2 * 1024 * 1024)
        const version = new Version(4, 'a', ++sequence)
        own.apply({ version, at: 0, client: '', request: 0, floor: 0, operation })
      }
    }
    while (!merge.isComplete) {
      for (const part of upload.nextParts()) {
        expect(merge.add(part)).toBe(true)
        upload.partReceived(part.index)
      }
    }
    let turns = 0
    for (let done = false; !done; turns++) {
      const finished = merge.finish()
      apply(finished.operations)
      done = finished.done
    }
    expect(turns).toBeGreaterThan(4)
    // The other side knew the other keys, and has deleted them.
    expect(own.size).toBe(20_000)
    expect(own.vector.coversAll(vector)).toBe(true)
  })

  it('is refused if a part is missing', () => {
    const table = tableOf('a', 1, Buffer.alloc(1))
    const join = { kind: 'join', joinId: 1, lastApplied: table.lastApplied, vector: [] } as const
    const merge = new Merge('b', join, table, new Tombstones(), () => true, 0)
    expect(merge.add({ kind: 'merge-part', joinId: 1, index: 1, entries: [], last: undefined })).toBe(false)
  })
})

it.each(['own', 'their'])('a merge keeps the expiry times of %s value', (side) => {
  const tableWithValue = (loader: string, key: string): Table => {
    const table = Table.detached(reader, undefined)
    const writes = [{ key, bytes: Buffer.from(loader), ttl: 100, stale: 50, expected: undefined }]
    const operation = { kind: 'write', writes } as const
    table.apply({ version: new Version(3, loader, 1), at: 1000, client: '', request: 0, floor: 0, operation })
    return table
  }
  const own = tableWithValue('a', side === 'own' ? 'k' : 'other')

  mergeInto(own, tableWithValue('b', 'k'), 4)

  expect(own.read('k')).toMatchObject({ version: { epoch: 4 }, staleAt: 1100, expiresAt: 1150 })
})
