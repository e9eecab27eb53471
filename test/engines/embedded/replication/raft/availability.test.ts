import { describe, expect, it, vi } from 'vitest'
import { ephemeralLifetime } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { Replica } from '../../../../../src/engines/embedded/replication/raft/replica.ts'
import { ROLE_PREFIX } from '../../../../../src/store/engine/role-rules.ts'
import { ownerId } from '../../../../../src/store/engine/stored-entry.ts'
import { termLeader } from '../../../../../src/store/engine/version.ts'
import { Driver, isReceiving, OPTIONS, only } from '../driver.ts'
import { append, appended, at, entries, hello, put, snapshot, term } from '../peer-messages.ts'
import { type DrivenVoter, startLeader, startVoter, vote } from './driven-voter.ts'

function without(a: DrivenVoter, ...peers: string[]): DrivenVoter {
  for (const peer of peers) a.disconnect(peer)
  return a
}

describe('the reason why a node is not ready', () => {
  it('names the absent voters if there is no quorum', () => {
    expect(without(startVoter(), 'b', 'c').replica.status.missing).toMatch(
      /^there is no quorum without b, c\. .*store recover/,
    )
  })

  it('is the same whatever the order of the voters, so that the stores share one alarm', () => {
    const { replica } = without(startVoter(), 'b', 'c')
    const { configuration } = replica.voters
    replica.voters.update({ ...configuration, sets: configuration.sets.map((set) => set.toReversed()) })
    expect(replica.status.missing).toMatch(/^there is no quorum without b, c\./)
  })

  it('is that a new store needs all members', () => {
    const empty = new Driver(new Replica({ ...OPTIONS, members: ['a', 'b', 'c'] }))
    empty.receive('b', hello('b', { storeId: undefined }))
    expect(empty.replica.status.missing).toMatch(/^waiting for c: a store without data/)
  })

  it('is absent if the node only needs an election, until that has taken a lease', () => {
    const a = without(startVoter(), 'c')
    expect(a.replica.status.missing).toBeUndefined()
    a.wait(5000)
    expect(a.replica.status.missing).toMatch(
      /^there is no quorum, because the voter b is connected, but does not respond\./,
    )
  })

  it('names the last leader if only this node has lost it', () => {
    const a = without(startVoter(), 'b')
    a.wait(5000)
    expect(a.replica.status.missing).toMatch(/^this node is not connected to b/)
  })

  it('names a node with another history', () => {
    const a = without(startVoter(), 'c')
    a.receive('b', hello('b', { storeId: 'other' }))
    expect(a.replica.status.missing).toMatch(/no quorum without b, c.* b has another history/)
  })

  it('does not advise a recovery while this node is joining a recovered store', () => {
    const a = without(startVoter(), 'c')
    const recovered = { storeId: 'recovered', replaces: [a.replica.storeId] }
    a.receive('b', hello('b', recovered))
    expect(a.replica.status.missing).toBe('it has been recovered, and this node has yet to join it')

    a.replica.copy.enter(recovered)
    a.disconnect('b')
    expect(a.replica.status.missing).toBe('it has been recovered, and this node has yet to join it')
    a.wait(5000)
    expect(a.replica.status.missing).toMatch(/^there is no quorum without/)
  })
})

it.each([
  [[], []],
  [['c'], ['1 ERR_STORE_DISK']],
])(
  'a member with a failed disk rejects writes if the others are no majority without it (absent: %j)',
  (absent, outcomes) => {
    const a = without(startVoter(), ...absent)
    a.failDisk()
    a.submit(put('x'))
    expect(a.outcomes).toEqual(outcomes)
  },
)

describe('a follower', () => {
  it('tells the leader at once when its disk fails, and acknowledges each snapshot', () => {
    const a = startVoter()
    a.receive('b', append('1b', '1b:3'))
    expect(only('appended', a.receive('b', snapshot('1b', '1b:1')))).toMatchObject([{ matchIndex: 3 }])
    expect(only('appended', a.receive('b', snapshot('1b', '1b:9'))).at(-1)).toMatchObject({ hint: 9 })
    expect(only('appended', a.failDisk())).toMatchObject([{ isStoring: false }])
    a.disconnect('b')
    expect(only('appended', a.repairDisk())).toEqual([])
  })

  it('stays with its leader when another member disconnects', () => {
    const a = startVoter()
    a.receive('b', append('1b', '1b:3'))
    expect(only('vote-request', without(a, 'c').wait(2000))).toEqual([])
  })

  it('is not ready under a leader that accepts no writes', () => {
    const a = startVoter()
    a.receive('b', append('1b', '1b:3', { acceptsWrites: false }))
    expect(a.replica.status.ready).toBe(false)
  })

  it.each<[string, (a: DrivenVoter) => unknown]>([
    ['its leader disconnects', (a) => a.disconnect('b')],
    ['another leader appears', (a) => a.receive('c', append('2c', '1b:3'))],
    ['it is elected', (a) => [a.wait(5000), a.receive('c', vote('2a', { preVote: true })), a.receive('c', vote('2a'))]],
  ])('drops a partial snapshot when %s', (_name, event) => {
    const a = startVoter()
    a.receive('b', snapshot('1b', '1b:9', { last: undefined }))
    expect(isReceiving(a.replica.follower.receiver)).toBe(true)
    event(a)
    expect(isReceiving(a.replica.follower.receiver)).toBe(false)
  })

  it('compares its table only with the current leader', () => {
    const a = startVoter({}, { currentTerm: term('2c') })
    const step = { kind: 'start', vector: [at('1b:2')], seed: 1 } as const
    const replies = (inTerm: string) =>
      only('compare-reply', a.receive(termLeader(term(inTerm)), { kind: 'compare', term: term(inTerm), id: 1, step }))
    expect(replies('1b')).toEqual([])
    expect(replies('2c')).not.toEqual([])
  })

  it('is not cut off from its peers by the limit on term jumps, however high its own term is', () => {
    const a = startVoter({}, { currentTerm: term(`${2 ** 27}b`) })
    a.receive('b', append(`${2 ** 27}b`, '1b:3'))
    expect(a.replica.loader).toBe('b')
  })
})

