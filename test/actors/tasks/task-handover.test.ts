import { expect, it } from 'vitest'
import { HANDOVER_INTERVAL_MS } from '../../../src/actors/tasks/task-handover.ts'
import { deferred } from '../../../src/base/wait.ts'
import { defineTask } from '../../../src/index.ts'
import { ADDRESS, type Body, startLoneHost } from '../lone-host.ts'

const DUE_MS = 1000

/** Starts a host whose code lacks the two tasks that an earlier host has scheduled. They are not due yet. */
async function hostWithoutTasks(...peers: string[]) {
  const { call, host, store } = startLoneHost()
  await call((self) => {
    for (const name of ['send', 'bill'])
      defineTask(self as never, name, () => {}).schedule(undefined, { delay: DUE_MS })
  })
  await host.release(ADDRESS)

  const lone = startLoneHost({ store, peers, onStart: (self) => defineTask(self as never, 'other', () => {}) })
  /** Calls the actor, which starts it if it has been handed over, and then lets time pass. */
  async function use(ms: number, body?: Body): Promise<void> {
    await lone.call(body, { caller: 2 })
    await lone.pass(ms)
  }
  return { ...lone, use }
}

it('keeps the actor, and announces and reports its tasks, if no other host may define them', async () => {
  const { host, logged, traffic, use } = await hostWithoutTasks()
  await use(DUE_MS)
  expect([host.isRunning(ADDRESS), traffic.starts, traffic.lacking]).toEqual([true, [], new Set(['send', 'bill'])])
  expect(logged).toContainEqual(expect.stringContaining('the class defines no task send on any host'))
})

it('tries to move an actor once per interval, however many of its tasks are unknown', async () => {
  const { traffic, use } = await hostWithoutTasks('b')
  await use(DUE_MS)
  await use(HANDOVER_INTERVAL_MS - 1)
  expect(traffic.starts).toEqual(['b'])
  await use(1)
  expect(traffic.starts).toEqual(['b', 'b'])
})

it('tries again without a delay once an actor that was in use is free', async () => {
  const { settle, traffic, use } = await hostWithoutTasks('b')
  const work = deferred()
  await use(DUE_MS, (self) => void self.runInBackground(() => work.promise))
  expect(traffic.starts).toEqual([])
  work.resolve()
  await settle()
  await settle()
  expect(traffic.starts).toEqual(['b'])
})

it('spreads its attempts over the candidates', async () => {
  const { traffic, use } = await hostWithoutTasks('b', 'c')
  for (let i = 0; i < 10; i++) await use(HANDOVER_INTERVAL_MS)
  expect(new Set(traffic.starts)).toEqual(new Set(['b', 'c']))
})

it.for(['has moved', 'defines its tasks'])('reports a problem until the actor %s', async (remedy) => {
  const { conditions, host, traffic, use } = await hostWithoutTasks('b')
  await use(DUE_MS)
  expect(conditions.has('unknown-task')).toBe(true)

  host.environment.taskHosts.start = async (peer) => traffic.starts.push(peer) > 0 && remedy === 'has moved'
  await use(HANDOVER_INTERVAL_MS, (self) => {
    for (const name of remedy === 'has moved' ? [] : ['send', 'bill']) defineTask(self as never, name, () => {})
  })
  expect(conditions.has('unknown-task')).toBe(false)
})
