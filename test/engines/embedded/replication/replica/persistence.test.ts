import { expect, it } from 'vitest'
import type { ReplicaAction, ReplicaMeta } from '../../../../../src/engines/embedded/replication/log/actions.ts'
import { Log } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { Persistence } from '../../../../../src/engines/embedded/replication/replica/persistence.ts'
import { OPTIONS } from '../driver.ts'
import { entries } from '../peer-messages.ts'

function create(durable = true) {
  const saves: ReplicaAction[] = []
  const log = new Log()
  const table = Table.detached(OPTIONS.reader, undefined)
  const replica = { options: { durable }, log, table, emit: (save: ReplicaAction) => void saves.push(save) }
  const persistence = new Persistence(replica, () => ({}) as ReplicaMeta)
  /** Makes the log end at this index, and returns the persistence. */
  const upTo = (last: number): Persistence => {
    log.truncate(Math.min(last, log.last.sequence))
    while (log.last.sequence < last) log.append(entries(`1a:${log.last.sequence + 1}`)[0])
    return persistence
  }
  return { persistence, saves, upTo }
}

/** Starts with two pending saves: number 1 up to entry 5, and number 2 up to entry 10. */
function setUp() {
  const { persistence, saves, upTo } = create()
  /** Returns the index after which the log was saved, if it was. */
  const saveLog = (last: number): number | undefined => {
    saves.length = 0
    upTo(last).saveLog()
    const save = saves.pop()
    return save?.kind === 'save' ? save.entries[0].version.sequence - 1 : undefined
  }
  const confirm = (id: number): number => {
    persistence.saved(id)
    persistence.runAfter(id)
    return persistence.savedIndex
  }

  expect([5, 5, 10].map(saveLog)).toEqual([0, undefined, 5])
  return { persistence, saveLog, confirm, upTo }
}

it('truncated entries do not count as saved, and their replacements are saved again', () => {
  const { persistence, saveLog, confirm } = setUp()
  expect(confirm(1)).toBe(5)
  persistence.truncated(3)
  expect([persistence.savedIndex, saveLog(10), confirm(2), confirm(3)]).toEqual([3, 3, 3, 10])
})

it('after a snapshot, nothing counts as saved until the snapshot is', () => {
  const { persistence, confirm, upTo } = setUp()
  confirm(1)
  upTo(8).replaced()
  expect([persistence.savedIndex, confirm(2), confirm(3)]).toEqual([0, 0, 8])
})

it('a fault voids the pending saves, and ends only with a rewrite that began after the last fault', () => {
  const { persistence, saveLog, confirm, upTo } = setUp()
  const votes: string[] = []
  persistence.saveMeta(() => votes.push('before the fault'))
  persistence.fail('failed')
  expect([confirm(3), saveLog(11)]).toEqual([0, undefined])

  upTo(11).renew()
  persistence.fail('stalled')
  expect([confirm(4), persistence.disk]).toEqual([0, 'stalled'])

  upTo(12).renew()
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
  const { persistence, saves, upTo } = create()
  persistence.fail('failed')
  persistence.saveMeta(() => expect.unreachable())
  upTo(8).replaced()
  expect(saves).toEqual([])
  upTo(8).renew()
  expect(saves).toHaveLength(1)
})

it('without a disk, everything counts as saved at once', () => {
  const { persistence, saves, upTo } = create(false)
  const votes: string[] = []
  persistence.saveMeta(() => votes.push('vote'))
  expect([votes, [5, 5].map((last) => upTo(last).saveLog())]).toEqual([['vote'], [true, false]])
  upTo(8).replaced()
  expect([persistence.savedIndex, saves]).toEqual([8, []])
})

it('a stopped disk is handed nothing and has no faults, until it is started and has caught up', () => {
  const { persistence, saves, upTo } = create()
  persistence.stop()
  persistence.fail('failed')
  persistence.saveMeta(() => expect.unreachable())
  upTo(5).saveLog()
  upTo(8).renew()
  upTo(8).resume()
  expect([saves, persistence.disk]).toEqual([[], 'unused'])

  persistence.start()
  upTo(8).resume()
  expect(persistence.disk).toBe('unused')
  persistence.saved(1)
  expect([persistence.disk, persistence.savedIndex]).toEqual(['working', 8])
})
