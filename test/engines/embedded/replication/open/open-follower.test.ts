import { describe, expect, it, vi } from 'vitest'
import { decodeHello } from '../../../../../src/engines/embedded/replication/log/rank.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { OpenReplica } from '../../../../../src/engines/embedded/replication/open/open-replica.ts'
import { Driver, OPTIONS, only } from '../driver.ts'
import { append, at, entries, put, snapshot, term } from '../peer-messages.ts'
import { type DrivenNode, greet, join, startFollower, startJoining, startNode } from './driven-node.ts'

const rankOf = (a: DrivenNode) => decodeHello(a.replica.hello(false)).rank.kind

/** Sources for which a peer is always about to respond. */
const PATIENT = { sources: { awaitsPeers: () => true, awaitsDirectories: () => false } }

describe('a restarted node', () => {
  it('leads in a term above the one that it has saved', () => {
    const a = startNode({}, '7a')
    a.tick(0)
    expect(a.replica.log.last.epoch).toBe(8)
  })

  it('that adopts a newer directory saves that state, and continues its log in a later term', () => {
    const a = startNode()
    const meta = { currentTerm: term('7c'), incarnation: 0, incarnations: [], recovered: true }
    const log = entries('5c:1', '5c:2', '5c:3', '5c:4').map((entry) => ({ ...entry, operation: put('x') }))
    a.replica.adopt({ meta, state: undefined, entries: log }, 0)
    a.tick(0)

    expect(a.replica.read('x')?.version).toEqual(at('5c:4'))
    expect(a.actions.find(({ kind }) => kind === 'save')).toMatchObject({ state: { lastIncluded: at('5c:4') } })
    expect(a.replica.log.last).toEqual(at('8a#1:5'))
  })

  it('does not lead while a peer may be about to respond, unless a node with data has responded', () => {
    const a = startNode(PATIENT)
    a.wait(500)
    greet(a, 'b', { hasData: false })
    expect(a.replica.role).toBe('alone')
    greet(a, 'c')
    expect(a.replica.role).toBe('loader')
  })

  it('does not lead while the directory of another process may have newer data', () => {
    let isLocked = true
    const a = startNode({ sources: { awaitsPeers: () => false, awaitsDirectories: () => isLocked } })
    a.wait(500)
    expect(a.replica.role).toBe('alone')
    isLocked = false
    a.wait(250)
    expect(a.replica.role).toBe('loader')
  })

  it('does not outrank a stale peer that has a later log', () => {
    const a = startNode()
    greet(a, 'b', { rank: { kind: 'stale', position: 2 ** 50 } })
    expect(only('join', a.tick(0))).toMatchObject([{ to: 'b' }])
  })
})

