import { describe, expect, it } from 'vitest'
import { only } from '../driver.ts'
import { append, at, entries } from '../peer-messages.ts'
import {
  type DrivenVoter,
  FIVE,
  hello,
  recoverReply,
  startCandidate,
  startVoter,
  vote,
  voteRequest,
} from './driven-voter.ts'

describe('a recovered voter that learns of a higher incarnation of itself', () => {
  function startRenumbering() {
    const a = startVoter({ members: FIVE })
    a.receive('b', append('1b', '1b:3'))
    const incarnation = only('recover', a.receive('b', recoverReply('1b', { known: 900 })))[0]?.incarnation as number
    const confirm = (peer: string) => a.receive(peer, recoverReply('1b', { incarnation, known: incarnation }))
    return { a, incarnation, confirm }
  }

  const acknowledgesAs = (a: DrivenVoter) => only('appended', a.receive('b', append('1b', '1b:3')))[0]?.incarnation

  it('announces a new number until a majority knows it, and then acknowledges its log again under that number', () => {
    const { a, incarnation, confirm } = startRenumbering()
    expect(incarnation).toBeGreaterThan(900)
    confirm('b')
    expect(only('recover', a.wait(1000))).toHaveLength(4)

    expect(only('appended', confirm('c'))).toMatchObject([{ to: 'b', incarnation, matchIndex: 3, recovered: true }])
    expect(only('recover', a.wait(2000))).toEqual([])
  })

  it("does not count a node that is a member only according to other nodes' lists", () => {
    const { a, confirm } = startRenumbering()
    a.receive('f', hello('f', [...FIVE, 'f']))
    for (const peer of ['b', 'f']) confirm(peer)
    expect(acknowledgesAs(a)).toBe(1)
  })

  it('keeps its number if its disk fails meanwhile', () => {
    const { a, confirm } = startRenumbering()
    a.failDisk()
    for (const peer of ['b', 'c']) confirm(peer)
    expect(acknowledgesAs(a)).toBe(1)
  })
})

describe('a voter that has lost its state', () => {
  /** Starts to save the end of its recovery. */
  function startSavingRecovery(): DrivenVoter {
    const a = startVoter({}, { recovered: false })
    a.receive('b', append('1b', '1b:3'))
    a.isDiskSlow = true
    a.receive('b', recoverReply('1b', { leaderLast: at('1b:3') }))
    a.receive('c', recoverReply('1b'))
    return a
  }

  it('saves the end of its recovery once', () => {
    const a = startSavingRecovery()
    a.wait(500)
    a.completeSave()
    a.wait(500)
    expect(a.actions.filter((it) => it.kind === 'save' && it.meta?.recovered)).toHaveLength(1)
  })

  it('does not switch to a number that no majority knows while it saves that', () => {
    const a = startSavingRecovery()
    a.receive('c', recoverReply('1b', { known: 900 }))
    expect(only('appended', a.completeSave())).toMatchObject([{ recovered: true, incarnation: 1 }])
  })

  it('keeps its incarnation if it restarts before it has recovered, and asks only members', () => {
    const a = startVoter({}, { recovered: false, incarnation: 7 })
    a.receive('x', hello('x', ['a', 'b', 'c']))
    expect(only('recover', a.wait(1000))).toMatchObject(['b', 'c'].map((to) => ({ to, incarnation: 7 })))
  })

  it('votes for any log, and for successive candidates, because its own log and promises prove nothing', () => {
    const a = startVoter({ durable: false })
    const grants = (peer: string, inTerm: string) =>
      only('vote', a.receive(peer, voteRequest(inTerm, { last: at('0:0') })))[0]?.granted
    a.receive('b', append('1b', '0:0', { entries: entries('1b:1'), commitIndex: 0 }))
    a.disconnect('b')
    expect([grants('c', '2c'), grants('c', '3c')]).toEqual([true, true])
  })
})

describe('a candidate', () => {
  it('tells a voter that its incarnation is outdated, so that the voter can renumber', () => {
    const a = startCandidate({ members: FIVE })
    a.receive('b', vote('2a', { incarnation: 900 }))
    expect(only('recover-reply', a.receive('b', vote('2a', { incarnation: 500 })))).toMatchObject([
      { to: 'b', incarnation: 500, known: 900 },
    ])
  })
})

it('a voter confirms an incarnation that it already knows without waiting for its disk', () => {
  const a = startVoter({}, { incarnations: [['b', 5]] })
  a.isDiskSlow = true
  expect(a.receive('b', { kind: 'recover', incarnation: 5 })).toMatchObject([{ kind: 'recover-reply', known: 5 }])
  expect(a.receive('b', { kind: 'recover', incarnation: 6 })).toEqual([])
})
