import { describe, expect, it } from 'vitest'
import type { ReplicaOptions } from '../../../../../src/engines/embedded/replication/log/actions.ts'
import type { VoterInfo } from '../../../../../src/engines/embedded/replication/log/configuration.ts'
import type { Hello } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { Copy } from '../../../../../src/engines/embedded/replication/raft/copy.ts'
import { OPTIONS } from '../driver.ts'
import { hello, voter } from '../peer-messages.ts'

const SAVED = { storeId: 'store', replaces: ['old'], ids: ['a', 'b', 'c'], client: 'a#0' }

function restore(saved = SAVED): Copy {
  const copy = new Copy(OPTIONS)
  copy.restore(saved)
  return copy
}

describe('a copy', () => {
  it('keeps its store and its votes across a restart, and knows its last process', () => {
    const copy = restore()
    expect([copy.saved, copy.predecessors]).toEqual([{ ...SAVED, client: 'a#1' }, ['a#0']])
  })

  it('gets a new id and no predecessor from a directory that names neither', () => {
    const copy = restore({ ...SAVED, ids: [], client: '' })
    expect([copy.ids, copy.predecessors]).toEqual([['a#1/1'], []])
  })

  it('inherits each id once, after its own', () => {
    const copy = restore()
    copy.inherit(['d', 'b'], 'd#1')
    expect([copy.ids, copy.predecessors]).toEqual([
      ['a', 'b', 'c', 'd'],
      ['d#1', 'a#0'],
    ])
  })

  it('never returns to an id that it has given up', () => {
    const copy = new Copy(OPTIONS)
    const [first] = copy.ids
    copy.inherit(['b'], undefined)
    copy.renew()
    expect(copy.ids).toEqual([expect.not.stringMatching(first)])
  })

  it('remembers the latest 16 stores that it has replaced, and as many processes', () => {
    const copy = new Copy(OPTIONS)
    copy.found()
    expect(copy.replaces).toEqual([])

    const replaced = Array.from({ length: 17 }, () => {
      const { storeId } = copy
      copy.found()
      copy.inherit([], storeId)
      return storeId
    })
    const latest = replaced.slice(1).reverse()
    expect([copy.replaces, copy.predecessors]).toEqual([latest, latest])
  })

  it.each<[string, VoterInfo[], string]>([
    ['drops the inherited ids that no voter has', [voter('a'), voter('c')], 'ac'],
    ['keeps its own id, even if it votes under another', [voter('a', { copy: 'b' })], 'ab'],
    ['keeps all ids until a configuration has this very process', [voter('a', { client: 'a#0' })], 'abc'],
  ])('%s', (_title, set, ids) => {
    const copy = restore()
    copy.prune({ sets: [set], isFixed: false })
    expect(copy.ids.join('')).toBe(ids)
  })
})

describe('a node', () => {
  const peer = (program: string, user: string, isEligible = true): Hello =>
    hello('b', { isEligible, profile: { machine: 'b', program, user } })

  it.each<[string, Partial<ReplicaOptions>, Hello, ageMs: number, deserves: boolean]>([
    ['waits for a vote among strangers', {}, peer('other', 'b'), 29_999, false],
    ['deserves a vote after 30 s', {}, peer('other', 'b'), 30_000, true],
    ['deserves a vote if an eligible peer runs the same program', {}, peer('app', 'b'), 0, true],
    ['deserves a vote if an eligible peer has the same user', {}, peer('other', 'a'), 0, true],
    ['gets no vote from kin that is not eligible', {}, peer('app', 'a', false), 0, false],
    ['deserves a vote as a loader', { loader: ['a'] }, peer('other', 'b'), 0, true],
    ['waits if another node is the loader', { loader: ['b'] }, peer('other', 'b'), 0, false],
    ['deserves a vote as a member, even as a guest', { members: ['a'], isGuest: true }, peer('other', 'b'), 0, true],
    ['never votes if it is no member', { members: ['b'] }, peer('app', 'a'), 30_000, false],
    ['never votes as a guest', { isGuest: true }, peer('app', 'a'), 30_000, false],
  ])('%s', (_title, options, other, ageMs, deserves) => {
    expect(new Copy({ ...OPTIONS, ...options }).deservesVote([other], ageMs)).toBe(deserves)
  })
})
