import { expect, it } from 'vitest'
import type { ReplicaAction } from '../../../../../src/engines/embedded/replication/log/actions.ts'
import {
  type ComparisonContext,
  FollowerComparison,
  LeaderComparison,
} from '../../../../../src/engines/embedded/replication/log/comparison.ts'
import type { Operation } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { CompareStep } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { OPTIONS } from '../driver.ts'
import { at, put, term } from '../peer-messages.ts'

/** A node whose table has the keys `k1` to `k5`, which this client has written. */
function createNode(client = 'c') {
  const table = Table.detached(OPTIONS.reader, undefined)
  const apply = (operation: Operation) => {
    const request = table.lastApplied.sequence + 1
    table.apply({ version: at(`1a:${request}`), at: 0, client, request, floor: request, operation })
  }
  for (let key = 1; key <= 5; key++) apply(put(`k${key}`))

  const [steps, actions]: [CompareStep[], ReplicaAction[]] = [[], []]
  const context = {
    ...{ options: { ...OPTIONS, minComparedBytes: 0 }, table, now: 0, leaderTerm: term('1a') },
    send: (_to, message) => void ('step' in message && steps.push(message.step)),
    emit: (action) => void actions.push(action),
  } satisfies ComparisonContext
  return { context, apply, steps, actions }
}

function start(a = createNode(), b = createNode(), hasDiverged = false) {
  const other = { peer: 'b', joinId: 0, isForMerge: false, isEmpty: false }
  const leader = LeaderComparison.start(a.context, 1, other) as LeaderComparison
  const first = a.steps.shift() as Extract<CompareStep, { kind: 'start' }>
  const follower = new FollowerComparison(b.context, 'a', 1, first, hasDiverged)
  const run = (): void => {
    for (let turn = 0; turn < 50; turn++) {
      for (const step of b.steps.splice(0)) leader.receive(step)
      leader.advance()
      for (const step of a.steps.splice(0)) follower.receive(step)
      follower.advance()
    }
  }
  return { a, b, leader, follower, run }
}

it("a follower's result is void once its table has changed", () => {
  const { b, follower, run } = start()
  run()
  expect(follower.differences).toEqual(new Map())
  b.apply(put('k1'))
  expect(follower.differences).toBeUndefined()
})

it.each([
  ['knows that it has diverged', 'c', true],
  ['has sessions that the leader lacks', 'stranger', false],
])(
  'equal versions prove nothing if the follower %s, so both sides fall back to a full transfer',
  (_name, client, hasDiverged) => {
    const { a, leader, follower, run } = start(createNode(), createNode(client), hasDiverged)
    run()
    expect([leader.result, follower.isVoid]).toEqual(['unrelated', true])
    expect(a.actions).toMatchObject([{ kind: 'full-transfer', reason: 'unrelated' }])
  },
)

it('a step that is out of order ends the comparison, rather than leaving both sides waiting', () => {
  const { b, leader, follower, run } = start()
  b.steps.splice(0, 1, { kind: 'selected', checksum: 0 })
  run()
  expect([leader.result, follower.result]).toEqual(['interrupted', 'interrupted'])
})

it('a slow comparison exchanges one keepalive per heartbeat, which does not disturb it', () => {
  const { a, b, leader, follower, run } = start()
  a.context.now = OPTIONS.heartbeat
  for (let turn = 0; turn < 2; turn++) leader.advance()
  expect(a.steps).toEqual([{ kind: 'alive' }])
  follower.receive({ kind: 'alive' })
  expect(b.steps.at(-1)).toEqual({ kind: 'alive' })
  run()
  expect(leader.result).toEqual(new Map())
})
