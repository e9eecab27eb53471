import { describe, expect, it } from 'vitest'
import { only } from '../driver.ts'
import { appended, at, put, term } from '../peer-messages.ts'
import { FIVE, hello, startCandidate, startLeader, vote } from './driven-voter.ts'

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
  it('announces the incarnations to a node that is not a member, when it connects and when they change', () => {
    const a = startLeader()
    const announcement = (b: number) => [
      {
        to: 'x',
        incarnation: 0,
        incarnations: [
          ['a', 1],
          ['b', b],
          ['c', 1],
        ],
      },
    ]
    expect(only('recover-reply', a.receive('x', hello('x', ['a', 'b', 'c'])))).toMatchObject(announcement(1))
    a.receive('b', appended(4, a.now, { incarnation: 2 }))
    expect(only('recover-reply', a.tick(1))).toMatchObject(announcement(2))
    expect(only('recover-reply', a.tick(1))).toEqual([])
  })

  it('does not count the acknowledgment of an incarnation that has been replaced', () => {
    const a = startLeader()
    a.submit(put('x'))
    a.receive('b', appended(4, a.now, { incarnation: 2 }))
    a.receive('b', appended(5, a.now))
    expect(a.replica.commitIndex).toBe(4)
    a.receive('b', appended(5, a.now, { incarnation: 2 }))
    expect(a.replica.commitIndex).toBe(5)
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

  it('steps down when its disk fails, even if no other node may take over', () => {
    const a = startLeader({ loader: ['a'] })
    expect(only('timeout-now', a.failDisk())).toEqual([])
    expect(a.replica.acceptsWrites).toBe(false)
  })

  it('that may not accept writes hands over to a node that may, and lets that node win', () => {
    const a = startLeader({ loader: ['c'] })
    expect(only('timeout-now', a.tick(1))).toMatchObject([{ to: 'c', term: term('2a') }])
    expect(a.tick(4000)).toEqual([])
  })

  it('that closes hands over only if its whole log is committed', () => {
    const a = startLeader({ members: FIVE })
    a.submit(put('x'))
    a.receive('b', appended(5, a.now))
    a.replica.close()
    expect(only('timeout-now', a.flush())).toEqual([])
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

  it('limits its uncommitted entries to a share of the disk quota, and resumes as they commit', () => {
    const a = startLeader()
    a.replica.quota = { bytes: 1 << 20, reason: '' }
    for (let count = 0; count < 5; count++) a.submit(put('x', { bytes: new Uint8Array(50_000) }))
    expect(a.replica.log.last.sequence).toBe(6)
    a.receive('b', appended(6, a.now))
    expect(a.replica.log.last.sequence).toBe(8)
  })
})
