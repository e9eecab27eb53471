import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import type { Saved } from '../../../../../src/engines/embedded/replication/log/actions.ts'
import {
  ephemeralLifetime,
  NO_VERSION,
  type Operation,
} from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { Hello } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { mustYield, type Side, summarize } from '../../../../../src/engines/embedded/replication/raft/histories.ts'
import { listKeys, Scene } from '../scene.ts'
import '../../../../support/seed.ts'
import { only } from '../driver.ts'
import { append, at, entries, hello, put, STORE_ID, snapshot, term, voter } from '../peer-messages.ts'
import { type DrivenVoter, startVoter } from './driven-voter.ts'

const side = (storeId: string | undefined, more: Partial<Side> = {}): Side => ({
  ...{ storeId, replaces: [], hasPersistentWrites: true, since: 0, leader: `leader of ${storeId}` },
  ...more,
})
const EMPTY = { hasPersistentWrites: false }
const withOperation = (version: string, operation: Operation) => entries(version).map((it) => ({ ...it, operation }))

describe('of two histories', () => {
  it.each<[string, Side, Side]>([
    ['is from 1.x', side(undefined), side('s', { ...EMPTY, since: 9 })],
    ['has been replaced', side('s'), side('t', { ...EMPTY, since: 9, replaces: ['u', 's'] })],
    ['has no persistent writes', side('s', EMPTY), side('t', { since: 9 })],
    ['has the higher id, if neither has any', side('t', EMPTY), side('s', { ...EMPTY, since: 9 })],
    ['started later', side('s', { since: 9 }), side('t')],
    ['has the higher leader, if a directory was cloned', side('s', { leader: 'b' }), side('s', { leader: 'a' })],
  ])('the one yields that %s', (_name, loser, winner) => {
    expect([mustYield(loser, winner), mustYield(winner, loser)]).toEqual([true, false])
  })

  it('exactly one yields', () => {
    const sideOf = (leader: string) =>
      fc.record({
        storeId: fc.constantFrom('s', 't'),
        replaces: fc.subarray(['u']),
        hasPersistentWrites: fc.boolean(),
        since: fc.nat(1),
        leader: fc.constant(leader),
      })
    fc.assert(fc.property(sideOf('a'), sideOf('b'), (a, b) => void expect(mustYield(a, b)).toBe(!mustYield(b, a))))
  })
})

describe("a directory's summary", () => {
  const meta = { currentTerm: term('2b') }
  const state = { lastIncluded: at('1a:5'), entries: new Map(), vector: [at('1a:5')], sessions: [] }
  const header = { configuration: { sets: [[voter('a')]], isFixed: false }, lastPersistent: at('1a:2') }

  it('counts writes that are not known to be committed', () => {
    const log = [...entries('2b:6'), ...withOperation('2b:7', put('k')), ...entries('2b:8')]
    const { vector, ...positions } = summarize({ meta, state: { ...state, header }, entries: log, commitIndex: 6 })
    expect(positions).toEqual({ committed: at('2b:6'), lastPersistent: at('2b:7'), last: at('2b:8') })
    expect(['1a:5', '2b:8', '1a:6'].map((it) => vector.covers(at(it)))).toEqual([true, true, false])
  })

  it.each<[string, Saved['state'], unknown]>([
    ['its table, if the log has none', { ...state, header }, at('1a:2')],
    ['the end of a table from 1.x, which does not record it', state, at('1a:5')],
    ['nowhere, if it is empty', undefined, NO_VERSION],
  ])('takes the last persistent write from %s', (_name, table, expected) => {
    expect(summarize({ meta, state: table, entries: [] }).lastPersistent).toEqual(expected)
  })

  it('includes what a merge of 1.x has brought', () => {
    const merge: Operation = { kind: 'merge', writes: [], vector: [at('1c:9')], sessions: [] }
    expect(summarize({ meta, state, entries: withOperation('2b:6', merge) }).vector.covers(at('1c:9'))).toBe(true)
  })
})

