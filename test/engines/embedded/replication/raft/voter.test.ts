import { describe, expect, it } from 'vitest'
import { only } from '../driver.ts'
import { append, appended, at, entries, term } from '../peer-messages.ts'
import {
  type DrivenVoter,
  FIVE,
  hello,
  recoverReply,
  startCandidate,
  startLeader,
  startVoter,
  vote,
  voteRequest,
} from './driven-voter.ts'

const OUTSIDER = { members: ['b', 'c', 'd'] }

/** Whether `a` grants the vote to the candidate that the term names. */
function grants(a: DrivenVoter, ...[inTerm, more]: Parameters<typeof voteRequest>): boolean {
  return only('vote', a.receive(term(inTerm).loader, voteRequest(inTerm, more))).some(({ granted }) => granted)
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
    expect(a.replica.votingTerm).toBeUndefined()
    expect(a.receive('b', { kind: 'timeout-now', term: term('1b') })).toEqual([])
    expect(a.tick(10_000)).toEqual([])
    expect(grants(a, '2c', { preVote: true })).toBe(false)

    a.repairDisk()
    expect(a.replica.votingTerm).toEqual(term('1b'))
    expect(grants(a, '2c')).toBe(true)
  })

  it('with a damaged log still refuses a candidate with a shorter log, and runs itself', () => {
    const a = startVoter({ members: ['a', 'b', 'c'], loader: ['b'] }, { recovered: false })
    expect(grants(a, '2c', { last: at('1b:2') })).toBe(false)
    expect(only('vote-request', a.tick(3000))).toMatchObject([{ last: at('1b:3') }, { last: at('1b:3') }])
  })

  it('keeps its incarnation across a restart, unless it has lost part of its state', () => {
    const incarnationOf = (meta: Parameters<typeof startVoter>[1]) =>
      only('vote', startVoter({ incarnation: 9 }, meta).receive('b', voteRequest('2b')))[0]?.incarnation
    expect(incarnationOf({ incarnation: 4 })).toBe(4)
    expect(incarnationOf({ incarnation: 0, recovered: false })).toBe(9)
  })

  it('ignores a member that claims the term of another', () => {
    const a = startVoter()
    expect(a.receive('c', voteRequest('2b'))).toEqual([])
    a.receive('c', append('2b', '1b:3'))
    expect(a.replica.leader).toBeUndefined()
  })

  it('ignores the vote requests and appends of a node that is not a member', () => {
    const a = startVoter()
    a.receive('x', hello('x', ['a', 'b', 'c']))
    expect([a.receive('x', voteRequest('2x')), a.receive('x', append('2x', '1b:3'))]).toEqual([[], []])
  })

  it('excludes a node that has another `loader` option', () => {
    const a = startVoter()
    a.receive('b', hello('b', ['a', 'b', 'c'], ['b']))
    expect(a.replica.nodes).toEqual(['c'])
  })
})

it('a node that is not a member neither votes, runs nor helps a member to recover', () => {
  const a = startVoter(OUTSIDER)
  expect(a.receive('b', voteRequest('2b'))).toEqual([])
  expect(a.receive('b', { kind: 'recover', incarnation: 2 })).toEqual([])
  expect(a.tick(10_000)).toEqual([])
  expect(a.replica.votingTerm).toBeUndefined()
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

  it('requests no votes if it has found a leader by the time its term is saved', () => {
    const a = startVoter()
    a.tick(3000)
    a.isDiskSlow = true
    a.receive('b', vote('2a', { preVote: true }))
    a.receive('c', append('3c', '1b:3'))
    expect(a.completeSave()).toEqual([])
  })

  it('gives up when its disk fails', () => {
    const a = startCandidate()
    a.failDisk()
    for (const peer of ['b', 'c']) a.receive(peer, vote('2a'))
    expect(a.replica.acceptsWrites).toBe(false)
  })

  it('discards a counted vote when another voter reports that its sender has lost its state', () => {
    const a = startCandidate({ members: FIVE })
    a.receive('b', vote('2a'))
    a.receive('c', vote('2a', { incarnations: [['b', 2]] }))
    expect(a.replica.acceptsWrites).toBe(false)

    // An older report does not revive the vote.
    a.receive('c', vote('2a', { incarnations: [['b', 1]] }))
    expect(a.replica.acceptsWrites).toBe(false)
    a.receive('d', vote('2a'))
    expect(a.replica.acceptsWrites).toBe(true)
  })

  it('remembers across a restart which incarnations are outdated, and tells them', () => {
    const a = startVoter({}, { incarnations: [['b', 2]] })
    a.tick(3000)
    expect(a.receive('b', vote('2a', { preVote: true }))).toMatchObject([{ kind: 'recover-reply', to: 'b', known: 2 }])
  })

  it('that is the only member elects itself, and commits its whole log', () => {
    const { replica } = startCandidate({ members: ['a'] })
    expect([replica.acceptsWrites, replica.table.lastApplied]).toEqual([true, at('2a:4')])
  })
})

