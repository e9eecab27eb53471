import { expect, it } from 'vitest'
import type { ReplicaMeta } from '../../../../../src/engines/embedded/replication/log/actions.ts'
import type { Snapshot } from '../../../../../src/engines/embedded/replication/log/snapshot.ts'
import { Persistence } from '../../../../../src/engines/embedded/replication/replica/persistence.ts'

const takeSnapshot = () => ({}) as Snapshot

/** Starts with two pending saves: number 1 up to entry 5, and number 2 up to entry 10. */
function setUp() {
  const persistence = new Persistence(
    true,
    () => ({}) as ReplicaMeta,
    () => {},
  )
  /** Returns the index after which the log was saved, if it was. */
  const saveLog = (last: number): number | undefined => {
    let start: number | undefined
    persistence.saveLog(last, (index) => {
      start = index
      return []
    })
    return start
  }
  const confirm = (id: number): number => {
    persistence.saved(id)
    persistence.runAfter(id)
    return persistence.savedIndex
  }

  expect([5, 5, 10].map(saveLog)).toEqual([0, undefined, 5])
  return { persistence, saveLog, confirm }
}

it('truncated entries do not count as saved, and their replacements are saved again', () => {
  const { persistence, saveLog, confirm } = setUp()
  expect(confirm(1)).toBe(5)
  persistence.truncated(3)
  expect([persistence.savedIndex, saveLog(10), confirm(2), confirm(3)]).toEqual([3, 3, 3, 10])
})

it('after a snapshot, nothing counts as saved until the snapshot is', () => {
  const { persistence, confirm } = setUp()
  confirm(1)
  persistence.replaced(takeSnapshot, [], 8)
  expect([persistence.savedIndex, confirm(2), confirm(3)]).toEqual([0, 0, 8])
})

it('a fault voids the pending saves, and ends only with a rewrite that began after the last fault', () => {
  const { persistence, saveLog, confirm } = setUp()
  const votes: string[] = []
  persistence.saveMeta(() => votes.push('before the fault'))
  persistence.fail('failed')
  expect([confirm(3), saveLog(11)]).toEqual([0, undefined])

  persistence.renew(takeSnapshot, [], 11)
  persistence.fail('stalled')
  expect([confirm(4), persistence.disk]).toEqual([0, 'stalled'])

  persistence.renew(takeSnapshot, [], 12)
  expect([confirm(4), persistence.disk, confirm(5), persistence.disk]).toEqual([0, 'stalled', 12, 'working'])

  persistence.saveMeta(() => votes.push('first'))
  persistence.saveMeta(() => votes.push('second'))
  confirm(6)
  expect(votes).toEqual(['first'])
})

it('a save reports progress only if it has new entries', () => {
  const { persistence } = setUp()
  persistence.saveMeta(() => {})
  expect([2, 2, 3].map((id) => persistence.saved(id))).toEqual([true, false, false])
  expect(persistence.savedIndex).toBe(10)
})

it('nothing is handed to a failed disk, not even a vote', () => {
  const saves: unknown[] = []
  const persistence = new Persistence(
    true,
    () => ({}) as ReplicaMeta,
    (save) => saves.push(save),
  )
  persistence.fail('failed')
  persistence.saveMeta(() => expect.unreachable())
  persistence.replaced(takeSnapshot, [], 8)
  expect(saves).toEqual([])
  persistence.renew(takeSnapshot, [], 8)
  expect(saves).toHaveLength(1)
})

it('without a disk, everything counts as saved at once', () => {
  const persistence = new Persistence(
    false,
    () => ({}) as ReplicaMeta,
    () => expect.unreachable(),
  )
  const votes: string[] = []
  persistence.saveMeta(() => votes.push('vote'))
  expect([votes, [5, 5].map((last) => persistence.saveLog(last, () => []))]).toEqual([['vote'], [true, false]])
  persistence.replaced(takeSnapshot, [], 8)
  expect(persistence.savedIndex).toBe(8)
})

it('a stopped disk is handed nothing and has no faults, until it is started and has caught up', () => {
  const saves: unknown[] = []
  const persistence = new Persistence(
    true,
    () => ({}) as ReplicaMeta,
    (save) => saves.push(save),
  )
  persistence.stop()
  persistence.fail('failed')
  persistence.saveMeta(() => expect.unreachable())
  persistence.saveLog(5, () => [])
  persistence.renew(takeSnapshot, [], 8)
  persistence.resume([], 8)
  expect([saves, persistence.disk]).toEqual([[], 'unused'])

  persistence.start()
  persistence.resume([], 8)
  expect(persistence.disk).toBe('unused')
  persistence.saved(1)
  expect([persistence.disk, persistence.savedIndex]).toEqual(['working', 8])
})
