import { expect, it } from 'vitest'
import {
  NO_VERSION,
  type Operation,
  type SessionState,
} from '../../../../../src/engines/embedded/replication/log/log.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { OPTIONS } from '../driver.ts'
import { at, put } from '../peer-messages.ts'

function createTable() {
  const table = Table.detached(OPTIONS.reader, undefined)
  const apply = (version: string, request: number, floor: number, operation = put('k')) =>
    table.apply({ version: at(version), at: 0, client: 'c', request, floor, operation })
  const mergeSession = (version: string, session: SessionState) => {
    const operation: Operation = { kind: 'merge', writes: [], discarded: [], vector: [], sessions: [session] }
    table.apply({ version: at(version), at: 0, client: '', request: 0, floor: 0, operation })
  }
  return { table, apply, mergeSession }
}

function applied(request: number, version: string): SessionState {
  return { client: 'c', floor: 1, outcomes: [[request, { version: at(version), changed: [true], refused: undefined }]] }
}

it('a request at the floor can still take effect, and one below it cannot', () => {
  const { table, apply } = createTable()
  apply('1a:1', 3, 2)
  expect([1, 2, 3, 4].map((request) => table.isOver('c', request))).toEqual([true, false, true, false])
})

it('a request that the other side of a merge has applied is not applied again', () => {
  const { table, apply, mergeSession } = createTable()
  mergeSession('3a:1', applied(1, '2b:7'))
  expect([apply('3a:2', 1, 1)?.version, table.read('k')]).toEqual([at('2b:7'), undefined])
})

it.each([
  ['1b:7', '1b:7'],
  ['3b:7', '2a:1'],
])('if both sides applied a request, the lower version identifies it (2a:1 and %s)', (theirs, kept) => {
  const { table, apply, mergeSession } = createTable()
  apply('2a:1', 1, 1)
  mergeSession('4a:2', applied(1, theirs))
  expect(table.outcome('c', 1)?.version).toEqual(at(kept))
})

it('below its floor, a session remembers only the requests that opened a term, which may have been resent', () => {
  const { table, apply } = createTable()
  apply('1a:1', 1, 1)
  apply('1a:2', 2, 2)
  apply('2b:3', 3, 3)
  apply('2b:4', 4, 4)
  const outcomes = table.sessions()[0]?.outcomes.map(([request, { version }]) => [request, version])
  expect(outcomes).toEqual([
    [1, NO_VERSION],
    [3, NO_VERSION],
    [4, at('2b:4')],
  ])
  expect(Table.detached(OPTIONS.reader, table.state()).sessions()).toEqual(table.sessions())
})

it('a request that one leader applied and another refused is remembered as applied', () => {
  const { table, apply, mergeSession } = createTable()
  apply('1a:1', 1, 1)
  const refusal = { version: at('2b:7'), changed: [], refused: { key: 'k', current: undefined } }
  mergeSession('3a:2', { client: 'c', floor: 1, outcomes: [[1, refusal]] })
  apply('3a:3', 2, 2)
  expect(table.sessions()[0]?.outcomes[0]).toMatchObject([1, { refused: undefined }])
})

it('an outcome names the latest value that its batch replaced', () => {
  const { apply } = createTable()
  const batch = ['x', 'y', 'z'].map((key) => ({ key, bytes: undefined, ttl: undefined, stale: 0, expected: undefined }))
  apply('1a:1', 1, 1, put('y'))
  apply('1a:2', 2, 1, put('x'))
  expect(apply('1a:3', 3, 1, { kind: 'write', writes: batch })).toMatchObject({
    replaced: at('1a:2'),
    changed: [true, true, false],
  })
})

it.each(['install', 'patch'] as const)(
  "%s takes over the leader's position and sessions, and forgets its own",
  (method) => {
    const [leader, follower] = [createTable(), createTable()]
    follower.apply('1a:1', 1, 1)
    leader.apply('2b:1', 2, 1)
    if (method === 'install') follower.table.install(leader.table.state())
    else follower.table.patch(leader.table.state(), new Map(follower.table.entries()))

    const { table } = follower
    expect([table.lastApplied, table.vector.covers(at('2b:1'))]).toEqual([at('2b:1'), true])
    expect([1, 2].map((request) => table.isOver('c', request))).toEqual([false, true])
  },
)

it('a table forgets the versions that it has seen only when an unrelated history replaces it', () => {
  const coversAfter = (isUnrelated: boolean) => {
    const { table, apply } = createTable()
    apply('1a:1', 1, 1)
    table.install(createTable().table.state(), isUnrelated)
    return table.vector.covers(at('1a:1'))
  }
  expect([coversAfter(false), coversAfter(true)]).toEqual([true, false])
})
