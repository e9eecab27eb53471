import { expect, it } from 'vitest'
import { SlowTurns } from '../../../src/actors/host/report.ts'

function slowTurns() {
  const turns = new SlowTurns()
  return {
    add: (id: string, durationMs: number, now = 0) =>
      turns.add(`Room:${id}`, { name: 'send', startedAt: now - durationMs }, now),
    list: (now = 0) => turns.list(now).map(({ id, durationMs }) => `${id} ${durationMs}`),
  }
}

it("lists each actor's longest turn, for the ten slowest actors", () => {
  const { add, list } = slowTurns()
  for (const durationMs of [20, 50, 30]) add('slowest', durationMs)
  for (let i = 1; i <= 10; i++) add(`r${i}`, i)
  expect(list()).toEqual(['slowest 50', ...[10, 9, 8, 7, 6, 5, 4, 3, 2].map((i) => `r${i} ${i}`)])
})

it('forgets a turn after a minute, which lets a shorter one take its place', () => {
  const { add, list } = slowTurns()
  add('a', 50)
  expect([list(59_999), list(60_000)]).toEqual([['a 50'], []])
  add('a', 5, 60_000)
  expect(list(60_000)).toEqual(['a 5'])
})