it('a leader can continue in a term above a given number, without waiting for its own lease', () => {
  const a = startLeader()
  a.replica.startTerm(40)
  expect(only('vote-request', a.flush())[0]).toMatchObject({ term: term('41a'), transferredFrom: term('2a') })
  a.receive('b', vote('41a'))
  a.receive('b', appended(5, a.now, { term: term('41a'), currentTerm: term('41a') }))
  expect(a.replica.table.lastApplied).toEqual(at('41a:5'))
})

describe('a voter that has lost its state', () => {
  const startRecovering = () => startVoter({}, { recovered: false })
  const fromLeader = (more = {}) => recoverReply('1b', { leaderLast: at('1b:3'), ...more })

  it('rejects a leader from before the term that a majority reports', () => {
    const a = startRecovering()
    a.receive('b', fromLeader())
    a.receive('c', recoverReply('2c'))
    expect(a.receive('b', append('1b', '1b:3'))).toMatchObject([{ matchIndex: undefined, currentTerm: term('2c') }])
    expect(a.replica.recovered).toBe(false)
  })

  it('does not recover through a leader that it followed before a majority reported a later term', () => {
    const a = startRecovering()
    a.receive('b', append('1b', '1b:3'))
    a.receive('b', fromLeader())
    a.receive('c', recoverReply('2c'))
    expect(a.replica.recovered).toBe(false)
  })

  it('does not return to an earlier term that a majority reports', () => {
    const a = startVoter({}, { recovered: false, currentTerm: term('5c') })
    for (const peer of ['b', 'c']) a.receive(peer, recoverReply('1b'))
    expect(a.receive('b', append('1b', '1b:3'))).toMatchObject([{ matchIndex: undefined, currentTerm: term('5c') }])
  })

  it('keeps asking until it has recovered', () => {
    expect(only('recover', startRecovering().tick(1000))).toHaveLength(2)
    expect(only('recover', startVoter().tick(1000))).toEqual([])
  })

  it('ignores the replies to another incarnation', () => {
    const a = startRecovering()
    a.receive('b', append('1b', '1b:3'))
    a.receive('b', fromLeader())
    a.receive('c', recoverReply('1b', { incarnation: 7 }))
    expect([a.replica.recovered, a.replica.ready]).toEqual([false, false])
    a.receive('c', recoverReply('1b'))
    expect([a.replica.recovered, a.replica.ready]).toEqual([true, true])
  })

  it('needs a new majority of replies after it has picked a higher incarnation', () => {
    const a = startRecovering()
    a.receive('b', append('1b', '1b:3'))
    a.receive('b', fromLeader())
    const incarnation = only('recover', a.receive('c', recoverReply('1b', { known: 9 })))[0]?.incarnation as number
    a.receive('c', recoverReply('1b', { incarnation }))
    expect(a.replica.recovered).toBe(false)
    a.receive('b', fromLeader({ incarnation }))
    expect(a.replica.recovered).toBe(true)
  })

  it("counts only once the leader's entries are on its disk, and starts over if that disk fails meanwhile", () => {
    const a = startRecovering()
    a.receive('b', append('1b', '1b:3'))
    a.receive('b', fromLeader({ leaderLast: at('1b:4') }))
    a.receive('c', recoverReply('1b'))
    a.isDiskSlow = true
    a.receive('b', append('1b', '1b:3', { entries: entries('1b:4') }))
    expect(a.replica.checkpoint().meta.recovered).toBe(false)

    a.completeSave()
    a.failDisk()
    a.isDiskSlow = false
    expect(a.replica.recovered).toBe(false)
    a.repairDisk()
    expect(a.replica.recovered).toBe(true)
  })

  it('switches to the leader of a later term if the first one is replaced', () => {
    const a = startRecovering()
    a.receive('b', fromLeader())
    a.receive('c', recoverReply('2c', { leaderLast: at('2c:4') }))
    a.receive('c', append('2c', '1b:3', { entries: entries('2c:4') }))
    expect(a.replica.recovered).toBe(true)
  })

  it('passes on the incarnations that it has learned while recovering', () => {
    const a = startRecovering()
    a.receive('b', recoverReply('1b', { incarnations: [['c', 5]] }))
    expect(a.receive('b', voteRequest('2b'))).toMatchObject([{ kind: 'vote', incarnations: [['c', 5]] }])
  })
})
