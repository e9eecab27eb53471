import { describe, expect, it, vi } from 'vitest'
import { decodeHello } from '../../../../../src/engines/embedded/replication/log/rank.ts'
import { OpenReplica } from '../../../../../src/engines/embedded/replication/open/open-replica.ts'
import { toFencingToken } from '../../../../../src/store/engine/version.ts'
import { Driver, OPTIONS, only } from '../driver.ts'
import { append, at, entries, put, snapshot, term } from '../peer-messages.ts'
import {
  acknowledge,
  type DrivenNode,
  greet,
  join,
  startEmptyLeader,
  startFollower,
  startJoining,
  startLeader,
  startNewLeader,
  startNode,
} from './driven-node.ts'

const announced = (a: DrivenNode) => decodeHello(a.replica.hello(false))
const lossesOf = ({ actions }: DrivenNode) => actions.flatMap((it) => (it.kind === 'leader' && it.lost?.reason) || [])
const ranksIn = (sent: ReturnType<DrivenNode['flush']>) => only('hello', sent).map((it) => decodeHello(it).rank.kind)

const HASTY = { awaitsPeers: () => false, awaitsDirectories: () => false }
const PATIENT = { ...HASTY, awaitsPeers: () => true }
const STRICT = { ...HASTY, bootstrapProblem: () => 'no data' }
const TRANSFER = { kind: 'timeout-now', term: term('1b') } as const

describe('a starting node', () => {
  it('that has data leads although the store must not start empty', () => {
    const a = startNode({ sources: STRICT })
    a.tick(0)
    expect([a.replica.role, a.replica.hasStartedEmpty]).toEqual(['loader', false])
    expect(startEmptyLeader([]).replica.hasStartedEmpty).toBe(true)
  })

  it.each(['leave', 'bye'] as const)(
    'does not start empty for a peer that has selected it and then sent %s',
    (kind) => {
      const a = new Driver(new OpenReplica({ ...OPTIONS, openedAt: 1000, sources: STRICT }))
      greet(a, 'b', { hasData: false })
      a.wait(3000)
      a.receive('b', join('0:0'))
      a.receive('b', { kind })
      a.wait(250)
      expect(a.replica.role).toBe('alone')
    },
  )

  it('has no data if its directory is empty, or if it keeps nothing on disk', () => {
    const a = new Driver(new OpenReplica({ ...OPTIONS, openedAt: 1000 }))
    const meta = { currentTerm: term('0'), incarnation: 0, incarnations: [], recovered: true }
    a.replica.restore({ meta, state: undefined, entries: [] })
    a.failDisk()
    a.tick(0)
    expect([announced(a).hasData, announced(startNode({ durable: false })).hasData]).toEqual([false, false])

    a.repairDisk()
    greet(a, 'b', { hasData: false, openedAt: 500 })
    a.replica.adopt({ meta, state: undefined, entries: entries('1b:1') }, 0)
    expect(only('hello', a.flush())[0]).toMatchObject({ to: 'b', hasData: true })
  })

  it('waits for the directory of a leader that it has followed without catching up', () => {
    const a = startJoining({ sources: { ...HASTY, awaitsDirectories: () => true } })
    a.receive('b', append('1b', '1b:3', { commitIndex: 9 }))
    for (const peer of ['c', 'b']) a.disconnect(peer)
    expect(a.replica.role).toBe('alone')
  })

  it('does not lead while it stands aside for a peer with a later log, which stands aside for a third node', () => {
    const a = startNode({ loader: ['a', 'b', 'c'] })
    greet(a, 'b', { hasData: false, rank: { kind: 'stale', position: 2 ** 50 } })
    a.wait(500)
    expect(a.replica.role).toBe('alone')
  })

  it('trusts only a peer that has responded since it began to wait', () => {
    const a = startNode({ sources: PATIENT })
    greet(a, 'b')
    a.wait(250)
    expect(a.replica.role).toBe('alone')
  })

  it.each<[string, (a: DrivenNode) => unknown, number]>([
    ['disconnects', (a) => a.disconnect('b'), 500],
    ['falls silent', (a) => a.wait(4500), 5000],
  ])('waits for the directory of a leader that %s before it has been copied', (_name, lose, lostAt) => {
    const awaitsDirectories = vi.fn(() => true)
    const a = startJoining({ sources: { ...HASTY, awaitsDirectories } })
    greet(a, 'c', { hasData: false })
    a.wait(500)
    lose(a)
    a.wait(250)
    a.disconnect('c')
    expect(a.replica.role).toBe('alone')
    expect(awaitsDirectories).toHaveBeenLastCalledWith(lostAt)
  })
})

