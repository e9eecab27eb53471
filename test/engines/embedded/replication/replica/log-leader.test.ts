import { describe, expect, it, vi } from 'vitest'
import { ephemeralLifetime, type Increment } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { LeaseRequest, Request, Submit } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { keepExpiryMarkers } from '../../../../../src/engines/embedded/replication/replica/relative-writes.ts'
import { decode, encode } from '../../../../../src/erlang/term/index.ts'
import type { Put } from '../../../../../src/store/engine/engine.ts'
import { ownerId } from '../../../../../src/store/engine/stored-entry.ts'
import { only } from '../driver.ts'
import { append, appended, at, entries, hello, put } from '../peer-messages.ts'
import { type DrivenVoter, startCandidate, startLeader, startVoter, vote } from '../raft/driven-voter.ts'

const INCREMENT: Increment = { kind: 'increment', key: 'n', by: 1, ttl: undefined, stale: 0 }
const LEASE: LeaseRequest = {
  kind: 'lease-request',
  request: 1,
  key: 'k',
  hold: 1000,
  newerThan: undefined,
  wait: true,
}

function submit(more: Partial<Request> = {}): Submit {
  return {
    kind: 'submit',
    requests: [{ client: 'b#1', request: 1, floor: 1, operation: put('k'), all: false, ...more }],
  }
}

function commit(a: DrivenVoter) {
  return a.receive('b', appended(a.replica.log.last.sequence, a.now))
}