describe('a leader', () => {
  it('stops replicating to a node that has disconnected, and ignores that node for quiet periods', () => {
    const a = without(startLeader(), 'c')
    a.receive('x', hello('x'))
    a.receive('x', appended(4, a.now))
    expect(
      only('append', a.tick(2000))
        .map(({ to }) => to)
        .sort(),
    ).toEqual(['b', 'x'])
    expect(a.replica.isQuiet(a.now)).toBe(false)
    a.receive('b', appended(4, a.now))
    expect(a.replica.isQuiet(a.now)).toBe(true)
  })

  it('does not revoke a role early because of a connection that is older than the role, whose holder it has never met', () => {
    const [a, key] = [startVoter(), `${ROLE_PREFIX}mailer\0c#2`]
    const operation = put(key, ephemeralLifetime(ownerId('c#2')))
    a.receive(
      'b',
      append('1b', '1b:3', { entries: entries('1b:4').map((it) => ({ ...it, operation })), commitIndex: 4 }),
    )
    a.disconnect('b')
    a.wait(250)
    for (const preVote of [true, false]) a.receive('c', vote('2a', { preVote }))

    const wait = (durationMs: number) =>
      a.wait(durationMs, () => a.receive('c', appended(a.replica.log.last.sequence, a.now)))
    wait(5500)
    expect(a.replica.read(key)).toBeDefined()
    wait(10_000)
    expect(a.replica.read(key)).toBeUndefined()
  })

  it('releases the snapshot that it is sending when it steps down', () => {
    const a = startLeader({ bounds: { entries: 1, bytes: 1 } })
    for (let key = 0; key < 20; key++) a.submit(put(`${key}`, { bytes: new Uint8Array(64 * 1024) }))
    for (const peer of ['b', 'c']) a.receive(peer, appended(a.replica.log.last.sequence, a.now))
    const snapshots = vi.spyOn(a.replica.table, 'snapshot')
    a.receive('x', hello('x'))
    a.receive('x', appended(0, a.now, { matchIndex: undefined }))

    const close = vi.spyOn(snapshots.mock.results[0]?.value, 'close')
    without(a, 'b', 'c')
    expect(close).toHaveBeenCalled()
  })

  it('compares a large table over several turns, without waiting for ticks', () => {
    const a = startLeader({ bounds: { entries: 1, bytes: 1 }, minComparedBytes: 0, comparedPerTurn: 1 })
    for (const key of 'stuvwxyz') a.submit(put(key))
    for (const peer of ['b', 'c']) a.receive(peer, appended(a.replica.log.last.sequence, a.now))
    a.receive('x', hello('x'))
    const id = only('compare', a.receive('x', appended(1, a.now, { matchIndex: undefined })))[0]?.id as number
    a.receive('x', { kind: 'compare-reply', id, step: { kind: 'accept', vector: [at('1b:1')] } })
    expect(a.replica.busy).toBe(true)
  })

  it('removes expired values', () => {
    const a = startLeader()
    a.submit(put('x', { ttl: 100 }))
    a.receive('b', appended(5, a.now))
    expect(a.replica.table.size).toBe(1)
    a.wait(2000, () => a.receive('b', appended(a.replica.log.last.sequence, a.now)))
    expect(a.replica.table.size).toBe(0)
  })

  it('acknowledges an `all` write when the last member has stored it', () => {
    const a = startLeader()
    a.submit(put('x'), { durability: 'all' })
    a.receive('b', appended(5, a.now))
    expect(a.outcomes).toEqual([])
    a.receive('c', appended(5, a.now))
    expect(a.outcomes).toEqual(['1 settled'])
  })

  it('refuses an `all` write at once if the disk of a member is not working', () => {
    const a = startLeader()
    a.replica.quota = { ...a.replica.quota, failedMember: 'c' }
    a.submit(put('x'), { durability: 'all' })
    expect(a.actions.findLast(({ kind }) => kind === 'refused')).toMatchObject({
      message: expect.stringContaining('disk of c'),
    })
  })

  it('confirms a read without a round if the reader completes the majority', () => {
    const { replica } = startLeader()
    replica.readIndexFor('b', { term: term('2a') })
    expect(replica.busy).toBe(false)
  })
})
