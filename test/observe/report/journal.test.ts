import { expect, it } from 'vitest'
import { Journal } from '../../../src/observe/report/journal.ts'

const down = { kind: 'node-down', severity: 'error', text: 'b@h is down', peer: 'b@h' } as const
const failed = { kind: 'dial-failed', severity: 'warning', text: 'b@h cannot be connected', peer: 'b@h' } as const

function journal(capacity?: number) {
  const clock = { now: 1000 }
  return { clock, journal: new Journal(() => clock.now, capacity) }
}

it('repeated events become a single one with a count and the last time', () => {
  const { clock, journal: it } = journal()
  it.add({ ...failed, reason: 'refused' })
  clock.now = 5000
  it.add({ ...failed, reason: 'refused' })
  it.add({ ...failed, reason: 'cookie' })
  expect(it.since(0, 10)).toEqual([
    { ...failed, reason: 'refused', id: 1, revision: 2, at: 1000, lastAt: 5000, count: 2 },
    { ...failed, reason: 'cookie', id: 2, revision: 3, at: 5000, lastAt: 5000, count: 1 },
  ])
  clock.now += 11 * 60_000
  it.add({ ...failed, reason: 'refused' })
  expect(it.since(3, 10)).toMatchObject([{ id: 3, count: 1 }])
})

it('connections and disconnections are separate events, unless they repeat quickly', () => {
  const { clock, journal: it } = journal()
  for (const wait of [0, 60_000, 1000, 1000]) {
    clock.now += wait
    it.add(down)
  }
  expect(it.since(0, 10).map(({ count }) => count)).toEqual([1, 3])
})

it('returns the latest events since a revision, and drops the oldest', () => {
  const { journal: it } = journal(3)
  const revisions: number[] = []
  const stop = it.follow(() => revisions.push(it.since(0, 1)[0]!.revision))
  for (const peer of ['a', 'b', 'c', 'd']) it.add({ ...down, peer })
  stop()
  it.add({ ...down, peer: 'e' })
  expect(revisions).toEqual([1, 2, 3, 4])
  expect(it.since(0, 10).map(({ peer }) => peer)).toEqual(['c', 'd', 'e'])
  expect(it.since(0, 2).map(({ peer }) => peer)).toEqual(['d', 'e'])
  expect(it.since(4, 10).map(({ peer }) => peer)).toEqual(['e'])
})

it('keeps an event that repeats, even when its earlier series is dropped, and lists a dropped one afresh', () => {
  const { clock, journal: it } = journal(2)
  const add = (peers: string): string[] => {
    for (const peer of peers) it.add({ ...down, peer })
    return it.since(0, 10).map(({ count, peer }) => `${peer} ${count}`)
  }
  expect(add('abac')).toEqual(['a 2', 'c 1'])
  expect(add('b')).toEqual(['c 1', 'b 1'])
  clock.now += 10_000
  expect(add('bdb')).toEqual(['d 1', 'b 2'])
})

it('truncates long strings', () => {
  const { journal: it } = journal()
  it.add({ ...failed, text: 'x'.repeat(1e6), reason: 'y'.repeat(1e6) })
  const [event] = it.since(0, 1)
  expect([event?.text.length, event?.reason?.length]).toEqual([300, 300])
})
