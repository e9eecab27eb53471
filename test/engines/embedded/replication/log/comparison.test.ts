import { expect, it } from 'vitest'
import {
  type ComparisonContext,
  type Differences,
  FollowerComparison,
  LeaderComparison,
} from '../../../../../src/engines/embedded/replication/log/comparison.ts'
import type { Operation } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { CompareStep } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import type { StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { OPTIONS } from '../driver.ts'
import { at, put, term } from '../peer-messages.ts'

/** A node whose table has the keys `k1` to `k5`. */
function createNode() {
  const table = Table.detached(OPTIONS.reader, undefined)
  const apply = (operation: Operation) => {
    const request = table.lastApplied.sequence + 1
    table.apply({ version: at(`1a:${request}`), at: 0, client: 'c', request, floor: request, operation })
  }
  for (let key = 1; key <= 5; key++) apply(put(`k${key}`))

  const steps: CompareStep[] = []
  const context = {
    ...{ options: { ...OPTIONS, minComparedBytes: 0 }, table, now: 0, leaderTerm: term('1a') },
    send: (_to, message) => void ('step' in message && steps.push(message.step)),
  } satisfies ComparisonContext
  return { context, apply, steps }
}

const keysOf = (result: LeaderComparison['result']) => [...(result as Differences).keys()].sort()

function start(a = createNode(), b = createNode(), hasDiverged = false) {
  const leader = LeaderComparison.start(a.context, 1, 'b', false) as LeaderComparison
  const first = a.steps.shift() as Extract<CompareStep, { kind: 'start' }>
  const follower = new FollowerComparison(b.context, 'a', 1, first, hasDiverged)
  /** @param tamper changes each step on its way */
  const run = (tamper = (step: CompareStep) => step): void => {
    for (let turn = 0; turn < 50; turn++) {
      for (const step of b.steps.splice(0)) leader.receive(tamper(step))
      leader.advance()
      for (const step of a.steps.splice(0)) follower.receive(tamper(step))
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

it('equal versions prove nothing if the follower has diverged, so both sides fall back to a full transfer', () => {
  const { leader, follower, run } = start(createNode(), createNode(), true)
  run()
  expect([leader.result, follower.isVoid]).toEqual(['unrelated', true])
})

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

it('a small table is not compared, and neither is one with an empty peer', () => {
  const { context, steps } = createNode()
  context.options.minComparedBytes = context.table.bytes + 1
  expect(LeaderComparison.start(context, 1, 'b', false)).toBeUndefined()

  context.options.minComparedBytes--
  expect(LeaderComparison.start(context, 1, 'b', true)).toBeUndefined()
  expect(steps).toEqual([])
})

it('a follower whose table has become empty asks for a full transfer', () => {
  const b = createNode()
  for (const { key } of b.context.table.values()) b.apply(put(key, { bytes: undefined }))
  const { leader, run } = start(createNode(), b)
  run()
  expect(leader.result).toBe('empty')
})

it('each side learns what the other lacks, over several turns, and the result is final', () => {
  const [a, b] = [createNode(), createNode()]
  for (const { context } of [a, b]) Object.assign(context.options, { comparedPerTurn: 2 })
  for (const operation of [put('k1'), put('k2', { bytes: undefined }), put('new')]) a.apply(operation)
  const { leader, follower, run } = start(a, b)
  run()

  a.context.now = OPTIONS.heartbeat
  for (let i = 0; i < 3; i++) leader.receive({ kind: 'selected', checksum: 0 })
  leader.receive({ kind: 'abandon', reason: 'interrupted' })
  leader.advance()
  expect([keysOf(leader.result), keysOf(follower.differences)]).toEqual([
    ['k1', 'new'],
    ['k1', 'k2'],
  ])
  expect(a.steps).toEqual([])
})

it('a side is busy while it has entries to scan, but not while it waits for the other side', () => {
  const a = createNode()
  Object.assign(a.context.options, { comparedPerTurn: 2 })
  const { b, leader } = start(a)
  expect(leader.busy).toBe(false)
  leader.receive(b.steps[0] as CompareStep)
  const turns = Array.from({ length: 3 }, () => {
    leader.advance()
    return leader.busy
  })
  expect(turns).toEqual([true, true, false])
})

it('a sketch that was too small is requested again, larger', () => {
  const [a, b] = [createNode(), createNode()]
  // Both sides lose as many keys, so their counts give no hint of the differences.
  for (const node of [a, b]) for (let key = 0; key < 400; key++) node.apply(put(`n${key}`))
  for (let key = 0; key < 400; key++) (key % 2 ? a : b).apply(put(`n${key}`, { bytes: undefined }))
  const { leader, follower, run } = start(a, b)
  run()
  expect([keysOf(leader.result).length, keysOf(follower.differences).length]).toEqual([200, 200])
})

it.each([false, true])(
  'large differences are sent as a whole table (the follower has deleted the value: %s)',
  (wasDeleted) => {
    const large = put('large', { bytes: new Uint8Array(2 ** 20) })
    const [a, b] = [createNode(), createNode()]
    a.apply(large)
    if (wasDeleted) for (const operation of [large, put('large', { bytes: undefined })]) b.apply(operation)
    const { leader, run } = start(a, b)
    run()
    expect(leader.result).toBe('different')
  },
)

it.each<[string, CompareStep, string]>([
  ['a count that is far off', { kind: 'counted', seen: 200_000, unseen: 0 }, 'different'],
  ['a sketch of the wrong size', { kind: 'sketch', words: new Int32Array(9) }, 'interrupted'],
  ['a wrong checksum', { kind: 'selected', checksum: 0 }, 'checksum'],
])('both sides fall back to a full transfer after %s', (_name, replacement, reason) => {
  const { leader, follower, run } = start()
  run((step) => (step.kind === replacement.kind ? replacement : step))
  expect([leader.result, follower.result]).toEqual([reason, reason])
})

it('the leader gives up on sketches that stay unreadable when they are much larger than both tables', () => {
  const { leader, run } = start()
  const capacities: number[] = []
  run((step) => {
    if (step.kind === 'sketch-request') capacities.push(step.capacity)
    if (step.kind === 'sketch') step.words.fill(1)
    return step
  })
  expect([leader.result, capacities]).toEqual(['different', [16, 64]])
})

it('a peer cannot queue more steps than the protocol has', () => {
  const { leader } = start()
  for (let i = 0; i < 3; i++) leader.receive({ kind: 'counted', seen: 0, unseen: 0 })
  expect(leader.result).toBe('interrupted')
})

it('a follower builds no sketch that is larger than any leader would ask for', () => {
  const { b, follower } = start()
  follower.receive({ kind: 'sketch-request', capacity: 200_001 })
  follower.advance()
  expect(b.steps.map(({ kind }) => kind)).toEqual(['accept', 'counted', 'abandon'])
})

it.each([
  ['the leader has new entries', 'a', '2a:1', 'counted'],
  ['the follower has new entries', 'b', '2b:1', 'accept'],
] as const)(
  'more than 100,000 differences end a comparison before any sketch, if %s',
  (_name, side, text, lastStep) => {
    const nodes = { a: createNode(), b: createNode() }
    const version = at(text)
    nodes[side].context.table.values = () =>
      Array.from({ length: 100_001 }, (_, i) => ({ key: `${i}`, size: 1, version }) as StoredEntry)
    const { leader, run } = start(nodes.a, nodes.b)
    const kinds: string[] = []
    run((step) => {
      kinds.push(step.kind)
      return step
    })
    expect([leader.result, ...kinds.slice(-2)]).toEqual(['different', lastStep, 'abandon'])
  },
)
