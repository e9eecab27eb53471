import { describe, expect, it } from 'vitest'
import { ephemeralLifetime } from '../../../../../src/engines/embedded/replication/log/log.ts'
import {
  type LeaseRequest,
  type LeaseVerdict,
  MAX_TERM_JUMP,
} from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { ROLE_PREFIX } from '../../../../../src/store/engine/role-rules.ts'
import { ownerId } from '../../../../../src/store/engine/stored-entry.ts'
import { only } from '../driver.ts'
import { append, appended, at, entries, hello, put, snapshot } from '../peer-messages.ts'
import { type DrivenVoter, startLeader, startVoter } from '../raft/driven-voter.ts'

function startFollower(...options: Parameters<typeof startVoter>): DrivenVoter {
  const a = startVoter(...options)
  a.receive('b', append('1b', '1b:3', { commitIndex: 3 }))
  return a
}

describe('a replica', () => {
  it.each([
    ['has said goodbye', { kind: 'bye' } as const],
    ['has incompatible options', hello('b', { loader: ['x'] })],
    ['has sent an impossible term', append(`${MAX_TERM_JUMP + 2}b`, '1b:3')],
  ])('ignores a peer that %s', (_name, message) => {
    const a = startFollower()
    a.receive('b', message)
    a.receive('b', append('1b', '1b:3', { entries: entries('1b:4') }))
    expect([a.replica.nodes, a.replica.loader, a.replica.log.last]).toEqual([['c'], undefined, at('1b:3')])
  })

  it('treats a hello from a new process of its leader as the loss of that leader', () => {
    const a = startFollower()
    a.receive('b', { ...hello('b'), client: 'b#2' })
    expect([a.replica.loader, a.replica.isConnected('b')]).toEqual([undefined, true])
  })

  it('that leads steps down before it handles anything that follows the end of its lease', () => {
    const [receiving, writing] = [startLeader(), startLeader()]
    for (const a of [receiving, writing]) a.now += 4500
    receiving.receive('b', appended(4, receiving.now))
    writing.submit(put('x'))
    expect([receiving.replica.acceptsWrites, writing.replica.log.last.sequence]).toEqual([false, 4])
  })

  it('does not acknowledge the replacement of a saved entry until it has saved that too', () => {
    const a = startVoter()
    a.receive('c', append('2c', '1b:2', { termStart: 3 }))
    a.isDiskSlow = true
    expect(a.receive('c', append('2c', '1b:2', { termStart: 3, entries: entries('2c:3') }))).toMatchObject([
      { matchIndex: 2 },
    ])
    expect(a.actions.findLast(({ kind }) => kind === 'save')).toMatchObject({ entries: entries('2c:3') })
    expect(a.completeSave()).toMatchObject([{ matchIndex: 3 }])
  })

  it('can end a disk fault by saving only the entries that the disk lacks', () => {
    const a = startFollower()
    a.failDisk()
    a.receive('b', append('1b', '1b:3', { entries: entries('1b:4') }))
    expect(a.replica.persistence.backlogBytes).toBeLessThan(Number.POSITIVE_INFINITY)
    a.replica.persistence.resume()
    expect(a.flush().at(-1)).toMatchObject({ isStoring: true, matchIndex: 4 })
    expect(a.actions).toContainEqual(
      expect.objectContaining({ kind: 'save', state: undefined, entries: entries('1b:4') }),
    )
  })

  it('must rewrite its whole state if a snapshot has replaced it during a disk fault', () => {
    const a = startFollower()
    a.failDisk()
    a.receive('b', snapshot('1b', '1b:9'))
    expect(a.replica.persistence.backlogBytes).toBe(Number.POSITIVE_INFINITY)
  })

  it('installs no snapshot that lacks a part, and no differences without a comparison', () => {
    const a = startFollower()
    a.receive('b', snapshot('1b', '1b:9', { last: undefined }))
    a.receive('b', snapshot('1b', '1b:9', { index: 2 }))
    a.receive('b', { ...snapshot('1b', '1b:9', { id: 2 }), kind: 'differences' })
    expect(a.replica.table.lastApplied).toEqual(at('1b:3'))
  })

  it('records the deletions of its leased keys, and the snapshots that may hide one', () => {
    const a = startFollower()
    const lease = { hasSeenDeletion: false }
    a.replica.leasedKeys.set('k', lease)
    const deletion = entries('1b:4').map((entry) => ({ ...entry, operation: put('k', { bytes: undefined }) }))
    a.receive('b', append('1b', '1b:3', { entries: deletion, commitIndex: 4 }))
    expect(lease.hasSeenDeletion).toBe(true)

    const { logGaps } = a.replica
    a.receive('b', snapshot('1b', '1b:9'))
    expect(a.replica.logGaps).toBeGreaterThan(logGaps)
  })
})

