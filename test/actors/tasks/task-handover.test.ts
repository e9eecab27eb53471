import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { HANDOVER_INTERVAL_MS, TaskHandover } from '../../../src/actors/tasks/task-handover.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const ADDRESS = 'Room:a'

function handoverTo(...candidates: string[]) {
  const clock = new FakeClock()
  const taskHosts = { announce: vi.fn(), candidates: () => candidates, start: vi.fn(async (_host: string) => false) }
  const problems = { taskUnknown: vi.fn(), tasks: { unknown: vi.fn() } }
  const host = { environment: { clock, taskHosts }, problems, release: vi.fn(async () => true), holdBack: vi.fn() }
  const handover = new TaskHandover(host as unknown as ConstructorParameters<typeof TaskHandover>[0])

  /** Reports a pass that has found these unknown tasks, and lets any move finish. */
  const pass = async (names = ['send'], address = ADDRESS): Promise<boolean> => {
    const hasTarget = handover.update(address, new Set(names))
    await setImmediate()
    return hasTarget
  }
  return { ...host, clock, pass, taskHosts }
}

it('keeps the actor, and reports the task, if no other host may define it', async () => {
  const { pass, problems, release, taskHosts } = handoverTo()
  expect(await pass()).toBe(false)
  expect(taskHosts.announce.mock.calls).toEqual([['Room', 'send', false]])
  expect(problems.taskUnknown.mock.calls).toEqual([[ADDRESS, 'send']])
  expect(release).not.toHaveBeenCalled()
})

it('tries to move each actor once per interval, however many of its tasks are unknown', async () => {
  const { clock, holdBack, pass, taskHosts } = handoverTo('b')
  expect(await pass(['send', 'bill'])).toBe(true)
  clock.advance(HANDOVER_INTERVAL_MS - 1)
  expect(await pass()).toBe(true)
  await pass(['send'], 'Room:b')
  clock.advance(1)
  await pass()

  expect(taskHosts.start.mock.calls).toEqual([ADDRESS, 'Room:b', ADDRESS].map((address) => ['b', address]))
  expect(holdBack).toHaveBeenCalledTimes(3)
})

it('tries again without a delay if the actor was in use', async () => {
  const { pass, release, taskHosts } = handoverTo('b')
  release.mockResolvedValueOnce(false)
  await pass()
  expect(taskHosts.start).not.toHaveBeenCalled()
  await pass()
  expect(taskHosts.start).toHaveBeenCalledOnce()
})

it('spreads its attempts over the candidates', async () => {
  const { clock, pass, taskHosts } = handoverTo('b', 'c')
  for (let i = 0; i < 10; i++, clock.advance(HANDOVER_INTERVAL_MS)) await pass()
  expect(new Set(taskHosts.start.mock.calls.map(([host]) => host))).toEqual(new Set(['b', 'c']))
})

it('reports a problem until the actor has moved, or has no unknown task', async () => {
  const { clock, pass, problems, taskHosts } = handoverTo('b')
  const hasProblem = () => problems.tasks.unknown.mock.lastCall?.[1] === 'send'
  await pass()
  expect(hasProblem()).toBe(true)
  await pass([])
  expect(hasProblem()).toBe(false)

  taskHosts.start.mockResolvedValue(true)
  clock.advance(HANDOVER_INTERVAL_MS)
  await pass()
  expect(hasProblem()).toBe(false)
})
