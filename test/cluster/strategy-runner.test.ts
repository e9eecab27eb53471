import { setImmediate as turn } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { AsyncQueue } from '../../src/base/queue.ts'
import type { StrategyContext } from '../../src/cluster/strategy.ts'
import { RefreshQueue, StrategyRunner } from '../../src/cluster/strategy-runner.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

it('queued refreshes share one run, and canceling them does not affect a later request', async () => {
  const runs: boolean[] = []
  const queue = new RefreshQueue(async (immediate) => runs.push(immediate))
  const canceled = queue.add(true)
  queue.cancel(new Error('paused'))
  const shared = [queue.add(false), queue.add(true), queue.add(false)]
  await expect(canceled).rejects.toThrow('paused')
  expect([await Promise.all(shared), queue.waiting]).toEqual([[1, 1, 1], false])
  await queue.add(false)
  expect(runs).toEqual([true, false])
})

it('pushed answers cause one change 250 ms after the last lookup, and none once the runner has stopped', async () => {
  const [clock, answers] = [new FakeClock(), new AsyncQueue<string[]>()]
  const changes: number[] = []
  const context = (signal: AbortSignal) => ({ signal }) as StrategyContext
  const host = { clock, context, timeout: () => 1000, onChange: () => changes.push(clock.now()), onEnd: vi.fn() }
  const runner = new StrategyRunner({ name: 'pushed', watch: () => answers }, host)
  async function push(name: string, thenMs: number): Promise<void> {
    answers.push([name])
    for (let i = 0; i < 3; i++) await turn()
    clock.advance(thenMs)
  }

  answers.push(['first'])
  await runner.look()
  await push('second', 100)
  await push('third', 200)
  expect([changes, (await runner.look()).answer]).toEqual([[250], ['third']])

  await push('read early', 100)
  await runner.look()
  expect(clock.pending).toBe(0)
  await push('never read', 100)
  expect(clock.pending).toBe(1)
  runner.stop()
  await turn()
  expect([clock.pending, host.onEnd.mock.calls]).toEqual([0, []])
})
