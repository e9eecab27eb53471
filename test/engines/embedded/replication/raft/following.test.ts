import { describe, expect, it } from 'vitest'
import { only } from '../driver.ts'
import { append, at, entries, put, snapshot, term } from '../peer-messages.ts'
import { type DrivenVoter, hello, recoverReply, startVoter } from './driven-voter.ts'

describe('a follower', () => {
  it('neither acknowledges nor infers a commit until the term of its leader is on disk', () => {
    const a = startVoter({}, { currentTerm: term('1a') })
    a.isDiskSlow = true
    expect(a.receive('b', append('1b', '1b:3', { commitIfStored: 3 }))).toEqual([])
    expect(a.replica.commitIndex).toBe(2)
    expect(a.completeSave()).toMatchObject([{ kind: 'appended', matchIndex: 3 }])
    expect(a.replica.commitIndex).toBe(3)
  })

  it('does not take the save of an earlier term for that of the current one', () => {
    const a = startVoter()
    a.isDiskSlow = true
    a.receive('b', append('2b', '1b:3'))
    a.receive('c', append('3c', '1b:3'))
    expect(a.completeSave()).toEqual([])
    expect(a.completeSave()).toMatchObject([{ to: 'c', matchIndex: 3 }])
  })

  it('tells the leader when its copy stops counting, and when it counts again', () => {
    const a = startVoter()
    a.isDiskSlow = true
    a.receive('b', append('1b', '1b:3'))
    expect(a.failDisk()).toMatchObject([{ kind: 'appended', recovered: false }])

    a.receive('b', append('1b', '1b:3', { commitIfStored: 3 }))
    expect(a.replica.commitIndex).toBe(2)
    a.isDiskSlow = false
    expect(a.repairDisk().at(-1)).toMatchObject({ kind: 'appended', recovered: true, matchIndex: 3 })
  })

  it('saves a term that it entered while its disk was being rewritten, before it counts again', () => {
    const a = startVoter()
    a.failDisk()
    a.isDiskSlow = true
    a.repairDisk()
    a.receive('c', append('2c', '1b:3'))
    expect(a.completeSave()).toEqual([])
    expect(a.actions.at(-1)).toMatchObject({ kind: 'save', meta: { currentTerm: term('2c') } })
  })

  it('keeps its later entries when an append is repeated', () => {
    const a = startVoter()
    a.receive('b', append('1b', '1b:3', { entries: entries('1b:4', '1b:5') }))
    a.receive('b', append('1b', '1b:1', { entries: entries('1b:2', '1b:3', '1b:4') }))
    expect(a.replica.log.last).toEqual(at('1b:5'))
  })

  it('is ready only while it has applied all that its current leader has committed, including an entry of its term', () => {
    const a = startVoter()
    const isReadyAfter = (...message: Parameters<typeof append>) => {
      a.receive(term(message[0]).loader, append(...message))
      return a.replica.ready
    }
    expect(isReadyAfter('1b', '1b:3', { commitIndex: 4 })).toBe(false)
    expect(isReadyAfter('1b', '1b:3', { commitIndex: 4, entries: entries('1b:4') })).toBe(true)
    expect(isReadyAfter('2c', '1b:4', { commitIndex: 4, termStart: 5 })).toBe(false)
    expect(isReadyAfter('2c', '1b:4', { commitIndex: 5, termStart: 5, entries: entries('2c:5') })).toBe(true)

    a.disconnect('c')
    a.receive('c', hello('c', ['a', 'b', 'c']))
    expect(isReadyAfter('2c', '2c:9', { commitIndex: 9, termStart: 5 })).toBe(false)
  })

  it('acknowledges an `all` write only when the leader reports that all members have it', () => {
    const a = startVoter()
    a.receive('b', append('1b', '1b:3'))
    a.submit(put('x'), { durability: 'all' })
    const own = entries('1b:4').map((entry) => ({ ...entry, client: 'a#1', request: 1, operation: put('x') }))
    a.receive('b', append('1b', '1b:3', { entries: own, commitIndex: 4, allIndex: 3 }))
    expect(a.outcomes).toEqual([])
    a.receive('b', append('1b', '1b:4', { commitIndex: 4, allIndex: 4 }))
    expect(a.outcomes).toEqual(['1 settled'])
  })

  it('that has lost its state does not take a gap in its log for another history', () => {
    const a = startVoter({}, { recovered: false })
    a.receive('b', append('1b', '1b:9'))
    a.receive('b', snapshot('1b', '1b:1'))
    expect(a.replica.table.lastApplied).toEqual(at('1b:2'))
  })

  it('ignores the snapshot of a deposed leader', () => {
    const a = startVoter({}, { currentTerm: term('2c') })
    a.receive('b', snapshot('1b', '1b:9'))
    expect(a.replica.table.lastApplied).toEqual(at('1b:2'))
  })

  it('treats a snapshot as committed, and drops the entries that do not continue it', () => {
    const a = startVoter()
    a.receive('b', append('1b', '1b:3', { entries: entries('1b:4', '1b:5') }))
    a.receive('c', snapshot('2c', '2c:4'))
    expect([a.replica.log.last, a.replica.commitIndex]).toEqual([at('2c:4'), 4])
  })

  it('acknowledges a snapshot that is older than its table, but does not install it', () => {
    const a = startVoter()
    expect(a.receive('b', snapshot('1b', '1b:1')).at(-1)).toMatchObject({ kind: 'appended', matchIndex: 1 })
    expect(a.replica.table.lastApplied).toEqual(at('1b:2'))
  })

  it('that has lost its state replaces applied entries which belong to another history', () => {
    const a = startVoter({}, { recovered: false })
    a.receive('c', append('2c', '2c:2', { termStart: 1 }))
    a.receive('c', snapshot('2c', '2c:2'))
    expect(a.replica.table.lastApplied).toEqual(at('2c:2'))
  })
})

