// When a node campaigns, and when a lease lets it vote. The rules for counting votes are in voter.test.ts.
import { describe, expect, it } from 'vitest'
import { termLeader, toFencingToken } from '../../../../../src/store/engine/version.ts'
import { only } from '../driver.ts'
import { append, at, entries, hello, term, voter } from '../peer-messages.ts'
import { type DrivenVoter, FIVE, startCandidate, startLeader, startVoter, vote, voteRequest } from './driven-voter.ts'

const STEP_MS = 10

/** The milliseconds until `a` asks for votes. */
function untilCampaign(a: DrivenVoter): number {
  for (let ms = STEP_MS; ms <= 20_000; ms += STEP_MS) if (only('vote-request', a.tick(STEP_MS)).length > 0) return ms
  return Number.POSITIVE_INFINITY
}

function winPreVote(a: DrivenVoter): void {
  a.receive('b', vote('1a', { preVote: true, term: a.replica.election.nextTerm() }))
}

function wouldVote(a: DrivenVoter, inTerm: string): boolean {
  const request = voteRequest(inTerm, { preVote: true, last: a.replica.log.last })
  return only('vote', a.receive(termLeader(term(inTerm)), request))[0].granted
}

/** Starts `a` as a follower of `b` in the term `2b`. */
function startFollower(...options: Parameters<typeof startVoter>): DrivenVoter {
  const a = startVoter(...options)
  a.receive('b', append('2b', '1b:3'))
  return a
}

function endPartner(a: DrivenVoter): void {
  a.disconnect('b')
  a.replica.peerExited('b#1', a.now)
  a.tick(0)
}

describe('a voter', () => {
  it.each<[string, (a: DrivenVoter, isOn: boolean) => unknown]>([
    ['it is looking for its peers', (a, isSearching) => Object.assign(a.replica, { isSearching })],
    ["its directory may be another cluster's", (a, isOn) => a.replica.lineage.hold(isOn ? 'cookie' : undefined)],
  ])('does not campaign while %s', (_title, set) => {
    const a = startVoter()
    set(a, true)
    expect(only('vote-request', a.tick(3000))).toEqual([])
    set(a, false)
    expect(untilCampaign(a)).toBe(STEP_MS)
  })

  it("waits out its leader's lease, even if a node joins", () => {
    const a = startFollower()
    a.receive('x', hello('x'))
    expect(untilCampaign(a)).toBe(5000)
  })

  it('votes during a lease for the leader itself', () => {
    const a = startFollower()
    expect([wouldVote(a, '3c'), wouldVote(a, '3b'), wouldVote(a, '2b')]).toEqual([false, true, false])
  })

  it("votes in a term that another voter's refusal has told it about, unless the candidate's log is behind", () => {
    const a = startVoter()
    a.tick(3000)
    a.receive('b', vote('2a', { preVote: true, granted: false, currentTerm: term('2c') }))
    const isGranted = (last: string) => only('vote', a.receive('c', voteRequest('2c', { last: at(last) })))[0].granted
    expect([isGranted('1b:2'), isGranted('1b:3')]).toEqual([false, true])
    expect(a.replica.election.savedTerm).toEqual(term('2c'))
  })

  it('supports no other candidate while it saves a vote, nor for a lease after that', () => {
    const a = startVoter()
    a.isDiskSlow = true
    a.receive('b', voteRequest('2b'))
    a.now = 4000
    expect(wouldVote(a, '3c')).toBe(false)
    a.completeSave()
    a.now = 8999
    expect(wouldVote(a, '3c')).toBe(false)
  })

  it('does not extend the lease of a later leader when an outdated vote is saved', () => {
    const a = startVoter()
    a.isDiskSlow = true
    a.receive('b', voteRequest('2b'))
    a.receive('c', append('3c', '1b:3'))
    a.now = 5000
    a.completeSave()
    expect(wouldVote(a, '4b')).toBe(true)
  })

  it('has heard from its leader only since a time before the last message', () => {
    const { election } = startFollower().replica
    expect([election.hasHeardFromLeader(-1), election.hasHeardFromLeader(0)]).toEqual([true, false])
  })
})

describe('after the leader has disconnected, a voter campaigns', () => {
  const REMOVAL = {
    kind: 'configure',
    configuration: { sets: [[...'bcd'].map((it) => voter(it))], isFixed: false },
  } as const
  const leave = (a: DrivenVoter): unknown => Object.assign(a.replica.copy, { isLeaving: true })

  it.each<[string, string, (a: DrivenVoter) => unknown, number]>([
    ['almost at once if it is the first in line', 'bac', () => {}, 20],
    ['half a heartbeat after each voter before it', 'bcda', () => {}, 1020],
    ['last if it is leaving', 'abcd', leave, 1020],
    ['before a voter that is leaving', 'bca', (a) => a.receive('c', hello('c', { isLeaving: true })), 20],
    [
      'last if an uncommitted configuration removes it',
      'abcd',
      (a) => a.receive('b', append('2b', '1b:3', { entries: [{ ...entries('2b:4')[0], operation: REMOVAL }] })),
      1020,
    ],
  ])('%s', (_title, voters, change, delayMs) => {
    const a = startFollower({ voters: [...voters] })
    change(a)
    a.disconnect('b')
    expect(untilCampaign(a)).toBe(delayMs)
  })
})

