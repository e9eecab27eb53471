import { expect, it } from 'vitest'
import {
  addsData,
  DISK_FAULT_QUOTA,
  quotaRefusal,
  storedSize,
} from '../../../../../src/engines/embedded/replication/log/growth.ts'
import type { Operation } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { ROLE_PREFIX } from '../../../../../src/store/engine/role-rules.ts'
import { statePrefix } from '../../../../../src/store/engine/service-keys.ts'

const STORED_BYTES = 5000
/** Its only key is `old`, with a value of 100 bytes. */
const table = { storedBytes: STORED_BYTES, read: (key: string) => (key === 'old' ? { size: 103 } : undefined) } as Table

function write(key: string, size?: number): Operation {
  const bytes = size === undefined ? undefined : new Uint8Array(size)
  return { kind: 'write', writes: [{ key, bytes, ttl: undefined, stale: 0, expected: undefined }] }
}

const refusal = (operation: Operation, bytes: number) =>
  quotaRefusal(operation, table, undefined, { bytes, reason: '' })?.code

it('a write may fill the quota exactly, and its key counts in bytes', () => {
  const quota = STORED_BYTES + storedSize({ operation: write('x'.repeat(300), 10) })
  const operations = [write('繋'.repeat(100), 10), write('繋'.repeat(100), 11)]
  expect(operations.map((operation) => refusal(operation, quota))).toEqual([undefined, 'ERR_LIMIT'])
})

it.each([
  ['a larger value', write('old', 101), 'ERR_LIMIT', 'ERR_STORE_DISK'],
  ['a value of the same size', write('old', 100), undefined, 'ERR_STORE_DISK'],
  ['a deletion', write('old'), undefined, undefined],
  ['a lock', write(`${ROLE_PREFIX}lock`, 10), undefined, undefined],
])('%s, when the quota is used up, is zero, or belongs to a failed disk', (_, operation, usedUp, zero) => {
  const refusals = [STORED_BYTES, 0, DISK_FAULT_QUOTA].map((quota) => refusal(operation, quota))
  expect(refusals).toEqual([usedUp, zero, 'ERR_STORE_DISK'])
})

function batch(...operations: Operation[]): Operation {
  return { kind: 'write', writes: operations.flatMap((it) => (it.kind === 'write' ? it.writes : [])) }
}

it.each([
  ['a deletion of a missing key', write('missing'), undefined],
  ["a service's write", write(`${statePrefix('queue')}job`, 1000), undefined],
  ['a deletion with a smaller write', batch(write('old'), write('new', 10)), undefined],
  ['a deletion with a larger write', batch(write('old'), write('new', 101)), 'ERR_STORE_DISK'],
  ['an overwrite with a deletion that frees nothing', batch(write('missing'), write('old', 10)), 'ERR_STORE_DISK'],
])('%s, when the quota is zero', (_, operation, code) => {
  expect(refusal(operation, 0)).toBe(code)
})

it("an increment adds data only if its key is new, and neither an expiry nor a service's write ever does", () => {
  const increment = (key: string) => ({ kind: 'increment', key, by: 1, ttl: undefined, stale: 0 }) as const
  const expiry = { kind: 'expire', expired: [] } as const
  const operations = [increment('new'), increment('old'), expiry, write(`${statePrefix('queue')}job`, 1000)]
  expect(operations.map((operation) => addsData(operation, table, undefined))).toEqual([true, false, false, false])
  expect(storedSize({ operation: increment('new') })).toBeGreaterThan(0)
})

it.each([
  ['a new key, with room for it', write('new', 97), { maxEntries: 2, maxBytes: 203 }, true],
  ['a new key, at maxEntries', write('new', 97), { maxEntries: 1, maxBytes: 203 }, false],
  ['a new key, beyond maxBytes', write('new', 98), { maxEntries: 2, maxBytes: 203 }, false],
  ['a larger value, at maxEntries', write('old', 101), { maxEntries: 1, maxBytes: 203 }, true],
])('a cache grows only if it evicts nothing in return: %s', (_, operation, limits, grows) => {
  const sized = { ...table, size: 1, bytes: 103 } as Table
  expect(addsData(operation, sized, { ...limits, isExempt: () => false })).toBe(grows)
})

it('a small value may grow by a few bytes, but one key cannot be traded for several', () => {
  const small = { read: (key: string) => ({ size: key.length + 2 }) } as Table
  expect([16, 17].map((size) => addsData(write('n', size), small, undefined))).toEqual([false, true])
  expect(addsData(batch(write('old'), write('x', 1), write('y', 1)), table, undefined)).toBe(true)
})

it('an increment is refused when the quota is zero', () => {
  const increment = { kind: 'increment', key: 'old', by: 1, ttl: undefined, stale: 0 } as const
  expect(quotaRefusal(increment, table, undefined, { bytes: 0, reason: '' })?.code).toBe('ERR_STORE_DISK')
})
