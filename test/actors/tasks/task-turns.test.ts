import { expect, it, vi } from 'vitest'
import type { TaskTurn, Turn } from '../../../src/actors/runtime/turn.ts'
import { TaskTurns, type TurnQueue } from '../../../src/actors/tasks/task-turns.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

it.for([
  ['moves ahead of the calls in the mailbox', false, 1],
  ['does not return to the mailbox if it has been removed', true, 0],
] as const)('a task that has yielded for long enough %s', async ([, isRemoved, promotions]) => {
  const clock = new FakeClock()
  const mailbox = [{ name: 'call' } as Turn]
  const runNext = vi.fn<TurnQueue['runNext']>()
  const enqueue = (turn: Turn) => mailbox.push(turn)
  const queue = {
    address: 'A:a',
    isRunning: true,
    running: undefined,
    mailbox,
    enqueue,
    runNext,
    removeQueued: () => [],
  }
  const turns = new TaskTurns(queue, clock)
  const steps = [{ label: 'slow', isSkipped: () => false, run: () => clock.advance(100) }]

  // After a series of 100 ms, the next one waits in the mailbox for as long.
  const series = turns.runSeries(steps)
  const turn = runNext.mock.lastCall?.[0][0] as TaskTurn
  turn.work()
  for (const effect of turn.effects ?? []) effect.ended?.()
  await series
  runNext.mockClear()
  void turns.runSeries(steps)
  if (isRemoved) mailbox.pop()

  clock.advance(100)
  expect(runNext).toHaveBeenCalledTimes(promotions)
})
