import { expect, it } from 'vitest'
import type { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { Tombstones } from '../../../../../src/engines/embedded/replication/merge/merge-history.ts'
import { PeerCopies } from '../../../../../src/engines/embedded/replication/open/peer-copies.ts'
import { Version } from '../../../../../src/store/engine/version.ts'

const version = (sequence: number) => new Version(1, 'a', sequence)

function behind(copies: PeerCopies) {
  const entries = new Map([
    ['old', { version: version(1) }],
    ['rewritten', { version: version(4) }],
    ['ephemeral', { version: version(5), owner: 'a' }],
  ])
  const tombstones = new Tombstones()
  tombstones.add('deleted', version(2), true)
  tombstones.add('rewritten', version(3), true)
  const table = { lastApplied: version(5), entries: () => entries.entries(), read: (key: string) => entries.get(key) }
  return copies.behind(table as unknown as Table, tombstones)
}

it('counts each lasting key that the most outdated peer lacks, even while that peer is out of sync', () => {
  const copies = new PeerCopies()
  copies.record('b', version(5), false)
  copies.record('c', version(2), false)
  expect(behind(copies)).toEqual({ nodes: ['c'], keys: 1 })

  copies.record('d', version(1), false)
  copies.record('d', undefined, false)
  expect(behind(copies)).toEqual({ nodes: ['c', 'd'], keys: 2 })
})

it('forgets a peer that has exited, unless other nodes may have outlived it', () => {
  const copies = new PeerCopies()
  copies.record('b', version(1), false)
  copies.record('c', version(1), true)
  copies.record('c', undefined, false)
  copies.exited('b')
  copies.exited('c')
  expect(behind(copies).nodes).toEqual(['c'])
})
