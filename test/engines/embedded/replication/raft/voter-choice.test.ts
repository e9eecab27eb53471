import { describe, expect, it } from 'vitest'
import type { VoterInfo } from '../../../../../src/engines/embedded/replication/log/configuration.ts'
import {
  absentMember,
  chooseVoters,
  type FitNode,
} from '../../../../../src/engines/embedded/replication/raft/voter-choice.ts'
import { voter } from '../peer-messages.ts'

interface Setup {
  readonly members?: string
  readonly isFixed?: boolean
  readonly leaving?: string
  readonly ineligible?: string
  readonly inMemory?: string
  /** The nodes that share one machine. */
  readonly together?: string
  readonly restarted?: string
}

/** Each letter is a node, and the first fit one leads. */
function chooseInfos(current: string, fit: string, setup: Setup = {}): readonly VoterInfo[] | undefined {
  const { members, isFixed = members !== undefined, inMemory, ineligible, leaving, restarted, together } = setup
  const info = (name: string) =>
    voter(name, { isDurable: !inMemory?.includes(name), machine: together?.includes(name) ? 'shared' : name })
  const nodes = Array.from(
    fit,
    (name): FitNode => ({
      voter: { ...info(name), client: `${name}#${restarted?.includes(name) ? 2 : 1}` },
      isVoter: current.includes(name),
      isEligible: !ineligible?.includes(name),
      isLeaving: leaving?.includes(name) === true,
    }),
  )
  return chooseVoters({ sets: [Array.from(current, info)], isFixed }, nodes, members?.split(''))
}

const choose = (...given: Parameters<typeof chooseInfos>) =>
  chooseInfos(...given)
    ?.map(({ name }) => name)
    .sort()
    .join('')

describe('without members, the leader', () => {
  it('picks one, two, three or five voters', () => {
    const picks = ['a', 'ab', 'abc', 'abcd', 'abcde', 'abcdef'].map((fit) => choose('a', fit))
    expect(picks).toEqual([undefined, 'ab', 'abc', 'abc', 'abcde', 'abcde'])
  })

  it.each<[string, string, string, Setup, string | undefined]>([
    ['keeps the current voters', 'acd', 'abcd', {}, undefined],
    ['replaces a voter that is not fit', 'abc', 'abd', {}, 'abd'],
    ['shrinks five voters to three when one is lost', 'abcde', 'abde', {}, 'abd'],
    ['replaces a leaving voter, even itself', 'abc', 'abcd', { leaving: 'a' }, 'bcd'],
    ['promotes no node before it is eligible', 'a', 'abc', { ineligible: 'b' }, 'ac'],
    ['promotes a restarted voter again, so that the pair rule covers it', 'ab', 'ab', { restarted: 'b' }, 'ab'],
    ['spreads the voters over machines', 'abc', 'abcd', { together: 'abc' }, 'abd'],
    ['prefers nodes with a directory', 'a', 'abc', { inMemory: 'ac' }, 'b'],
    ['uses memory if no node has a directory', 'a', 'ab', { inMemory: 'ab' }, 'ab'],
    ['never moves a vote from a directory into memory', 'a', 'ab', { leaving: 'a', inMemory: 'b' }, undefined],
    ['keeps leaving voters that nobody can replace', 'abc', 'abc', { leaving: 'abc' }, undefined],
    ['drops those as they go', 'abc', 'ab', { leaving: 'abc' }, 'ab'],
    ['never picks an empty set', 'b', 'a', { ineligible: 'a' }, undefined],
    ['releases the votes of former members', 'abc', 'abc', { isFixed: true }, 'abc'],
  ])('%s', (_name, current, fit, setup, expected) => {
    expect(choose(current, fit, setup)).toBe(expected)
  })
})

describe('with members, the leader', () => {
  it.each<[string, string, string, Setup, string | undefined]>([
    ['picks exactly its list', 'abc', 'abcdx', { members: 'abcd' }, 'abcd'],
    ['lets an absent or leaving member keep its vote', 'abc', 'ab', { members: 'abc', leaving: 'b' }, undefined],
    ['waits until a majority of the new list could commit the change', 'a', 'ab', { members: 'abcd' }, undefined],
    ['does not count a member that is not eligible', 'a', 'ab', { members: 'abc', ineligible: 'b' }, undefined],
    ['fixes voters that it had chosen freely', 'abc', 'abc', { members: 'abc', isFixed: false }, 'abc'],
  ])('%s', (_name, current, fit, setup, expected) => {
    expect(choose(current, fit, setup)).toBe(expected)
  })

  it('lists a member that it has never seen without a copy, so that no node casts its vote', () => {
    expect(chooseInfos('a', 'ab', { members: 'abc' })).toEqual([voter('a'), voter('b'), absentMember('c', '')])
  })
})

it.each<Partial<VoterInfo>>([{ name: 'x' }, { copy: 'new' }, { incarnation: 1 }])(
  'a voter that has changed to %o is promoted again',
  (change) => {
    const fit = [{ voter: voter('a', change), isVoter: true, isEligible: true, isLeaving: false }]
    expect(chooseVoters({ sets: [[voter('a')]], isFixed: false }, fit, undefined)).toEqual([voter('a', change)])
  },
)

it('an absent member counts as durable only if its copy is known', () => {
  expect(['a', ''].map((copy) => absentMember('a', copy).isDurable)).toEqual([true, false])
})
