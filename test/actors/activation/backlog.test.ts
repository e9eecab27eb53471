import { expect, it } from 'vitest'
import { Backlog } from '../../../src/actors/activation/backlog.ts'

const LATE_CALL = { method: 'add', waitedMs: 950, leftMs: 50 }
const NEW_CALL = { method: 'add', waitedMs: 0, leftMs: 1000 }

function backlogOf(durations: readonly number[], finished = NEW_CALL): Backlog {
  let now = 0
  const backlog = new Backlog(now)
  for (const ms of durations) {
    now += ms
    backlog.finished(finished, now)
  }
  return backlog
}

it('estimates a duration from the last eight calls of the same method', () => {
  const backlog = backlogOf([1, 1, 1, 10, 20, 30, 40, 50, 60, 70, 80])
  expect([backlog.typicalMs('add'), backlog.typicalMs('other')]).toEqual([30, 0])
})

it('rejects a call only after five samples, or after two calls have finished late', () => {
  const rejectsAfter = (count: number, finished = NEW_CALL) =>
    backlogOf(new Array(count).fill(100), finished).mustReject(LATE_CALL, 0, NEW_CALL, 100)
  const tooLate = { ...LATE_CALL, leftMs: 0 }
  expect([rejectsAfter(4), rejectsAfter(5)]).toEqual([false, true])
  expect([rejectsAfter(1, tooLate), rejectsAfter(2, tooLate)]).toEqual([false, true])
})

it('keeps a call if the queue can drain in time, or if no later call could use the time', () => {
  const backlog = backlogOf(new Array(5).fill(100))
  expect([9, 10].map((count) => backlog.mustReject(LATE_CALL, 0, NEW_CALL, count))).toEqual([false, true])
  expect(backlog.mustReject(LATE_CALL, 0, LATE_CALL, 100)).toBe(false)
})

it('keeps a call until it has waited for half of its timeout', () => {
  const backlog = backlogOf(new Array(5).fill(600))
  const rejectsAfter = (waitedMs: number) =>
    backlog.mustReject({ method: 'add', waitedMs, leftMs: 1000 - waitedMs }, 0, NEW_CALL, 100)
  expect([500, 501].map(rejectsAfter)).toEqual([false, true])
})

it('keeps a call if the newest one is about as late, or could not finish either', () => {
  const rejects = (durationMs: number, leftMs: number) =>
    backlogOf(new Array(5).fill(durationMs)).mustReject(LATE_CALL, 0, { ...NEW_CALL, leftMs }, 100)
  expect([rejects(60, 90), rejects(300, 200), rejects(60, 200)]).toEqual([false, false, true])
})

it('notices a sudden slowdown once calls are late, and forgets all but the last 128 samples', () => {
  const rejects = (...runs: (readonly [count: number, ms: number])[]) => {
    const backlog = backlogOf(
      runs.flatMap(([count, ms]) => new Array(count).fill(ms)),
      { ...LATE_CALL, leftMs: 0 },
    )
    return backlog.mustReject({ ...LATE_CALL, leftMs: 10 }, 0, NEW_CALL, 10)
  }
  expect([rejects([100, 1], [8, 100]), rejects([100, 1000], [128, 1])]).toEqual([true, false])
})
