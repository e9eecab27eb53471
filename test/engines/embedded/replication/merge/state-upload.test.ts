import { expect, it } from 'vitest'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { StateUpload } from '../../../../../src/engines/embedded/replication/merge/state-upload.ts'
import { Version } from '../../../../../src/store/engine/version.ts'

it('an upload has parts of 256 KiB, at most four of which are unacknowledged', () => {
  const listener = { change: () => {}, replaced: () => {}, conflict: () => {} }
  const table = new Table({ read: () => ({ value: 1, shared: true }) }, listener)
  const bytes = new Uint8Array(128 * 1024)
  for (let sequence = 1; sequence <= 20; sequence++) {
    const writes = [{ key: `${sequence}`, bytes, ttl: undefined, stale: 0, expected: undefined }]
    const version = new Version(1, 'a', sequence)
    table.apply({ version, at: 0, client: '', request: 0, floor: 0, operation: { kind: 'write', writes } })
  }
  const upload = new StateUpload(table, { kind: 'merge-request', joinId: 1, vector: [] })
  const sentAfter = (...acknowledged: number[]): number[] => {
    for (const index of acknowledged) upload.partReceived(index)
    return Array.from(upload.nextParts(), ({ entries }) => entries.length)
  }

  // Part 4 has not been sent, and the acknowledgment of part 0 arrives late.
  expect([sentAfter(), sentAfter(4), sentAfter(1, 0)]).toEqual([[2, 2, 2, 2], [], [2, 2]])
})
