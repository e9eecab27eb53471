import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import type { LoadedTask } from '../../../src/actors/api/task-format.ts'
import { ActorLifetime } from '../../../src/actors/runtime/lifetime.ts'
import type { Turn, TurnEffect } from '../../../src/actors/runtime/turn.ts'
import { TaskRunner } from '../../../src/actors/tasks/task-runner.ts'
import { deferred } from '../../../src/base/wait.ts'
import { encodeValue } from '../../../src/calls/protocol/wire.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const NOW = 1_000_000

const taskAfter = (failures: number) =>
  ({ id: 'send', position: 't1', data: encodeValue('data').bytes, failures }) as unknown as LoadedTask

function taskRunner() {
  const lifetime = new ActorLifetime('Room:a', () => {})
  const activation = { address: 'Room:a', isRunning: true, mailbox: [], ensureLifetime: () => lifetime }
  const problems = { failed: vi.fn(), tasks: { ended: vi.fn(), failing: vi.fn() } }
  const departure = { phase: 'running', awaitCleanup: () => {} }
  const host = { environment: { clock: new FakeClock() }, problems, departure, backgroundWork: new Set() }
  const store = { finish: vi.fn(), put: vi.fn() }
  const result = deferred()
  const run = vi.fn((_data: unknown, _context: { attempt: number }) => result.promise)
  const scheduler = { guard: { forget: () => {} }, now: () => NOW, definitionOf: () => ({ run }), changed: vi.fn() }
  const parts = [activation, host, { isBacklogged: false }, store, scheduler]
  const runner = new TaskRunner(...(parts as unknown as ConstructorParameters<typeof TaskRunner>))

  const finish = (error?: Error): Promise<void> => {
    if (error === undefined) result.resolve()
    else result.reject(error)
    return setImmediate()
  }
  const onEnd = vi.fn()
  const start = (failures = 0): Promise<void> => {
    runner.runInBackground(taskAfter(failures), onEnd)
    return setImmediate()
  }
  const retries = () => store.put.mock.calls.map(([, , { dueAt, failures }]) => ({ delayMs: dueAt - NOW, failures }))
  return { finish, lifetime, onEnd, problems, retries, run, runner, start, store }
}

describe('a background task', () => {
  it('is deleted once it has succeeded, and frees its slot', async () => {
    const { finish, onEnd, retries, runner, start, store } = taskRunner()
    await start()
    expect([runner.count, store.finish.mock.calls.length]).toEqual([1, 0])
    await finish()
    expect([runner.count, store.finish.mock.calls.length, onEnd.mock.calls.length, retries()]).toEqual([0, 1, 1, []])
  })

  it.for([
    [1, 1000],
    [2, 2000],
    [6, 32_000],
    [7, 60_000],
    [2000, 60_000],
  ] as const)('whose attempt %i fails is retried after %i ms, and frees its slot', async ([attempt, delayMs]) => {
    const { finish, retries, run, runner, start } = taskRunner()
    await start(attempt - 1)
    await finish(new Error('failed'))
    expect([run.mock.lastCall?.[1].attempt, retries(), runner.count]).toEqual([
      attempt,
      [{ delayMs, failures: attempt }],
      0,
    ])
  })

  it('stays stored if it returns after its signal has aborted', async () => {
    const { finish, lifetime, run, runner, start, store } = taskRunner()
    await start()
    lifetime.stop()
    expect(run.mock.lastCall?.[1]).toMatchObject({ signal: { aborted: true } })
    await finish()
    expect([store.finish.mock.calls, runner.count]).toEqual([[], 0])
  })

  it('has its failure logged, but not retried, if it is no longer the current run', async () => {
    const { finish, problems, retries, runner, start } = taskRunner()
    await start()
    for (const run of runner.runs.values()) run.state = 'detached'
    await finish(new Error('failed'))
    expect([retries(), problems.failed.mock.calls.length]).toEqual([[], 1])
  })
})

it('retries a task whose turn is rolled back, and stops counting it when the turn ends', () => {
  const { retries, runner } = taskRunner()
  const effects: TurnEffect[] = []
  const turn = { addEffect: (effect: TurnEffect) => effects.push(effect) } as unknown as Turn
  runner.runInTurn(taskAfter(0), turn)
  expect(runner.count).toBe(1)

  effects[0]?.rollBack?.()
  effects[0]?.ended?.()
  expect([retries(), runner.count]).toEqual([[{ delayMs: 1000, failures: 1 }], 0])
})
