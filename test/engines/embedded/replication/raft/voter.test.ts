import { describe, expect, it } from 'vitest'
import { termLeader } from '../../../../../src/store/engine/version.ts'
import { only } from '../driver.ts'
import { append, at, hello, STORE_ID, term } from '../peer-messages.ts'
import { type DrivenVoter, FIVE, startCandidate, startVoter, vote, voteRequest } from './driven-voter.ts'

const OUTSIDER = { members: ['b', 'c', 'd'] }

/** Whether `a` grants the vote to the candidate that the term names. */
function grants(a: DrivenVoter, ...[inTerm, more]: Parameters<typeof voteRequest>): boolean {
  return only('vote', a.receive(termLeader(term(inTerm)), voteRequest(inTerm, more))).some(({ granted }) => granted)
}

describe('a voter', () => {
  it('stays in its term when it refuses a vote', () => {
    const a = startVoter()
    expect(grants(a, '5c', { last: at('1b:2') })).toBe(false)
    expect(a.receive('b', append('1b', '1b:3'))).toMatchObject([{ matchIndex: 3, currentTerm: term('1b') }])
  })

  it('gives the candidate that it voted for a lease before it supports another, or runs itself', () => {
    const a = startVoter()
    expect(grants(a, '2b')).toBe(true)
    expect(a.tick(4999)).toEqual([])
    expect(grants(a, '3c')).toBe(false)
    a.now = 5000
    expect(grants(a, '3c')).toBe(true)
  })

  it('votes during a lease only if the current leader has handed over', () => {
    const a = startVoter()
    a.receive('b', append('2b', '1b:3'))
    expect(grants(a, '3c', { transferredFrom: term('1b') })).toBe(false)
    expect(grants(a, '3c', { transferredFrom: term('2b') })).toBe(true)
  })

  it('takes over only at the request of its current leader, in the current term', () => {
    const a = startVoter()
    a.receive('b', append('2b', '1b:3'))
    expect(a.receive('b', { kind: 'timeout-now', term: term('1b') })).toEqual([])
    expect(a.receive('c', { kind: 'timeout-now', term: term('2b') })).toEqual([])
    expect(only('vote-request', a.receive('b', { kind: 'timeout-now', term: term('2b') }))).toHaveLength(2)
  })

  it('neither votes nor runs while its disk has failed', () => {
    const a = startVoter()
    a.receive('b', append('1b', '1b:3'))
    a.failDisk()
    expect(a.replica.election.votingTerm).toBeUndefined()
    expect(a.receive('b', { kind: 'timeout-now', term: term('1b') })).toEqual([])
    expect(a.tick(10_000)).toEqual([])
    expect(grants(a, '2c', { preVote: true })).toBe(false)

    a.repairDisk()
    expect(a.replica.election.votingTerm).toEqual(term('1b'))
    expect(grants(a, '2c')).toBe(true)
  })

  it('ignores a member that claims the term of another', () => {
    const a = startVoter()
    expect(a.receive('c', voteRequest('2b'))).toEqual([])
    a.receive('c', append('2b', '1b:3'))
    expect(a.replica.loader).toBeUndefined()
  })

  it('votes for and follows a node that is not in its configuration, which may be outdated', () => {
    const a = startVoter()
    a.receive('x', hello('x'))
    expect(grants(a, '2x')).toBe(true)
    a.receive('x', append('2x', '1b:3'))
    expect(a.replica.loader).toBe('x')
  })

  it('ignores the vote requests and appends of another store', () => {
    const a = startVoter()
    a.receive('x', hello('x', { storeId: 'other' }))
    expect([a.receive('x', voteRequest('2x')), a.receive('x', append('2x', '1b:3'))]).toEqual([[], []])
  })

  it('excludes a node that has another `loader` option', () => {
    const a = startVoter()
    a.receive('b', hello('b', { loader: ['b'] }))
    expect(a.replica.nodes).toEqual(['c'])
  })
})

it('a learner does not run, and its requests confirm no term', () => {
  const a = startVoter(OUTSIDER)
  expect(only('vote-request', a.tick(10_000))).toEqual([])
  expect(a.replica.election.votingTerm).toBeUndefined()
})