describe('a write', () => {
  it('is resent to a new leader in its original order, with a fresh window', () => {
    const a = startFollower({ limits: { requests: 4, requestBytes: 1 << 20, leases: 10 } })
    for (const key of ['x', 'y', 'z']) a.submit(put(key))
    expect([2, 3].map((request) => a.replica.requests.hasSent(request))).toEqual([true, false])
    expect(only('submit', a.receive('c', append('2c', '1b:3')))).toMatchObject([
      { to: 'c', requests: [{ request: 1 }, { request: 2 }] },
    ])
  })

  it('that its caller has given up on is never sent, and frees its place in the window', () => {
    const a = startFollower({ limits: { requests: 2, requestBytes: 1 << 20, leases: 10 } })
    for (const key of ['x', 'y', 'z']) a.submit(put(key))
    for (const request of [2, 1]) a.replica.requests.forget(request)
    expect(only('submit', a.flush())).toMatchObject([{ requests: [{ request: 3 }] }])
  })

  it('is acknowledged if it arrives as part of a snapshot', () => {
    const a = startFollower()
    for (const key of ['x', 'y']) a.submit(put(key))
    const outcome = { version: at('1b:4'), changed: [true], refused: undefined }
    const last = { vector: [at('1b:9')], sessions: [{ client: 'a#1', floor: 1, outcomes: [[1, outcome] as const] }] }
    a.receive('b', snapshot('1b', '1b:9', { last }))
    expect(a.outcomes).toEqual(['1 settled'])
  })

  it('fails at once without a majority, unless the node is still looking for its peers', () => {
    const a = startVoter()
    for (const peer of ['b', 'c']) a.disconnect(peer)
    a.replica.isSearching = true
    a.submit(put('x'))
    expect(a.outcomes).toEqual([])
    a.replica.isSearching = false
    a.flush()
    expect(a.outcomes).toEqual(['1 ERR_NO_QUORUM'])
  })
})

