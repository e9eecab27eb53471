/**
 * @module-tag isolated
 * @module-tag slow
 */
import { expect, it, vi } from 'vitest'
import { TimeSlice } from '../../src/base/time-slice.ts'
import { isTurnOver, nextTurn, takeTurn } from '../../src/base/turn.ts'

const time = vi.hoisted(() => ({ now: 1000 }))
vi.mock('../../src/base/timers.ts', async (original) => ({
  ...(await original<object>()),
  monotonicNow: () => time.now,
}))

/** Counts the steps that are allowed in one turn of the event loop, if each takes `stepMs`. */
async function stepsOfTurn(take: () => boolean, stepMs: number): Promise<number> {
  await new Promise<void>(nextTurn)
  let steps = 0
  for (; steps < 100_000 && take(); steps++) time.now += stepMs
  return steps
}

it('each turn has 20 ms for messages, even slow ones that follow a turn of fast ones', async () => {
  const fast = await stepsOfTurn(takeTurn, 1 / 1024)
  expect(fast).toBeGreaterThanOrEqual(20 * 1024)
  expect(fast).toBeLessThanOrEqual(20 * 1024 + 256)
  expect(isTurnOver()).toBe(true)
  expect(await stepsOfTurn(takeTurn, 5)).toBe(4)
  await new Promise<void>(nextTurn)
  expect(isTurnOver()).toBe(false)
})

it('a time slice lasts 10 ms, and starts again in the next turn', async () => {
  const slice = new TimeSlice()
  for (let i = 0; i < 2; i++) expect(await stepsOfTurn(() => slice.take(), 2)).toBe(5)
})
