import { describe, expect, it } from 'vitest'
import type { Rank } from '../../../../../src/engines/embedded/replication/log/rank.ts'
import { ROLE_PREFIX, startupKey } from '../../../../../src/store/engine/role-rules.ts'
import { append, entries, put, snapshot } from '../peer-messages.ts'
import {
  acknowledge,
  type DrivenNode,
  greet,
  join,
  startFollower,
  startJoining,
  startLeader,
  startNewLeader,
  startNode,
} from './driven-node.ts'

/** The peers close their stores. Returns the nodes that `a` then reports as lacking its writes. */
function behindAfterExit(a: DrivenNode, ...peers: string[]): string[] {
  for (const peer of peers) a.receive(peer, { kind: 'bye' })
  return a.replica.unsharedWrites().nodes
}

describe('the report of unshared writes', () => {
  it("lists a leader's followers until they confirm its writes or exit", () => {
    const a = startLeader()
    a.submit(put('x'))
    expect(a.replica.unsharedWrites()).toEqual({ nodes: ['b', 'c'], keys: 1 })
    acknowledge(a, 'b')
    acknowledge(a, 'b')
    expect(a.replica.unsharedWrites().nodes).toEqual(['c'])
    expect(behindAfterExit(a, 'c')).not.toContain('c')
  })

  it('counts only the keys that a dropped follower had not confirmed, and no size records or roles', () => {
    const a = startLeader()
    a.submit(put('confirmed'))
    acknowledge(a, 'c')
    a.wait(5000, () => acknowledge(a, 'b'))
    a.submit(put('x'))
    for (const key of [`${ROLE_PREFIX}mailer`, startupKey(1)]) {
      a.submit(put(key))
      a.submit(put(key, { bytes: undefined }))
    }
    for (let round = 0; round < 2; round++) acknowledge(a, 'b')
    expect(a.replica.unsharedWrites()).toEqual({ nodes: ['c'], keys: 1 })
  })

  it('is empty on a follower, which relies on its leader, but not on a node that has yet to be accepted', () => {
    expect(startFollower().replica.unsharedWrites()).toEqual({ nodes: [], keys: 0 })
    expect(startJoining().replica.unsharedWrites().nodes).toEqual(['b', 'c'])
  })

  it("lists a follower's unresponsive peer, which its leader cannot reach either", () => {
    const a = startFollower()
    a.wait(5000, () => greet(a, 'c', { isLeader: true }))
    a.receive('c', append('2c', '1b:3', { entries: entries('2c:4') }))
    expect([a.replica.leader, a.replica.unsharedWrites().nodes]).toEqual(['c', ['b']])
  })

  it.each<[string, (a: DrivenNode) => unknown, string[]]>([
    [
      'stays while the node was uploading',
      (a) => a.receive('b', { kind: 'merge-request', joinId: 1, vector: [] }),
      ['b'],
    ],
    ['stays while the node was leaving', (a) => a.replica.handOver([]), ['b']],
    ['is forgotten otherwise', () => {}, []],
  ])('a leader that exits before it has accepted the node %s', (_name, prepare, nodes) => {
    const a = startJoining()
    prepare(a)
    expect(behindAfterExit(a, 'c', 'b')).toEqual(nodes)
  })

  it('keeps a node that a leaving leader had yet to merge, because its side may live on', () => {
    const a = startLeader()
    greet(a, 'd')
    a.receive('d', join('3d:4', '1b:3'))
    a.replica.handOver([])
    expect(behindAfterExit(a, 'b', 'c', 'd')).toEqual(['d'])
  })

  it.each<[Rank, boolean, string[]]>([
    [{ kind: 'leaving-leader', hasSuccessor: true }, true, ['b']],
    [{ kind: 'disk-fault' }, true, ['b']],
    [{ kind: 'leaving-leader', hasSuccessor: false }, true, []],
    [{ kind: 'normal', openedAt: 2000 }, true, []],
    [{ kind: 'leaving-leader', hasSuccessor: true }, false, []],
  ])(
    'keeps a leader that may have a successor which a leaving node cannot meet (%j, leaving: %s)',
    (rank, isLeaving, nodes) => {
      const a = startFollower()
      greet(a, 'b', { isLeader: true, rank })
      greet(a, 'c', { rank: { kind: 'disk-fault' } })
      if (isLeaving) a.replica.handOver([])
      // Once it is alone, the node starts a term, which neither peer has.
      expect(behindAfterExit(a, 'c', 'b')).toEqual(nodes)
    },
  )

  it.each([
    [2, ['b', 'c'], ['c']],
    [1, ['b', 'c'], []],
    [2, ['c', 'b'], []],
  ])(
    'keeps a peer that knows a later term if no leader is in sight (term %i, exits: %j)',
    (highestTerm, order, nodes) => {
      const a = startFollower()
      greet(a, 'c', { highestTerm })
      a.replica.handOver([])
      expect(behindAfterExit(a, ...order)).toEqual(nodes)
    },
  )

  it('does not keep a peer that knows a later term if the node leads, or is staying', () => {
    const [leader, staying] = [startLeader(), startFollower()]
    leader.submit(put('x'))
    leader.replica.handOver([])
    for (const a of [leader, staying]) {
      greet(a, 'c', { highestTerm: 9, openedAt: 500 })
      expect(behindAfterExit(a, 'b', 'c')).toEqual([])
    }
  })
})

