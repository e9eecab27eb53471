import { describe, expect, test } from 'vitest'
import {
  answerRecovery,
  COPIES,
  type CopyReport,
  describeCopy,
  RECOVER,
} from '../../../../src/engines/embedded/founding/recovery.ts'
import type { ReplicaOptions } from '../../../../src/engines/embedded/replication/log/actions.ts'
import { Replica } from '../../../../src/engines/embedded/replication/raft/replica.ts'
import { atom, type Term, tuple } from '../../../../src/erlang/term/index.ts'
import { Driver, OPTIONS } from '../replication/driver.ts'
import { append, at, hello, STORE_ID } from '../replication/peer-messages.ts'
import { startVoter } from '../replication/raft/driven-voter.ts'

/** Node `a`, after it has lost all other voters. */
function isolated(voters: string, options: Partial<ReplicaOptions> = {}): Driver {
  const a = startVoter({ voters: [...voters], ...options })
  for (const peer of voters) if (peer !== 'a') a.disconnect(peer)
  return a
}

const empty = (options: Partial<ReplicaOptions> = {}): Driver => new Driver(new Replica({ ...OPTIONS, ...options }))
const AHEAD = { committed: at('1b:9'), lastPersistent: at('1b:9') }

describe('the report of a copy', () => {
  test('names its store, its last entry, its peers of any history, and the missing voters', () => {
    const a = isolated('abc')
    a.receive('x', hello('x'))
    a.receive('y', hello('y', { storeId: 'other' }))
    expect(describeCopy('orders', a.replica, undefined)).toEqual({
      ...{ store: 'orders', storeId: STORE_ID, replaces: [], last: at('1b:3').toString() },
      ...{ peers: ['x', 'y'], missing: ['b', 'c'], isComplete: false, isSplit: false },
    })
  })

  test.each<[string, () => Driver, boolean]>([
    ['a quorum is connected', () => startVoter(), true],
    ['it is one of two voters', () => isolated('ab'), true],
    ['it is one of three voters', () => isolated('abc'), false],
    ['it is one of two voters, but has restarted', () => isolated('ab', { client: 'a#2' }), false],
    ['it has no store', empty, false],
  ])('says whether it has every write if %s', (_title, start, isComplete) => {
    expect(describeCopy('orders', start().replica, undefined).isComplete).toBe(isComplete)
  })

  test.each<[string, () => Driver, (a: Driver) => unknown, Partial<CopyReport>]>([
    ['its leader', startVoter, (a) => a.receive('b', append('1b', '1b:3')), { leader: 'b' }],
    ['an election', startVoter, () => {}, { obstacle: 'it has a quorum, and is electing a loader' }],
    [
      'no election while it may not campaign',
      startVoter,
      (a) => a.replica.lineage.hold('cookie'),
      { obstacle: undefined },
    ],
    ['a split', startVoter, (a) => a.replica.lineage.markSplit('diverged'), { isSplit: true }],
    ['a failed disk', startVoter, (a) => a.failDisk(), { defect: expect.stringContaining('cannot write to its disk') }],
    [
      'a peer with more data from 1.x',
      empty,
      (a) => a.receive('b', hello('b', { ...AHEAD, storeId: undefined })),
      { defect: 'b has writes from Tsunagi 1.x that it lacks' },
    ],
    [
      'no defect if a peer of its store is ahead',
      startVoter,
      (a) => a.receive('b', hello('b', AHEAD)),
      { defect: undefined },
    ],
    ['a guest without data', () => empty({ isGuest: true }), () => {}, { defect: 'it has no data, and does not vote' }],
    ['no defect in a guest with data', () => isolated('bc', { isGuest: true }), () => {}, { defect: undefined }],
    ['no defect in an empty node that may vote', empty, () => {}, { defect: undefined }],
  ])('shows %s', (_title, start, change, expected) => {
    const a = start()
    change(a)
    expect(describeCopy('orders', a.replica, undefined)).toMatchObject(expected)
  })

  test("prefers the node's obstacle to an election", () => {
    expect(describeCopy('orders', startVoter().replica, 'it is still opening').obstacle).toBe('it is still opening')
  })
})

describe('a request', () => {
  const REPORT = { replaces: [], last: '7', peers: [], missing: [], isComplete: false, isSplit: false }
  const recover = (store: string, last: string, name = RECOVER): Term =>
    tuple(name, Buffer.from(store), Buffer.from(last))

  function ask(request: Term, change: Partial<CopyReport> = {}): { answer: Term; recovered: string[] } {
    const recovered: string[] = []
    const stores = ['users', 'orders'].map((store) => ({
      describe: () => ({ ...REPORT, store, ...change }),
      recover: () => void recovered.push(store),
    }))
    return { answer: answerRecovery(request, stores), recovered }
  }

  test('lists the copies of all stores', () => {
    expect(JSON.parse(ask(COPIES).answer as string)).toEqual(['users', 'orders'].map((store) => ({ ...REPORT, store })))
  })

  test('recovers only the store that it names', () => {
    expect(ask(recover('orders', '7'))).toEqual({ answer: atom('ok'), recovered: ['orders'] })
  })

  test.each<[string, Term, Partial<CopyReport>?]>([
    ['the store is not open', recover('other', '7')],
    ['the log has changed', recover('orders', '6')],
    ['a leader has appeared', recover('orders', '7'), { leader: 'b' }],
    ['there is an obstacle', recover('orders', '7'), { obstacle: 'opening' }],
    ['the copy has a defect', recover('orders', '7'), { defect: 'disk' }],
    ['the copy has stopped after a split', recover('orders', '7'), { isSplit: true }],
    ['it is of another kind', recover('orders', '7', atom('inspect'))],
    ['it is no tuple', 5],
    ['its fields are no binaries', tuple(RECOVER, 1, 2)],
  ])('recovers nothing if %s', (_title, request, change) => {
    expect(ask(request, change)).toEqual({ answer: tuple(atom('error'), atom('changed')), recovered: [] })
  })
})
