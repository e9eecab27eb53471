import { expect, it } from 'vitest'
import {
  DISK_FAULT_QUOTA,
  quotaRefusal,
  storedSize,
} from '../../../../../src/engines/embedded/replication/log/growth.ts'
import type { Operation } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { ROLE_PREFIX } from '../../../../../src/store/engine/role-rules.ts'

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