describe('a leaving node', () => {
  it('that follows may close unless its leader leaves too, while another node stays', () => {
    const a = startFollower()
    expect([[], ['b'], ['c']].map((staying) => a.replica.handOver(staying))).toEqual([true, true, false])
  })

  it('that joins waits until the leader has its writes, but not for the whole snapshot', () => {
    const a = startJoining()
    expect(a.replica.handOver(['b'])).toBe(false)
    a.receive('b', snapshot('1b', '1b:9', { joinId: 1, last: undefined }))
    expect(a.replica.handOver(['b'])).toBe(true)
  })

  it('does not wait if it has no peer, or no peer that may lead', () => {
    const [alone, withoutLoader] = [startNode(), startNode({ loader: ['b'] })]
    greet(withoutLoader, 'c')
    expect([alone.replica.handOver([]), withoutLoader.replica.handOver(['c'])]).toEqual([true, true])
  })

  it('that leads, and has no successor, waits for the nodes that it expects or is merging', () => {
    expect(startNewLeader().replica.handOver([])).toBe(false)

    const a = startLeader()
    greet(a, 'd', { hasData: false })
    expect([a.replica.handOver([]), a.replica.isCopyingTo('d')]).toEqual([true, false])
    a.receive('d', join('3d:4', '1b:3'))
    expect([a.replica.handOver([]), a.replica.isCopyingTo('d')]).toEqual([false, true])
  })

  it('that leads prefers a copy on disk, but settles for one in memory', () => {
    const a = startLeader()
    a.submit(put('x'))
    acknowledge(a, 'b', { recovered: false })
    expect([a.replica.handOver(['b', 'c']), a.replica.handOver(['b'])]).toEqual([false, true])
  })

  it.each([
    [undefined, 'loader'],
    [['b', 'a'], 'joining'],
  ])('that cannot join the peer it has selected leads itself, unless `loader` is set (%j)', (loader, role) => {
    const a = startNode({ loader })
    greet(a, 'b', { openedAt: 500 })
    a.tick(0)
    a.replica.isSealed = true
    a.wait(2750)
    expect(a.replica.role).toBe(role)

    greet(a, 'b', { openedAt: 500, isLeader: true })
    a.wait(250)
    greet(a, 'c', { openedAt: 400, isLeader: true })
    expect(a.replica.role).toBe('joining')
  })
})
