import { expect, it } from 'vitest'
import { type MergeOperation, VersionVector } from '../../../../../src/engines/embedded/replication/log/log.ts'
import {
  isSizeKey,
  RollCall,
  sideSize,
  sizeRecord,
} from '../../../../../src/engines/embedded/replication/log/side-size.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { ROLE_PREFIX } from '../../../../../src/store/engine/role-rules.ts'
import { statePrefix } from '../../../../../src/store/engine/service-keys.ts'
import { Version } from '../../../../../src/store/engine/version.ts'

const at = (sequence: number) => new Version(1, 'a', sequence)

it('a leader counts the copies of a request only once it is committed', () => {
  const rollCall = new RollCall()
  const followers = new Map([['b', { matchIndex: 5 }]])
  rollCall.restart(at(5))

  expect(rollCall.count(followers, 4, true)).toBeUndefined()
  expect(rollCall.count(followers, 5, true)).toEqual({ nodes: 2, stored: at(5) })
})

it("a side's size is its largest record of a write that the other side lacks", () => {
  const table = Table.detached({ read: () => ({ value: true, shared: true }) }, undefined)
  for (const [nodes, stored] of [
    [5, 1],
    [3, 3],
    [2, 5],
  ] as const) {
    const operation = sizeRecord({ nodes, stored: at(stored) })
    table.apply({ version: at(stored + 1), at: 0, client: '', request: 0, floor: 0, operation })
  }
  const sizeAgainst = (seen: number) => sideSize((key) => table.read(key)?.origin, VersionVector.of([at(seen)]))?.nodes

  expect([0, 2, 4, 6].map(sizeAgainst)).toEqual([5, 3, 2, undefined])
})

it('other internal keys are not size records, so they count as data', () => {
  const { writes } = sizeRecord({ nodes: 2, stored: at(1) }) as MergeOperation
  const keys = [writes[0]?.key as string, `${statePrefix('queue')}job`, `${ROLE_PREFIX}lock`]
  expect(keys.map(isSizeKey)).toEqual([true, false, false])
})

it('a peer with data never becomes a newcomer, and a side without newcomers needs no recount', () => {
  const rollCall = new RollCall()
  const peers = ['b', 'c', 'd', 'e']
  rollCall.takeAttendance(peers, (peer) => peer === 'b')
  rollCall.peerListReceived('b', ['c'], 0)

  expect([rollCall.isNewcomer('b'), rollCall.admit('b', 0)]).toEqual([false, false])
  expect(rollCall.takeAttendance(peers, () => true)).toBe(false)
})

it("a rewritten record does not count toward a table's size", () => {
  const table = Table.detached({ read: () => ({ value: true, shared: true }) }, undefined)
  for (const sequence of [2, 3]) {
    const operation = sizeRecord({ nodes: 2, stored: at(1) })
    table.apply({ version: at(sequence), at: 0, client: '', request: 0, floor: 0, operation })
  }

  expect([table.size, table.bytes]).toEqual([0, 0])
})

it.each([
  [['x', 'y'], false],
  [['x', 'y', 'z'], true],
])('a side of two is outnumbered only by a larger one: %j', (absent, isOutnumbered) => {
  const rollCall = new RollCall()
  rollCall.takeAttendance(['b', ...absent], (peer) => peer === 'b')
  rollCall.emptyNodeJoined('new', 0)

  expect(rollCall.isNewcomer('new')).toBe(isOutnumbered)
})

it('a newcomer stays one when attendance is taken again, and does not count as absent', () => {
  const rollCall = new RollCall()
  rollCall.takeAttendance(['x', 'y'], () => false)
  rollCall.emptyNodeJoined('new', 0)
  rollCall.takeAttendance(['x', 'y', 'new'], () => false)

  expect(rollCall.isNewcomer('new')).toBe(true)
  expect(rollCall.takeAttendance(['x', 'y', 'new'], (peer) => peer !== 'new')).toBe(true)
})

it('a request is counted only after a change of followers, and a complete count is final', () => {
  const rollCall = new RollCall()
  const followers = new Map([['b', { matchIndex: 5 }]])
  expect(rollCall.requestAppended(at(4))).toBe(false)
  rollCall.restart(at(5))
  rollCall.count(followers, 5, true)

  expect(rollCall.count(followers.set('c', { matchIndex: 5 }), 5, true)).toBeUndefined()
})