describe('a leader', () => {
  it('appends a request once, even if it is resent before it is committed', () => {
    const a = startLeader()
    for (let copy = 0; copy < 2; copy++) a.receive('b', submit())
    expect(a.replica.log.last.sequence).toBe(5)
  })

  it("ignores a request that names another node's client", () => {
    const a = startLeader()
    a.receive('c', submit())
    expect(a.replica.log.last.sequence).toBe(4)
  })

  it('that may not accept writes appends none, and confirms no read', () => {
    const a = startLeader({ loader: ['c'] })
    a.receive('b', submit())
    expect(a.replica.log.last.sequence).toBe(4)
    expect(a.replica.readIndexFor('b', { term: a.replica.leaderTerm })).toBeUndefined()
  })

  it("builds on its predecessor's uncommitted writes, and does not append them again when they are resent", () => {
    const a = startVoter()
    const origin = {
      client: 'b#1',
      request: 1,
      floor: 1,
      operation: put('n', { bytes: encode(1), expected: 'absent' }),
    }
    a.receive('b', append('1b', '1b:3', { entries: entries('1b:4').map((entry) => ({ ...entry, ...origin })) }))
    a.tick(6000)
    for (const preVote of [true, false]) a.receive('b', vote('2a', { preVote }))
    a.receive('b', appended(4, a.now))

    a.receive('b', submit({ operation: INCREMENT }))
    a.submit(INCREMENT)
    expect(a.replica.log.last.sequence).toBe(6)
    commit(a)
    expect(decode(a.replica.read('n')?.bytes as Uint8Array)).toBe(2)
  })

  it('does not build on a resent write that was already applied', () => {
    const a = startLeader()
    a.receive('b', submit({ operation: put('n', { bytes: encode(10) }) }))
    a.submit(INCREMENT)
    commit(a)
    a.receive('b', submit({ operation: put('n', { bytes: encode(10) }) }))
    a.submit(INCREMENT)
    commit(a)
    expect(decode(a.replica.read('n')?.bytes as Uint8Array)).toBe(12)
  })

  it.each([
    ['memory', { full: 'no memory' }],
    ['disk space', { quota: { bytes: 0, reason: 'no space' } }],
  ])('that is short of %s refuses new data, but not a resent write that it has applied', (_name, shortage) => {
    const a = startLeader()
    a.receive('b', submit())
    a.submit(put('k', { bytes: undefined }))
    commit(a)
    Object.assign(a.replica, shortage)
    expect(only('refused', a.receive('b', submit()))).toEqual([])
    expect(only('refused', a.receive('b', submit({ request: 2 })))).toMatchObject([{ request: 2 }])
  })

  it.each([
    ['committed', 4],
    ['uncommitted', 3],
  ])("refuses a resent write if its predecessor's %s entries have a later one instead", (_name, commitIndex) => {
    const a = startVoter()
    const later = entries('1b:4').map((it) => ({ ...it, client: 'b#1', request: 2, floor: 1, operation: put('k') }))
    a.receive('b', append('1b', '1b:3', { entries: later, commitIndex }))
    a.tick(6000)
    for (const preVote of [true, false]) a.receive('b', vote('2a', { preVote }))
    a.receive('b', appended(4, a.now))

    const sent = [1, 2, 3].flatMap((request) => a.receive('b', submit({ request, isResent: true })))
    expect(only('refused', sent)).toMatchObject([{ request: 1, code: 'ERR_STORE_REFUSED' }])
  })

  it('refuses a resent write once it may have forgotten that it has applied it', () => {
    const a = startLeader()
    a.receive('b', submit({ operation: INCREMENT }))
    commit(a)
    const { table } = a.replica
    const others = Array.from({ length: 10_000 }, (_, n) => ({ client: `other#${n}`, floor: 0, outcomes: [] }))
    table.load({ ...table.state(), sessions: [...table.sessions(), ...others] })

    const refusals = only('refused', a.receive('b', submit({ operation: INCREMENT, isResent: true })))
    commit(a)
    expect(decode(a.replica.read('n')?.bytes as Uint8Array)).toBe(1)
    expect(refusals).toMatchObject([{ code: 'ERR_STORE_REFUSED' }])
    expect(only('refused', a.receive('b', submit({ request: 2 })))).toEqual([])
  })

  it('refuses a write under a fence that is not held, unless it has applied that write before', () => {
    const a = startLeader()
    a.receive('b', submit())
    commit(a)
    expect(only('refused', a.receive('b', submit({ fence: 7 })))).toEqual([])
    expect(only('refused', a.receive('b', submit({ fence: 7, request: 2 })))).toMatchObject([{ code: 'ERR_LOCK_LOST' }])
  })

  it("neither appends a node's later write nor confirms its read while an earlier write of that node is held", () => {
    const a = startLeader()
    a.replica.quota = { bytes: 1 << 20, reason: '' }
    const large = put('k', { bytes: new Uint8Array(100_000) })
    for (const [index, operation] of [large, large, put('k')].entries())
      a.receive('b', submit({ request: index + 1, operation }))
    expect(a.replica.log.last.sequence).toBe(5)
    expect(a.replica.readIndexFor('b', { term: a.replica.leaderTerm })).toBeUndefined()
  })

  it("refuses a peer's writes beyond its limit, until earlier ones are committed", () => {
    const a = startLeader({ limits: { requests: 1, requestBytes: 1 << 20, leases: 1 } })
    const refusalsOf = (request: number) => only('refused', a.receive('b', submit({ request })))
    expect([refusalsOf(1), refusalsOf(2)]).toMatchObject([[], [{ code: 'ERR_LIMIT' }]])
    commit(a)
    expect(refusalsOf(3)).toEqual([])
  })

  it('removes a value that was written under its predecessor when it expires', () => {
    const a = startVoter()
    const written = entries('1b:4').map((entry) => ({ ...entry, operation: put('k', { ttl: 6500 }) }))
    a.receive('b', append('1b', '1b:3', { entries: written, commitIndex: 4 }))
    a.tick(6000)
    for (const preVote of [true, false]) a.receive('b', vote('2a', { preVote }))
    commit(a)
    a.tick(500)
    commit(a)
    expect(a.replica.table.size).toBe(0)
  })

  it.each([
    ['a string', { bytes: encode('text') }],
    ['an ephemeral value', ephemeralLifetime(ownerId('a#1'))],
  ])('does not increment %s', (_name, value) => {
    const a = startLeader()
    a.submit(put('n', value))
    a.submit(INCREMENT)
    commit(a)
    expect(a.replica.read('n')?.version).toEqual(at('2a:5'))
  })

  it('keeps the expiry of a key for a write that asks for that, however late the write arrives', () => {
    const a = startLeader()
    for (const key of ['kept', 'renewed']) a.submit(put(key, { ttl: 10_000 }))
    const expiresAt = a.now + 10_000
    a.tick(500)

    const writes = ['kept', 'renewed'].map((key) => ({
      key,
      bytes: encode(2),
      ttl: 10_000,
      stale: 0,
      expected: undefined,
    }))
    const markers = keepExpiryMarkers([{ kind: 'put', keep: 'expiry' }, { kind: 'put' }] as Put[])
    a.submit({ kind: 'write', writes: [...writes, ...markers] })
    commit(a)
    expect(writes.map(({ key }) => a.replica.read(key)?.expiresAt)).toEqual([expiresAt, expiresAt + 500])
  })
})

