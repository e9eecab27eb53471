import { describe, expect, it } from 'vitest'
import type { Operation, Write } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { Version } from '../../../../../src/store/engine/version.ts'

it('an expired value counts as absent, by the time of the write and not by the clock of the replica', () => {
  const listener = { change: () => {}, replaced: () => {} }
  const table = new Table({ read: () => 1 }, listener)
  let sequence = 0
  const put = (time: number, more: Partial<Write>) => {
    const write = { key: 'k', bytes: new Uint8Array(), ttl: undefined, stale: 0, expected: undefined, ...more }
    const version = new Version(1, 'a', ++sequence)
    const operation = { kind: 'write', writes: [write] } as const
    return table.apply({ version, at: time, client: '', request: 0, floor: 0, operation })
  }
  const first = put(1000, { ttl: 10, stale: 10 })
  expect(put(1019, { expected: 'absent' })?.refused).toEqual({ key: 'k', current: first?.version })
  expect(put(1020, { expected: 'absent' })?.refused).toBeUndefined()
})

it('deleting a value that has expired, but has not been removed yet, reports no change', () => {
  const listener = { change: () => {}, replaced: () => {} }
  const table = new Table({ read: () => 1 }, listener)
  let sequence = 0
  const write = (at: number, bytes: Uint8Array | undefined) => {
    const writes = [{ key: 'k', bytes, ttl: 10, stale: 0, expected: undefined }]
    const version = new Version(1, 'a', ++sequence)
    return table.apply({ version, at, client: '', request: 0, floor: 0, operation: { kind: 'write', writes } })?.changed
  }

  write(1000, new Uint8Array())
  expect(write(1009, undefined)).toEqual([true])
  write(2000, new Uint8Array())
  expect([write(2010, undefined), table.size]).toEqual([[false], 0])
})

describe('the sessions of a table', () => {
  function setUp() {
    const listener = { change: () => {}, replaced: () => {} }
    const table = new Table({ read: () => 1 }, listener)
    let sequence = 0
    const apply = (client: string, request: number, operation: Operation = { kind: 'write', writes: [] }) =>
      table.apply({ version: new Version(1, 'a', ++sequence), at: 0, client, request, floor: request, operation })
    return { table, apply }
  }

  it('ignore a finished request, even after a merge with a side that has not seen it', () => {
    const { apply } = setUp()
    expect(apply('client', 1)).toBeDefined()
    apply('client', 2)

    const sessions = [{ client: 'client', floor: 0, outcomes: [] }]
    apply('', 0, { kind: 'merge', writes: [], vector: [], sessions })
    expect(apply('client', 1)).toBeUndefined()
  })

  it('are limited to 10,000 clients, and the oldest is forgotten first', () => {
    const { table, apply } = setUp()
    for (let client = 0; client <= 10_000; client++) apply(`${client}`, 1)

    const sessions = table.sessions()
    expect([sessions.length, sessions[0]?.client]).toEqual([10_000, '1'])
  })
})

it("a table has seen the other side's writes once a merge has added its vector", () => {
  const table = Table.detached({ read: () => 1 }, undefined)
  const theirs = new Version(1, 'b', 7)
  const operation: Operation = { kind: 'merge', writes: [], vector: [theirs], sessions: [] }

  table.apply({ version: new Version(2, 'a', 1), at: 0, client: '', request: 0, floor: 0, operation })

  expect(table.vector.covers(theirs)).toBe(true)
})
