import { expect, it } from 'vitest'
import { LostConnections } from '../../../../src/erlang/kernel/global/partitions.ts'
import { atom } from '../../../../src/erlang/term/index.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'

const HOUR_MS = 3_600_000
const [a, b] = [atom('a@host'), atom('b@host')]

it('relays each report of a lost connection once, and remembers the latest one for an hour', () => {
  const clock = new FakeClock()
  const lost = new LostConnections(clock)
  expect([2, 2, 1, 3].map((operation) => lost.isNew(a, 1, operation, b))).toEqual([true, false, false, true])
  expect(lost.isNew(b, 1, 1, a)).toBe(true)

  clock.advance(1000)
  const isNewAfterRestart = (): boolean => lost.isNew(a, 2, 1, b)
  expect(isNewAfterRestart()).toBe(true)
  clock.advance(HOUR_MS - 1)
  expect(isNewAfterRestart()).toBe(false)
  clock.advance(1)
  expect(isNewAfterRestart()).toBe(true)
})

it('forgets the oldest report beyond 10,000 reports', () => {
  const lost = new LostConnections(new FakeClock())
  const nodes = Array.from({ length: 100 }, (_, i) => atom(`n${i}@host`))
  lost.isNew(a, 1, 1, b)
  for (const from of nodes) for (const to of nodes) lost.isNew(from, 1, 1, to)
  const second = atom('n0@host')
  expect([lost.isNew(second, 1, 1, second), lost.isNew(a, 1, 1, b)]).toEqual([false, true])
})
