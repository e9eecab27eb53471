import { describe, expect, it, vi } from 'vitest'
import { only } from '../driver.ts'
import { at, put } from '../peer-messages.ts'
import { acknowledge, type DrivenNode, greet, join, startEmptyLeader } from './driven-node.ts'

const PART = new Uint8Array(64 * 1024)

/** Starts a leader whose log is trimmed, and whose table takes 40 parts. */
function start(followers: readonly string[] = [], durable = true): DrivenNode {
  const a = startEmptyLeader(followers, { durable, bounds: { entries: 1, bytes: 1 } })
  for (let key = 0; key < 40; key++) a.submit(put(`${key}`, { bytes: PART }))
  for (const peer of [...followers, ...followers]) acknowledge(a, peer)
  return a
}

/** Lets an empty node join. Returns a function that acknowledges its parts, and counts the next turn's parts. */
function copyTo(a: DrivenNode, peer: string): () => number {
  greet(a, peer, { hasData: false })
  a.receive(peer, join('0:0'))
  return () => {
    const sent = a.actions.flatMap((it) => (it.kind === 'send' && it.to === peer ? { ...it.message, to: peer } : []))
    const { id, index } = only('snapshot', sent).at(-1) ?? expect.unreachable()
    return only('snapshot', a.receive(peer, { kind: 'snapshot-received', id, index })).filter(({ to }) => to === peer)
      .length
  }
}

describe('a leader that is sending a snapshot', () => {
  it('may not leave yet, and does not resign in favor of that follower', () => {
    const a = start()
    copyTo(a, 'b')
    greet(a, 'b')
    acknowledge(a, 'b')
    a.failDisk()
    expect([a.replica.isCopyingTo('b'), a.replica.handOver(['b']), a.replica.role]).toEqual([true, false, 'loader'])
  })

  it('asks another follower to acknowledge writes', () => {
    const a = start(['b', 'c'], false)
    // This moves b and c behind the new follower in the order in which they are asked.
    a.submit(put('x'))
    a.wait(500)
    copyTo(a, 'd')
    for (let write = 0; write < 2; write++) {
      a.submit(put('x'))
      for (const peer of ['b', 'c', 'b', 'c']) acknowledge(a, peer)
    }
    const asked = only('append', a.submit(put('y'))).filter(({ canWait }) => !canWait)
    expect(asked).toMatchObject([{ to: 'b' }])
  })

  it('releases that snapshot when it stops leading', () => {
    const a = start()
    const snapshots = vi.spyOn(a.replica.table, 'snapshot')
    copyTo(a, 'b')
    const close = vi.spyOn(snapshots.mock.results[0]?.value, 'close')
    greet(a, 'c', { isLeader: true, openedAt: 500 })
    expect(close).toHaveBeenCalled()
  })
})

it('a leader compares its table with that of an outdated follower over several turns, without waiting for ticks', () => {
  const a = startEmptyLeader([], { bounds: { entries: 1, bytes: 1 }, minComparedBytes: 0, mergeBatchSize: 1 })
  for (const key of 'stuvwxyz') a.submit(put(key))
  greet(a, 'b')
  const id = only('compare', a.receive('b', join('1a#1:1')))[0]?.id as number
  a.receive('b', { kind: 'compare-reply', id, step: { kind: 'accept', vector: [at('1a#1:1')], clients: [] } })
  expect(a.replica.busy).toBe(true)
})

describe('a leaving leader without a complete copy', () => {
  it('throttles all snapshots but the most advanced one', () => {
    const a = start()
    const [b, c] = [copyTo(a, 'b'), copyTo(a, 'c')] as const
    c()
    a.replica.handOver(['b', 'c'])
    expect([b(), c()]).toEqual([1, 4])
  })

  it('does not prefer the snapshot of a silent node', () => {
    const a = start()
    const [b, c] = [copyTo(a, 'b'), copyTo(a, 'c')] as const
    c()
    a.wait(1000, () => greet(a, 'b', { hasData: false }))
    a.replica.handOver(['b', 'c'])
    expect(b()).toBe(4)
  })

  it('throttles nothing for a successor that only needs to confirm the log', () => {
    const a = start(['b'])
    const c = copyTo(a, 'c')
    a.submit(put('x'))
    a.replica.handOver(['b'])
    expect(c()).toBe(4)
  })
})

it('a follower that falls behind the log gets the history of the merges that it misses with its snapshot', () => {
  const a = startEmptyLeader(['b', 'c'], { bounds: { entries: 1, bytes: 1 } })
  a.receive('b', { kind: 'merge-history', vector: [at('1z:1')] })
  const bytes = new Uint8Array(1 << 20)
  const sent = Array.from({ length: 24 }, () => [...a.submit(put('x', { bytes })), ...acknowledge(a, 'b')]).flat()
  const matchIndex = only('append', sent)
    .findLast(({ to }) => to === 'c')
    ?.entries.at(-1)?.version.sequence
  sent.push(...acknowledge(a, 'c', { matchIndex, hint: matchIndex as number }))

  const kinds = sent.filter(({ kind, to }) => to === 'c' && kind !== 'append').map(({ kind }) => kind)
  expect(kinds.slice(0, 2)).toEqual(['merge-history', 'snapshot'])
})