describe('a copy that meets another history', () => {
  /** The leader of an older store, which has persistent writes. */
  const rival = (more: Partial<Hello> = {}) =>
    hello('x', {
      ...{ storeId: 'other', isLeader: true, committed: at('1x:9'), lastPersistent: at('1x:9') },
      history: { vector: [at('1x:9')], since: -1 },
      ...more,
    })
  const verdicts = ({ actions }: DrivenVoter) =>
    actions.flatMap(({ kind }) => (kind === 'yielded' || kind === 'split' ? kind : []))

  /** Its last entry is a write, which it does not know to be committed. */
  function startWriter(...options: Parameters<typeof startVoter>): DrivenVoter {
    const a = startVoter(...options)
    a.receive('b', append('1b', '1b:3', { entries: withOperation('1b:4', put('k')) }))
    return a
  }

  it('joins it as a new copy if that loses nothing, and accepts even a shorter snapshot', () => {
    const a = startVoter()
    a.receive('x', rival())
    expect([verdicts(a), a.replica.storeId, a.replica.copy.ids.includes('a')]).toEqual([['yielded'], 'other', false])

    a.receive('x', rival({ history: undefined }))
    a.receive('x', snapshot('1x', '1x:1'))
    expect(a.replica.table.lastApplied).toEqual(at('1x:1'))
  })

  it('stops if it may have a write that the other lacks, and saves nothing more', () => {
    const a = startWriter()
    a.actions.length = 0
    a.receive('x', rival())
    a.submit(put('later'))
    expect([verdicts(a), a.outcomes, a.replica.nodes]).toEqual([['split'], ['1 ERR_STORE_SPLIT'], []])
    expect([a.wait(10_000), a.actions.filter(({ kind }) => kind === 'save')]).toEqual([[], []])
  })

  it('joins a recovery that has all of its writes', () => {
    const a = startWriter()
    a.receive('x', rival({ replaces: [STORE_ID], history: { vector: [at('1b:4'), at('2x:9')], since: 9 } }))
    expect(verdicts(a)).toEqual(['yielded'])
  })

  it('gives up its writes if it is a cache', () => {
    const a = startWriter({ cache: { maxEntries: 9, maxBytes: 999, isExempt: () => false } })
    a.receive('x', rival())
    expect(verdicts(a)).toEqual(['yielded'])
  })

  it.each<[string, Partial<Hello>]>([
    ['does not lead it', { isLeader: false }],
    ['has started later', { history: { vector: [at('1x:9')], since: 9 } }],
    ['has no persistent writes', { lastPersistent: NO_VERSION }],
  ])('only sends its own history to a node that %s', (_name, more) => {
    const a = startWriter()
    expect(a.receive('x', rival(more))).toMatchObject([{ kind: 'hello', history: { vector: [{ sequence: 2 }] } }])
    expect([verdicts(a), a.replica.nodes]).toEqual([[], ['b', 'c']])
  })

  it('does not replicate with a node of its own store whose commit position is not in its history', () => {
    const a = startVoter()
    a.receive('c', hello('c', { committed: at('1c:2') }))
    expect(a.replica.nodes).toEqual(['b'])
  })

  it('does not follow a leader that lacks one of its committed entries', () => {
    const a = startVoter()
    const sent = a.receive('c', append('2c', '1b:1', { termStart: 2, commitIndex: 2, entries: entries('2c:2') }))
    expect([only('appended', sent), a.replica.nodes, a.replica.log.last]).toEqual([[], ['b'], at('1b:3')])
  })

  it.each(['2c:2', '2c:9'])('does not accept the snapshot %s of such a leader either', (position) => {
    const a = startVoter()
    const sent = a.receive(
      'c',
      snapshot('2c', position, { last: { vector: [at('1b:1'), at(position)], sessions: [] } }),
    )
    expect([only('appended', sent), a.replica.nodes, a.replica.log.last]).toEqual([[], ['b'], at('1b:3')])
  })

  it('tells its peers that its vote is gone when it stops', () => {
    const sent = startWriter().receive('x', rival())
    const toPeers = only('hello', sent).filter(({ history }) => history === undefined)
    expect(toPeers.map(({ ids, isEligible }) => ids.includes('a') || isEligible)).toEqual([false, false])
  })
})

it.each([
  ['gives up its vote if the other opened it first', 1, false],
  ['keeps its vote otherwise', 9, true],
])('a node that meets a clone of its directory %s', (_name, openedAt, hasVote) => {
  const a = startVoter({ openedAt: 5 })
  a.receive('x', hello('x', { ids: ['a'], openedAt }))
  expect(a.replica.hasVote).toBe(hasVote)
})

it.each([
  [false, 4],
  [true, 2],
])('a voter applies an entry on the strength of its own copy, unless it has lost that (%s)', (hasLost, applied) => {
  const a = startVoter()
  if (hasLost) a.replica.lineage.loseCopy()
  a.receive('b', append('1b', '1b:3', { entries: entries('1b:4'), commitIndex: 2, commitIfStored: 4 }))
  expect(a.replica.table.lastApplied.sequence).toBe(applied)
})

describe("a clone of a running node's directory", () => {
  it('gives up its vote to that node', () => {
    const scene = new Scene({ others: ['a', 'b', 'c'], durable: true })
    const original = scene.process('b')
    const [id] = original.replica.copy.ids
    const clone = scene.simulation.start('d', { disk: original.disk?.clone() })
    scene.run(10_000)
    expect([original.replica.copy.ids.includes(id), clone.replica.copy.ids.includes(id)]).toEqual([true, false])
    scene.expectEqual()
  })

  it("does not end that node's locks, now or later", () => {
    const scene = new Scene({ others: ['a', 'b', 'c'], durable: true })
    const [original] = scene.others(scene.loader())
    const hold = (key) => {
      const write = { key, bytes: Buffer.from('1'), expected: undefined, ...ephemeralLifetime(original.replica.owner) }
      scene.simulation.submit(original, { kind: 'write', writes: [write] }, 'majority')
      scene.run(2000)
    }
    hold('first')
    scene.simulation.start('d', { disk: original.disk?.clone() })
    scene.run(2000)
    hold('second')
    expect(listKeys(scene.loader())).toEqual(['first', 'second'])
  })
})

describe('an heir whose log conflicts with the directory', () => {
  const meta = { currentTerm: term('3c'), copy: { storeId: STORE_ID, replaces: [], ids: ['c'], client: '' } }
  const state = { lastIncluded: at('1b:3'), entries: new Map(), vector: [at('1b:3')], sessions: [] }

  it('takes a committed entry instead of its own from a later term', () => {
    const a = startVoter({ durable: true })
    a.receive('c', append('3c', '1b:3', { termStart: 4, entries: entries('3c:4') }))
    a.replica.lineage.inherit({ meta, state, entries: entries('2b:4'), commitIndex: 4 }, () => {})
    expect(a.replica.table.lastApplied).toEqual(at('2b:4'))
  })

  it("keeps a committed entry instead of the directory's from a later term", () => {
    const a = startVoter({ durable: true })
    a.receive('b', append('2b', '1b:3', { termStart: 4, commitIndex: 4, entries: entries('2b:4') }))
    a.replica.lineage.inherit({ meta, state, entries: entries('3c:4', '3c:5') }, () => {})
    expect(a.replica.log.last).toEqual(at('2b:4'))
  })
})
