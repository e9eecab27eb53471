// Founding, recovery and inheritance. The meeting of two histories is in histories.test.ts.
import { describe, expect, it } from 'vitest'
import type { ReplicaOptions, Saved } from '../../../../../src/engines/embedded/replication/log/actions.ts'
import { NO_VERSION } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { Hello } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { Replica } from '../../../../../src/engines/embedded/replication/raft/replica.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { Driver, OPTIONS, only } from '../driver.ts'
import { appended, at, entries, hello, put, STORE_ID, term } from '../peer-messages.ts'
import { startLeader, startVoter } from './driven-voter.ts'

type Options = Partial<ReplicaOptions>

const CACHE = { cache: { maxEntries: 100, maxBytes: 1 << 20, isExempt: () => false } }
const MEMORY_CACHE = { ...CACHE, durable: false }

/** A directory of 1.x, in which each entry is a write. */
function legacy(log: string): Saved {
  const written = entries(...log.split(' ')).map((entry) => ({ ...entry, operation: put('k') }))
  return { meta: { currentTerm: term('1b') }, state: undefined, entries: written }
}

/** A directory of a store, in which every entry is committed. */
function stored(log: string, storeId = STORE_ID): Saved {
  const saved = legacy(log)
  const copy = { storeId, replaces: [], ids: ['b'], client: 'b#1' }
  return { ...saved, meta: { ...saved.meta, copy }, commitIndex: saved.entries.length }
}

function start(saved?: Saved, options: Options = {}): Driver {
  const a = new Driver(new Replica({ ...OPTIONS, ...options }))
  if (saved !== undefined) a.replica.lineage.restore(saved)
  a.tick(0)
  return a
}

/** The hello of a node that has data from 1.x. */
function legacyHello(peer: string, log: string, more: Partial<Hello> = {}): Hello {
  const vector = log.split(' ').map(at)
  const last = vector.at(-1)
  const history = { vector, since: 0 }
  return hello(peer, { storeId: undefined, committed: last, lastPersistent: last, history, ...more })
}

describe('a node', () => {
  it.each<[string, (a: Driver) => unknown, boolean, Options?]>([
    ['it has the writes of all peers', (a) => a.receive('b', legacyHello('b', '1b:1')), true],
    ['a peer has more data from 1.x', (a) => a.receive('b', legacyHello('b', '1b:2')), false],
    ['a peer has a store', (a) => a.receive('b', hello('b')), false],
    ['it is looking for its peers', (a) => Object.assign(a.replica, { isSearching: true }), false],
    ['it is leaving', (a) => Object.assign(a.replica.copy, { isLeaving: true }), false],
    ['it is a guest', () => {}, false, { isGuest: true }],
    ['it has stopped after a split', (a) => a.replica.lineage.markSplit('diverged'), false],
  ])('with data from 1.x decides whether to found the store if %s', (_title, change, isCandidate, options) => {
    const a = start(legacy('1b:1'), options)
    change(a)
    expect(a.replica.lineage.isCandidate).toBe(isCandidate)
  })

  it.each<[string, Options, boolean]>([
    ['founds a cache in memory again', MEMORY_CACHE, true],
    ['does not found a cache in a directory again', CACHE, false],
    ['does not found a store in memory again', { durable: false }, false],
  ])('%s after a lease without a leader', (_title, options, isCandidate) => {
    const a = start(undefined, options)
    a.receive('b', hello('b'))
    a.receive('x', hello('x', { storeId: 'other' }))
    a.wait(4000)
    expect(a.replica.lineage.isCandidate).toBe(false)
    a.wait(2000)
    expect(a.replica.lineage.isCandidate).toBe(isCandidate)
  })

  it('says why a cache in memory is not founded again, rather than asking for directories', () => {
    const a = start(undefined, MEMORY_CACHE)
    a.receive('b', hello('b'))
    a.wait(6000)
    a.replica.status.foundingProblem = 'a listed host does not answer'
    expect(a.replica.status.missing).toBe('a listed host does not answer')
  })

  it.each<[string, Record<string, string>, boolean, boolean?]>([
    ['stops if it and its peer each have writes that the other lacks', { b: '2c:1' }, true],
    ['does not stop while it is looking for its peers', { b: '2c:1' }, false, true],
    ['does not stop without peers', {}, false],
    ['does not stop if another peer has its writes', { b: '2c:1', c: '1b:1 2c:2' }, false],
  ])('with data from 1.x %s', (_title, peers, isSplit, isSearching = false) => {
    const a = start(legacy('1b:1'))
    a.replica.isSearching = isSearching
    for (const [peer, log] of Object.entries(peers)) a.receive(peer, legacyHello(peer, log))
    a.wait(4000)
    expect(a.replica.lineage.split).toBeUndefined()
    a.wait(2000)
    expect(a.replica.lineage.split !== undefined).toBe(isSplit)
  })

  it('with data from 1.x reports no other history just because a peer has converted its data first', () => {
    const a = start(legacy('1b:1'))
    a.receive('b', hello('b'))
    a.wait(1000)
    expect(a.replica.status.missing ?? '').not.toContain('another history')
  })
})