it('a sole member whose disk fails serves what it has stored, but one of several does not', () => {
  const [sole, oneOfThree] = [startVoter({ members: ['a'] }), startVoter()]
  for (const peer of ['b', 'c']) oneOfThree.disconnect(peer)
  for (const a of [sole, oneOfThree]) a.failDisk()
  expect([sole.replica.ready, sole.replica.table.lastApplied]).toEqual([true, at('1b:3')])
  expect([oneOfThree.replica.ready, oneOfThree.replica.table.lastApplied]).toEqual([false, at('1b:2')])
})

describe('a node that is not a member', () => {
  const members = ['b', 'c', 'd']

  function announce(a: DrivenVoter, leader: string, numbers: readonly number[]): void {
    const incarnations = members.map((name, index) => [name, numbers[index] as number] as const)
    a.receive(leader, recoverReply('1b', { incarnation: 0, incarnations }))
  }

  function startFollowing(): DrivenVoter {
    const a = startVoter({ members })
    announce(a, 'b', [1, 1, 1])
    a.receive('b', append('1b', '1b:3'))
    return a
  }

  it('continues its log with a new leader if a majority has kept its state', () => {
    const a = startFollowing()
    announce(a, 'c', [2, 1, 1])
    a.receive('c', append('2c', '1b:3', { entries: entries('2c:4'), commitIndex: 4 }))
    expect(a.replica.table.lastApplied).toEqual(at('2c:4'))
  })

  it('distrusts matching versions if a majority has lost its state, until it has installed a snapshot', () => {
    const a = startFollowing()
    announce(a, 'c', [2, 2, 1])
    // The leader's table is complete only once it has committed an entry of its term.
    expect(a.receive('c', append('2c', '1b:1', { termStart: 2, commitIndex: 1 }))).toEqual([])
    expect(a.receive('c', append('2c', '1b:3', { commitIndex: 4 }))).toMatchObject([{ matchIndex: undefined, hint: 4 }])

    a.receive('c', snapshot('2c', '1b:2'))
    expect(a.replica.log.last).toEqual(at('1b:2'))
    a.receive('c', append('2c', '1b:2', { entries: entries('2c:3'), termStart: 3, commitIndex: 3 }))
    expect(a.replica.table.lastApplied).toEqual(at('2c:3'))
  })

  it('makes a restarted leader start a later term, rather than follow the same term twice', () => {
    const a = startFollowing()
    a.receive('b', { ...hello('b', members), client: 'b#2' })
    const [reply] = only('appended', a.receive('b', append('1b', '1b:3')))
    expect(reply).toMatchObject({ matchIndex: undefined, currentTerm: { epoch: 2 } })
    expect(a.receive('b', append('3b', '1b:3', { commitIndex: 4 }))).toMatchObject([{ matchIndex: undefined }])
  })
})
