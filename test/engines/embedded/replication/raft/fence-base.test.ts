import { describe, expect, it } from 'vitest'
import type { ReplicaOptions } from '../../../../../src/engines/embedded/replication/log/actions.ts'
import { Replica } from '../../../../../src/engines/embedded/replication/raft/replica.ts'
import { toFencingToken, Version } from '../../../../../src/store/engine/version.ts'
import { Driver, OPTIONS, only } from '../driver.ts'
import { appended, put, term } from '../peer-messages.ts'
import { type DrivenVoter, startLeader, startVoter, vote } from './driven-voter.ts'

const NOW_MS = Date.UTC(2027, 0)
const clockAt = (time: number): Partial<ReplicaOptions> => ({ wallOffset: () => time })
const lastToken = ({ replica }: DrivenVoter) => toFencingToken(replica.table.lastApplied)

/** @param last the end of a log that 1.x has written */
function found(time: number, last?: Version): DrivenVoter {
  const a = new Driver(new Replica({ ...OPTIONS, ...clockAt(time) }))
  if (last !== undefined) {
    const state = { lastIncluded: last, entries: new Map(), vector: [last], sessions: [] }
    a.replica.lineage.restore({ meta: { currentTerm: last }, state, entries: [] })
  }
  a.replica.lineage.found(a.now)
  a.flush()
  return a
}

function recover(a: DrivenVoter): DrivenVoter {
  for (const peer of a.replica.nodes) a.disconnect(peer)
  a.replica.lineage.recover(a.now)
  a.flush()
  return a
}

describe('fencing tokens increase', () => {
  it('from a store to one that is founded a millisecond later', () => {
    const first = found(NOW_MS)
    for (let i = 0; i < 1000; i++) first.submit(put('k'))
    expect(lastToken(first)).toBe(1024 * NOW_MS + 1001)
    expect(lastToken(found(NOW_MS + 1))).toBeGreaterThan(lastToken(first))
  })

  it.each([3, 2 ** 20])('across a migration from 1.x, whose last epoch was %d', (epoch) => {
    const last = new Version(epoch, 'b#1', 500)
    expect(lastToken(found(NOW_MS, last))).toBeGreaterThan(toFencingToken(last))
  })

  it('across the first election of members that have run 1.x', () => {
    const last = new Version(2 ** 20, 'a', 500)
    const a = new Driver(new Replica({ ...OPTIONS, members: ['a'], ...clockAt(NOW_MS) }))
    const state = { lastIncluded: last, entries: new Map(), vector: [last], sessions: [] }
    a.replica.lineage.restore({ meta: { currentTerm: last, recovered: true }, state, entries: [], member: 'a' })
    a.tick(0)
    expect(lastToken(a)).toBeGreaterThan(toFencingToken(last))
  })

  it('across a recovery, beyond what the missing voters may have issued since', () => {
    const a = startVoter(clockAt(NOW_MS))
    expect(lastToken(recover(a))).toBeGreaterThan(1024 * NOW_MS)
  })

  it('across a recovery on a machine whose clock is behind', () => {
    let time = NOW_MS
    const a = new Driver(new Replica({ ...OPTIONS, wallOffset: () => time }))
    a.replica.lineage.found(a.now)
    a.flush()
    const before = lastToken(a)
    time = 0
    expect(lastToken(recover(a))).toBeGreaterThan(before)
  })

  it('by one per entry across an election, whatever the clock says', () => {
    expect(lastToken(startLeader(clockAt(NOW_MS)))).toBe(4)
  })
})

it('a leader raises its tokens above a floor in a new term, without waiting for its own lease', () => {
  const a = startLeader()
  a.replica.election.raiseFence(3)
  expect(a.flush()).toEqual([])

  a.replica.election.raiseFence(2 ** 52)
  const [request = expect.unreachable()] = only('vote-request', a.flush())
  expect(request.transferredFrom).toEqual(term('2a'))
  a.receive('b', { ...vote('3a'), term: request.term })
  a.receive('b', appended(5, a.now, { term: request.term, currentTerm: request.term }))
  expect(lastToken(a)).toBe(2 ** 52 + 5)
})
