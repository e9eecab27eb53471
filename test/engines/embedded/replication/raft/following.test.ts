import { describe, expect, it } from 'vitest'
import { termLeader } from '../../../../../src/store/engine/version.ts'
import { only } from '../driver.ts'
import { append, at, entries, hello, put, snapshot, term, voter } from '../peer-messages.ts'
import { startVoter, voteRequest } from './driven-voter.ts'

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
    expect(a.failDisk().filter(({ to }) => to === 'b')).toMatchObject([
      { kind: 'hello', incarnation: 1, isEligible: false },
      { kind: 'appended', isStoring: false },
    ])

    a.receive('b', append('1b', '1b:3', { commitIfStored: 3 }))
    expect(a.replica.commitIndex).toBe(2)
    a.isDiskSlow = false
    expect(a.repairDisk().at(-1)).toMatchObject({ kind: 'appended', isStoring: true, matchIndex: 3 })
  })

  it('saves a term that it entered while its disk was being rewritten, before it counts again', () => {
    const a = startVoter()
    a.failDisk()
    a.isDiskSlow = true
    a.repairDisk()
    a.receive('c', append('2c', '1b:3'))
    expect(only('appended', a.completeSave())).toEqual([])
    expect(a.actions.findLast(({ kind }) => kind === 'save')).toMatchObject({ meta: { currentTerm: term('2c') } })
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
      a.receive(termLeader(term(message[0])), append(...message))
      return a.replica.status.ready
    }
    expect(isReadyAfter('1b', '1b:3', { commitIndex: 4 })).toBe(false)
    expect(isReadyAfter('1b', '1b:3', { commitIndex: 4, entries: entries('1b:4') })).toBe(true)
    expect(isReadyAfter('2c', '1b:4', { commitIndex: 4, termStart: 5 })).toBe(false)
    expect(isReadyAfter('2c', '1b:4', { commitIndex: 5, termStart: 5, entries: entries('2c:5') })).toBe(true)

    a.disconnect('c')
    a.receive('c', hello('c'))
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

  it('does not accept an older snapshot after a delayed append from before its own', () => {
    const a = startVoter()
    for (const message of [snapshot('1b', '1b:9'), append('1b', '1b:3'), snapshot('1b', '1b:5')])
      a.receive('b', message)
    expect(a.replica.table.lastApplied).toEqual(at('1b:9'))
  })

  it('acknowledges entries only once they are on its disk, and a vote only once its term is', () => {
    const a = startVoter()
    a.isDiskSlow = true
    expect(a.receive('b', voteRequest('2b'))).toEqual([])
    expect(a.completeSave()).toMatchObject([{ kind: 'vote', granted: true }])
    expect(a.receive('b', append('2b', '1b:3', { entries: entries('2b:4') }))).toEqual([])
    expect(a.receive('b', append('2b', '2b:4'))).toMatchObject([{ matchIndex: 3 }])
    expect(a.completeSave()).toMatchObject([{ matchIndex: 4 }])
  })

  it('infers a commit only once its saved copy of an entry of the current term completes the majority', () => {
    const a = startVoter()
    a.receive('b', append('2b', '1b:3', { commitIfStored: 4 }))
    a.isDiskSlow = true
    a.receive('b', append('2b', '1b:3', { commitIfStored: 4, entries: entries('2b:4') }))
    expect(a.replica.commitIndex).toBe(2)
    a.completeSave()
    expect(a.replica.commitIndex).toBe(4)
  })

  it("acknowledges nothing until its log has matched the leader's", () => {
    expect(startVoter().receive('b', append('2b', '2b:3', { termStart: 3 }))).toMatchObject([
      { matchIndex: undefined, hint: 2 },
    ])
  })

  it('saves the acknowledged entries that follow a snapshot with it, because they can be committed', () => {
    const a = startVoter()
    a.receive('b', append('1b', '1b:3', { entries: entries('1b:4', '1b:5') }))
    a.receive('b', snapshot('1b', '1b:4'))
    expect(a.actions.find((it) => it.kind === 'save' && it.state)).toMatchObject({ entries: entries('1b:5') })
  })

  it('trims its log even if its disk has failed', () => {
    const a = startVoter()
    a.failDisk()
    const many = entries(...Array.from({ length: 1000 }, (_, i) => `1b:${i + 4}`))
    a.receive('b', append('1b', '1b:3', { entries: many, commitIndex: 1003 }))
    expect([a.replica.table.lastApplied.sequence, a.replica.log.base.sequence]).toEqual([1003, 903])
  })

  it('uses a configuration as soon as it is appended, and returns to the earlier one if that entry is replaced', () => {
    const a = startVoter()
    const operation = { kind: 'configure', configuration: { sets: [[voter('b')]], isFixed: true } } as const
    a.receive('b', append('1b', '1b:3', { entries: entries('1b:4').map((entry) => ({ ...entry, operation })) }))
    expect([...a.replica.voters.names]).toEqual(['b'])
    a.receive('c', append('2c', '1b:3', { entries: entries('2c:4') }))
    expect([...a.replica.voters.names]).toEqual(['a', 'b', 'c'])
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
})

it('a sole member whose disk fails serves what it has stored, but one of several does not', () => {
  const [sole, oneOfThree] = [startVoter({ members: ['a'] }), startVoter()]
  for (const peer of ['b', 'c']) oneOfThree.disconnect(peer)
  for (const a of [sole, oneOfThree]) a.failDisk()
  expect([sole.replica.status.ready, sole.replica.table.lastApplied]).toEqual([true, sole.replica.log.last])
  expect([oneOfThree.replica.status.ready, oneOfThree.replica.table.lastApplied]).toEqual([false, at('1b:2')])
})
