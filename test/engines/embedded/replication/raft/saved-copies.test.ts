import { describe, expect, it } from 'vitest'
import type { Saved } from '../../../../../src/engines/embedded/replication/log/actions.ts'
import type { TableState } from '../../../../../src/engines/embedded/replication/log/snapshot.ts'
import { Replica } from '../../../../../src/engines/embedded/replication/raft/replica.ts'
import { copyOf, firstConfiguration } from '../../../../../src/engines/embedded/replication/raft/saved-copies.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { OPTIONS } from '../driver.ts'
import { entries } from '../peer-messages.ts'

/** Starts the member `a` on a directory of 1.x that has a `member` file, and one entry that is not marked as committed. */
function restore(loader: string): Replica {
  const version = new Version(2, loader, 1)
  const replica = new Replica({ ...OPTIONS, members: ['a', 'b', 'c'] })
  replica.lineage.restore({
    meta: { currentTerm: version, recovered: true },
    state: undefined,
    entries: entries('2b:1').map((entry) => ({ ...entry, version })),
    member: 'a',
  })
  return replica
}

describe('a directory that a member of 1.x has used', () => {
  it('keeps its vote, and leaves it to the members to commit its last entry', () => {
    const replica = restore('b')
    expect(replica.voters.includesSelf).toBe(true)
    expect(replica.commitIndex).toBe(0)
  })

  it('belongs to no store, and all of its entries are final, if 1.x last ran it without `members`', () => {
    const replica = restore('b#1')
    expect(replica.storeId).toBeUndefined()
    expect(replica.voters.includesSelf).toBe(false)
    expect(replica.commitIndex).toBe(1)
  })
})

const MEMBERS = ['a', 'b', 'c']
const LAST = new Version(2, 'b', 1)
const TABLE: TableState = { lastIncluded: LAST, entries: new Map(), vector: [], sessions: [] }

describe('the copy of a member of 1.x', () => {
  const saved: Saved = { meta: { currentTerm: LAST, recovered: true }, state: TABLE, entries: [], member: 'a' }

  it.each<[string, Partial<Saved>, string[] | undefined]>([
    ['has the vote of its member, even with an empty log', {}, ['a']],
    ['has no vote if it may lack acknowledged entries', { meta: { currentTerm: LAST } }, []],
    ['does not exist without a `member` file', { member: undefined }, undefined],
    ['does not exist without data', { state: undefined }, undefined],
  ])('%s', (_title, change, ids) => {
    expect(copyOf({ ...saved, ...change }, MEMBERS)?.ids).toEqual(ids)
  })

  it('does not exist without the `members` option', () => {
    expect(copyOf(saved, undefined)).toBeUndefined()
  })

  it.each([
    ['the same members in another order', ['c', 'b', 'a'], ['c', 'b', 'a']],
    ['other members', ['a', 'b'], undefined],
    ['no members', undefined, undefined],
  ])('implies its first voters only for its own list, given %s', (_title, members, copies) => {
    const configuration = firstConfiguration(copyOf(saved, MEMBERS)?.storeId, members)
    expect(configuration).toEqual(
      copies && { isFixed: true, sets: [copies.map((copy) => expect.objectContaining({ name: copy, copy }))] },
    )
  })
})

describe('a directory with a store id', () => {
  const configuration = { sets: [], isFixed: false }
  const [entry] = entries('1a:1')

  it.each<[string, string, Partial<Saved>, boolean]>([
    [
      'belongs to the store once its founder has saved the first configuration',
      'a#1/2',
      { entries: [{ ...entry, operation: { kind: 'configure', configuration } }] },
      true,
    ],
    [
      "belongs to the store if its founder's table has a configuration",
      'a#1/2',
      { state: { ...TABLE, header: { configuration, lastPersistent: LAST } } },
      true,
    ],
    ['belongs to no store if a crash has interrupted the founding', 'a#1/2', { state: TABLE, entries: [entry] }, false],
    ['belongs to a store that another process has founded', 'a#12/2', {}, true],
  ])('%s', (_title, storeId, more, belongs) => {
    const copy = { storeId, replaces: [], ids: ['a#1/1'], client: 'a#1' }
    const saved = { meta: { currentTerm: LAST, copy }, state: undefined, entries: [], ...more }
    expect(copyOf(saved, undefined)).toBe(belongs ? copy : undefined)
  })
})
