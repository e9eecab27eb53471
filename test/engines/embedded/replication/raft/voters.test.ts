import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import type { VoterInfo } from '../../../../../src/engines/embedded/replication/log/configuration.ts'
import type { Hello } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { Copy } from '../../../../../src/engines/embedded/replication/raft/copy.ts'
import { Voters } from '../../../../../src/engines/embedded/replication/raft/voters.ts'
import '../../../../support/seed.ts'
import { OPTIONS } from '../driver.ts'
import { hello, voter } from '../peer-messages.ts'

const ALWAYS = Number.POSITIVE_INFINITY

/** The view of `a#1`. Each letter of a set is a voter, and each letter of `connected` is a peer. */
function setUp(sets: readonly (string | VoterInfo[])[], connected = 'bcdex') {
  const copy = new Copy(OPTIONS)
  copy.ids = ['a']
  const peers = new Map<string, Hello>(Array.from(connected, (name) => [name, hello(name)]))
  const voters = new Voters(copy, peers)
  const toVoters = (set: string | VoterInfo[]) => (typeof set === 'string' ? Array.from(set, (it) => voter(it)) : set)
  const configuration = { sets: sets.map(toVoters), isFixed: false }
  /** Returns the groups that are quorums. */
  const quorums = (...groups: string[]) => {
    voters.update(configuration)
    return groups.filter((group) => voters.isQuorum((name) => group.includes(name)))
  }
  quorums()
  return { copy, peers, voters, quorums }
}

describe('a quorum', () => {
  it('is a majority of the voters, to which learners add nothing', () => {
    expect(setUp(['abc']).quorums('a', 'ab', 'bc', 'adex')).toEqual(['ab', 'bc'])
    expect(setUp(['abcd']).quorums('ab', 'bcd')).toEqual(['bcd'])
  })

  it('needs a majority of both sets during a change', () => {
    expect(setUp(['abc', 'cde']).quorums('abc', 'cde', 'acd', 'abde')).toEqual(['acd', 'abde'])
  })

  it('does not exist without a configuration', () => {
    const { voters } = setUp(['a'])
    voters.update(undefined)
    expect([voters.hasQuorum, voters.isSole]).toEqual([false, false])
  })

  it('does not include a voter that is not connected, or one that has lost its copy', () => {
    const { peers, quorums, voters } = setUp(['abc'], 'b')
    peers.set('b', hello('b', { ids: ['new'] }))
    expect([quorums('abc'), voters.missing, voters.areAllConnected]).toEqual([[], ['b', 'c'], false])
  })

  it('counts every vote that a node has inherited, whatever its name', () => {
    const { copy, peers, quorums, voters } = setUp(['abcde'], 'x')
    copy.ids = ['a', 'b']
    peers.set('x', hello('x', { ids: ['x', 'c', 'd', 'e'] }))
    expect([quorums('a', 'x'), [...voters.names]]).toEqual([['x'], ['a', 'x']])
  })

  it('counts a cloned directory once, for the process that opened it first', () => {
    const { peers, quorums } = setUp(['abc'], '')
    for (const [name, openedAt] of Object.entries({ x: 2, y: 1, z: 3 }))
      peers.set(name, hello(name, { ids: ['b'], openedAt }))
    expect(quorums('xyz', 'ax', 'ay', 'az')).toEqual(['ay'])
  })

  it('has reached the highest value that a majority of each set has', () => {
    const set = fc.subarray([...'abcde'], { minLength: 1 }).map((names) => names.join(''))
    const values = fc.array(fc.nat(4), { minLength: 5, maxLength: 5 })
    fc.assert(
      fc.property(fc.array(set, { minLength: 1, maxLength: 2 }), values, (sets, reached) => {
        const value = (name: string) => reached['abcde'.indexOf(name)] as number
        const median = (names: string) => Array.from(names, value).sort()[(names.length - 1) >> 1] as number
        expect(setUp(sets).voters.quorumValue(value)).toBe(Math.min(...sets.map(median)))
      }),
    )
  })
})

describe('the voters', () => {
  it.each([
    ['a', '', { isSole: true, areAllConnected: true, hasQuorum: true }],
    ['abc', 'bc', { isSole: false, areAllConnected: true, hasQuorum: true }],
    ['abc', 'b', { isSole: false, areAllConnected: false, hasQuorum: true }],
    ['abc', 'x', { isSole: false, areAllConnected: false, hasQuorum: false }],
  ])('%s, with the peers "%s", are %o', (set, connected, expected) => {
    const { areAllConnected, hasQuorum, isSole } = setUp([set], connected).voters
    expect({ areAllConnected, hasQuorum, isSole }).toEqual(expected)
  })

  it('are described once each, under the name of the node that has their copy', () => {
    const { peers, voters } = setUp(['ab', 'abc'], '')
    peers.set('x', hello('x', { ids: ['b'] }))
    expect(voters.describe()).toEqual([
      { node: 'a', machine: 'a', isConnected: true },
      { node: 'x', machine: 'b', isConnected: true },
      { node: 'c', machine: 'c', isConnected: false },
    ])
  })

  it.each([
    [['abc'], 'b', ''],
    [['abc'], 'bc', 'bc'],
    [['ab'], 'b', 'b'],
    [['abc', 'ad'], 'bd', 'd'],
  ])('%j without %s are blocked by "%s"', (sets, lost, expected) => {
    const blocking = setUp(sets).voters.blocking(({ name }) => lost.includes(name))
    expect(blocking.map(({ name }) => name).join('')).toBe(expected)
  })
})

describe('the pair rule', () => {
  it('makes one of two voters a quorum once the other has provably ended', () => {
    const { quorums, voters } = setUp(['ab'], '')
    voters.ended('b#2', ALWAYS)
    expect(quorums('a')).toEqual([])
    voters.ended('b#1', ALWAYS)
    expect([quorums('a'), voters.isSole]).toEqual([['a'], true])
  })

  it('takes a later incarnation for proof, but not the listed one, and never forgets a proof', () => {
    const { quorums, voters } = setUp([[voter('a'), voter('b', { incarnation: 1 })]])
    const results = [1, 2, 1].map((incarnation) => {
      voters.ended('b#1', incarnation)
      return quorums('a').length
    })
    expect(results).toEqual([0, 1, 1])
  })

  it("does not make the ended voter's next process a quorum without the survivor", () => {
    const { peers, quorums, voters } = setUp(['ab'])
    peers.set('b', hello('b', { client: 'b#2' }))
    voters.ended('b#1', ALWAYS)
    expect(quorums('a', 'b')).toEqual(['a'])
  })

  it.each<[string, Partial<VoterInfo>]>([
    ['has restarted', { client: 'a#0' }],
    ['has had a disk fault', { incarnation: -1 }],
    ['has given up its copy', { copy: 'old' }],
  ])('does not apply to a node that %s since it was promoted', (_name, promoted) => {
    const { quorums, voters } = setUp([[voter('a', promoted), voter('b')]], '')
    voters.ended('b#1', ALWAYS)
    expect(quorums('a')).toEqual([])
  })

  it('does not apply to a larger set, even if all of its other voters have ended', () => {
    const { quorums, voters } = setUp(['abc'], '')
    for (const client of ['b#1', 'c#1']) voters.ended(client, ALWAYS)
    expect(quorums('a')).toEqual([])
  })

  it('applies to each set of a change by itself', () => {
    const { quorums, voters } = setUp(['ab', 'abc'], 'c')
    voters.ended('b#1', ALWAYS)
    expect(quorums('a', 'c', 'ac')).toEqual(['ac'])
  })
})