describe('a compute lease', () => {
  function startWithWaiter(): DrivenVoter {
    const a = startLeader()
    for (const peer of ['c', 'b']) a.receive(peer, LEASE)
    return a
  }
  const granted = [{ to: 'b', answer: { kind: 'granted' } }]

  it('passes to the next waiter when its holder disconnects', () => {
    expect(only('lease-answer', startWithWaiter().disconnect('c'))).toMatchObject(granted)
  })

  it('passes on when it expires, and the late value is refused', () => {
    const a = startWithWaiter()
    expect(only('lease-answer', a.tick(1000))).toMatchObject(granted)
    const sent = a.receive('c', submit({ client: 'c#1', request: 2, lease: 1 }))
    expect(only('refused', sent)).toMatchObject([{ code: 'ERR_COMPUTE_TIMEOUT' }])
  })

  it('ends when its value is applied, and not when the write before it is', () => {
    const a = startWithWaiter()
    a.submit(put('k'))
    a.receive('c', submit({ client: 'c#1', request: 2, lease: 1 }))
    expect(only('lease-answer', a.receive('b', appended(5, a.now)))).toEqual([])
    expect(only('lease-answer', commit(a))).toMatchObject([{ to: 'b', answer: { version: at('2a:6') } }])
  })

  it('is not granted before the leader has applied what its predecessors committed', () => {
    const a = startCandidate()
    a.receive('b', vote('2a'))
    a.receive('b', appended(3, a.now))
    expect(only('lease-answer', a.receive('b', LEASE))).toEqual([])
    expect(only('lease-answer', commit(a))).toMatchObject(granted)
  })

  it('can be held and released by the leader itself', () => {
    const a = startLeader()
    a.replica.requests.requestLease(LEASE)
    a.flush()
    expect(a.receive('b', LEASE)).toEqual([])
    a.replica.endLease(1, undefined, a.now)
    expect(only('lease-answer', a.flush())).toMatchObject(granted)
  })
})

