import { describe, expect, it } from 'vitest'
import { only } from '../driver.ts'
import { appended, at, hello, put, term } from '../peer-messages.ts'
import { FIVE, startCandidate, startLeader, vote } from './driven-voter.ts'

describe('a consistent read', () => {
  it('waits until a majority has acknowledged an append that was sent after the read began', () => {
    const [a, query] = [startLeader(), {}]
    expect(a.replica.readIndexFor('a', query)).toBeUndefined()
    expect(a.replica.busy).toBe(true)
    const sentAt = only('append', a.flush())[0]?.sentAt as number

    a.receive('b', appended(4, a.now))
    expect(a.replica.readIndexFor('a', query)).toBeUndefined()
    a.receive('b', appended(4, sentAt))
    expect(a.replica.readIndexFor('a', query)).toEqual(at('2a:4'))
    expect(a.replica.readIndexFor('a', {})).toBeUndefined()
  })

  it("counts its reader toward that majority only if the reader is in the leader's term", () => {
    const { replica } = startLeader()
    expect(replica.readIndexFor('b', { term: term('2a') })).toEqual(at('2a:4'))
    expect(replica.readIndexFor('b', { term: term('3c') })).toBeUndefined()
    expect(replica.readIndexFor('b', {})).toBeUndefined()
    expect(startLeader({ members: FIVE }).replica.readIndexFor('b', { term: term('2a') })).toBeUndefined()
  })

  it('waits until the leader has committed an entry of its term', () => {
    const a = startCandidate()
    a.receive('b', vote('2a'))
    a.receive('b', appended(3, a.now))
    expect(a.replica.readIndexFor('b', { term: term('2a') })).toBeUndefined()
  })
})

describe('a leader', () => {
  it.each([
    ['a learner', 'x', hello('x')],
    ['a member that has lost its data', 'b', hello('b', { client: 'b#2', ids: ['new'], isEligible: false })],
    ['the later of two processes with one copy', 'x', hello('x', { ids: ['b'], openedAt: 1 })],
  ])('does not count the acknowledgment of %s', (_name, peer, greeting) => {
    const a = startLeader()
    a.receive(peer, greeting)
    a.receive(peer, appended(4, a.now))
    a.submit(put('x'))
    a.receive(peer, appended(5, a.now))
    expect(a.replica.commitIndex).toBe(4)
    a.receive('c', appended(5, a.now))
    expect(a.replica.commitIndex).toBe(5)
  })

  it('commits entries from earlier terms only through an entry of its own term: Raft, figure 8', () => {
    const a = startCandidate()
    a.receive('b', vote('2a'))
    for (const peer of ['b', 'c']) a.receive(peer, appended(3, a.now))
    expect(a.replica.commitIndex).toBe(2)
    a.receive('b', appended(4, a.now))
    expect(a.replica.commitIndex).toBe(4)
  })

  it('lets no follower infer the commit of an entry from an earlier term', () => {
    const a = startCandidate({ members: FIVE })
    for (const peer of ['b', 'c']) a.receive(peer, vote('2a'))
    for (const peer of ['b', 'c']) a.receive(peer, appended(3, a.now))
    expect(only('append', a.tick(1000)).map(({ commitIfStored }) => commitIfStored)).toEqual([0, 0, 0, 0])
  })

  it('measures its lease from when it sent the append, and not from the reply', () => {
    const a = startLeader()
    const sentAt = a.now
    a.tick(4000)
    a.receive('b', appended(4, sentAt))
    a.tick(499)
    expect(a.replica.acceptsWrites).toBe(true)
    a.tick(1)
    expect(a.replica.acceptsWrites).toBe(false)
  })

  it('steps down when its disk fails, and hands over to the follower that has stored the most', () => {
    const a = startLeader()
    a.submit(put('x'))
    a.receive('c', appended(5, a.now))
    expect(only('timeout-now', a.failDisk())).toMatchObject([{ to: 'c' }])
    expect(a.replica.acceptsWrites).toBe(false)
  })

  it('hands over when its disk fails, even to a node that may not accept writes', () => {
    const a = startLeader({ loader: ['a'] })
    expect(only('timeout-now', a.failDisk())).toHaveLength(1)
    expect(a.replica.acceptsWrites).toBe(false)
  })

  it('that may not accept writes hands over to a node that may, and lets that node win', () => {
    const a = startLeader({ loader: ['c'] })
    const sent = a.actions.flatMap((action) => (action.kind === 'send' ? [{ ...action.message, to: action.to }] : []))
    expect(only('timeout-now', sent)).toMatchObject([{ to: 'c', term: term('2a') }])
    expect(a.tick(4000)).toEqual([])
  })

  it('that closes hands over to the follower that has stored the most, and then says goodbye', () => {
    const a = startLeader()
    a.submit(put('x'))
    a.receive('c', appended(5, a.now))
    a.replica.close()
    expect(a.flush().map(({ kind, to }) => `${kind} ${to}`)).toEqual(['timeout-now c', 'bye b', 'bye c'])
  })

  it('appends a write that is larger than its share of the disk quota, once nothing else is uncommitted', () => {
    const a = startLeader()
    a.replica.quota = { bytes: 1 << 20, reason: '' }
    a.submit(put('x', { bytes: new Uint8Array(200_000) }))
    expect(a.replica.log.last.sequence).toBe(5)
  })

  it('refuses an `all` write at once if a member is not connected', () => {
    const a = startLeader()
    a.submit(put('x'), { durability: 'all' })
    a.disconnect('c')
    a.submit(put('x'), { durability: 'all' })
    expect(a.outcomes).toEqual(['2 ERR_NO_QUORUM'])
  })

  it('holds an `all` write until a member that has lost its data is a voter again', () => {
    const a = startLeader()
    a.receive('c', hello('c', { client: 'c#2', ids: ['new'] }))
    a.submit(put('x'), { durability: 'all' })
    a.receive('b', appended(5, a.now))
    expect(a.outcomes).toEqual([])

    for (let round = 0; round < 3; round++)
      for (const peer of ['c', 'b']) a.receive(peer, appended(a.replica.log.last.sequence, a.now))
    expect(a.outcomes).toEqual(['1 settled'])
  })

  it('limits its uncommitted entries to a share of the disk quota, and resumes as they commit', () => {
    const a = startLeader()
    a.replica.quota = { bytes: 1 << 20, reason: '' }
    for (let count = 0; count < 5; count++) a.submit(put('x', { bytes: new Uint8Array(50_000) }))
    expect(a.replica.log.last.sequence).toBe(6)
    a.receive('b', appended(6, a.now))
    expect(a.replica.log.last.sequence).toBe(8)
  })
})