describe('a founder', () => {
  function found(a: Driver) {
    a.replica.lineage.found(a.now)
    return a.flush()
  }

  it('continues its data from 1.x, in a term above all that it has merged', () => {
    const state = { lastIncluded: at('1b:1'), entries: new Map(), vector: [at('1b:1'), at('7c:1')], sessions: [] }
    const a = start({ ...legacy('1b:2'), state })
    found(a)
    expect(a.replica.table.lastApplied).toMatchObject({ epoch: 8, sequence: 3 })
  })

  it('of a lost cache starts with an empty table', () => {
    const a = start(undefined, MEMORY_CACHE)
    found(a)
    a.submit(put('k'))
    expect(a.replica.table.size).toBe(1)
    found(a)
    expect(a.replica.table.size).toBe(0)
  })

  it('tells no peer about the store until it is saved', () => {
    const a = start()
    a.receive('b', hello('b', { storeId: undefined }))
    a.isDiskSlow = true
    expect([found(a), a.replica.peers.size]).toEqual([[], 0])
    expect(only('hello', a.completeSave())).toMatchObject([{ to: 'b', storeId: a.replica.copy.storeId }])
  })

  it('with members accepts writes without an absent member only after a lease', () => {
    const a = start(undefined, { members: ['a', 'b', 'c'] })
    found(a)
    const { leaderTerm, log, storeId } = a.replica
    a.receive('b', hello('b', { storeId }))
    a.submit(put('k'))
    const reply = () =>
      a.receive('b', appended(log.last.sequence, a.now, { term: leaderTerm, currentTerm: leaderTerm }))
    a.wait(4750, reply)
    expect(a.outcomes).toEqual([])
    a.wait(1000, reply)
    expect(a.outcomes).toEqual(['1 settled'])
  })

  it('stops if it loses its directory before the store is saved', () => {
    const a = start()
    a.isDiskSlow = true
    found(a)
    a.replica.lineage.loseCopy()
    expect(a.replica.lineage.split).toContain('while it was founding')
  })
})

describe('a recovery acknowledges a write', () => {
  /** Of five voters, only `b` is left. */
  function recover(): Driver {
    const a = startVoter({ voters: [...'abcde'] })
    for (const peer of 'cde') a.disconnect(peer)
    a.now = 1000
    a.replica.lineage.recover(a.now)
    a.flush()
    a.submit(put('k'))
    return a
  }

  it('once the remaining voters have saved the new store', () => {
    const a = recover()
    const { leaderTerm, log, storeId } = a.replica
    a.receive('b', hello('b', { storeId, isEligible: false }))
    a.tick(1)
    expect(a.outcomes).toEqual([])
    a.receive('b', appended(log.last.sequence, a.now, { term: leaderTerm, currentTerm: leaderTerm }))
    a.tick(1)
    expect(a.outcomes).toEqual(['1 settled'])
  })

  it('after a lease if they do not answer', () => {
    const a = recover()
    a.wait(4750)
    expect(a.outcomes).toEqual([])
    a.wait(250)
    expect(a.outcomes).toEqual(['1 settled'])
  })
})

describe('another directory', () => {
  it.each([
    ['of 1.x with more writes', legacy('1b:1 1b:2 1b:3'), 'ahead'],
    ['of 1.x with fewer writes', legacy('1b:1'), 'behind'],
    ['of 1.x with other writes', legacy('1b:1 2c:2'), 'unrelated'],
    ['of a store that has its writes', stored('1b:1 1b:2'), 'same'],
    ['of a store that lacks its writes', stored('1b:1 2c:2'), 'unrelated'],
  ])('%s is compared with data from 1.x', (_title, other, relation) => {
    expect(start(legacy('1b:1 1b:2')).replica.lineage.compareCopy(other)).toBe(relation)
  })

  it.each<[string, Saved, string, Options?]>([
    ['of its store that has committed less', stored('1b:1'), 'same'],
    ['of its store that has committed more', stored('1b:1 1b:2 2c:3'), 'same'],
    ['of its store with a shorter, other history', stored('2c:1'), 'unrelated'],
    ['of its store with a longer, other history', stored('1b:1 2c:2 2c:3'), 'unrelated'],
    ['of another store without writes of its own', stored('1b:1', 'other'), 'behind'],
    ['of another store with more writes', stored('1b:1 1b:2 1b:3', 'other'), 'unrelated'],
    ['of 1.x with more writes', legacy('1b:1 1b:2 1b:3'), 'unrelated'],
    ['of another cache', stored('2c:1', 'other'), 'behind', CACHE],
  ])('%s is compared with a copy of a store', (_title, other, relation, options) => {
    expect(start(stored('1b:1 1b:2'), options).replica.lineage.compareCopy(other)).toBe(relation)
  })
})

