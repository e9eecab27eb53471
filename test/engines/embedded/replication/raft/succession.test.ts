import { describe, expect, it, vi } from 'vitest'
import { describeVoters } from '../../simulation/notation.ts'
import { only } from '../driver.ts'
import { appended, hello, put } from '../peer-messages.ts'
import { type DrivenVoter, FIVE, startCandidate, startLeader, vote } from './driven-voter.ts'

const THREE = { voters: ['a', 'b', 'c'] }

const votersOf = ({ replica }: DrivenVoter) => describeVoters(replica).replace('voters=', '')
/** Each of these followers acknowledges the log as it is at first. */
const acknowledge = (a: DrivenVoter, peers: string, index = a.replica.log.last.sequence) =>
  Array.from(peers).flatMap((peer) => a.receive(peer, appended(index, a.now)))
const successors = (sent: ReturnType<DrivenVoter['flush']>) => only('timeout-now', sent).map(({ to }) => to)

function withLearner(a: DrivenVoter, more: Parameters<typeof hello>[1] = {}): DrivenVoter {
  a.receive('x', hello('x', more))
  acknowledge(a, 'x')
  return a
}

/** Starts a leader that only `c` has answered. */
function startWithSilentB(options: Parameters<typeof startCandidate>[0]): DrivenVoter {
  const a = startCandidate(options)
  a.receive('c', vote('2a'))
  for (const index of [3, 4]) acknowledge(a, 'c', index)
  return a
}

describe('a change of voters', () => {
  it('takes two entries, and the second waits for a quorum of both sets', () => {
    const a = withLearner(startLeader(THREE))
    a.disconnect('c')
    acknowledge(a, 'x')
    expect(votersOf(a)).toBe('a,b,c->a,b,x')
    acknowledge(a, 'b')
    expect(votersOf(a)).toBe('a,b,x')
  })

  it('starts only when the previous one is committed', () => {
    const a = startLeader({ voters: ['a', 'b'] })
    withLearner(a)
    acknowledge(a, 'b')
    a.disconnect('x')
    expect([votersOf(a), a.replica.log.last.sequence]).toEqual(['a,b,x', 6])
    acknowledge(a, 'b')
    a.tick(1)
    acknowledge(a, 'b')
    expect(votersOf(a)).toBe('a,b,x->a,b')
  })

  it('does not shrink until the remaining voters have answered again, because two may have crashed at once', () => {
    const a = startLeader(THREE)
    a.disconnect('b')
    expect(votersOf(a)).toBe('a,b,c')
    a.tick(1)
    acknowledge(a, 'c')
    expect(votersOf(a)).toBe('a,b,c->a,c')
  })

  it('does not shrink on an answer that is older than the latest disconnect', () => {
    const a = startLeader({ voters: FIVE })
    a.disconnect('e')
    a.tick(1)
    acknowledge(a, 'd')
    a.disconnect('b')
    expect(votersOf(a)).toBe('a,b,c,d,e')
    a.tick(1)
    acknowledge(a, 'd')
    expect(votersOf(a)).toBe('a,b,c,d,e->a,c,d')
  })

  it('does not remove a voter that has yet to answer a new leader', () => {
    const a = startWithSilentB(THREE)
    a.wait(1000, () => acknowledge(a, 'c'))
    expect(votersOf(a)).toBe('a,b,c')
  })

  it('waits until a majority of the new set has answered, to which absent members add nothing', () => {
    const a = startWithSilentB({ ...THREE, members: FIVE })
    expect(a.replica.voters.configuration?.sets).toHaveLength(1)
    for (const index of [3, 4]) acknowledge(a, 'b', index)
    expect(a.replica.voters.configuration?.sets).toHaveLength(2)
  })

  it('does not count the answer of a member that is still catching up, because it would get no vote yet', () => {
    const a = startWithSilentB({ ...THREE, members: FIVE })
    a.receive('d', hello('d'))
    acknowledge(a, 'd', 3)
    a.tick(1)
    expect(a.replica.voters.configuration?.sets).toHaveLength(1)
    acknowledge(a, 'd')
    expect(a.replica.voters.configuration?.sets).toHaveLength(2)
  })

  it('promotes a learner only once it has stored what was committed when it arrived', () => {
    const a = startLeader({ voters: ['a', 'b'] })
    a.receive('x', hello('x'))
    acknowledge(a, 'x', 3)
    a.receive('x', appended(4, a.now, { isStoring: false }))
    a.tick(1)
    expect(votersOf(a)).toBe('a,b')
    acknowledge(a, 'x')
    expect(votersOf(a)).toBe('a,b->a,b,x')
  })

  it('removes a voter that has been silent for a lease, but not one that only lags', () => {
    const [silent, lagging] = [startLeader(THREE), startLeader(THREE)]
    for (const a of [silent, lagging]) a.submit(put('k'))
    silent.wait(4750, () => acknowledge(silent, 'b'))
    expect(votersOf(silent)).toBe('a,b,c')
    silent.wait(1000, () => acknowledge(silent, 'b'))
    lagging.wait(6000, () => [acknowledge(lagging, 'b'), acknowledge(lagging, 'c', 4)])
    expect([votersOf(silent), votersOf(lagging)]).toEqual(['a,b', 'a,b,c'])
  })

  it('removes a voter whose disk has failed, which ends its part in a pair too', () => {
    const a = startLeader({ voters: ['a', 'b'] })
    a.receive('b', hello('b', { incarnation: 1, isEligible: false }))
    a.submit(put('k'))
    expect([votersOf(a), a.outcomes]).toEqual(['a', ['1 settled']])
  })
})