describe('a pre-vote', () => {
  it.each([
    ['after half a heartbeat if a new peer brings no quorum', 'x', 500],
    ['almost at once if a new peer brings a quorum', 'c', 20],
  ])('is repeated %s', (_title, peer, delayMs) => {
    const a = startVoter({ members: FIVE })
    for (const lost of ['c', 'd', 'e']) a.disconnect(lost)
    untilCampaign(a)
    a.receive(peer, hello(peer))
    expect(untilCampaign(a)).toBe(delayMs)
  })

  it('does not wait for the disk', () => {
    const a = startVoter()
    a.isDiskSlow = true
    a.tick(3000)
    winPreVote(a)
    expect(a.replica.election.currentTerm).toEqual(term('2a'))
  })

  it('survives a refusal from an earlier term than its own', () => {
    const a = startVoter()
    a.tick(3000)
    a.receive('c', vote('2a', { preVote: true, granted: false, currentTerm: term('1c') }))
    winPreVote(a)
    expect(a.replica.election.currentTerm).toEqual(term('2a'))
  })

  it('is abandoned when the old leader disconnects, so that the voters take their turns', () => {
    const a = startFollower()
    untilCampaign(a)
    a.disconnect('b')
    expect(a.receive('c', vote('3a', { preVote: true }))).toEqual([])
  })
})

describe('an election', () => {
  /** Returns how long the next election lasts without votes. */
  function timeOut(a: DrivenVoter): number {
    winPreVote(a)
    return untilCampaign(a)
  }

  it('gets twice as long after each failure, up to 16 heartbeats', () => {
    const a = startVoter()
    untilCampaign(a)
    expect(Array.from({ length: 5 }, () => timeOut(a))).toEqual([2000, 4000, 8000, 16_000, 16_000])
  })

  it.each<[string, (a: DrivenVoter) => unknown]>([
    ['followed a leader', (a) => a.receive('c', append('3c', '1b:3'))],
    ['won', (a) => a.receive('b', vote('2a'))],
  ])('is short again once the node has %s', (_title, succeed) => {
    const a = startCandidate()
    succeed(a)
    untilCampaign(a)
    expect(timeOut(a)).toBe(2000)
  })

  it('is not cut short by a node that joins', () => {
    const a = startCandidate()
    a.receive('x', hello('x'))
    expect(untilCampaign(a)).toBe(2000)
  })

  it('is won only once, however many votes follow', () => {
    const a = startCandidate()
    a.receive('b', vote('2a'))
    expect(a.receive('c', vote('2a'))).toEqual([])
    expect(a.replica.log.last).toEqual(at('2a:4'))
  })

  it('is won when the candidate inherits the missing vote', () => {
    const a = startCandidate({ members: FIVE })
    a.receive('b', vote('2a'))
    a.replica.copy.inherit(['c'], undefined)
    a.replica.updateVoters()
    expect(a.replica.knownLeader).toBe('a')
  })

  it('does not count an unsaved vote when the voters change', () => {
    const a = startVoter()
    a.tick(3000)
    a.isDiskSlow = true
    winPreVote(a)
    a.receive('b', vote('2a'))
    a.disconnect('c')
    expect(a.replica.knownLeader).toBeUndefined()
  })

  it.each([
    ['before', false],
    ['during', true],
  ])('does not wait for the disk if the partner has ended %s it', (_title, isRunning) => {
    const a = startVoter({ voters: ['a', 'b'] })
    a.isDiskSlow = true
    if (isRunning) {
      a.tick(3000)
      winPreVote(a)
    }
    endPartner(a)
    expect(a.replica.knownLeader).toBe('a')
  })
})

describe('a leader', () => {
  it('votes for another node only once its lease has ended, and then steps down', () => {
    const a = startLeader()
    a.now = (a.replica.leading?.leaseUntil as number) - 1
    expect(wouldVote(a, '3b')).toBe(false)
    a.replica.receive('b', voteRequest('3b', { last: at('2a:4') }), a.now + 1)
    expect([a.replica.election.currentTerm, a.replica.leading]).toEqual([term('3b'), undefined])
  })

  it.each([
    ['keeps leading if its last token is above the floor', -1, 2, 'a'],
    ['steps down and campaigns to raise its tokens above the floor', 0, 3, undefined],
  ])('%s', (_title, offset, epoch, leader) => {
    const { replica } = startLeader()
    replica.election.raiseFence(toFencingToken(replica.log.last) + offset)
    expect([replica.election.currentTerm.epoch, replica.knownLeader]).toEqual([epoch, leader])
  })
})
