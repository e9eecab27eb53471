import { expect, it } from 'vitest'
import { Replica } from '../../../../../src/engines/embedded/replication/raft/replica.ts'
import { StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { Driver, isReceiving, OPTIONS, only } from '../driver.ts'
import { append, at, entries, hello, STORE_ID, snapshot, term, voter } from '../peer-messages.ts'
import { type DrivenVoter, startVoter, vote } from '../raft/driven-voter.ts'

const MEMBERS = ['a', 'b', 'c']

function stored(key: string, version: string, bytes: Uint8Array | number = Buffer.of(1)): StoredEntry {
  return new StoredEntry(OPTIONS.reader, key, at(version), bytes, undefined, undefined)
}

/** Starts a member whose disk has a snapshot, and no log. */
function startFrom(self: string, lastIncluded: string, values: StoredEntry[]): DrivenVoter {
  const options = { self, client: `${self}#1`, members: MEMBERS, minComparedBytes: 0, comparedPerTurn: 1 }
  const driver = new Driver(new Replica({ ...OPTIONS, ...options }))
  const entries = new Map(values.map((entry) => [entry.key, entry]))
  const configuration = { sets: [MEMBERS.map((name) => voter(name))], isFixed: true }
  const header = { configuration, lastPersistent: at(lastIncluded) }
  const state = { lastIncluded: at(lastIncluded), entries, vector: [at(lastIncluded)], sessions: [], header }
  const copy = { storeId: STORE_ID, replaces: [], ids: [self], client: '' }
  driver.replica.lineage.restore({ meta: { currentTerm: term('1b'), copy }, state, entries: [] })
  for (const peer of MEMBERS) if (peer !== self) driver.receive(peer, hello(peer))
  driver.tick(0)
  return driver
}

it('a follower whose entries were trimmed receives only the differences, as long as both sides run while they are busy', () => {
  const shared = Array.from({ length: 60 }, (_, i) => stored(`same${i}`, '1b:1'))
  const a = startFrom('a', '1b:9', [...shared, stored('changed', '1b:8'), stored('added', '1b:9')])
  const c = startFrom('c', '1b:3', [...shared, stored('changed', '1b:2'), stored('deleted', '1b:3')])
  a.tick(3000)
  let toFollower = [true, false].flatMap((preVote) => a.receive('b', vote('2a', { preVote })))

  const parts: string[][] = []
  let wasTransferring = false
  const whileBusy = (driver: DrivenVoter) => {
    const sent: ReturnType<DrivenVoter['flush']> = []
    for (let turn = 0; turn < 100 && driver.replica.busy; turn++) sent.push(...driver.flush())
    return sent
  }
  for (let round = 0; round < 20; round++) {
    parts.push(...only('differences', toFollower).map(({ entries }) => entries.map(({ key }) => key)))
    const replies = [...toFollower.flatMap((it) => (it.to === 'c' ? c.receive('a', it) : [])), ...whileBusy(c)]
    if (isReceiving(c.replica.follower.receiver)) wasTransferring = true
    // A reply to an earlier comparison must not end this one.
    const stale = a.receive('c', { kind: 'compare-reply', id: 99, step: { kind: 'abandon', reason: 'interrupted' } })
    toFollower = [...stale, ...replies.flatMap((it) => (it.to === 'a' ? a.receive('c', it) : [])), ...whileBusy(a)]
  }

  const contents = ({ replica }: DrivenVoter) =>
    replica.table
      .values()
      .map(({ key, version }) => `${key} ${version}`)
      .sort()
  expect([parts, contents(c)]).toEqual([[['changed', 'added']], contents(a)])
  expect([wasTransferring, isReceiving(c.replica.follower.receiver)]).toEqual([true, false])
})

it('a snapshot is announced with its sender, and keeps the later entries that the follower has acknowledged', () => {
  const a = startVoter()
  a.receive('b', append('1b', '1b:3', { entries: entries('1b:4', '1b:5') }))
  a.replica.receive('b', snapshot('1b', '1b:4', { entries: [stored('k', '1b:4')] }), a.now)
  const replaced = a.replica.actions.find((action) => action.kind === 'replaced')
  expect([replaced?.changes.next().value, a.replica.log.last]).toMatchObject([{ key: 'k', source: 'b' }, at('1b:5')])
})

it('a snapshot that is older than the table is not installed', () => {
  const a = startFrom('a', '1b:9', [stored('k', '1b:9')])
  a.receive('b', snapshot('1b', '1b:5'))
  expect([a.replica.table.size, a.replica.table.lastApplied]).toEqual([1, at('1b:9')])
})

it('a disk needs the full state once the log has been trimmed beyond what it has', () => {
  const a = startVoter({ bounds: { entries: 1, bytes: 1 << 20 } })
  a.failDisk()
  a.receive('b', append('1b', '1b:3', { entries: entries('1b:4', '1b:5', '1b:6'), commitIndex: 6 }))
  expect(a.replica.persistence.backlogBytes).toBe(Number.POSITIVE_INFINITY)
})

it('a disk that has never saved an entry needs the full state', () => {
  const a = new Driver(new Replica({ ...OPTIONS, members: MEMBERS }))
  a.failDisk()
  expect(a.replica.persistence.backlogBytes).toBe(Number.POSITIVE_INFINITY)
})
