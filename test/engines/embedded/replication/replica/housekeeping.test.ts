/** @module-tag slow */
// What a replica does without being asked: eviction, expiry, trimming its log, and slowing down when it is idle.

import { setImmediate } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { describe, expect, it } from 'vitest'
import type { ReplicaOptions } from '../../../../../src/engines/embedded/replication/log/actions.ts'
import {
  ephemeralLifetime,
  type LogEntry,
  type Operation,
} from '../../../../../src/engines/embedded/replication/log/log.ts'
import { ownerId } from '../../../../../src/store/engine/stored-entry.ts'
import { only } from '../driver.ts'
import { append, appended, entries, put } from '../peer-messages.ts'
import { type DrivenVoter, startLeader, startVoter, vote } from '../raft/driven-voter.ts'

const CACHE = { maxEntries: 2, maxBytes: 1000, isExempt: () => false }
const LEASE = { kind: 'lease-request', request: 1, key: 'k', hold: 1000, newerThan: undefined, wait: true } as const

const commit = (a: DrivenVoter) => a.receive('b', appended(a.replica.log.last.sequence, a.now))
const keysOf = (a: DrivenVoter) => a.replica.table.values().map(({ key }) => key)

function putMany(count: number, ttl?: number): Operation {
  const bytes = new Uint8Array()
  const writes = Array.from({ length: count }, (_, i) => ({ key: `k${i}`, bytes, ttl, stale: 0, expected: undefined }))
  return { kind: 'write', writes }
}

function startFollower(operation: Operation, options?: Partial<ReplicaOptions>): DrivenVoter {
  const a = startVoter(options)
  a.receive('b', append('1b', '1b:3', { entries: entries('1b:4').map((it) => ({ ...it, operation })), commitIndex: 4 }))
  return a
}

describe('in a cache,', () => {
  it.each<[string, (a: DrivenVoter) => void, string[]]>([
    ['nothing', (a) => a.replica.read('missing'), ['k1', 'new']],
    ['a read on the leader', (a) => a.replica.read('k0'), ['k0', 'new']],
    ["a follower's report", (a) => a.receive('b', { kind: 'used', keys: ['k0'] }), ['k0', 'new']],
  ])('%s saves the oldest key from eviction', (_name, use, kept) => {
    const a = startLeader({ cache: CACHE })
    a.submit(putMany(2))
    commit(a)
    use(a)
    a.submit(put('new'))
    for (let round = 0; round < 2; round++) commit(a)
    expect(keysOf(a)).toEqual(kept)
  })

  it('a follower reports each read to its leader, if it has one', () => {
    const a = startFollower(put('k'), { cache: CACHE })
    const readAndReport = () => {
      a.replica.read('k')
      a.replica.reportReads()
      return only('used', a.flush())
    }
    for (let round = 0; round < 2; round++) expect(readAndReport()).toMatchObject([{ to: 'b', keys: ['k'] }])
    a.disconnect('b')
    expect(readAndReport()).toEqual([])
  })

  it('a new leader evicts what exceeds the limit once it has indexed a large table', () => {
    const a = startFollower(putMany(10_001), { cache: { ...CACHE, maxEntries: 10_000, maxBytes: 1e9 } })
    a.tick(6000)
    a.receive('b', vote('2a', { preVote: true }))
    a.replica.receive('b', vote('2a'), a.now)
    expect(a.replica.busy).toBe(true)
    a.flush()
    commit(a)
    expect([a.replica.busy, a.replica.table.size]).toEqual([false, 10_000])
  })

  it('a leader has work left as soon as a write takes it over the limit', () => {
    const a = startLeader({ cache: CACHE })
    a.submit(putMany(3))
    a.replica.receive('b', appended(5, a.now), a.now)
    expect(a.replica.busy).toBe(true)
  })

  it('only a write can be too large, and a shortage of memory blocks only what adds data', () => {
    const { replica } = startVoter({ cache: CACHE })
    expect(replica.tooLarge(put('k', { bytes: new Uint8Array(1000) }))).toContain('maxBytes')
    expect(replica.tooLarge({ kind: 'increment', key: 'k', by: 1, ttl: undefined, stale: 0 })).toBeUndefined()
    replica.full = 'no memory'
    expect([put('k'), put('k', { bytes: undefined })].map((it) => replica.tooLarge(it))).toEqual([
      'no memory',
      undefined,
    ])
  })
})

