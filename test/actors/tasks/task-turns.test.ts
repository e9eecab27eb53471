import { expect, it } from 'vitest'
import { EXCLUSIVE, LocalTurn, type TaskTurn, type Turn } from '../../../src/actors/runtime/turn.ts'
import { type TaskStep, TaskTurns } from '../../../src/actors/tasks/task-turns.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

/** An actor whose mailbox the test works through. */
function manualActor(...waiting: Turn[]) {
  const clock = new FakeClock()
  const mailbox = {
    turns: waiting,
    remove(isRemoved: (turn: Turn, index: number) => boolean): Turn[] {
      const removed = mailbox.turns.filter(isRemoved)
      mailbox.turns = mailbox.turns.filter((turn) => !removed.includes(turn))
      return removed
    },
  }
  const runner = {
    running: undefined as Turn | undefined,
    current: undefined,
    enqueue: (turn: Turn): number => mailbox.turns.push(turn),
    runNext: (turns: readonly Turn[]): number => mailbox.turns.unshift(...turns),
  }
  const queue = { address: 'A:a', isRunning: true, mailbox, runner }
  /** Runs the tasks that lead the mailbox, and returns their number. */
  function runTasks(): number {
    let count = 0
    for (; queue.mailbox.turns[0]?.name === 'task'; count++) {
      const turn = queue.mailbox.turns.shift() as TaskTurn
      turn.work()
      for (const effect of turn.effects ?? []) effect.ended?.()
    }
    return count
  }
  const steps = (count: number): TaskStep[] =>
    Array.from({ length: count }, () => ({ label: 'task', isSkipped: () => false, run: () => clock.advance(5) }))
  const names = () => queue.mailbox.turns.map(({ name }) => name)
  return { clock, names, queue, runTasks, steps, turns: new TaskTurns(queue, clock) }
}

const CALL = { name: 'call' } as Turn
const localTurn = (name: string) => new LocalTurn(name, 'A:a', () => {})

it.for([
  ['250 ms', [], 50],
  ['25 ms while a call waits', [CALL], 5],
] as const)('a series ends after %s', async ([, waiting, count]) => {
  const { runTasks, steps, turns } = manualActor(...waiting)
  const series = turns.runSeries(steps(100))
  expect(runTasks()).toBe(count)
  await series
})

it('a series leaves out skipped tasks, and ends when the actor stops', async () => {
  const { queue, runTasks, steps, turns } = manualActor()
  const skipped = { label: 'task', isSkipped: () => true, run() {} }
  const stop = { label: 'task', isSkipped: () => false, run: () => (queue.isRunning = false) }
  await turns.runSeries([skipped])
  const series = turns.runSeries([...steps(1), skipped, stop, ...steps(1)])
  expect(runTasks()).toBe(2)
  await series
})

it.for([
  [['onReattach'], ['onReattach', 'task']],
  [
    ['onReattach', 'call'],
    ['onReattach', 'task', 'call'],
  ],
  [
    ['onReattach', EXCLUSIVE],
    ['onReattach', 'task', EXCLUSIVE],
  ],
] as const)('a task passes calls and exclusive functions, but not the hooks before them: %j', ([waiting, order]) => {
  const { names, steps, turns } = manualActor(...waiting.map((name) => (name === 'call' ? CALL : localTurn(name))))
  void turns.runSeries(steps(1))
  expect(names()).toEqual(order)
})

it.for(['runs', 'is refused', 'is promoted'])('a yielding task leaves no timer or copy when it %s', async (outcome) => {
  const { clock, names, queue, runTasks, steps, turns } = manualActor(CALL)
  void turns.runSeries(steps(1))
  runTasks()
  const series = turns.runSeries([{ label: 'task', isSkipped: () => false, run() {} }])
  expect(names()).toEqual(['call', 'task'])

  if (outcome === 'is promoted') clock.advance(5)
  else if (outcome === 'runs') queue.mailbox.turns.reverse()
  else (queue.mailbox.turns.pop() as TaskTurn).refuse()
  runTasks()
  await series
  expect([names(), clock.pending]).toEqual([['call'], 0])
})

it.for([
  ['moves ahead of the calls in the mailbox', false, ['task', 'call']],
  ['does not return to the mailbox if it has been removed', true, ['call']],
] as const)('a task that has yielded for as long as the last series took %s', ([, isRemoved, order]) => {
  const { clock, names, queue, runTasks, steps, turns } = manualActor(CALL)
  void turns.runSeries(steps(1))
  runTasks()
  void turns.runSeries(steps(1))
  if (isRemoved) queue.mailbox.turns.pop()

  clock.advance(5)
  expect(names()).toEqual(order)
})

it.for(['running', 'queued', 'absent'])('waits only for an exclusive function: %s', (where) => {
  const { names, queue, turns } = manualActor(where === 'queued' ? localTurn(EXCLUSIVE) : CALL)
  if (where === 'running') queue.runner.running = localTurn(EXCLUSIVE)
  const waits = where !== 'absent'
  expect([turns.afterExclusiveTurns() !== undefined, names().includes('(tasks)')]).toEqual([waits, waits])
})
