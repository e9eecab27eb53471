import { expect, it } from 'vitest'
import { QueueMonitor } from '../../../src/adapters/bullmq/queue-monitor.ts'
import { queueCounters } from '../../../src/base/queue-counts.ts'
import { World } from './queues/world.ts'

function setUp() {
  const world = new World()
  const workers: string[] = []
  const reported = new Set<string>()
  const conditions = {
    reportFailure: ({ kind }: { kind: string }) => reported.add(kind),
    clear: (kind: string) => reported.delete(kind),
  }
  const names = { workerNodes: () => workers, countPausedWorkers: () => 0 }
  const monitor = new QueueMonitor({ node: { conditions }, store: {}, names } as never, world.queues)
  const check = (): string => {
    monitor.check()
    return [...reported].join()
  }
  return { check, monitor, names, reported, workers, world }
}

it('reports one reason for waiting jobs at a time, and withdraws it when the server closes', () => {
  const { check, monitor, reported, workers, world } = setUp()
  world.add()
  world.add()
  expect(check()).toBe('queue-without-worker')
  workers.push('a@host')
  expect(check()).toBe('queue-with-idle-workers')
  world.complete(world.take() as string)
  expect([check(), check()]).toEqual(['', 'queue-with-idle-workers'])
  monitor.close()
  expect(reported.size).toBe(0)
})

it('reports a growing backlog until it falls below 90% of its peak', () => {
  const { check, workers, world } = setUp()
  workers.push('a@host')
  const checkAfter = (change: number): boolean => {
    for (let i = 0; i < change; i++) world.add()
    for (let i = 0; i > change; i--) world.take()
    return check() === 'queue-backlog'
  }
  world.add()
  expect([-1, 20, -2, -1, 0, 1].map(checkAfter)).toEqual([false, true, true, false, false, true])
})

it('reports failing jobs from the fifth one, until a job completes or the queue is paused', () => {
  const { check, world } = setUp()
  const checkAfterFailures = (count: number): string => {
    for (let i = 0; i < count; i++) {
      world.add()
      world.fail(world.take() as string)
    }
    return check()
  }
  expect([4, 1].map(checkAfterFailures)).toEqual(['', 'failing-queue'])
  world.add()
  world.complete(world.take() as string)
  expect([0, 4, 1].map(checkAfterFailures)).toEqual(['', '', 'failing-queue'])
  world.do('pause', true)
  expect(checkAfterFailures(0)).toBe('')
})

it('does not report jobs that wait for a rate limit, or in a paused queue', () => {
  const { check, workers, world } = setUp()
  world.add()
  workers.push('a@host')
  world.do('setRateLimit', 1000)
  expect(check()).toBe('')
  world.now += 1000
  expect(check()).toBe('queue-with-idle-workers')
  workers.pop()
  world.do('pause', true)
  expect(check()).toBe('')
})

it("keeps its successor's job counts when it closes late", () => {
  const host = { store: {} }
  const [first, second] = [1, 2].map(() => new QueueMonitor(host as never, new World().queues))
  first?.close()
  expect(queueCounters.has(host.store)).toBe(true)
  second?.close()
  expect(queueCounters.has(host.store)).toBe(false)
})

it('blames paused workers only if all are paused, and withdraws the reports of a deleted queue', () => {
  const { check, names, workers, world } = setUp()
  world.add()
  names.countPausedWorkers = () => 1
  const kinds = ['a@host', 'b@host'].map((node) => workers.push(node) && check())
  expect(kinds).toEqual(['queue-with-paused-workers', 'queue-with-idle-workers'])
  world.do('pause', true)
  world.do('obliterate', { count: 10, force: false })
  expect(check()).toBe('')
})
