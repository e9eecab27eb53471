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
    const operation: Operation = { kind: 'merge', writes: [], vector: [], sessions: [session] }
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

it('a request that a merge in a log from 1.x has brought is not applied again', () => {
  const { table, apply, mergeSession } = createTable()
  mergeSession('3a:1', applied(1, '2b:7'))
  expect([apply('3a:2', 1, 1)?.version, table.read('k')]).toEqual([at('2b:7'), undefined])
})

it('a session forgets the outcomes below its floor, and survives a snapshot', () => {
  const { table, apply } = createTable()
  for (const request of [1, 2, 3]) apply(`1a:${request}`, request, Math.min(request, 2))
  expect(table.sessions()[0]?.outcomes.map(([request]) => request)).toEqual([2, 3])
  expect(Table.detached(OPTIONS.reader, table.state()).sessions()).toEqual(table.sessions())
})

it('the outcomes that 1.x kept without a version are dropped', () => {
  const { table, mergeSession } = createTable()
  mergeSession('1a:1', {
    client: 'c',
    floor: 2,
    outcomes: [[1, { version: NO_VERSION, changed: [], refused: undefined }]],
  })
  expect([table.outcome('c', 1), table.isOver('c', 1)]).toEqual([undefined, true])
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