describe('a leader refuses', () => {
  it('a write to all members while one is missing, even its own', () => {
    const a = startLeader()
    a.disconnect('c')
    a.submit(put('k'), { durability: 'all' })
    expect([a.outcomes, a.replica.log.last.sequence]).toEqual([['1 ERR_NO_QUORUM'], 4])
  })

  it('the writes of a peer that exceed its limit while they are held', () => {
    const a = startCandidate({ limits: { requests: 1, requestBytes: 1 << 20, leases: 1 } })
    a.receive('b', vote('2a'))
    const refusals = [1, 2].flatMap((request) => only('refused', a.receive('b', submit({ request }))))
    expect(refusals).toMatchObject([{ request: 2, code: 'ERR_LIMIT' }])
  })

  it("none of its own writes because of the peers' limit, and none because it has many small uncommitted ones", () => {
    const a = startLeader({ limits: { requests: 1, requestBytes: 1 << 20, leases: 1 } })
    const operation = put('k')
    for (let request = 1; request <= 1100; request++)
      a.replica.requests.submit(request, operation, { durability: 'majority' })
    a.flush()
    expect([a.outcomes, a.replica.log.last.sequence]).toEqual([[], 1104])
  })

  it('writes once more than 1,000 uncommitted ones take more than 512 MiB', () => {
    const a = startLeader()
    const operation = put('k', { bytes: new Uint8Array(2 ** 20) })
    for (let request = 1; request <= 1002; request++)
      a.replica.requests.submit(request, operation, { durability: 'majority' })
    a.flush()
    expect(a.outcomes).toEqual(['1002 ERR_LIMIT'])
  })
})

it.each([
  ['gives a new key its lifetime', false, true, 1000],
  ['gives its lifetime to a key without one', true, false, 1000],
  ['leaves a key without a lifetime if it keeps the expiry', true, true, undefined],
])('an increment %s', (_name, exists, keepsExpiry, ttl) => {
  const a = startLeader()
  if (exists) a.submit(put('n'))
  a.submit({ ...INCREMENT, ttl: 1000, keepsExpiry })
  commit(a)
  expect(a.replica.read('n')?.expiresAt).toBe(ttl && a.now + ttl)
})

it('a new leader confirms no read until it has applied what its predecessors committed', () => {
  const a = startCandidate()
  a.receive('b', vote('2a'))
  const read = () => a.replica.readIndexFor('b', { term: a.replica.leaderTerm })
  expect(read()).toBeUndefined()
  commit(a)
  expect(read()).toEqual(at('2a:4'))
})

describe('with `lag`, a learner', () => {
  /** The member `a` leads, and `x` has caught up with it. */
  function startWithReader(): DrivenVoter {
    const a = startLeader({ lag: 5000 })
    a.receive('x', hello('x'))
    a.receive('x', appended(4, a.now))
    return a
  }
  const sentToReader = (sent: ReturnType<DrivenVoter['flush']>) =>
    only('append', sent).flatMap(({ to, entries }) =>
      to === 'x' ? entries.map(({ version }) => version.sequence) : [],
    )

  it('gets a plain write with the next heartbeat', () => {
    const a = startWithReader()
    expect([a.submit(put('k')), commit(a), a.tick(1000)].map(sentToReader)).toEqual([[], [], [5]])
  })

  it('gets a computed value as soon as it is committed', () => {
    const a = startWithReader()
    a.receive('b', LEASE)
    expect([a.receive('b', submit({ request: 2, lease: 1 })), commit(a)].map(sentToReader)).toEqual([[], [5]])
  })

  it('gets a value at once when it asks for that value', () => {
    const a = startWithReader()
    a.submit(put('k'))
    commit(a)
    expect(sentToReader(a.receive('x', { ...LEASE, key: 'other' }))).toEqual([])
    expect(sentToReader(a.receive('x', { ...LEASE, request: 2 }))).toEqual([5])
  })

  it('gets the removal of an ephemeral value as soon as it is committed, but not that of an expired value', () => {
    const a = startWithReader()
    a.submit(put('short', { ttl: 100 }))
    a.submit(put('owned', ephemeralLifetime(ownerId('a#1'))))
    commit(a)
    expect(sentToReader([...a.tick(100), ...commit(a)])).toEqual([])
    expect(sentToReader([...a.submit(put('owned', { bytes: undefined })), ...commit(a)])).toEqual([7, 8])
  })
})

it('the lease for a refresh expects the version that it replaces', () => {
  const a = startLeader()
  a.submit(put('k'))
  commit(a)
  const sent = a.receive('b', { ...LEASE, newerThan: at('2a:5') })
  expect(only('lease-answer', sent)).toMatchObject([{ answer: { kind: 'granted', expected: at('2a:5') } }])
})

