import { describe, expect, it, vi } from 'vitest'
import { ephemeralLifetime } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { MergePart } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { decodeHello } from '../../../../../src/engines/embedded/replication/log/rank.ts'
import { encode } from '../../../../../src/erlang/term/index.ts'
import { ownerId } from '../../../../../src/store/engine/stored-entry.ts'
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

    it('is not ready until then, even if it expects nobody', () => {
      const a = takeOver()
      a.disconnect('c')
      greet(a, 'd', { hasData: false })
      expect(a.replica.ready).toBe(false)
      a.tick(100)
      expect(a.replica.ready).toBe(true)
    })

    it('does not yield to a younger leader that it meets for the first time, which has led another side', () => {
      const a = takeOver()
      greet(a, 'd', { isLeader: true, highestTerm: 2 })
      expect(a.replica.role).toBe('loader')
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

  describe('without a directory asks for an acknowledgment', () => {
    const asked = (sent: ReturnType<DrivenNode['flush']>) =>
      only('append', sent).flatMap(({ canWait, to }) => (canWait ? [] : to))
    const request = (peer: string, operation = put('y')) =>
      ({ kind: 'submit', requests: [{ client: `${peer}#1`, request: 1, floor: 1, all: false, operation }] }) as const

    function start(peers = ['b', 'c']): DrivenNode {
      const a = startEmptyLeader(peers, { durable: false })
      a.tick(1)
      a.submit(put('x'))
      for (const peer of [...peers, ...peers]) acknowledge(a, peer)
      a.tick(100)
      a.actions.length = 0
      return a
    }

    it('from one follower, and wakes up until that is late', () => {
      const a = start()
      a.submit(put('y'))
      expect(a.actions).toContainEqual({ kind: 'wake', delay: 25 })
      expect(asked(a.tick(10))).toEqual([])
    })

    it('again in time if an earlier request has used up its wake-up', () => {
      const a = start()
      a.submit(put('y'))
      acknowledge(a, 'b')
      a.tick(20)
      a.submit(put('z'))
      a.actions.length = 0
      a.tick(5)
      expect(a.actions).toContainEqual({ kind: 'wake', delay: 25 })
    })

    it('from the successor that it hands over to', () => {
      const a = start()
      vi.spyOn(a.replica.ticks, 'isBusy', 'get').mockReturnValue(true)
      while (only('timeout-now', waitWithFollowers(a, 250)).length === 0) expect(a.now).toBeLessThan(70_000)
      a.submit(put('y'))
      expect(asked(a.receive('c', { kind: 'timeout-now', term: a.replica.leaderTerm }))).toEqual(['c'])
    })

    it('only from a follower whose copy counts', () => {
      const a = start()
      acknowledge(a, 'b', { recovered: false })
      expect(asked(a.submit(put('y')))).toEqual(['c'])
    })

    it('from another follower than the writer, whose own copy counts too', () => {
      expect(asked(start(['b', 'c', 'd', 'e']).receive('b', request('b')))).toEqual(['c'])
    })

    it('from all followers if several nodes are waiting', () => {
      const a = start(['b', 'c', 'd', 'e'])
      a.replica.receive('b', request('b'), a.now)
      expect(asked(a.submit(put('z')))).toEqual(['b', 'c', 'd', 'e'])
    })

    it('from the other followers when the one that it has asked disconnects', () => {
      const a = start()
      a.submit(put('y'))
      expect(asked(a.disconnect('b'))).toEqual(['c'])
    })
  })

  it('with a directory asks all followers for an acknowledgment, because the latency of disks varies', () => {
    const a = startLeader()
    a.submit(put('x'))
    for (const peer of ['b', 'c', 'b', 'c']) acknowledge(a, peer)
    expect(only('append', a.submit(put('y'))).filter(({ canWait }) => !canWait)).toHaveLength(2)
  })

  it('tells only a follower that lacks an entry that its copy completes the majority', () => {
    const a = startEmptyLeader(['b', 'c', 'd', 'e'])
    a.submit(put('x'))
    const { sequence } = a.replica.log.last
    const sent = [...acknowledge(a, 'b'), ...a.tick(1000)]
    const promised = only('append', sent).filter(({ commitIfStored }) => commitIfStored === sequence)
    expect(new Set(promised.map(({ to }) => to))).toEqual(new Set(['c', 'd', 'e']))
  })

  it('is quiet only while its followers respond, and it neither merges nor closes', () => {
    const [a, merging, closing] = [startLeader(), startLeader(), startLeader()]
    greet(merging, 'd', { hasData: false })
    merging.receive('d', join('3d:4', '1b:3'))
    closing.replica.isSealed = true
    expect([a, merging, closing].map(({ replica }) => replica.isQuiet(0))).toEqual([true, false, false])
    expect(a.replica.isQuiet(2000)).toBe(false)
  })

  it('removes the ephemeral values of a node that has closed its store, without waiting for a lease', () => {
    const a = startLeader()
    const operation = put('lock', ephemeralLifetime(ownerId('c#1')))
    a.receive('c', { kind: 'submit', requests: [{ client: 'c#1', request: 1, floor: 1, all: false, operation }] })
    expect(a.replica.read('lock')).toBeDefined()
    a.receive('c', { kind: 'bye' })
    a.wait(250)
    expect(a.replica.read('lock')).toBeUndefined()
  })

  it('ignores a rejection, and the acknowledgment of a node that does not follow it', () => {
    const a = startLeader()
    a.submit(put('x'))
    greet(a, 'd', { hasData: false })
    acknowledge(a, 'd')
    acknowledge(a, 'b', { matchIndex: undefined, recovered: false })
    expect(a.outcomes).toEqual([])
    acknowledge(a, 'b')
    expect(a.outcomes).toEqual(['1 settled'])
  })

  it('sends a joining node the history of the merges that it has missed', () => {
    const a = startLeader({ bounds: { entries: 1, bytes: 1 << 20 } })
    a.receive('b', { kind: 'merge-history', vector: [at('1b:2')] })
    greet(a, 'd', { hasData: false })
    expect(a.receive('d', join('1b:1')).map(({ kind }) => kind)).toEqual(
      expect.arrayContaining(['merge-history', 'snapshot']),
    )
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

  it('removes expired values', () => {
    const a = startLeader()
    a.submit(put('x', { ttl: 100 }))
    expect(a.replica.table.size).toBe(1)
    waitWithFollowers(a, 3000)
    expect(a.replica.table.size).toBe(0)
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

  it('sends a snapshot to a node that lacks entries of earlier terms, because its commit index shows no target', () => {
    const sentTo = (version: string, hasFailed: boolean) => {
      const a = startNewLeader()
      if (hasFailed) a.failDisk()
      return only('snapshot', a.receive('b', join(version))).length
    }
    expect([sentTo('1b:2', true), sentTo('1b:3', true), sentTo('1b:2', false)]).toEqual([1, 0, 0])
  })

  it('does not resign while it has entries that it has not sent', () => {
    const a = startLeader({ bounds: { entries: 100, bytes: 1 << 30 } })
    const bytes = new Uint8Array(512 * 1024)
    const sent = Array.from({ length: 48 }, (_, key) => a.submit(put(`${key}`, { bytes }), { durability: 'local' }))
    expect(only('append', sent.at(-1) ?? [])).toEqual([])
    a.failDisk()
    expect([a.replica.table.size, a.replica.role]).toEqual([48, 'loader'])
  })

  it('appends no size record, which would be on no disk', () => {
    const a = startLeader()
    a.submit(put('x'))
    for (const peer of ['b', 'c']) greet(a, peer, { rank: { kind: 'disk-fault' } })
    a.failDisk()
    const { last } = a.replica.log
    for (const peer of ['b', 'c']) acknowledge(a, peer)
    expect([a.replica.role, a.replica.log.last]).toEqual(['loader', last])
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

  describe('conflicting values', () => {
    const keys = ['x', 'y', 'z']

    /** The whole upload has arrived. Each flush is now one turn. */
    function startResolving(): DrivenNode {
      const a = startLeader({ mergeBatchSize: 1 })
      for (const key of keys) a.submit(put(key))
      greet(a, 'd', { hasData: false })
      a.receive('d', join('3d:4', '1b:3'))
      a.isDiskSlow = true
      const theirs = {
        version: at('3d:4'),
        origin: at('3d:4'),
        bytes: encode(2),
        staleAt: undefined,
        expiresAt: undefined,
      }
      a.receive(
        'd',
        part(0, { entries: keys.map((key) => ({ key, ...theirs })), last: { vector: [at('3d:4')], sessions: [] } }),
      )
      return a
    }

    it('holds all requests until it has the sessions, so that it applies no resent request twice', () => {
      const a = startResolving()
      expect([a.replica.ready, a.replica.busy]).toEqual([false, true])
      a.replica.requests.submit(4, put('later'), { durability: 'local' })
      a.flush()
      expect(a.replica.read('later')).toBeUndefined()

      // A plain write need not wait for the rest of the merge.
      for (let turn = 0; turn < 20 && a.replica.read('later') === undefined; turn++) a.flush()
      expect([a.replica.read('later') !== undefined, a.replica.isMerging]).toEqual([true, true])
    })

    it('merges the sessions in the turn of the last values, so that no successor has only the values', () => {
      const a = startLeader()
      greet(a, 'd', { hasData: false })
      a.receive('d', join('3d:4', '1b:3'))
      a.isDiskSlow = true
      a.receive('d', part(0))
      a.receive('d', part(1, { last: { vector: [at('3d:4')], sessions: [] } }))
      for (let turn = 0; turn < 5; turn++) {
        expect(a.replica.ready).toBe(true)
        a.flush()
      }
    })

    it('tells the node which of its values were discarded', () => {
      const a = startResolving()
      for (let turn = 0; turn < 20; turn++) a.flush()
      const messages = a.actions.flatMap((it) => (it.kind === 'send' ? { ...it.message, to: it.to } : []))
      expect(only('merge-discarded', messages).flatMap(({ discarded }) => discarded.map(({ key }) => key))).toEqual(
        keys,
      )
    })

    it('finishes the merge even if the node disconnects', () => {
      const a = startResolving()
      a.disconnect('d')
      expect(a.replica.isMerging).toBe(true)
      for (let turn = 0; turn < 20; turn++) a.flush()
      expect([a.replica.isMerging, a.replica.table.vector.covers(at('3d:4'))]).toEqual([false, true])
    })
  })

  it('still expects the nodes that are queued behind a stalled merge, so that conditional writes see their values', () => {
    const a = startMerging()
    waitWithFollowers(a, 5250)
    expect(a.replica.ready).toBe(false)
  })

  it('commits writes without the nodes that have asked to join', () => {
    const a = startMerging()
    a.submit(put('x'))
    acknowledge(a, 'b')
    expect(a.outcomes).toEqual(['1 settled'])
  })

  describe('a large table', () => {
    function startComparing() {
      const a = startLeader({ minComparedBytes: 0 })
      const snapshots = vi.spyOn(a.replica.table, 'snapshot')
      greet(a, 'd')
      const sent = a.receive('d', join('3d:4', '1b:3'))
      expect(only('merge-request', sent)).toEqual([])
      const id = only('compare', sent)[0]?.id as number
      return { a, id, close: vi.spyOn(snapshots.mock.results[0]?.value, 'close') }
    }

    it("ignores parts, and other nodes' replies, until the comparison is over", () => {
      const { a, id, close } = startComparing()
      const abandon = { kind: 'compare-reply', id, step: { kind: 'abandon', reason: 'unrelated' } } as const
      expect([a.receive('d', part(0)), a.receive('b', abandon), a.receive('d', { ...abandon, id: id + 1 })]).toEqual([
        [],
        [],
        [],
      ])
      expect(only('merge-request', a.wait(250))).toEqual([])
      expect(only('merge-request', a.receive('d', abandon))).toMatchObject([{ to: 'd' }])
      expect(close).toHaveBeenCalled()
    })

    it('scans it over several turns, without waiting for ticks', () => {
      const a = startLeader({ minComparedBytes: 0, mergeBatchSize: 1 })
      for (const key of 'stuvwxyz') a.submit(put(key))
      greet(a, 'd')
      const id = only('compare', a.receive('d', join('3d:4', '1b:3')))[0]?.id as number
      a.receive('d', { kind: 'compare-reply', id, step: { kind: 'accept', vector: [at('1b:3')], clients: [] } })
      expect(a.replica.busy).toBe(true)
    })

    it('keeps a node that replies during a slow comparison', () => {
      const { a, id } = startComparing()
      waitWithFollowers(a, 3000)
      a.receive('d', { kind: 'compare-reply', id, step: { kind: 'alive' } })
      expect(only('leave', waitWithFollowers(a, 3000))).toEqual([])
    })

    it.each<[string, (a: DrivenNode) => unknown]>([
      ['the node disconnects', (a) => a.disconnect('d')],
      ['it stops leading', (a) => greet(a, 'e', { isLeader: true, openedAt: 500 })],
    ])('releases its snapshot and ends the comparison when %s', (_name, end) => {
      const { a, close } = startComparing()
      end(a)
      expect(close).toHaveBeenCalled()
      expect(only('compare', waitWithFollowers(a, 2000))).toEqual([])
    })
  })

  it('does not leave while it lacks the writes of a node that is leaving too', () => {
    const a = startMerging()
    expect([[], ['b'], ['b', 'd', 'e']].map((staying) => a.replica.handOver(staying))).toEqual([false, false, true])
  })
})