describe('a lease request', () => {
  const request: LeaseRequest = {
    kind: 'lease-request',
    request: 1,
    key: 'k',
    hold: 1000,
    newerThan: undefined,
    wait: true,
  }
  const reports = (a: DrivenVoter) => a.actions.filter(({ kind }) => kind.startsWith('lease'))
  const answer = (a: DrivenVoter, verdict: LeaseVerdict) =>
    a.receive('b', { kind: 'lease-answer', request: 1, answer: verdict })

  function startAsking(): DrivenVoter {
    const a = startFollower()
    a.replica.requests.requestLease(request)
    expect([a.flush(), a.flush()]).toMatchObject([[{ kind: 'lease-request' }], []])
    return a
  }

  it('is answered with a value only once this node has applied that value', () => {
    const a = startAsking()
    answer(a, { kind: 'value', version: at('1b:4') })
    expect(reports(a)).toEqual([])
    a.receive('b', append('1b', '1b:3', { entries: entries('1b:4'), commitIndex: 4 }))
    expect([reports(a), a.replica.requests.isEmpty]).toMatchObject([[{ verdict: { kind: 'value' } }], true])
  })

  it("is resent to a new leader, and its predecessor's answer is void", () => {
    const a = startAsking()
    answer(a, { kind: 'value', version: at('1b:4') })
    const sent = a.receive('c', append('2c', '1b:3', { entries: entries('2c:4'), commitIndex: 4 }))
    expect([only('lease-request', sent), reports(a)]).toMatchObject([[{ to: 'c' }], []])
  })

  it('that is cancelled tells the leader, and ignores a grant that was on its way', () => {
    const a = startAsking()
    a.replica.endLease(1, undefined, a.now)
    expect(a.flush()).toMatchObject([{ kind: 'lease-end' }])
    answer(a, { kind: 'granted', expected: 'absent' })
    expect(reports(a)).toEqual([])
  })

  it('that is granted is good for one write', () => {
    const a = startAsking()
    answer(a, { kind: 'granted', expected: 'absent' })
    for (let count = 0; count < 2; count++) a.submit(put('k'), { lease: 1 })
    expect(a.outcomes).toEqual(['2 ERR_COMPUTE_TIMEOUT'])
  })

  it('that is granted reports its loss, and then allows no write', () => {
    const a = startAsking()
    answer(a, { kind: 'granted', expected: 'absent' })
    a.receive('b', { kind: 'lease-lost', request: 1 })
    expect([reports(a), a.replica.requests.isEmpty]).toMatchObject([[{ kind: 'lease' }, { kind: 'lease-lost' }], true])
    expect(a.submit(put('k'), { lease: 1 })).toEqual([])
  })
})

describe('a replica reports', () => {
  it('a peer with other options, and answers nothing', () => {
    const a = startFollower()
    expect(a.receive('x', { ...hello('x', { loader: ['x'] }), wantsReply: true })).toEqual([])
    expect(a.actions.at(-1)).toMatchObject({
      kind: 'incompatible',
      peer: 'x',
      reason: expect.stringContaining('`loader`'),
    })
  })

  it('each change of leader, with the leader that it lost and why', () => {
    const a = startFollower()
    a.disconnect('b')
    a.receive('c', append('2c', '1b:3'))
    const lost = { name: 'b', reason: 'disconnected' }
    expect(a.actions.filter(({ kind }) => kind === 'leader')).toEqual([
      { kind: 'leader', name: 'b', lost: undefined },
      { kind: 'leader', name: undefined, lost },
      { kind: 'leader', name: 'c', lost },
    ])
  })

  it('the node from which a change came', () => {
    const a = startFollower()
    a.receive(
      'c',
      append('2c', '1b:3', { entries: entries('2c:4').map((it) => ({ ...it, operation: put('k') })), commitIndex: 4 }),
    )
    expect(a.actions).toContainEqual({ kind: 'change', change: expect.objectContaining({ key: 'k', source: 'c' }) })
  })

  it('why its disk does not work, until the last fault is over', () => {
    const a = startFollower()
    a.replica.diskFailed(a.now, 'failed', 'no space')
    expect(a.replica.diskRefusal?.message).toBe('a cannot write to its disk: no space')
    a.repairDisk()
    expect(a.replica.diskRefusal).toBeUndefined()
  })

  it('to all peers that it is closing', () => {
    const a = startFollower()
    a.replica.close()
    expect(only('bye', a.flush())).toMatchObject([{ to: 'b' }, { to: 'c' }])
  })
})

it("a leader revokes a peer's role as soon as that peer says goodbye", () => {
  const a = startLeader()
  const key = `${ROLE_PREFIX}lock\0c#1`
  a.submit(put(key, ephemeralLifetime(ownerId('c#1'))))
  a.receive('b', appended(5, a.now))
  a.receive('c', { kind: 'bye' })
  expect(a.replica.log.entry(6)?.operation).toMatchObject({ kind: 'expire', expired: [{ key }] })
})