it('a copy whose log was damaged has no vote, although its node is listed', () => {
  const a = startVoter({}, { copy: { storeId: STORE_ID, replaces: [], ids: [], client: '' } })
  expect(only('vote-request', a.tick(10_000))).toEqual([])
  expect([a.replica.hasVote, a.replica.copy.ids.includes('a')]).toEqual([false, false])
})

describe('a candidate', () => {
  it('counts neither a pre-vote nor a vote for another term', () => {
    const a = startCandidate()
    a.receive('b', vote('2a', { preVote: true }))
    a.receive('b', vote('1a'))
    expect(a.replica.acceptsWrites).toBe(false)
    a.receive('b', vote('2a'))
    expect(a.replica.acceptsWrites).toBe(true)
  })

  it('gives up when a refusal reveals a later term, and runs above that term next time', () => {
    const a = startCandidate()
    a.receive('b', vote('2a', { granted: false, currentTerm: term('7c') }))
    a.receive('c', vote('2a'))
    expect(a.replica.acceptsWrites).toBe(false)
    expect(a.tick(3000)).toMatchObject([{ term: term('8a') }, { term: term('8a') }])
  })

  it('does not return to the earlier term of a voter that refuses', () => {
    const a = startCandidate()
    a.receive('b', vote('2a', { granted: false }))
    expect(a.receive('b', append('1b', '1b:3'))).toMatchObject([{ matchIndex: undefined, currentTerm: term('2a') }])
  })

  it('abandons its pre-vote when it hears from the leader again', () => {
    const a = startVoter()
    a.receive('b', append('1b', '1b:3'))
    expect(only('vote-request', a.tick(6000))).toHaveLength(2)
    a.receive('b', append('1b', '1b:3'))
    expect(a.receive('c', vote('2a', { preVote: true }))).toEqual([])
  })

  it('does not count its own vote until its term is saved', () => {
    const a = startVoter()
    a.tick(3000)
    a.isDiskSlow = true
    for (const preVote of [true, false]) a.receive('b', vote('2a', { preVote }))
    expect(a.replica.acceptsWrites).toBe(false)
    a.completeSave()
    expect(a.replica.acceptsWrites).toBe(true)
  })

  it('abandons its pre-vote when it votes for another candidate, even one with an earlier term', () => {
    const a = startVoter()
    expect(only('vote-request', a.tick(3000))).toHaveLength(2)
    expect(grants(a, '1c')).toBe(true)
    expect(a.receive('b', vote('2a', { preVote: true }))).toEqual([])
  })

  it('gives up when its disk fails', () => {
    const a = startCandidate()
    a.failDisk()
    for (const peer of ['b', 'c']) a.receive(peer, vote('2a'))
    expect(a.replica.acceptsWrites).toBe(false)
  })

  it.each<[string, (a: DrivenVoter) => unknown]>([
    ['has restarted without its data', (a) => a.receive('b', hello('b', { client: 'b#2', ids: ['new'] }))],
    ['has since inherited another vote', (a) => a.receive('b', hello('b', { ids: ['b', 'e'] }))],
  ])('discards the vote of a node that %s', (_name, change) => {
    const a = startCandidate({ members: FIVE })
    a.disconnect('e')
    a.receive('b', vote('2a'))
    change(a)
    a.receive('c', vote('2a'))
    expect(a.replica.acceptsWrites).toBe(false)
    a.receive('d', vote('2a'))
    expect(a.replica.acceptsWrites).toBe(true)
  })

  it('does not count the vote of a learner', () => {
    const a = startCandidate()
    a.receive('x', hello('x'))
    a.receive('x', vote('2a'))
    expect(a.replica.acceptsWrites).toBe(false)
  })

  it('that is the only member elects itself, and commits its whole log', () => {
    const { replica } = startCandidate({ members: ['a'] })
    expect([replica.acceptsWrites, replica.table.lastApplied]).toEqual([true, at('2a:4')])
  })
})
