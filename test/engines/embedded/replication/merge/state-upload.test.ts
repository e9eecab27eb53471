import { expect, it } from 'vitest'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { Tombstones } from '../../../../../src/engines/embedded/replication/merge/merge-history.ts'
import { DELETED_KEY, StateUpload } from '../../../../../src/engines/embedded/replication/merge/state-upload.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { at, put } from '../peer-messages.ts'
import { Side } from './side.ts'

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

it('a part has a limited number of entries, even if they are small', () => {
  const { table } = new Side(
    'a',
    1,
    ['x', 'y', 'z'].map((key) => put(key)),
  )
  const upload = new StateUpload(table, { kind: 'merge-request', joinId: 1, vector: [] }, 2)
  expect(Array.from(upload.nextParts(), ({ entries }) => entries.length)).toEqual([2, 1, 0])
})

it('an upload lists only the deletions that can win: requested ones of plain keys, unseen, on a side of several nodes', () => {
  const [side, tombstones] = [new Side('b', 2), new Tombstones()]
  tombstones.add('seen', at('1a:1'), true)
  tombstones.add('merged', at('2b:2'), false)
  for (const key of ['requested', '\0reserved']) tombstones.add(key, at('2b:2'), true)
  const listed = () => {
    const request = { kind: 'merge-request', joinId: 1, vector: [at('1a:1')] } as const
    const parts = [...new StateUpload(side.table, request, 100, undefined, tombstones).nextParts()]
    return parts.flatMap(({ entries }) => entries).flatMap(({ key, bytes }) => (key === DELETED_KEY ? `${bytes}` : []))
  }

  side.apply(put('x'))
  expect(listed()).toEqual([])
  side.grow()
  expect(listed()).toEqual(['requested'])
})
