import { describe, expect, it } from 'vitest'
import { Replica } from '../../../../../src/engines/embedded/replication/raft/replica.ts'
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
