import { describe, expect, it } from 'vitest'
import { ephemeralLifetime } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { MergePart } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { decodeHello } from '../../../../../src/engines/embedded/replication/log/rank.ts'
import { toFencingToken, type Version } from '../../../../../src/store/engine/version.ts'
import { only } from '../driver.ts'
import { at, put, term } from '../peer-messages.ts'
import {
  acknowledge,
  type DrivenNode,
  greet,
  join,
  startEmptyLeader,
  startFollower,
  startLeader,
  startNewLeader,
} from './driven-node.ts'

/** Lets time pass while `b` and `c` keep responding. */
function waitWithFollowers(a: DrivenNode, durationMs: number) {
  return a.wait(durationMs, () => {
    for (const peer of ['b', 'c']) acknowledge(a, peer)
  })
}

describe('a new leader', () => {
  it.each([
    ['a compare-and-set', put('x', { expected: 'absent' })],
    ['an ephemeral write', put('x', ephemeralLifetime(2 ** 52))],
  ])('holds %s and the writes behind it until each node with data has joined or gone', (_name, operation) => {
    const a = startNewLeader()
    a.submit(operation)
    a.submit(put('y'))
    a.receive('b', join('1b:3'))
    expect([a.replica.read('y'), a.replica.readIndexFor('b', {})]).toEqual([undefined, undefined])
    a.disconnect('c')
    expect([a.replica.read('y'), a.replica.readIndexFor('b', {})]).not.toContain(undefined)
  })

  it('waits one lease for a node with data that connects later, but not for an empty node', () => {
    const a = startLeader()
    waitWithFollowers(a, 6000)
    greet(a, 'd', { hasData: false })
    expect(a.replica.ready).toBe(true)
    greet(a, 'e')
    waitWithFollowers(a, 4750)
    expect(a.replica.ready).toBe(false)
    waitWithFollowers(a, 250)
    expect(a.replica.ready).toBe(true)
  })

  describe('that has passed over a silent peer', () => {
    function takeOver(): DrivenNode {
      const a = startFollower({ sources: { awaitsPeers: () => true, awaitsDirectories: () => false } })
      a.wait(5000, () => greet(a, 'c'))
      expect(a.replica.role).toBe('loader')
      return a
    }

    it('appends, commits and accepts nothing until rival claims have had time to arrive', () => {
      const a = takeOver()
      a.submit(put('x'))
      expect(only('append', a.receive('c', join('1b:3')))).toEqual([])
      expect([a.replica.read('x'), a.replica.commitIndex]).toEqual([undefined, 0])
      expect(only('append', a.tick(100))).not.toEqual([])
      expect(a.replica.read('x')).toBeDefined()
    })

    it('yields to a younger peer that has taken over meanwhile', () => {
      const a = takeOver()
      expect(only('join', greet(a, 'c', { isLeader: true, highestTerm: 2 }))).toMatchObject([{ to: 'c' }])
      expect(a.replica.acceptsWrites).toBe(false)

      // That peer may have acknowledged writes already.
      a.disconnect('c')
      expect(a.replica.role).toBe('alone')
    })
  })
})

describe('a leader', () => {
  it('does not count a copy that a follower has only in memory', () => {
    const a = startLeader()
    a.submit(put('x'))
    acknowledge(a, 'b', { recovered: false })
    expect(a.outcomes).toEqual([])
    acknowledge(a, 'c')
    expect(a.outcomes).toEqual(['1 settled'])
  })

  it('without a directory does not substitute its own memory for the failed disks of its followers', () => {
    const a = startEmptyLeader(['b', 'c'], { durable: false })
    a.submit(put('x'))
    for (const peer of ['b', 'c']) acknowledge(a, peer, { recovered: false })
    expect(a.outcomes).toEqual([])
    acknowledge(a, 'b')
    expect(a.outcomes).toEqual(['1 settled'])
  })

  it('asks the other followers when the one that it has asked for an acknowledgment is late', () => {
    const a = startEmptyLeader(['b', 'c'], { durable: false })
    const asked = (sent: ReturnType<typeof a.flush>) =>
      only('append', sent).flatMap(({ canWait, to }) => (canWait ? [] : to))
    // All followers are asked with the first heartbeat, the first write, and the size record that follows it.
    a.tick(1)
    a.submit(put('x'))
    for (const peer of ['b', 'c', 'b', 'c']) acknowledge(a, peer)

    expect(asked(a.submit(put('y')))).toEqual(['b'])
    expect(asked(a.tick(25))).toEqual(['c'])
  })

  it('with `lag` commits a plain write with one copy, but a conditional write only with a majority', () => {
    const peers = ['b', 'c', 'd', 'e']
    const a = startEmptyLeader(peers, { lag: 100 })
    a.submit(put('x'))
    for (const peer of [...peers, ...peers]) acknowledge(a, peer)

    a.submit(put('y'))
    acknowledge(a, 'b')
    a.submit(put('z', { expected: 'absent' }))
    acknowledge(a, 'b')
    expect(a.outcomes).toEqual(['1 settled', '2 settled'])
    acknowledge(a, 'c')
    expect(a.outcomes).toContain('3 settled')
  })

  it('ignores an acknowledgment of a later term, whose indexes refer to another log', () => {
    const a = startLeader()
    a.submit(put('x'))
    acknowledge(a, 'b', { term: term('9c') })
    expect(a.outcomes).toEqual([])
  })

  it('tells a silent follower that it is dropped, so that the follower knows it is stale', () => {
    const a = startLeader()
    const sent = a.wait(5000, () => acknowledge(a, 'b'))
    expect(only('leave', sent)).toMatchObject([{ to: 'c' }])
  })

  it('stops waiting for a follower that has left', () => {
    const a = startLeader()
    a.submit(put('x'), { durability: 'all' })
    acknowledge(a, 'b')
    expect(a.outcomes).toEqual([])
    a.receive('c', { kind: 'leave' })
    expect(a.outcomes).toEqual(['1 settled'])
  })

  it('that yields to an older leader ranks as stale if that one dies before accepting it', () => {
    const a = startLeader()
    greet(a, 'd', { isLeader: true, openedAt: 500 })
    a.disconnect('d')
    expect(decodeHello(a.replica.hello(false)).rank.kind).toBe('stale')
  })

  it('that is closing neither confirms reads nor removes expired values', () => {
    const a = startLeader()
    a.submit(put('x', { ttl: 100 }))
    a.replica.isSealed = true
    const { last } = a.replica.log
    waitWithFollowers(a, 3000)
    expect([a.replica.log.last, a.replica.readIndexFor('a', {})]).toEqual([last, undefined])
  })

  it('may leave once a successor has what it had when it began to leave, even if writes continue', () => {
    const a = startLeader()
    a.submit(put('x'))
    const matchIndex = a.replica.log.last.sequence
    expect(a.replica.handOver(['b'])).toBe(false)
    a.submit(put('y'))
    acknowledge(a, 'b', { matchIndex })
    expect(a.replica.handOver(['b'])).toBe(true)
  })
})