describe('an heir', () => {
  const TABLE = { lastIncluded: at('1b:6'), entries: new Map(), vector: [at('1b:6')], sessions: [] }

  it.each<[string, () => Driver, Saved, last: string, commitIndex: number]>([
    ['takes a later log', startVoter, stored('1b:1 1b:2 1b:3 1b:4'), '1b:4', 4],
    [
      'commits only what the directory has committed',
      startVoter,
      { ...stored('1b:1 1b:2 2c:3'), commitIndex: 1 },
      '2c:3',
      2,
    ],
    [
      'keeps its own log if that is later',
      startLeader,
      { ...stored('1b:1 1b:2 1b:3 1b:4'), commitIndex: 2 },
      '2a:4',
      4,
    ],
    [
      'keeps its own log if that has an uncommitted entry of a later term',
      () => start({ ...stored('1b:1 2c:2'), commitIndex: 1 }),
      { ...stored('1b:1 1b:2 1b:3'), commitIndex: 1 },
      '2c:2',
      1,
    ],
    ['takes a later table, and the entries after it', startVoter, { ...stored('1b:7'), state: TABLE }, '1b:7', 6],
    ['without a store enters that of the directory', start, stored('1b:1 1b:2'), '1b:2', 2],
    ['with data from 1.x takes the log of a store', () => start(legacy('1b:1')), stored('1b:1 2c:2'), '2c:2', 2],
    [
      'drops its entries from 1.x that wrote nothing',
      () => start({ ...legacy('1b:1'), entries: entries('3c:1', '3c:2') }),
      stored('1b:1'),
      '1b:1',
      1,
    ],
    ['commits all entries of 1.x, and still has no store', () => start(legacy('1b:1')), legacy('1b:1 1b:2'), '1b:2', 2],
  ])('%s', (_title, startHeir, saved, last, commitIndex) => {
    const a = startHeir()
    let isDone = false
    a.replica.lineage.inherit(saved, () => {
      isDone = true
    })
    expect(isDone).toBe(saved.meta.copy === undefined)
    a.flush()

    const { knownLeader, log, storeId } = a.replica
    expect([log.last, a.replica.commitIndex]).toEqual([at(last), commitIndex])
    expect([isDone, storeId, knownLeader]).toEqual([true, saved.meta.copy?.storeId, undefined])
  })

  it.each<[string, (a: Driver, then: () => void) => void, object]>([
    [
      'log',
      (a, then) => a.replica.lineage.inherit(stored('1b:1 1b:2 1b:3 1b:4'), then),
      { entries: [{ version: at('1b:4') }] },
    ],
    ['ids', (a, then) => a.replica.lineage.addCopyIds(['x'], undefined, then), { meta: { copy: { ids: ['a', 'x'] } } }],
  ])('continues only once it has saved the %s', (_title, step, save) => {
    const a = startVoter()
    let savedBefore: unknown[] = []
    step(a, () => {
      savedBefore = a.actions.filter(({ kind }) => kind === 'save')
    })
    a.flush()
    expect(savedBefore[0]).toMatchObject(save)
  })

  it('of a member of 1.x learns who votes, and greets its peers anew', () => {
    const a = start(undefined, { members: ['a', 'b'] })
    a.receive('b', hello('b', { storeId: undefined }))
    const version = new Version(1, 'b', 1)
    const log = entries('1b:1').map((entry) => ({ ...entry, version }))
    a.replica.lineage.inherit({ meta: { currentTerm: version }, state: undefined, entries: log, member: 'a' }, () => {})
    expect(a.replica.voters.all.map(({ name }) => name)).toEqual(['a', 'b'])
    expect(only('hello', a.flush())).toMatchObject([{ storeId: expect.stringMatching(/^members/), wantsReply: true }])
  })

  it.each<[string, Options, string]>([
    ['the ids have no vote', {}, 'x'],
    ['it is a guest', { isGuest: true }, 'b'],
  ])('does not become eligible if %s', (_title, options, id) => {
    const a = startVoter({ voters: ['b', 'c', 'd'], profile: { ...OPTIONS.profile, program: 'other' }, ...options })
    a.replica.lineage.addCopyIds([id], undefined, () => {})
    expect(a.replica.copy.isEligible).toBe(false)
  })

  it("enters the directory's term, so that it keeps that voter's promise", () => {
    const a = startVoter()
    const saved = stored('1b:1')
    a.replica.lineage.inherit({ ...saved, meta: { ...saved.meta, currentTerm: term('5c') } }, () => {})
    expect(a.replica.election.currentTerm).toEqual(term('5c'))
  })

  it('offers the votes that it has inherited, and does not take their last holder for a clone', () => {
    const a = startVoter({ voters: ['b', 'c', 'd'], profile: { ...OPTIONS.profile, program: 'other' }, openedAt: 1 })
    const { copy, lineage } = a.replica
    expect(copy.isEligible).toBe(false)
    lineage.addCopyIds(['b'], 'b#1', () => {})
    expect(only('hello', a.flush())).toContainEqual(expect.objectContaining({ ids: ['a', 'b'], isEligible: true }))
    expect([lineage.isCloneOf('b', hello('b')), lineage.isCloneOf('b', hello('b', { client: 'b#2' }))]).toEqual([
      false,
      true,
    ])
  })
})

