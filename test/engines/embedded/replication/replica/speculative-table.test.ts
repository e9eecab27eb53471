import { expect, it } from 'vitest'
import {
  ephemeralLifetime,
  type LogEntry,
  type Operation,
} from '../../../../../src/engines/embedded/replication/log/log.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { SpeculativeTable } from '../../../../../src/engines/embedded/replication/replica/speculative-table.ts'
import { ownerId } from '../../../../../src/store/engine/stored-entry.ts'
import { toFencingToken, Version } from '../../../../../src/store/engine/version.ts'
import { randomRuns } from '../../../../support/random-runs.ts'
import { put } from '../peer-messages.ts'

const KEYS = ['a', 'b', 'c']
const reader = { read: () => 1 }

it('shows the values and fences that the table will have, however much of the log is applied', () => {
  for (const random of randomRuns(15)) {
    const table: Table = new Table(reader, {
      change: ({ previous, entry }) => speculative.changed(previous, entry),
      replaced() {},
    })
    const speculative = new SpeculativeTable(table)
    const future = Table.detached(reader, undefined)
    const unapplied: LogEntry[] = []
    const fences: number[] = []

    for (let sequence = 1; sequence < 60; sequence++) {
      const [key, version] = [random.pick(KEYS), new Version(1, 'a', sequence)]
      // The version that the applied table has may be outdated.
      const known = random.pick([table, future]).read(key)?.version ?? version
      const lifetime = random.chance(0.5) ? ephemeralLifetime(ownerId('a@host#1')) : { ttl: undefined, stale: 0 }
      const write = { key, bytes: new Uint8Array(), expected: random.pick([undefined, known]), ...lifetime }
      const operation = random.pick<Operation>([
        { kind: 'write', writes: [write] },
        { kind: 'write', writes: [write] },
        { kind: 'write', writes: [{ ...write, bytes: undefined, ttl: undefined, stale: 0 }] },
        { kind: 'expire', expired: [{ key, version: known }] },
      ])
      const entry = { version, at: 0, client: '', request: 0, floor: 0, operation }
      speculative.appended(entry)
      future.apply(entry)
      unapplied.push(entry)
      fences.push(toFencingToken(version))

      for (const committed of unapplied.splice(0, random.pick([0, 0, 0, 1, 4]))) {
        table.apply(committed)
        speculative.applied(committed)
      }
      expect([
        KEYS.map((key) => speculative.read(key)?.version),
        fences.filter((fence) => speculative.hasFence(fence)),
      ]).toEqual([
        KEYS.map((key) => future.read(key)?.version),
        Array.from(future.ephemeral.values(), ({ version }) => toFencingToken(version)).sort((a, b) => a - b),
      ])
    }
  }
})

it('a request that earlier leaders appended twice takes effect once, and is inherited until it is applied', () => {
  const speculative = new SpeculativeTable(Table.detached(reader, undefined))
  const log = [1, 2, 1].map((request, i) => ({
    ...{ version: new Version(1, 'a', i + 1), at: 0, client: 'c', request, floor: 1, operation: put('k') },
  })) as [LogEntry, ...LogEntry[]]
  speculative.lead(log)
  expect([speculative.read('k')?.version.sequence, speculative.has(log[0])]).toEqual([2, true])
  speculative.applied(log[0])
  expect(speculative.has(log[0])).toBe(false)
})

it('keeps no write once the table has applied it', () => {
  const table = Table.detached(reader, undefined)
  const speculative = new SpeculativeTable(table)
  const entry = { version: new Version(1, 'a', 1), at: 0, client: '', request: 0, floor: 0, operation: put('k') }
  speculative.appended(entry)
  table.apply(entry)
  speculative.applied(entry)
  expect(speculative.read('k')).toBe(table.read('k'))
})

it('an inherited duplicate does not hide the entries after it', () => {
  const speculative = new SpeculativeTable(Table.detached(reader, undefined))
  const origin = { at: 0, client: 'c', floor: 1, operation: put('k') }
  speculative.lead([1, 1, 2].map((request, i) => ({ ...origin, version: new Version(1, 'a', i + 1), request })))
  expect(speculative.read('k')?.version.sequence).toBe(3)
})