describe('a leader whose disk fails', () => {
  it('resigns at once if a healthy follower has its log', () => {
    const a = startLeader()
    expect(only('hello', a.failDisk()).at(-1)).toMatchObject({ isLeader: false })
    expect(a.actions.findLast(({ kind }) => kind === 'leader')).toMatchObject({ lost: { name: 'a', reason: 'disk' } })
  })

  it('holds writes for a follower that is still catching up, and does not resign before that one replies', () => {
    const a = startNewLeader()
    a.disconnect('c')
    a.receive('b', join('1b:3'))
    a.failDisk()
    a.submit(put('x'))
    expect([a.replica.role, a.outcomes]).toEqual(['loader', []])
    acknowledge(a, 'b')
    a.wait(250)
    expect(a.replica.role).toBe('joining')
  })

  it('rejects writes if no follower may replace it, and confirms no read of a write that is on no disk', () => {
    const a = startLeader({ loader: ['a'] })
    a.isDiskSlow = true
    a.submit(put('x'))
    expect(a.replica.readIndexFor('a', {})).toBeDefined()
    a.failDisk()
    a.submit(put('y'))
    expect([a.outcomes, a.replica.readIndexFor('a', {})]).toEqual([['2 ERR_STORE_DISK'], undefined])

    for (const peer of ['b', 'c']) acknowledge(a, peer)
    expect(a.replica.readIndexFor('a', {})).toBeDefined()
  })
})

describe('a leader that merges', () => {
  const part = (index: number, more: Partial<MergePart> = {}): MergePart => {
    return { kind: 'merge-part', joinId: 1, index, entries: [], last: undefined, ...more }
  }

  /** `d` and `e` have writes that the leader lacks. It has asked `d` for its state. */
  function startMerging(): DrivenNode {
    const a = startLeader()
    for (const peer of ['d', 'e']) greet(a, peer)
    expect(only('merge-request', a.receive('d', join('3d:4', '1b:3')))).toMatchObject([{ to: 'd' }])
    expect(only('merge-request', a.receive('e', join('4e:4', '1b:3')))).toEqual([])
    return a
  }

  it('ignores the parts of another node or another join', () => {
    const a = startMerging()
    expect([a.receive('e', part(0)), a.receive('d', part(0, { joinId: 2 }))]).toEqual([[], []])
  })

  it('merges nothing if a part is missing, and turns to the next node', () => {
    const a = startMerging()
    a.receive('d', part(1, { last: { vector: [at('3d:4')], sessions: [] } }))
    expect(a.replica.table.vector.covers(at('3d:4'))).toBe(false)
    expect(only('merge-request', a.wait(250))).toMatchObject([{ to: 'e' }])
  })

  it('waits for a slow upload, but gives up after a silent lease, and turns to the next node', () => {
    const a = startMerging()
    const meanwhile = waitWithFollowers(a, 4000)
    expect(only('hello', meanwhile).map(({ to }) => to)).toContain('e')
    a.receive('d', part(0))
    expect(only('leave', waitWithFollowers(a, 4750))).toEqual([])

    const sent = waitWithFollowers(a, 250)
    expect([only('leave', sent), only('merge-request', sent)]).toMatchObject([[{ to: 'd' }], [{ to: 'e' }]])
  })

  it('holds a fenced write until the merge is over, because the merge may revoke its lock', () => {
    const a = startLeader({ mergeBatchSize: 1 })
    for (const key of ['x', 'y', 'z']) a.submit(put(key))
    a.submit(put('lock', ephemeralLifetime(a.replica.owner)))
    const fence = toFencingToken(a.replica.read('lock')?.version as Version)
    greet(a, 'd', { hasData: false })
    a.receive('d', join('3d:4', '1b:3'))

    // Each flush is now one turn.
    a.isDiskSlow = true
    a.receive('d', part(0, { last: { vector: [at('3d:4')], sessions: [] } }))
    a.submit(put('guarded'), { fence })
    for (let turn = 0; turn < 20; turn++) a.flush()
    expect([a.replica.read('guarded'), a.outcomes]).toEqual([undefined, ['5 ERR_LOCK_LOST']])
  })

  it('does not leave while it lacks the writes of a node that is leaving too', () => {
    const a = startMerging()
    expect([[], ['b'], ['b', 'd', 'e']].map((staying) => a.replica.handOver(staying))).toEqual([false, false, true])
  })
})