describe('a joining node', () => {
  it('is ready only once it has what the leader had committed', () => {
    const a = startJoining()
    a.receive('b', append('1b', '1b:3', { commitIndex: 5, entries: entries('1b:4') }))
    expect(a.replica.ready).toBe(false)
    a.receive('b', append('1b', '1b:4', { commitIndex: 6, entries: entries('1b:5') }))
    expect(a.replica.ready).toBe(true)
  })

  it('ranks as stale if the leader dies before accepting it', () => {
    const a = startJoining()
    a.disconnect('b')
    expect([rankOf(a), a.replica.role]).toEqual(['stale', 'joining'])
  })

  it('that has freed its table for a snapshot neither leads nor joins until it has read the table again', () => {
    const a = startNode()
    const large = entries('1b:4').map((entry) => ({
      ...entry,
      operation: put('x', { bytes: new Uint8Array(8 << 20) }),
    }))
    const saved = Table.detached(OPTIONS.reader, undefined)
    for (const table of [saved, a.replica.table]) for (const entry of large) table.apply(entry)
    const reload = vi.fn()
    a.replica.outdated.reload = reload
    greet(a, 'b', { isLeader: true })
    a.tick(0)
    a.receive('b', snapshot('1b', '1b:9', { joinId: 1, last: undefined }))
    expect(a.replica.read('x')).toBeUndefined()
    expect(only('leave', a.wait(250))).toEqual([])

    expect(only('join', a.receive('b', { kind: 'leave' }))).toEqual([])
    a.disconnect('b')
    a.wait(500)
    expect([a.replica.role, reload.mock.calls.length]).toEqual(['alone', 1])
    a.replica.outdated.restore(saved.state(), 'a')
    a.wait(250)
    expect([a.replica.role, a.replica.read('x')?.version]).toEqual(['loader', at('1b:4')])
  })

  it('follows and acknowledges as soon as it has installed a snapshot', () => {
    const a = startJoining()
    const sent = a.receive('b', snapshot('4b', '4b:9', { joinId: 1 }))
    expect(only('appended', sent)).toMatchObject([{ term: { epoch: 4 }, hint: 9 }])
    expect([a.replica.ready, a.replica.hello(false).highestTerm]).toEqual([true, 4])
  })

  it('does not restart a slow snapshot, as long as a part arrives in every lease', () => {
    const a = startJoining()
    for (const index of [0, 1, 2]) {
      a.receive('b', snapshot('1b', '1b:9', { joinId: 1, index, last: undefined }))
      expect(only('join', a.wait(4000))).toEqual([])
    }
  })

  it('does not restart a slow upload, as long as the leader responds in every lease', () => {
    const a = startJoining()
    a.wait(750)
    a.receive('b', { kind: 'merge-request', joinId: 1, vector: [] })
    expect(only('join', a.wait(4750))).toEqual([])
    a.receive('b', { kind: 'merge-part-received', joinId: 1, index: 0 })
    expect(only('join', a.wait(4750))).toEqual([])
  })

  it('does not take a reply to an earlier join for progress of its upload', () => {
    const a = startJoining()
    a.wait(750)
    a.receive('b', { kind: 'merge-part-received', joinId: 7, index: 0 })
    expect(only('join', a.wait(500))).toHaveLength(1)
  })

  it('does not restart a slow comparison, and ignores the comparison for an earlier join', () => {
    const a = startJoining()
    a.receive(
      'b',
      append('1b', '1b:3', { entries: entries('1b:4').map((entry) => ({ ...entry, operation: put('x') })) }),
    )
    a.receive('b', { kind: 'leave' })
    const step = { kind: 'start', vector: [at('1b:2')], seed: 1, isForMerge: true } as const
    const compare = (joinId: number) => a.receive('b', { kind: 'compare', term: term('1b'), id: 1, joinId, step })
    expect(compare(1)).toEqual([])
    a.wait(750)
    expect(only('compare-reply', compare(2))).not.toEqual([])
    expect(only('join', a.wait(4750))).toEqual([])
  })

  it('abandons an upload or a snapshot when it joins again, and is neither ready nor acknowledges until it is accepted', () => {
    const a = startFollower()
    a.receive('b', { kind: 'merge-request', joinId: 1, vector: [] })
    a.receive('b', snapshot('1b', '1b:9', { joinId: 1, last: undefined }))
    a.receive('b', { kind: 'leave' })
    expect([a.replica.ready, a.replica.isTransferringState, only('appended', a.failDisk())]).toEqual([false, false, []])
  })
})

