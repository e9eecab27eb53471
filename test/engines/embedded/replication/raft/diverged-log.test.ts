import { describe, expect, it } from 'vitest'
import { VoterReplica } from '../../../../../src/engines/embedded/replication/raft/voter-replica.ts'
import { Driver, OPTIONS, only } from '../driver.ts'
import { append, at, entries, snapshot, term } from '../peer-messages.ts'
import { type DrivenVoter, hello, startVoter } from './driven-voter.ts'

const MEMBERS = ['a', 'b', 'c']

const rewindsOf = ({ actions }: DrivenVoter) => actions.filter(({ kind }) => kind === 'rewound').length

describe('a member whose store has run without `members`', () => {
  /** The replica applied two entries while it led one side of a partition. */
  function start(): DrivenVoter {
    const a = new Driver(new VoterReplica({ ...OPTIONS, members: MEMBERS }))
    const meta = { currentTerm: term('2a'), incarnation: 0, incarnations: [], recovered: true }
    a.replica.restore({ meta, state: undefined, entries: entries('1b#1:1', '2a#1:2', '2a#1:3'), commitIndex: 3 })
    a.receive('b', hello('b', MEMBERS))
    return a
  }

  it('continues its log if the leader has the same entries', () => {
    const a = start()
    expect(a.replica.commitIndex).toBe(3)
    const sent = a.receive('b', append('3b', '2a#1:3', { entries: entries('3b:4'), commitIndex: 4 }))
    expect(only('appended', sent).at(-1)).toMatchObject({ matchIndex: 4, recovered: true, incarnation: 0 })
    expect(a.replica.ready).toBe(true)
  })

  it('replaces entries that the leader lacks, even with a shorter log, and does not report them as committed ones', () => {
    const a = start()
    const sent = a.receive('b', append('3b', '3b:2', { termStart: 2 }))
    expect(only('appended', sent)).toMatchObject([{ matchIndex: undefined, hint: 3 }])
    expect(only('appended', a.receive('b', snapshot('3b', '3b:2'))).at(-1)).toMatchObject({ hint: 2 })
    expect([a.replica.table.lastApplied, a.replica.commitIndex, rewindsOf(a)]).toEqual([at('3b:2'), 2, 0])
  })

  it('excludes a node that still runs without `members`', () => {
    const a = start()
    a.receive('c', { ...hello('c', MEMBERS), setup: JSON.stringify([null, undefined]) })
    expect(a.replica.nodes).toEqual(['b'])
  })
})

describe('a member whose committed entries the leader lacks', () => {
  /** The leader's first entry has the index of this member's last committed one. */
  const contradict = (a: DrivenVoter) => a.receive('c', append('2c', '1b:1', { termStart: 2, commitIndex: 2 }))

  it('reports that once, unless it had lost its state', () => {
    const [a, unrecovered] = [startVoter(), startVoter({}, { recovered: false })]
    for (const node of [a, a, unrecovered]) contradict(node)
    expect([rewindsOf(a), rewindsOf(unrecovered)]).toEqual([1, 0])
  })

  it.each<[string, (a: DrivenVoter) => unknown, string, string]>([
    ['has installed the snapshot', (a) => a.receive('c', snapshot('2c', '2c:4')), '2c', '2c:4'],
    ['follows another leader', () => {}, '3c', '1b:2'],
  ])('ignores older snapshots again once it %s', (_name, repair, inTerm, lastApplied) => {
    const a = startVoter()
    contradict(a)
    repair(a)
    a.receive('c', snapshot(inTerm, '1b:1'))
    expect(a.replica.table.lastApplied).toEqual(at(lastApplied))
  })
})

it('a delayed append from before its snapshot does not make a member accept an older snapshot', () => {
  const a = startVoter()
  for (const message of [snapshot('1b', '1b:9'), append('1b', '1b:3'), snapshot('1b', '1b:5')]) a.receive('b', message)
  expect(a.replica.table.lastApplied).toEqual(at('1b:9'))
})
