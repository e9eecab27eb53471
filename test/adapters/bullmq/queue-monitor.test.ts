import { expect, it } from 'vitest'
import { QueueMonitor } from '../../../src/adapters/bullmq/queue-monitor.ts'
import { World } from './queues/world.ts'

function setUp() {
  const world = new World()
  const workers: string[] = []
  const reported = new Set<string>()
  const conditions = {
    reportFailure: ({ kind }: { kind: string }) => reported.add(kind),
    clear: (kind: string) => reported.delete(kind),
  }
  const host = { node: { conditions } as never, store: {}, workerNodes: () => workers, countPausedWorkers: () => 0 }
  const monitor = new QueueMonitor(host, world.queues)
  const check = (): string => {
    monitor.check()
    return [...reported].join()
  }
  return { check, monitor, reported, workers, world }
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