describe('a follower', () => {
  it('does not commit on the strength of a copy that its failed disk may have lost', () => {
    const a = startFollower()
    a.receive('b', append('1b', '1b:3', { commitIndex: 3, entries: entries('1b:4') }))
    expect(only('appended', a.failDisk())).toMatchObject([{ recovered: false }])
    a.receive('b', append('1b', '1b:4', { commitIndex: 3, commitIfStored: 4 }))
    expect(a.replica.commitIndex).toBe(3)

    const sent = a.repairDisk()
    expect(only('appended', sent).at(-1)).toMatchObject({ recovered: true, matchIndex: 4 })
  })

  it('echoes the send time of an append, and acknowledges an `all` write when its leader reports all copies', () => {
    const a = startFollower()
    a.submit(put('x'), { durability: 'all' })
    const own = entries('1b:4').map((entry) => ({ ...entry, client: 'a#1', request: 1, operation: put('x') }))
    const sent = a.receive('b', append('1b', '1b:3', { entries: own, commitIndex: 4, allIndex: 3, sentAt: 7 }))
    expect([only('appended', sent).at(-1)?.sentAt, a.outcomes]).toEqual([7, []])
    a.receive('b', append('1b', '1b:4', { commitIndex: 4, allIndex: 4 }))
    expect(a.outcomes).toEqual(['1 settled'])
  })

  it('joins again when its leader drops it, and ranks as stale if that leader then dies', () => {
    const a = startFollower(PATIENT)
    expect(only('join', a.receive('b', { kind: 'leave' }))).toMatchObject([{ to: 'b' }])
    expect(only('join', a.disconnect('b'))).toMatchObject([{ to: 'c' }])
    expect(rankOf(a)).toBe('stale')
  })

  it('misses no deletion if the same leader accepts it again', () => {
    const a = startFollower()
    a.receive('b', { kind: 'leave' })
    a.receive('b', append('1b', '1b:3', { commitIndex: 3 }))
    expect([a.replica.ready, a.replica.logGaps]).toEqual([true, 0])
  })

  it('stays stale until it has caught up with the commit index', () => {
    const a = startFollower()
    a.receive('b', { kind: 'leave' })
    a.receive('b', append('1b', '1b:3', { commitIndex: 5, entries: entries('1b:4') }))
    a.disconnect('b')
    expect([rankOf(a), a.replica.role]).toEqual(['stale', 'joining'])
  })

  it.each([
    [[0], 'joining'],
    [[0, 0], 'joining'],
    [[0, 1], 'loader'],
  ])('trusts a leader that may be deposed only in its second turn (sent at %j, then %s)', (sendTimes, role) => {
    const a = startFollower()
    greet(a, 'c', { highestTerm: 2 })
    a.receive('b', { kind: 'leave' })
    for (const sentAt of sendTimes) a.receive('b', append('1b', '1b:3', { commitIndex: 3, sentAt }))
    a.disconnect('b')
    expect(a.replica.role).toBe(role)
  })

  it('that is stale does not lead while a peer may be about to respond, even if another stale peer has', () => {
    const a = startFollower(PATIENT)
    a.receive('b', { kind: 'leave' })
    a.wait(250)
    greet(a, 'c', { rank: { kind: 'stale', position: 1 } })
    a.disconnect('b')
    a.wait(250)
    greet(a, 'c', { rank: { kind: 'stale', position: 1 } })
    expect(a.replica.role).toBe('alone')
  })

  it("does not apply its previous leader's commit information to the log of the next one", () => {
    const a = startFollower()
    a.receive('b', append('1b', '1b:3', { commitIndex: 3, commitIfStored: 9 }))
    a.receive('b', { kind: 'leave' })
    a.receive('b', snapshot('2b', '2b:9', { joinId: 2 }))
    expect([a.replica.log.last, a.replica.commitIndex]).toEqual([at('2b:9'), 0])
  })

  it('joins again if it gets differences that it cannot apply', () => {
    const differences = { ...snapshot('1b', '1b:9', { joinId: 1 }), kind: 'differences' } as const
    expect(only('join', startFollower().receive('b', differences))).toMatchObject([{ joinId: 2 }])
  })

  it('after a stall reads its waiting messages before it gives up on its leader', () => {
    const a = startFollower()
    a.wait(3500, () => greet(a, 'c'))
    a.tick(2000)
    expect(a.replica.leader).toBe('b')
    a.tick(100)
    expect(a.replica.leader).not.toBe('b')
  })

  it('that was frozen, and leads without its leader, ranks below the peers that it knew', () => {
    const a = startFollower()
    a.tick(6000)
    for (const peer of ['b', 'c']) a.disconnect(peer)
    a.wait(500)
    expect(decodeHello(a.replica.hello(false))).toMatchObject({ isLeader: true, rank: { openedAt: 2001 } })
  })

  it('does not blame its leader for its own pause', () => {
    const a = startFollower()
    a.tick(6000)
    a.wait(1000)
    expect(a.replica.leader).toBe('b')
  })

  it('takes over only when its own leader hands over, and only with a working disk', () => {
    const a = startFollower()
    const handOver = (peer: string) => {
      for (let step = 0; step < 2; step++) a.receive(peer, { kind: 'timeout-now', term: term('1b') })
      return a.replica.role
    }
    expect(handOver('c')).toBe('follower')
    a.failDisk()
    expect(handOver('b')).toBe('follower')
    a.repairDisk()
    expect(handOver('b')).toBe('loader')

    // The predecessor may still have writes that its successor lacks.
    a.submit(put('x'), { durability: 'local' })
    expect(a.replica.read('x')).toBeUndefined()
    a.disconnect('b')
    expect(a.replica.read('x')).toBeDefined()
  })

  it('that the `loader` option prefers waits for the current leader to step down', () => {
    const a = startFollower({ loader: ['a', 'b'] })
    a.wait(500)
    expect(a.replica.role).toBe('follower')
    greet(a, 'b')
    expect(a.replica.role).toBe('loader')
  })

  it.each([
    ['normal', 1],
    ['leaving-leader', 0],
  ] as const)('assumes that it has missed deletions unless its leader handed over (%s)', (kind, gaps) => {
    const a = startFollower()
    greet(a, 'b', { isLeader: true, rank: { kind, openedAt: 2000, hasSuccessor: true } })
    const before = a.replica.logGaps
    a.disconnect('b')
    expect(a.replica.logGaps - before).toBe(gaps)
  })
})

it('a node that must not start empty leads only once a peer, which may start the store, has selected it', () => {
  const sources = { awaitsPeers: () => false, awaitsDirectories: () => false, bootstrapProblem: () => 'no data' }
  const a = new Driver(new OpenReplica({ ...OPTIONS, openedAt: 1000, sources }))
  greet(a, 'b', { hasData: false })
  a.wait(3000)
  expect(a.replica.role).toBe('alone')
  a.receive('b', join('0:0'))
  a.wait(250)
  expect(a.replica.role).toBe('loader')
})