describe('a follower that loses its leader', () => {
  it.each([
    ['the log', append('1b', '1b:3')],
    ['a snapshot', snapshot('1b', '1b:9', { joinId: 1 })],
  ])('does not wait for other directories if it has caught up through %s', (_name, message) => {
    const a = startJoining({ sources: { ...HASTY, awaitsDirectories: () => true } })
    a.receive('b', message)
    a.disconnect('c')
    a.disconnect('b')
    expect(a.replica.role).toBe('loader')
  })

  it('waits for its peers from the time of that loss, if it is stale', () => {
    const awaitsPeers = vi.fn(() => true)
    const [disconnected, silent] = [0, 1].map(() => startFollower({ sources: { ...HASTY, awaitsPeers } })) as [
      DrivenNode,
      DrivenNode,
    ]
    for (const a of [disconnected, silent]) {
      a.disconnect('c')
      a.receive('b', { kind: 'leave' })
      a.wait(500)
      greet(a, 'b', { isLeader: true })
    }
    disconnected.disconnect('b')
    expect(awaitsPeers).toHaveBeenLastCalledWith(500)
    // A leader may have been running until its next heartbeat was due.
    silent.wait(5000)
    expect(awaitsPeers).toHaveBeenLastCalledWith(1500)
  })

  it('does not take over if that is the first thing it learns after a pause', () => {
    const a = startFollower()
    a.now += 6000
    expect(only('join', a.disconnect('b'))).toMatchObject([{ to: 'c' }])
  })

  it("after a stall reads its peers' waiting claims before it takes over, if it has peers", () => {
    const [a, last] = [startFollower(), startFollower()]
    last.disconnect('c')
    for (const node of [a, last]) {
      node.tick(1500)
      node.disconnect('b')
    }
    expect([a.replica.role, last.replica.role]).toEqual(['alone', 'loader'])
    a.tick(100)
    expect(a.replica.role).toBe('loader')
  })

  it('keeps its seniority if it has caught up since it was frozen', () => {
    const a = startFollower()
    a.tick(6000)
    a.wait(1500, () => a.receive('b', append('1b', '1b:3', { sentAt: a.now })))
    a.disconnect('b')
    expect(announced(a)).toMatchObject({ isLeader: true, rank: { openedAt: 1000 } })
  })

  it('announces a normal rank when it takes over after a pause, even if it has met an impaired peer', () => {
    const a = startFollower()
    greet(a, 'c', { rank: { kind: 'stale', position: 1 } })
    a.tick(6000)
    a.tick(250)
    const claim = only('hello', a.disconnect('b')).find(({ isLeader }) => isLeader)
    expect(claim).toMatchObject({ openedAt: 2001 })
  })

  it('does not yield to a replaced leader on the strength of its old claim', () => {
    const a = startFollower()
    greet(a, 'b', { isLeader: true, openedAt: 500 })
    a.wait(5500, () => greet(a, 'c'))
    a.receive('b', append('1b', '1b:3'))
    expect([a.replica.role, lossesOf(a)]).toEqual(['loader', ['unresponsive']])
  })

  it('probes a silent peer until it disconnects', () => {
    const a = startFollower()
    a.wait(5000, () => greet(a, 'c', { isLeader: true }))
    a.receive('c', append('2c', '1b:3'))
    const probed = () => only('hello', a.wait(1000)).map(({ to }) => to)
    expect([a.replica.isQuiet(a.now), probed()]).toEqual([false, ['b']])
    a.disconnect('b')
    expect([a.replica.isQuiet(a.now), probed()]).toEqual([true, []])
  })

  it('joins its only `loader` again with the first sign of life', () => {
    const a = startFollower({ loader: ['b'] })
    a.wait(5000)
    expect(only('join', a.receive('b', append('1b', '1b:3')))).toMatchObject([{ to: 'b' }])
  })

  it('reports the disk of a leader that resigns because of it', () => {
    const a = startFollower()
    greet(a, 'b', { rank: { kind: 'disk-fault' } })
    expect(lossesOf(a)[0]).toBe('disk')
  })

  it.each<[string, (a: DrivenNode) => unknown]>([
    ['a timeout', (a) => a.wait(5000, () => greet(a, 'c', { isLeader: true }))],
    ['its own stall', (a) => [a.tick(1500), greet(a, 'c', { isLeader: true }), a.disconnect('b')]],
  ])('fails a pending increment after %s, if the next leader went on without it', (_name, failOver) => {
    const a = startFollower()
    a.submit({ kind: 'increment', key: 'n', by: 1, ttl: undefined, stale: 0 })
    const own = entries('1b:4').map((entry) => ({ ...entry, client: 'a#1', request: 1, operation: put('n') }))
    a.receive('b', append('1b', '1b:3', { entries: own }))
    failOver(a)
    a.receive('c', { kind: 'merge-history', vector: entries('1b:3', '2c:4').map(({ version }) => version) })
    a.receive('c', append('3c', '1b:4', { entries: entries('3c:5'), commitIndex: 5 }))
    expect(a.outcomes).toEqual(['1 ERR_NO_LOADER'])
  })

  it('does not acknowledge an `all` write on the word of its former leader', () => {
    const a = startFollower()
    a.receive('b', append('1b', '1b:3', { allIndex: 9 }))
    a.disconnect('b')
    a.submit(put('x'), { durability: 'all' })
    expect(a.outcomes).toEqual([])
  })

  it('assumes that it has missed deletions unless that very leader was leaving, and responsive', () => {
    const leaving = { isLeader: true, rank: { kind: 'leaving-leader', hasSuccessor: true } } as const
    const [silent, other, next] = [startFollower(), startFollower(), startFollower()]
    expect(other.replica.logGaps).toBe(0)

    greet(silent, 'b', leaving)
    silent.wait(5000)
    greet(other, 'c', { ...leaving, isLeader: false })
    other.disconnect('b')
    greet(next, 'c', { isLeader: true })
    greet(next, 'b', leaving)
    next.disconnect('b')
    next.receive('c', append('2c', '1b:3'))
    next.disconnect('c')
    expect([silent, other, next].map(({ replica }) => replica.logGaps)).toEqual([1, 1, 1])
  })
})