it('a leader that steps down stops its snapshots, and forgets the owners of values', () => {
  const a = startLeader({ bounds: { entries: 0, bytes: 0 } })
  for (let key = 0; key < 20; key++) a.submit(put(`k${key}`, { bytes: new Uint8Array(70_000) }))
  a.submit(put('owned', ephemeralLifetime(ownerId('x#1'))))
  commit(a)
  const snapshots = vi.spyOn(a.replica.table, 'snapshot')
  a.receive('c', appended(0, a.now, { matchIndex: undefined }))
  const state = () => [snapshots.mock.results[0]?.value.done, a.replica.owners.hasAbsentOwners]
  expect(state()).toEqual([false, true])
  a.receive('b', append('3b', '2a:25'))
  expect(state()).toEqual([true, false])
})

it('a leader ignores the writes and lease requests of another store', () => {
  const a = startLeader()
  const { last } = a.replica.log
  a.receive('x', hello('x', { storeId: 'other' }))
  const sent = [...a.receive('x', submit({ client: 'x#1' })), ...a.receive('x', LEASE)]
  expect([sent, a.replica.log.last]).toEqual([[], last])
})

it('a leader keeps the requests that a follower sent just before its copy changed', () => {
  const a = startCandidate()
  a.receive('c', vote('2a'))
  a.receive('b', submit())
  a.receive('b', hello('b', { ids: ['b', 'inherited'] }))
  for (const index of [3, 5]) a.receive('b', appended(index, a.now))
  expect(a.replica.table.outcome('b#1', 1)).toBeDefined()
})

it('a consistent read on the leader asks the followers at once, rather than with the next heartbeat', () => {
  const a = startLeader()
  expect(a.replica.readIndexFor('a', {})).toBeUndefined()
  expect(only('append', a.flush())).toContainEqual(expect.objectContaining({ canWait: false }))
})

it('a follower whose message can wait does not hold up the others', () => {
  const a = startLeader({ lag: 5000 })
  a.receive('x', hello('x'))
  a.receive('x', appended(4, a.now))
  // The node with the latest request is served first.
  a.receive('x', submit({ client: 'x#1' }))
  commit(a)
  expect(
    only('append', a.submit(put('k')))
      .map(({ to }) => to)
      .sort(),
  ).toEqual(['b', 'c'])
})

it('without members, one write to all nodes in a turn makes a learner reply too', () => {
  const a = startLeader({ voters: ['a', 'b', 'c'] })
  a.receive('x', hello('x'))
  a.receive('x', appended(4, a.now))
  a.replica.requests.submit(1, put('x'), { durability: 'all' })
  a.submit(put('y'))
  a.receive('c', appended(5, a.now))
  commit(a)
  expect(a.outcomes).toEqual(['2 settled'])
  expect(a.actions).toContainEqual(
    expect.objectContaining({
      to: 'x',
      message: expect.objectContaining({ canWait: false, entries: [expect.anything()] }),
    }),
  )
  a.receive('x', appended(6, a.now))
  expect(a.outcomes).toEqual(['2 settled', '1 settled'])
})

it('a leader that may not accept writes has no housekeeping to do, so it lets its event loop rest', () => {
  const cache = { maxEntries: 0, maxBytes: 0, isExempt: () => false }
  const a = startVoter({ loader: ['c'], cache })
  const written = entries('1b:4').map((entry) => ({ ...entry, operation: put('k') }))
  a.receive('b', append('1b', '1b:3', { entries: written, commitIndex: 4 }))
  a.wait(6000)
  for (const preVote of [true, false]) a.receive('b', vote('2a', { preVote }))
  expect([a.replica.log.last, a.replica.busy]).toEqual([at('2a:5'), false])
})
