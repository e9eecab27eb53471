import { expect, it } from 'vitest'
import type { LoadedTask } from '../../../src/actors/api/task-format.ts'
import type { HostEnvironment } from '../../../src/actors/runtime/environment.ts'
import { CrashGuard, crashDelayMs, lingeringMark } from '../../../src/actors/tasks/crash-guard.ts'

it.for([
  ['inherits the crash history of its predecessor on a lost host', 'lost', 1],
  ['starts afresh if this host has only dropped the actor', 'own', undefined],
] as const)('a task that replaces a suspect %s', ([, abandonedBy, crashes]) => {
  const environment = { lockEndedAt: () => 0, wallClock: () => 0 } as unknown as HostEnvironment
  const claim = { abandonedBy, owner: 'own' }
  const guard = new CrashGuard(environment, 2, claim, {} as never)
  const task = { id: 'send', dueAt: 0, fence: 2, position: 'f' } as LoadedTask

  guard.remember({ ...task, fence: 1, mark: { startedBy: 1, crashes: 1 } })
  expect(guard.withHistory(task).mark?.crashes).toBe(crashes)
})

/** A guard whose previous host was lost at time 0, with up to two tasks running. */
function afterCrash() {
  const state = { now: 0, isOnlyCopy: false }
  const environment = { lockEndedAt: () => 0, wallClock: () => state.now, isOnlyCopy: () => state.isOnlyCopy }
  const claim = { abandonedBy: 'lost', owner: 'own' }
  const guard = new CrashGuard(environment as never, 2, claim, { f: 2 } as never)
  return { guard, state, task: { id: 'send:1', dueAt: 0, fence: 1, position: 'f' } as LoadedTask }
}

it('suspects only as many tasks as may have been running, among those due within 30 seconds of the loss', () => {
  const { guard, task } = afterCrash()
  expect([29_999, 30_000].map((dueAt) => guard.judge({ ...task, dueAt }))).toEqual(['mark', 'run'])
  for (const verdict of ['mark', 'run']) {
    guard.mark(task)
    expect(guard.judge(task)).toBe(verdict)
  }
})

it('a suspect waits 12 seconds for a second copy of the store, and 30 if its name has crashed a host', () => {
  const { guard, state, task } = afterCrash()
  const judgeAt = (now: number) => {
    state.now = now
    return guard.judge(task)
  }
  state.isOnlyCopy = true
  expect([11_999, 12_000].map(judgeAt)).toEqual(['wait', 'mark'])
  expect(guard.judge({ ...task, id: 'send:2', mark: { startedBy: 1, crashes: 0 } })).toBe('crashed')
  expect([29_999, 30_000].map(judgeAt)).toEqual(['wait', 'mark'])
})

it('a finished run leaves a mark for 30 seconds, and resets the count of crashes', () => {
  const { guard, task } = afterCrash()
  const mark = lingeringMark({ startedBy: 1, crashes: 3 }, 1000)
  expect([lingeringMark(mark, 30_999)?.until, lingeringMark(mark, 31_000)]).toEqual([31_000, undefined])
  expect(guard.mark({ ...task, mark }).mark).toEqual({ startedBy: 2, crashes: 0 })
})

it('the delay after a crash doubles from 30 seconds to 15 minutes, plus up to half as jitter', () => {
  for (const [i, seconds] of [30, 60, 120, 240, 480, 900, 900].entries()) {
    const ratio = crashDelayMs('Cart:1', 'send:1', i + 1) / (seconds * 1000)
    expect(ratio).toBeGreaterThanOrEqual(1)
    expect(ratio).toBeLessThan(1.5)
  }
})

it.for([
  ['has only dropped the actor', { abandonedBy: 'own' }, false],
  ['has taken a new lock', {}, true],
] as const)('blames no task for a previous host that %s', ([, overrides, survived]) => {
  const environment = { lockEndedAt: () => 0, wallClock: () => 0, hasSurvived: () => survived }
  const claim = { abandonedBy: 'lost', owner: 'own', ...overrides }
  const guard = new CrashGuard(environment as never, 2, claim, { f: 2 } as never)
  expect(guard.judge({ ...afterCrash().task, mark: { startedBy: 1, crashes: 0 } })).toBe('interrupted')
})

it('suspects no task that this instance has scheduled, and blames none that it has marked', () => {
  const { guard, task } = afterCrash()
  expect([guard.judge({ ...task, fence: 2 }), guard.judge(guard.mark(task))]).toEqual(['run', 'mark'])
})

it('blames a finished run only if its mark was still lingering when the host was lost', () => {
  const { guard, task } = afterCrash()
  const judge = (until: number) => guard.judge({ ...task, dueAt: 60_000, mark: { startedBy: 1, crashes: 0, until } })
  expect([0, 1].map(judge)).toEqual(['run', 'crashed'])
})

it('a replacement waits out the backoff of a crashed task, unless that task was canceled', () => {
  const { guard, state, task } = afterCrash()
  const replacement = { ...task, fence: 2 }
  guard.remember({ ...task, dueAt: 60_000, mark: { startedBy: 0, crashes: 1 } })
  const judgeAt = (now: number) => {
    state.now = now
    return guard.judge(guard.withHistory(replacement))
  }
  expect([59_999, 60_000].map(judgeAt)).toEqual(['postponed', 'mark'])
  state.isOnlyCopy = true
  expect([71_999, 72_000].map(judgeAt)).toEqual(['wait', 'mark'])
  guard.forget(task.id)
  expect(judgeAt(0)).toBe('run')
})

it.for([
  ['a suspect', {}, 0, true],
  ['a task that is due long after the loss', { dueAt: 30_000 }, 0, false],
  ['a task that is found long after the loss', {}, 30_000, false],
  ['a task that this instance has scheduled', { fence: 2 }, 0, false],
  ['a task that this instance has started', { mark: { startedBy: 2, crashes: 1 } }, 0, false],
] as const)('remembers only suspects: %s', ([, overrides, now, isRemembered]) => {
  const { guard, state, task } = afterCrash()
  state.now = now
  guard.remember({ ...task, ...overrides })
  expect(guard.withHistory(task) !== task).toBe(isRemembered)
})