describe('staleness', () => {
  it.each([
    ['it has one', entries('1b:4'), 'stale'],
    ['it has none', [], 'normal'],
  ])('results from an ignored append only if that has an entry which the node lacks (%s)', (_name, ignored, kind) => {
    const a = startNode({ sources: PATIENT })
    greet(a, 'b')
    a.receive('b', snapshot('1b', '1b:9'))
    a.receive('b', append('1b', '1b:3', { entries: ignored }))
    a.tick(0)
    expect(announced(a).rank.kind).toBe(kind)
  })

  it("does not result from a rival's append while the node leads or follows, nor from a younger rival's claim", () => {
    const [leader, follower] = [startLeader(), startFollower()]
    for (const a of [leader, follower]) a.receive('c', append('2c', '2c:9'))
    greet(leader, 'c', { isLeader: true })
    expect(leader.replica.role).toBe('loader')
    greet(leader, 'c')
    follower.disconnect('b')
    for (const a of [leader, follower]) expect(announced(a)).toMatchObject({ isLeader: true, rank: { kind: 'normal' } })
  })

  it('does not result from yielding to, or being refused by, a node that does not lead yet', () => {
    const a = startLeader({ loader: ['d', 'a'] })
    greet(a, 'd')
    a.receive('d', { kind: 'leave' })
    a.wait(250)
    expect(announced(a)).toMatchObject({ isLeader: false, rank: { kind: 'normal' } })
  })

  it('never applies to the only `loader`', () => {
    const a = startLeader({ loader: ['a'], sources: HASTY })
    expect(ranksIn(a.tick(6000))).not.toContain('stale')
  })

  it('is announced in the very first reply after a pause', () => {
    const a = startFollower({ loader: ['b', 'a'] })
    a.tick(0)
    a.now += 6000
    const sent = greet(a, 'c', { wantsReply: true })
    expect(new Set(ranksIn(sent))).toEqual(new Set(['stale']))
    expect(only('hello', sent).map(({ to }) => to)).toContain('b')
  })

  it('makes a node ask all peers for their ranks, and announce each new position of its log', () => {
    const a = startFollower({ loader: ['b', 'a'] })
    a.receive('b', { kind: 'leave' })
    expect(only('hello', a.wait(1000))).toContainEqual(expect.objectContaining({ to: 'c', wantsReply: true }))
    const { openedAt } = a.replica.hello(false)
    a.receive('b', append('1b', '1b:3', { entries: entries('1b:4'), commitIndex: 9 }))
    expect(only('hello', a.tick(250))[0]?.openedAt).toBe(openedAt - 1)
  })
})