describe('of two nodes with the same copy', () => {
  it.each<[string, string, Partial<Hello>, boolean]>([
    ['the later one is the clone', 'z', { openedAt: 0 }, true],
    ['the earlier one is not', '0', { openedAt: 2 }, false],
    ['the later name is the clone if they have the same age', '0', { openedAt: 1 }, true],
    ['the earlier name is not', 'z', { openedAt: 1 }, false],
    ['neither is a clone if their stores differ', 'z', { openedAt: 0, storeId: 'other' }, false],
  ])('%s', (_title, peer, more, isClone) => {
    const { lineage } = startVoter({ openedAt: 1 }).replica
    expect(lineage.isCloneOf(peer, hello(peer, { ids: ['a'], ...more }))).toBe(isClone)
  })

  it('the clone stops leading, and tells its peers that its vote and its incarnation have ended', () => {
    const a = startLeader()
    a.replica.lineage.loseCopy()
    expect([a.replica.knownLeader, a.replica.voters.includesSelf]).toEqual([undefined, false])
    expect(only('hello', a.flush())).toMatchObject(['b', 'c'].map((to) => ({ to, incarnation: 1 })))
  })
})

describe('a copy without a quorum that has writes', () => {
  const ANOTHER_STORE = { storeId: 'z', ids: ['new'], history: { vector: [], since: 5 }, lastPersistent: NO_VERSION }

  it.each<[string, Partial<Hello>, boolean]>([
    ['stops if its partner has returned with a new store', {}, true],
    ['waits if that partner still has its copy', { ids: ['b'] }, false],
    [
      'waits if that partner has another history of the same store',
      { storeId: STORE_ID, committed: at('9c:1') },
      false,
    ],
  ])('%s', (_title, more, isSplit) => {
    const a = startLeader({ voters: ['a', 'b'] })
    a.submit(put('k'))
    a.disconnect('b')
    const greet = () => a.receive('b', hello('b', { ...ANOTHER_STORE, isLeader: true, client: 'b#2', ...more }))
    a.wait(4000, greet)
    expect(a.replica.lineage.split).toBeUndefined()
    a.wait(4000, greet)
    expect(a.replica.lineage.split).toEqual(isSplit ? expect.stringContaining('the voter b has returned') : undefined)
  })
})

it.each<[string, Options, boolean]>([
  ['a node', {}, true],
  ['no guest', { isGuest: true }, false],
])("%s is eligible at once after a restart on a voter's directory", (_title, options, isEligible) => {
  expect(startVoter({ voters: ['a'], ...options }).replica.copy.isEligible).toBe(isEligible)
})

it('a node tells its peers when it withholds its vote, and when it offers it again', () => {
  const a = startVoter({ voters: ['a', 'b'] })
  for (const reason of ['another cookie', undefined]) a.replica.lineage.hold(reason)
  expect(only('hello', a.flush())).toMatchObject([{ isEligible: false }, { isEligible: true }])
})

it('a node with a store does not replicate with data from 1.x', () => {
  const { lineage } = startVoter().replica
  const peers = [hello('x', { storeId: undefined }), legacyHello('x', '1b:1')]
  expect(peers.map((peer) => lineage.isRelatedTo(peer))).toEqual([true, false])
})
