/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { Scene } from '../scene.ts'

/** Time for a write to complete on all nodes, in milliseconds. Messages take 0.1 ms here, and turns up to 2 ms. */
const SOON = 20

const kinds: [string, ConstructorParameters<typeof Scene>[0]][] = [
  ['three members', { members: ['a', 'b', 'c'] }],
  ['five members', { members: ['a', 'b', 'c', 'd', 'e'] }],
  ['three nodes without members', { others: ['a', 'b', 'c'] }],
  ['five nodes without members', { others: ['a', 'b', 'c', 'd', 'e'] }],
]

function silently(scene: Scene): void {
  const sent = scene.sentMessages
  // Heartbeats are not counted, so wait until one has just passed.
  for (const { length } = sent; sent.length === length; ) scene.run(SOON)
  for (let before = -1; before !== sent.length; ) {
    before = sent.length
    scene.run(SOON)
  }
  sent.length = 0
}

describe.each(kinds)('a write in %s', (_name, options) => {
  it('is acknowledged as soon as enough nodes have it, whichever node submitted it', () => {
    const scene = new Scene({ ...options, latency: 0 })
    const [follower] = scene.others(scene.loader())
    for (const name of [scene.loader().name, follower?.name as string]) {
      for (const durability of ['local', 'majority', 'all'] as const) {
        for (let i = 0; i < 20; i++) {
          const before = scene.settlements.length
          scene.put(name, `k${i}`, 'x', durability)
          scene.run(SOON)
          expect(scene.settlements.length).toBe(before + 1)
        }
      }
    }
  })

  it('can soon be read on all nodes', () => {
    const scene = new Scene({ ...options, latency: 0 })
    for (let i = 0; i < 20; i++) {
      scene.put(scene.loader().name, `k${i}`)
      scene.run(SOON)
      for (const { replica } of scene.all) expect(replica.table.size).toBe(i + 1)
    }
  })
})

const names = (count: number): string[] => Array.from({ length: count }, (_, i) => `n${i}`)

/** Counts the sent messages by kind. */
function countsOf(scene: Scene): Record<string, number> {
  const counts: Record<string, number> = {}
  for (const { kind } of scene.sentMessages) counts[kind] = (counts[kind] ?? 0) + 1
  return counts
}

describe('a write sends no more messages than its acknowledgement needs', () => {
  it.each([
    ['2 nodes', { others: names(2) }, { append: 1, appended: 1 }, { submit: 1, append: 1, appended: 1 }],
    ['3 nodes', { others: names(3) }, { append: 2, appended: 2 }, { submit: 1, append: 2, appended: 2 }],
    // A learner gets one message, once the write is committed.
    ['4 nodes', { others: names(4) }, { append: 3, appended: 2 }, { submit: 1, append: 3, appended: 2 }],
    // No single follower completes a majority of five, so each voter needs a second message.
    ['16 nodes', { others: names(16) }, { append: 19, appended: 4 }, { submit: 1, append: 19, appended: 4 }],
    ['3 members', { members: names(3) }, { append: 2, appended: 2 }, { submit: 1, append: 2, appended: 2 }],
    [
      '3 members and 5 others',
      { members: names(3), others: ['x1', 'x2', 'x3', 'x4', 'x5'] },
      { append: 7, appended: 2 },
      { submit: 1, append: 7, appended: 2 },
    ],
  ])('%s', (_name, options, ofLoader, ofFollower) => {
    const scene = new Scene({ ...options, latency: 0 })
    const [follower] = scene.others(scene.loader())
    for (const [name, expected] of [
      [scene.loader().name, ofLoader],
      [follower?.name as string, ofFollower],
    ] as const) {
      silently(scene)
      scene.put(name, 'k')
      scene.run(SOON)
      expect(countsOf(scene)).toEqual(expected)
      expect(scene.settlements.length).toBeGreaterThan(0)
    }
  })
})

it('a write does not wait for a frozen node if other nodes can form the majority', () => {
  const scene = new Scene({ others: names(5), latency: 0 })
  for (const frozen of scene.others(scene.loader()).slice(0, 2)) {
    scene.simulation.pause(frozen)
    const before = scene.settlements.length
    scene.put(scene.loader().name, 'first')
    scene.run(40)
    expect(scene.settlements).toHaveLength(before + 1)
    for (let i = 1; i < 20; i++) {
      scene.put(scene.loader().name, `k${i}`)
      scene.run(8)
      expect(scene.settlements).toHaveLength(before + 1 + i)
    }
  }
})

it('a write does not wait for a node that has left', () => {
  for (const gone of [1, 2]) {
    const scene = new Scene({ others: names(5), latency: 0, notice: 5 })
    const others = scene.others(scene.loader())
    scene.put(others[3]?.name as string, 'k')
    scene.run(0.5)
    for (const process of others.slice(0, gone)) scene.simulation.kill(process)
    scene.run(SOON)
    expect(scene.settlements).toHaveLength(1)
  }
})

it('a value read on a member is readable on the leader by the time a later message arrives', () => {
  const scene = new Scene({ members: ['a', 'b', 'c'], latency: 0 })
  const [writer, reader] = scene.others(scene.loader())
  silently(scene)
  scene.put(writer?.name as string, 'k')
  scene.run(SOON)
  const appends = scene.sentMessages.filter((message) => message.kind === 'append')
  expect(reader?.replica.table.size).toBe(1)
  // So each follower replies before its clients can send anything.
  expect(appends.map(({ canWait }) => canWait)).toEqual([false, false])
})
