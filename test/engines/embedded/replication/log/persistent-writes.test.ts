import { expect, it } from 'vitest'
import {
  CLEAR_MARKER,
  ephemeralLifetime,
  NO_WRITE,
  type Operation,
  type Write,
} from '../../../../../src/engines/embedded/replication/log/log.ts'
import { isPersistent } from '../../../../../src/engines/embedded/replication/log/persistent-writes.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { ROLE_PREFIX, startupKey } from '../../../../../src/store/engine/role-rules.ts'
import { statePrefix } from '../../../../../src/store/engine/service-keys.ts'
import { ownerId } from '../../../../../src/store/engine/stored-entry.ts'
import { OPTIONS } from '../driver.ts'
import { at, entries, put, voter } from '../peer-messages.ts'

const DELETE = { bytes: undefined }
const ephemeral = put('k', ephemeralLifetime(ownerId('a#1')))
const configuration = { sets: [[voter('a')]], isFixed: false }
const writesOf = (...operations: Operation[]): Write[] =>
  operations.flatMap((it) => (it.kind === 'write' ? it.writes : []))

function merge(key: string): Operation {
  const write = { key, bytes: Uint8Array.of(1), staleAt: undefined, expiresAt: undefined, origin: at('1b:1') }
  return { kind: 'merge', writes: [write], vector: [], sessions: [] }
}

it.each<[string, Operation]>([
  ['a put', put('k')],
  ['a put with a TTL', put('k', { ttl: 1 })],
  ['a deletion', put('k', DELETE)],
  ["a service's state", put(`${statePrefix('queue')}job`)],
  ['a batch with one put', { kind: 'write', writes: writesOf(ephemeral, put('l')) }],
  ['a value in a merge of 1.x', merge('k')],
])('%s is persistent', (_name, operation) => {
  expect(isPersistent(operation)).toBe(true)
})

it.each<[string, Operation]>([
  ['an ephemeral key', ephemeral],
  ['the release of a lock', put(`${ROLE_PREFIX}lock`, DELETE)],
  ["the end of a holder's startup", put(startupKey(7), DELETE)],
  ['the marker of `clear`', put(CLEAR_MARKER, DELETE)],
  ['a computed value', { kind: 'write', writes: writesOf(put('k')), isComputed: true }],
  ['a refused increment', NO_WRITE],
  ['an expiry', { kind: 'expire', expired: [{ key: 'k', version: at('1a:1') }] }],
  ['a configuration', { kind: 'configure', configuration }],
  ['a size record of 1.x', merge(`${statePrefix('')}side\x002`)],
])('%s is not persistent', (_name, operation) => {
  expect(isPersistent(operation)).toBe(false)
})

it("a table's header has its last configuration and persistent write, and travels with its snapshots", () => {
  const table = Table.detached(OPTIONS.reader, undefined)
  const operations: Operation[] = [
    { kind: 'configure', configuration: { sets: [[voter('b')], [voter('a')]], isFixed: false } },
    put('k'),
    { kind: 'configure', configuration },
    put('k', { expected: 'absent' }),
    ephemeral,
  ]
  for (const [i, operation] of operations.entries()) {
    for (const entry of entries(`1a:${i + 1}`)) table.apply({ ...entry, operation })
  }

  const header = { configuration, lastPersistent: at('1a:2') }
  expect(table.snapshot().header).toEqual(header)
  const patched = Table.detached(OPTIONS.reader, undefined)
  patched.patch(table.state(), new Map())
  for (const copy of [patched, Table.detached(OPTIONS.reader, table.state())]) expect(copy).toMatchObject(header)
})