it('a leader removes a backlog of expired values batch by batch, without waiting for ticks', () => {
  const a = startLeader()
  a.submit(putMany(4001, 100))
  commit(a)
  a.tick(100)
  const { sequence } = a.replica.log.last
  a.receive('b', appended(sequence - 1, a.now))
  expect([a.replica.busy, a.replica.log.last.sequence]).toEqual([false, sequence])

  a.replica.receive('b', appended(sequence, a.now), a.now)
  expect(a.replica.busy).toBe(true)
  a.flush()
  commit(a)
  expect([a.replica.busy, a.replica.table.size]).toEqual([false, 0])
})

it.each<[string, boolean, Partial<ReplicaOptions>, (a: DrivenVoter) => void]>([
  ['nothing to do', true, { lease: 4000 }, () => {}],
  ['a short lease', false, { lease: 3999 }, () => {}],
  ['reads to report', false, { cache: CACHE }, () => {}],
  ['a pending write', false, {}, (a) => a.submit(put('k'))],
  ['a compute lease to watch', false, {}, (a) => a.receive('b', LEASE)],
  ['an absent owner', false, {}, (a) => [a.submit(put('k', ephemeralLifetime(ownerId('x#1')))), commit(a)]],
])(
  'a leader may tick slowly only if nothing can become due: with %s, that is %s',
  (_name, isQuiet, options, prepare) => {
    const a = startLeader(options)
    prepare(a)
    expect(a.replica.isQuiet(a.now)).toBe(isQuiet)
  },
)

it('a replica asks for an extra tick unless an earlier one is still to come', () => {
  const { replica } = startVoter()
  for (const delay of [100, 100, 200, 50]) replica.wakeAfter(delay)
  expect(replica.actions).toMatchObject([{ delay: 100 }, { delay: 50 }])
})

it("a replica keeps far less than its log's bounds if its table is small", () => {
  const a = startVoter({ bounds: { entries: 100_000, bytes: 1 << 30 } })
  const many = entries(...Array.from({ length: 5000 }, (_, i) => `1b:${i + 4}`))
  a.receive('b', append('1b', '1b:3', { entries: many, commitIndex: 5003 }))
  expect(a.replica.log.last.sequence - a.replica.log.base.sequence).toBe(4096)
})

it("a replica's log does not keep the message of an applied value in memory", () => {
  const { replica } = startFollower(put('k', { bytes: new Uint8Array(100_000).subarray(0, 5000) }))
  const { operation } = replica.log.entry(4) as LogEntry
  expect(operation.kind === 'write' && operation.writes[0]?.bytes).toBe(replica.read('k')?.bytes)
})

it('a leader does not keep the message of an applied value in memory either', async () => {
  const a = startLeader()
  const submit = () => {
    const message = new Uint8Array(100_000)
    a.submit(put('k', { bytes: message.subarray(0, 5000) }))
    return new WeakRef(message.buffer)
  }
  const message = submit()
  commit(a)

  // A weak reference keeps its target until the current job has ended.
  await setImmediate()
  setFlagsFromString('--expose-gc')
  runInNewContext('gc')()
  expect([message.deref() === undefined, a.replica.table.size]).toEqual([true, 1])
})

it('a new leader indexes at most 10,000 values in one turn', () => {
  const a = startFollower(putMany(10_001))
  a.tick(6000)
  a.receive('b', vote('2a', { preVote: true }))
  a.replica.receive('b', vote('2a'), a.now)
  expect(a.replica.busy).toBe(true)
  a.flush()
  expect(a.replica.busy).toBe(false)
})

it('a replica trims no entry that its disk has yet to save', () => {
  const a = startFollower(put('k'), { bounds: { entries: 0, bytes: 0 } })
  a.isDiskSlow = true
  a.receive('b', append('1b', '1b:4', { entries: entries('1b:5', '1b:6'), commitIndex: 6 }))
  expect([a.replica.table.lastApplied.sequence, a.replica.log.base.sequence]).toEqual([6, 4])
  a.completeSave()
  expect(a.replica.log.base.sequence).toBe(6)
})