it('a sole member commits a write in the turn in which its disk has saved it', () => {
  const a = startVoter({ members: ['a'] })
  a.wait(4000)
  a.isDiskSlow = true
  a.submit(put('k'))
  const { id } = a.actions.findLast(({ kind }) => kind === 'save') as { id: number }
  a.replica.saved(id, a.now)
  expect(a.replica.read('k')).toBeDefined()
})

it('a follower sends the end of a lease only if its leader knows of that lease', () => {
  const a = startFollower()
  a.replica.requests.requestLease({
    kind: 'lease-request',
    request: 1,
    key: 'k',
    hold: 1,
    newerThan: undefined,
    wait: true,
  })
  a.replica.endLease(1, undefined, a.now)
  expect(a.flush()).toEqual([])
})

it.each<[string, (replica: DrivenVoter['replica'], now: number) => void]>([
  ['a message', (replica, now) => replica.receive('c', { kind: 'used', keys: [] }, now)],
  ['a disconnection', (replica, now) => replica.peerDown('c', now)],
  ['a completed save', (replica, now) => replica.saved(0, now)],
  ['a disk fault', (replica, now) => replica.diskFailed(now)],
  ['a rewrite of the disk', (replica, now) => replica.saveSnapshot(now)],
  ['the end of a lease', (replica, now) => replica.endLease(1, undefined, now)],
])('%s is handled at its own time, and not at that of the last tick', (_name, handle) => {
  const { replica } = startFollower()
  handle(replica, 100)
  expect(replica.now).toBe(100)
})

it('a `local` write is acknowledged once it is committed, which makes room for the next write in the same turn', () => {
  const a = startFollower({ limits: { requests: 2, requestBytes: 1 << 20, leases: 1 } })
  for (const key of ['k', 'next']) a.submit(put(key), { durability: 'local' })
  const own = entries('1b:4').map((it) => ({ ...it, client: 'a#1', request: 1, operation: put('k') }))
  a.receive('b', append('1b', '1b:3', { entries: own, commitIndex: 3 }))
  expect(a.outcomes).toEqual([])

  const sent = a.receive('b', append('1b', '1b:4', { commitIndex: 4 }))
  expect([a.outcomes, only('submit', sent)]).toMatchObject([['1 settled'], [{ requests: [{ request: 2 }] }]])
})

it('a late save does not end a disk fault, and a second fault is not announced again', () => {
  const a = startFollower()
  a.failDisk()
  a.replica.saved(1, a.now)
  expect([a.flush(), a.failDisk()]).toEqual([[], []])
})

it('a lease that ends while there is no leader is not reported to anyone', () => {
  const a = startFollower()
  a.replica.requests.requestLease({
    kind: 'lease-request',
    request: 1,
    key: 'k',
    hold: 1,
    newerThan: undefined,
    wait: true,
  })
  a.flush()
  a.receive('b', { kind: 'lease-answer', request: 1, answer: { kind: 'granted', expected: 'absent' } })
  a.disconnect('b')
  a.replica.endLease(1, undefined, a.now)
  expect(a.flush()).toEqual([])
})

it('a write fails with the reason if no node in the `loader` option is connected', () => {
  const a = startVoter({ voters: ['a', 'b', 'c'], loader: ['x', 'y'] })
  a.wait(2000)
  a.submit(put('k'))
  expect(a.actions.at(-1)).toMatchObject({
    code: 'ERR_NO_LOADER',
    message: 'no node that can be loader is connected: x, y',
  })
})

it('a hello is answered only on request, and the answer asks for none', () => {
  const a = startFollower()
  const answers = [false, true].map((wantsReply) => only('hello', a.receive('c', { ...hello('c'), wantsReply })))
  expect(answers).toMatchObject([[], [{ wantsReply: false }]])
})

it('a leader starts replicating to the new process of a follower', () => {
  const a = startLeader()
  expect(only('append', a.receive('c', { ...hello('c'), client: 'c#2' }))).toContainEqual(
    expect.objectContaining({ to: 'c', entries: [], canWait: false }),
  )
})