describe('a node whose disk fails', () => {
  it('announces the fault and the repair at once, even as a closing follower', () => {
    const a = startFollower()
    a.replica.isSealed = true
    expect([ranksIn(a.failDisk()), a.replica.isQuiet(a.now)]).toEqual([['disk-fault', 'disk-fault'], false])
    expect(ranksIn(a.repairDisk())).toEqual(['normal', 'normal'])
  })

  it('gives the fault as its rank when it resigns, but does not resign while it is closing', () => {
    expect(new Set(ranksIn(startLeader().failDisk()))).toEqual(new Set(['disk-fault']))
    const closing = startLeader()
    closing.replica.isSealed = true
    closing.failDisk()
    expect(closing.replica.role).toBe('loader')
  })

  it.each<[string, string, Parameters<typeof greet>[2], boolean]>([
    ['a healthy loader', 'b', {}, true],
    ['an empty loader', 'b', { hasData: false }, false],
    ['a stale loader with an earlier log', 'b', { rank: { kind: 'stale', position: 1 } }, false],
    ['a stale loader with the same log', 'b', { rank: { kind: 'stale', position: toFencingToken(at('1b:3')) } }, false],
    ['a node that may not lead', 'c', {}, false],
  ])('stands aside only for a better candidate (%s)', (_name, peer, hello, isStandingAside) => {
    const a = startNode({ loader: ['a', 'b'], sources: { ...HASTY, awaitsDirectories: () => true } })
    a.failDisk()
    greet(a, peer, hello)
    a.tick(0)
    expect(announced(a).isStandingAside).toBe(isStandingAside)
  })

  it.each<[string, (a: DrivenNode) => unknown]>([
    ['is stale', (a) => greet(a, 'b', { rank: { kind: 'stale', position: 1 } })],
    ['is still empty', (a) => greet(a, 'b', { hasData: false })],
    ['has a failed disk too', (a) => acknowledge(a, 'b', { recovered: false })],
  ])('keeps leading if its only follower %s', (_name, impair) => {
    const a = startLeader({ loader: ['a', 'b'] })
    a.disconnect('c')
    impair(a)
    a.failDisk()
    expect([announced(a).isLeader, announced(a).isStandingAside, lossesOf(a)]).toEqual([true, false, []])
  })

  it('holds writes while it expects a node that may replace it', () => {
    const a = startNewLeader()
    a.failDisk()
    a.submit(put('x'))
    expect(a.outcomes).toEqual([])
  })
})

describe('a better leader', () => {
  it('attracts a joining node, and with `loader` also a follower, which tells its former leader', () => {
    for (const a of [startJoining(), startFollower({ loader: ['c', 'b'] })]) {
      greet(a, 'c', { hasData: false })
      const sent = greet(a, 'c', { isLeader: true, openedAt: 500 })
      expect([only('leave', sent), only('join', sent)]).toMatchObject([[{ to: 'b' }], [{ to: 'c' }]])
      expect(only('leave', a.disconnect('c'))).toEqual([])
    }
  })
})

describe('a handover', () => {
  it('is offered only without `loader`, and the successor is told once to take over', () => {
    const [a, preferred] = [startLeader(), startLeader({ loader: ['a', 'b'] })]
    const offers = [a, preferred].map((node) => {
      vi.spyOn(node.replica.ticks, 'isBusy', 'get').mockReturnValue(true)
      return only(
        'timeout-now',
        node.wait(60_000, () => acknowledge(node, 'b')),
      )
    })
    expect(offers).toMatchObject([[{ to: 'b' }], []])

    a.submit(put('x'))
    expect(only('timeout-now', a.receive('b', TRANSFER))).toEqual([])
    expect(only('timeout-now', [...acknowledge(a, 'b'), ...acknowledge(a, 'b'), ...a.flush()])).toMatchObject([
      { to: 'b' },
    ])
  })

  it('is accepted neither by a busy follower, nor by a node that is still joining', () => {
    const [busy, joining] = [startFollower(), startJoining()]
    vi.spyOn(busy.replica.ticks, 'isResponsive', 'get').mockReturnValue(false)
    for (const a of [busy, joining]) expect(a.receive('b', TRANSFER)).toEqual([])
  })

  it('is not undone by the old claim of an older predecessor', () => {
    const a = startFollower()
    greet(a, 'b', { isLeader: true, openedAt: 500 })
    for (let step = 0; step < 2; step++) a.receive('b', TRANSFER)
    a.tick(250)
    expect([a.replica.role, lossesOf(a)]).toEqual(['loader', ['handover']])
  })
})