describe('a leader that resigns', () => {
  function resign(a: DrivenVoter) {
    a.replica.resign()
    return a.flush()
  }

  it('leads until its removal is committed, without counting itself in the new set', () => {
    const a = startLeader(THREE)
    resign(a)
    a.tick(1)
    acknowledge(a, 'bc')
    acknowledge(a, 'b')
    expect(votersOf(a)).toBe('a,b,c->b,c')
    acknowledge(a, 'c')
    expect([votersOf(a), successors(acknowledge(a, 'b')), a.replica.status.isHandingOver]).toEqual(['b,c', [], true])
    expect([successors(acknowledge(a, 'c')).length, a.replica.status.isHandingOver]).toEqual([1, false])
  })

  it('holds requests until its successor has the whole log', () => {
    const a = startLeader()
    a.submit(put('before'))
    expect(successors(resign(a))).toEqual([])
    a.submit(put('during'))
    expect([successors(acknowledge(a, 'b')), a.replica.log.last.sequence]).toEqual([['b'], 5])
  })

  it('lets requests through again if its successor has not caught up within a heartbeat', () => {
    const a = startLeader()
    a.submit(put('before'))
    resign(a)
    a.submit(put('during'))
    a.wait(750)
    expect(a.replica.log.last.sequence).toBe(5)
    a.wait(250)
    expect(a.replica.log.last.sequence).toBe(6)
  })

  it('lets requests through for a heartbeat once its successor has disconnected, and then tries another', () => {
    const a = startLeader()
    a.submit(put('before'))
    resign(a)
    a.submit(put('during'))
    a.disconnect('b')
    expect(a.replica.log.last.sequence).toBe(6)
    expect(successors([...acknowledge(a, 'c'), ...a.wait(750)])).toEqual([])
    expect(successors(a.wait(250))).toEqual(['c'])
  })

  it.each<[string, (a: DrivenVoter) => unknown]>([
    ['is leaving too', (a) => a.receive('b', hello('b', { isLeaving: true }))],
    ['cannot store entries', (a) => a.receive('b', appended(4, a.now, { isStoring: false }))],
    ['has been silent for a lease', (a) => a.wait(5000, () => acknowledge(a, 'c'))],
  ])('does not hand over to a node that %s', (_name, change) => {
    const a = startLeader()
    change(a)
    expect(successors(resign(a))).toEqual(['c'])
  })

  it('hands over to a less preferred loader', () => {
    expect(successors(resign(startLeader({ loader: ['a', 'c'] })))).toEqual(['c'])
  })

  it('stays if it is the only connected loader', () => {
    expect(successors(resign(startLeader({ loader: ['a'] })))).toEqual([])
  })
})

it('a leader hands over to a preferred loader once that has caught up, even if it has no vote', () => {
  const loader = ['x', 'a']
  const a = startLeader({ ...THREE, loader })
  expect(successors(a.receive('x', hello('x', { loader })))).toEqual([])
  expect([successors(acknowledge(a, 'x')), votersOf(a)]).toEqual([['x'], 'a,b,c'])
})

it.each([
  ['hands over', undefined, 1],
  ['stays if it is a loader', ['a'], 0],
])('a leader that is no member any more %s', (_name, loader, handovers) => {
  const a = startLeader({ ...THREE, loader, members: ['b', 'c'] })
  const sent = [1, 2, 3, 4].flatMap(() => [...a.tick(1), ...acknowledge(a, 'bc')])
  expect([votersOf(a), successors(sent).length]).toEqual(['b,c', handovers])
})

it.each<[string, (a: DrivenVoter) => unknown]>([
  ['has the longest log, even if it is not a loader', (a) => [a.submit(put('k')), acknowledge(a, 'c')]],
  ['is not leaving', (a) => a.receive('b', hello('b', { loader: ['a', 'b'], isLeaving: true }))],
])('a leader that closes at once names the successor that %s', (_name, change) => {
  const a = startLeader({ loader: ['a', 'b'] })
  change(a)
  a.replica.close()
  expect(successors(a.flush())).toEqual(['c'])
})

it.each([
  ['hands over to a responsive follower after a minute', undefined, ['c']],
  ['stays if it is a loader', ['a'], []],
])('a busy leader %s', (_name, loader, expected) => {
  const a = startLeader({ loader })
  vi.spyOn(a.replica.ticks, 'isBusy', 'get').mockReturnValue(true)
  const reply = () => ['b', 'c'].map((peer) => a.receive(peer, appended(4, a.now, { isResponsive: peer === 'c' })))
  expect(successors(a.wait(59_750, reply))).toEqual([])
  expect(successors(a.wait(250, reply))).toEqual(expected)
})
